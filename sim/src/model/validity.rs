//! Which requests are well formed, whatever the state.
//!
//! The store sorts and sweeps, and stops at the first flaw. The model compares every pair and lists
//! all flaws; a node may report any one of them. The bounds are repeated here on purpose.

use crate::model::keys::contains;
use raft_kv_consensus::{Change, Member};
use raft_kv_protocol::api::{
    AuthChange, AuthQuery, KeyRange, Op, OwnerFilter, Read, Target, Txn, Watch, Write,
};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::Request;

pub(crate) const TXNS_MAX: usize = 128;
pub(crate) const DEPTH_MAX: usize = 30;
pub(crate) const OVERLAP_MAX: usize = 16;
pub(crate) const NAME_BYTES_MAX: usize = 255;
pub(crate) const TTL_MAX: u64 = 9_000_000_000;

/// The key for tokens that a client proposes when it turns authentication on. No node may use it.
pub(crate) const CLIENT_TOKEN_KEY: &str = "chosen by a client";

/// Whether a certificate can name a user at `node`. If not, root needs a password there.
pub(crate) fn accepts_certificates(node: NodeId) -> bool {
    !node.0.is_multiple_of(4)
}

/// A reason to reject a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    EmptyKey,
    DuplicatePut,
    PutAndDelete,
    LongList,
    DeepNesting,
    ManyTxns,
    Overlap,
    TooLarge { limit: usize, actual: usize },
    WriteInRead,
    LeaderOnly,
    LongTtl,
    BadAddress,
    EmptyWatch,
    WatchIdInUse,
}

impl Flaw {
    /// Whether `error` reports this flaw.
    pub(crate) fn explains(self, error: &Error) -> bool {
        match self {
            Self::DuplicatePut | Self::PutAndDelete => *error == Error::DuplicateKey,
            Self::LongList | Self::DeepNesting | Self::ManyTxns | Self::Overlap => {
                *error == Error::TooManyOperations
            }
            Self::TooLarge { limit, actual } => {
                *error == Error::TooLarge { limit: limit as u64, actual: actual as u64 }
            }
            _ => matches!(error, Error::Invalid { .. }),
        }
    }
}

pub(crate) fn request_flaws(request: &Request, limits: &Limits) -> Vec<Flaw> {
    let mut review = Review::default();
    match request {
        Request::Write { write, .. } => review.write(write),
        Request::Read { read, .. } => review.read(read),
        Request::Change {
            change:
                Change::Add { member: Member { address, .. }, .. }
                | Change::Replace { by: Member { address, .. }, .. }
                | Change::Update { address, .. },
            ..
        } => {
            review.bound(limits.address_bytes_max, address.len());
            let is_printable = address.chars().all(|it| ('!'..='~').contains(&it));
            review.flag(!is_printable, Flaw::BadAddress);
        }
        Request::Change { .. }
        | Request::Transfer { .. }
        | Request::Finalize { .. }
        | Request::Status
        | Request::LogExcerpt { .. } => {}
    }
    review.flag(review.length > limits.txn_ops_max, Flaw::LongList);
    review.bound(limits.request_bytes_max, review.bytes);
    review.flaws
}

pub(crate) fn watch_flaws(watch: &Watch, is_id_in_use: bool, limits: &Limits) -> Vec<Flaw> {
    let mut review = Review::default();
    review.keys(&watch.keys);
    review.flag(!contains(&watch.keys, watch.keys.start()), Flaw::EmptyWatch);
    review.flag(is_id_in_use, Flaw::WatchIdInUse);
    review.bound(limits.request_bytes_max, review.bytes);
    review.flaws
}

/// The flaw of having both operations in one branch, if any.
pub(crate) fn conflict(one: &Op, other: &Op) -> Option<Flaw> {
    match (one, other) {
        (Op::Range(_) | Op::Claim { .. }, _)
        | (_, Op::Range(_) | Op::Claim { .. })
        | (Op::Delete(_), Op::Delete(_)) => None,
        (Op::Txn(txn), op) | (op, Op::Txn(txn)) => {
            txn.success.iter().chain(&txn.failure).find_map(|nested| conflict(nested, op))
        }
        (Op::Put(one), Op::Put(other)) => (one.key == other.key).then_some(Flaw::DuplicatePut),
        (Op::Put(put), Op::Delete(delete)) | (Op::Delete(delete), Op::Put(put)) => {
            contains(&delete.keys, &put.key).then_some(Flaw::PutAndDelete)
        }
    }
}

/// What a walk over one request has found.
#[derive(Default)]
struct Review<'a> {
    flaws: Vec<Flaw>,
    /// The total length of the keys, values and names.
    bytes: usize,
    /// The highest sum of the longest lists of a transaction and of those that enclose it.
    length: usize,
    txns: usize,
    has_writes: bool,
    /// The ranges of the comparisons and deletes.
    scans: Vec<&'a KeyRange>,
}

impl<'a> Review<'a> {
    fn flag(&mut self, is_flawed: bool, flaw: Flaw) {
        if is_flawed && !self.flaws.contains(&flaw) {
            self.flaws.push(flaw);
        }
    }

    fn bound(&mut self, limit: usize, actual: usize) {
        self.flag(actual > limit, Flaw::TooLarge { limit, actual });
    }

    fn key(&mut self, key: &[u8]) {
        self.bytes += key.len();
        self.flag(key.is_empty(), Flaw::EmptyKey);
    }

