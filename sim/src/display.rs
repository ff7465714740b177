//! Short, human-readable formatting of keys, values, requests and responses.

use raft_kv_protocol::api::{Condition, Item, KeyWrite, Read, Write};
use raft_kv_protocol::request::{Reply, Request, Response};
use raft_kv_protocol::text;
use std::fmt;

/// Longer keys and values are truncated to this many characters.
const DISPLAY_CHARS_MAX: usize = 24;

/// Displays a key or value. A long one is truncated and loses the dots that the workload pads it
/// with.
pub struct Abbreviated<'a>(pub &'a [u8]);

impl fmt::Display for Abbreviated<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = text::display(self.0);
        match all.char_indices().nth(DISPLAY_CHARS_MAX) {
            Some((end, _)) => {
                write!(f, "{}... ({} bytes)", all[..end].trim_end_matches('.'), self.0.len())
            }
            None => f.write_str(&all),
        }
    }
}

/// Displays a write's condition as a suffix, such as " if absent".
pub struct DisplayCondition<'a>(pub &'a Condition);

impl fmt::Display for DisplayCondition<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Condition::Any => Ok(()),
            Condition::Absent => write!(f, " if absent"),
            Condition::Value(value) => write!(f, " if it is {}", Abbreviated(value)),
            Condition::Revision(revision) => write!(f, " if at revision {revision}"),
        }
    }
}

/// Displays a summary of a request.
pub struct DisplayRequest<'a>(pub &'a Request);

impl fmt::Display for DisplayRequest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Request::Write { session, write, .. } => {
                match write {
                    Write::Txn(_) => match write.as_key_write() {
                        Some(KeyWrite { key, value: Some(value), condition }) => {
                            let (key, value) = (Abbreviated(key), Abbreviated(value));
                            write!(f, "set {key}={value}{}", DisplayCondition(&condition))
                        }
                        Some(KeyWrite { key, value: None, condition }) => {
                            write!(f, "delete {}{}", Abbreviated(key), DisplayCondition(&condition))
                        }
                        None => write!(f, "transaction"),
                    },
                    Write::Purge => write!(f, "purge the history"),
                    Write::PurgeKeys(_) => write!(f, "purge the old values of some keys"),
                    Write::Compact { revision } => write!(f, "compact to revision {revision}"),
                    Write::Grant { ttl, .. } => write!(f, "grant a lease of {ttl} s"),
                    Write::KeepAlive { id } => write!(f, "renew lease {id}"),
                    Write::Revoke { id } => write!(f, "revoke lease {id}"),
                    Write::SetLimits { memory, disk } => {
                        write!(f, "set the limits to {memory} and {disk} bytes")
                    }
                    Write::SetQuota { bytes: Some(it) } => write!(f, "set the quota to {it} bytes"),
                    Write::SetQuota { bytes: None } => write!(f, "remove the quota"),
                    Write::Tick => write!(f, "tick"),
                    Write::Raise(alarm) => write!(f, "raise {alarm}"),
                    Write::Disarm(alarm) => write!(f, "disarm {alarm}"),
                    Write::RecordBackup(_) => write!(f, "record a backup"),
                    Write::KeepAliveBatch(it) => write!(f, "renew {} leases", it.ids().len()),
                    Write::RevokeOwned(_) => write!(f, "revoke the leases of an owner"),
                    Write::RenewAll => write!(f, "renew all leases"),
                    Write::Configure(_) => write!(f, "configure"),
                    Write::Auth(change) => write!(f, "{change}"),
                }?;
                match session {
                    Some(session) => write!(f, " (write {} of its session)", session.sequence),
                    None => Ok(()),
                }
            }
            Request::Read { read, .. } => f.write_str(match read {
                Read::Txn(_) => "read-only transaction",
                Read::History { .. } => "history",
                Read::Lease { .. } | Read::Leases | Read::LeasePage { .. } | Read::LeaseUsage => {
                    "lease query"
                }
                Read::Changes(_) => "changes",
                Read::Usage { .. } => "usage",
                Read::Log { .. } => "log",
                Read::Hash { .. } => "hash",
                Read::Auth(_) => "auth query",
                Read::Range(_) => match read.as_get() {
                    Some(key) => return write!(f, "get {}", Abbreviated(key)),
                    None => "range",
                },
            }),
            Request::Status => write!(f, "status"),
            Request::LogExcerpt { first } => write!(f, "log from entry {first}"),
            Request::Change { .. } => write!(f, "membership change"),
            Request::Transfer { .. } => write!(f, "leadership transfer"),
            Request::Finalize { .. } => write!(f, "finalize an upgrade"),
        }
    }
}

/// Displays a summary of a response.
pub struct DisplayResponse<'a>(pub &'a Response);

impl fmt::Display for DisplayResponse<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Ok(Reply::Status(status)) => write!(f, "status of node {}", status.node),
            Ok(Reply::Changed(changed)) => write!(f, "{}", changed.after),
            Ok(Reply::Transferred { leader }) => write!(f, "node {leader} leads"),
            Ok(Reply::Txn(txn)) if !txn.succeeded => {
                write!(f, "comparison failed at revision {}", txn.revision)
            }
            Ok(Reply::Txn(txn)) if txn.receipt.is_some() => {
                write!(f, "written at revision {}", txn.revision)
            }
            Ok(Reply::Txn(txn)) => write!(f, "transaction at revision {}", txn.revision),
            Ok(Reply::Range(range)) => match &range.items[..] {
                [Item { value: Some(value), mod_revision, .. }] if range.count == 1 => {
                    write!(f, "{} of revision {mod_revision}", Abbreviated(value))
                }
                items => write!(f, "{} of {} keys", items.len(), range.count),
            },
            Ok(Reply::History(history)) => write!(f, "{} versions", history.items.len()),
            Ok(Reply::Lease(lease)) => write!(f, "lease {}", lease.id),
            Ok(Reply::Renewed(batch)) => write!(f, "seconds left: {:?}", batch.remaining),
            Ok(Reply::Leases(leases)) => write!(f, "{} leases", leases.ids.len()),
            Ok(Reply::Hash(hash)) => write!(f, "hash {:08x}", hash.hash),
            Ok(Reply::Changes(page)) => write!(f, "{} changes", page.changes.len()),
            Ok(Reply::LeasePage(page)) => write!(f, "{} leases", page.leases.len()),
            Ok(Reply::LeaseUsage(usage)) => write!(f, "leases of {} owners", usage.count),
            Ok(Reply::Usage(usage)) => write!(f, "usage of {} keys", usage.total.keys),
            Ok(Reply::Log(page)) => write!(f, "log up to {}", page.head.index),
            Ok(Reply::LogExcerpt(excerpt)) => write!(f, "{} entries", excerpt.entries.len()),
            Ok(Reply::Auth(_)) => write!(f, "users or roles"),
            Ok(Reply::Done { revision }) => write!(f, "done at revision {revision}"),
            Err(error) => write!(f, "{}", error.code()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_values_are_truncated_at_a_character_boundary_without_padding() {
        let short = |value: &str| Abbreviated(value.as_bytes()).to_string();
        assert_eq!(short("1あいうえおかきくけこ"), "1あいうえおかきくけこ");
        assert_eq!(short(&"é".repeat(25)), "é".repeat(24) + "... (50 bytes)");
        assert_eq!(short(&format!("{:.<300}", 17)), "17... (300 bytes)");
        assert_eq!(short("etc."), "etc.");
    }
}
