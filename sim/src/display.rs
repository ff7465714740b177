//! Short, human-readable formatting of keys, values, requests and responses.

use raft_core::kv::command::{Condition, Item, Read};
use raft_core::request::{Reply, Request, Response};
use raft_core::text;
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
                match write.value() {
                    Some(value) => {
                        write!(f, "set {}={}", Abbreviated(write.key()), Abbreviated(value))?
                    }
                    None => write!(f, "delete {}", Abbreviated(write.key()))?,
                }
                write!(f, "{}", DisplayCondition(write.condition()))?;
                match session {
                    Some(session) => write!(f, " (write {} of its session)", session.sequence),
                    None => Ok(()),
                }
            }
            Request::Read { read: Read::Get { key }, .. } => write!(f, "get {}", Abbreviated(key)),
            Request::Read { read: Read::List { prefix, .. }, .. } => {
                write!(f, "list {}", Abbreviated(prefix))
            }
            Request::Status => write!(f, "status"),
            Request::Change { .. } => write!(f, "membership change"),
            Request::Transfer { .. } => write!(f, "leadership transfer"),
        }
    }
}

/// Displays a summary of a response.
pub struct DisplayResponse<'a>(pub &'a Response);

impl fmt::Display for DisplayResponse<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Ok(Reply::Written { revision, .. }) => write!(f, "written at revision {revision}"),
            Ok(Reply::Item(Item { value, mod_revision, .. })) => {
                write!(
                    f,
                    "{} of revision {mod_revision}",
                    Abbreviated(value.as_deref().unwrap_or_default())
                )
            }
            Ok(Reply::Page { items, .. }) => write!(f, "{} keys", items.len()),
            Ok(Reply::Status(status)) => write!(f, "status of node {}", status.node),
            Ok(Reply::Changed(changed)) => write!(f, "{}", changed.after),
            Ok(Reply::Transferred { leader }) => write!(f, "node {leader} leads"),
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