    fn keys(&mut self, keys: &KeyRange) {
        match keys {
            KeyRange::Key(key) => self.key(key),
            _ => self.bytes += length(keys),
        }
    }

    fn write(&mut self, write: &'a Write) {
        match write {
            Write::Txn(txn) => self.outer_txn(txn),
            Write::Grant { ttl, .. } => self.flag(*ttl > TTL_MAX, Flaw::LongTtl),
            Write::KeepAliveBatch(batch) => self.bytes += 8 * batch.ids().len(),
            Write::RevokeOwned(it) => self.bytes += it.owner.as_deref().map_or(0, str::len),
            Write::Auth(change) => self.auth_change(change),
            Write::Tick
            | Write::RenewAll
            | Write::Configure(_)
            | Write::SetLimits { .. }
            | Write::SetQuota { .. } => {
                self.flaws.push(Flaw::LeaderOnly);
            }
            Write::PurgeKeys(keys) => self.keys(keys),
            Write::Purge
            | Write::Compact { .. }
            | Write::KeepAlive { .. }
            | Write::Revoke { .. } => {}
            Write::Raise(_) | Write::Disarm(_) | Write::RecordBackup(_) => {}
        }
    }

    fn read(&mut self, read: &'a Read) {
        match read {
            Read::History { key, .. } => self.key(key),
            Read::Range(range) => self.keys(&range.keys),
            Read::Changes(query) => self.keys(&query.keys),
            Read::Usage { prefix, .. } => self.bytes += prefix.len(),
            Read::Log { .. } => {}
            Read::Txn(txn) => self.outer_txn(txn),
            Read::Auth(AuthQuery::User(name) | AuthQuery::Role(name))
            | Read::LeasePage { owner: OwnerFilter::Only(Some(name)), .. } => {
                self.bytes += name.len();
            }
            Read::LeasePage { .. } | Read::LeaseUsage => {}
            Read::Lease { .. } | Read::Leases | Read::Hash { .. } | Read::Auth(_) => {}
        }
        self.flag(self.has_writes, Flaw::WriteInRead);
    }

    fn outer_txn(&mut self, txn: &'a Txn) {
        self.txn(txn, 0, 0);
        self.flag(self.txns > TXNS_MAX, Flaw::ManyTxns);
        self.scans.retain(|keys| !matches!(keys, KeyRange::Key(_)));
        // The most ranges meet at the start of one of them.
        let covering = |key| self.scans.iter().filter(|keys| contains(keys, key)).count();
        let overlaps = self.scans.iter().any(|keys| covering(keys.start()) > OVERLAP_MAX);
        self.flag(overlaps, Flaw::Overlap);
    }

    /// `used` is the sum of the longest lists of the `depth` enclosing transactions.
    fn txn(&mut self, txn: &'a Txn, depth: usize, used: usize) {
        let used = used + txn.compare.len().max(txn.success.len()).max(txn.failure.len());
        self.txns += 1;
        self.length = self.length.max(used);
        self.flag(depth > DEPTH_MAX, Flaw::DeepNesting);
        for compare in &txn.compare {
            self.keys(&compare.keys);
            self.scans.push(&compare.keys);
            self.bytes += if let Target::Value(value) = &compare.target { value.len() } else { 0 };
        }
        for branch in [&txn.success, &txn.failure] {
            for (position, op) in branch.iter().enumerate() {
                for flaw in branch[..position].iter().filter_map(|other| conflict(other, op)) {
                    self.flag(true, flaw);
                }
                self.has_writes |= !matches!(op, Op::Range(_) | Op::Txn(_));
                match op {
                    Op::Range(range) => self.keys(&range.keys),
                    Op::Claim { key, .. } => self.key(key),
                    Op::Put(put) => {
                        self.key(&put.key);
                        self.bytes += put.value.as_ref().map_or(0, |value| value.len());
                    }
                    Op::Delete(delete) => {
                        self.keys(&delete.keys);
                        self.scans.push(&delete.keys);
                    }
                    Op::Txn(nested) => self.txn(nested, depth + 1, used),
                }
            }
        }
    }

    /// Empty names and ranges are judged when the change is applied.
    fn auth_change(&mut self, change: &AuthChange) {
        let (names, keys) = match change {
            // The node replaces the key.
            AuthChange::Enable { .. } => (Vec::new(), None),
            AuthChange::SupplyTokenKey { token_key } => (vec![token_key.expose().len()], None),
            AuthChange::Disable => (vec![], None),
            AuthChange::AddUser { user, password_hash: hash }
            | AuthChange::SetPassword { user, password_hash: hash } => {
                (vec![user.len(), hash.as_ref().map_or(0, |hash| hash.expose().len())], None)
            }
            AuthChange::GrantRole { user, role } | AuthChange::RevokeRole { user, role } => {
                (vec![user.len(), role.len()], None)
            }
            AuthChange::DeleteUser { user: name }
            | AuthChange::AddRole { role: name }
            | AuthChange::DeleteRole { role: name } => (vec![name.len()], None),
            AuthChange::GrantPermission { role, permission } => {
                (vec![role.len()], Some(&permission.keys))
            }
            AuthChange::RevokePermission { role, keys } => (vec![role.len()], Some(keys)),
        };
        self.bytes += names.iter().sum::<usize>() + keys.map_or(0, length);
        names.into_iter().for_each(|length| self.bound(NAME_BYTES_MAX, length));
    }
}

fn length(keys: &KeyRange) -> usize {
    keys.start().len() + if let KeyRange::Between { end, .. } = keys { end.len() } else { 0 }
}
