//! What can be said about a request without any state.
//!
//! A driver finds that out on the thread that has decoded the request, and not on the replica's.

use raft_kv_protocol::api::{Op, Shape, Target, Txn, Write};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::request::Request;
use raft_kv_store::Store;

/// A larger write gets an entry of its own, whose memory its value can share.
const SHARED_BYTES_MAX: usize = 8 << 10;

/// A request whose form has been checked and measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked(
    /// Boxed, because it is moved several times on its way into the replica.
    pub(crate) Box<(Request, Summary)>,
);

/// The form of a write. Any other request has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) is_valid: bool,
    pub(crate) can_put: bool,
    /// Whether it compares or keeps a value that the store has.
    pub(crate) uses_values: bool,
    /// The write's digest, if it may share an entry with others.
    pub(crate) digest: Option<u32>,
    pub(crate) length: usize,
    pub(crate) size: usize,
    pub(crate) shape: Shape,
}

impl Checked {
    /// The request.
    pub fn request(&self) -> &Request {
        &self.0.0
    }

    pub(crate) fn request_mut(&mut self) -> &mut Request {
        &mut self.0.0
    }
}

impl From<Request> for Checked {
    fn from(request: Request) -> Self {
        let summary = match &request {
            Request::Write { write, .. } => Summary::of(write),
            _ => Summary::default(),
        };
        Self(Box::new((request, summary)))
    }
}

impl Summary {
    fn of(write: &Write) -> Self {
        let size = write.size();
        let may_share = size <= SHARED_BYTES_MAX && write.may_share();
        Self {
            is_valid: write.validate().is_ok(),
            can_put: write.can_put(),
            uses_values: matches!(write, Write::Txn(txn) if uses_values(txn)),
            digest: may_share.then(|| Store::digest_of(write)),
            length: if let Write::Txn(txn) = write { txn.length() } else { 0 },
            size,
            shape: write.shape(),
        }
    }

    /// Whether this is a write that passes [`Request::validate`].
    pub(crate) fn is_within(&self, limits: &Limits) -> bool {
        self.is_valid && self.length <= limits.txn_ops_max && self.size <= limits.request_bytes_max
    }
}

fn uses_values(txn: &Txn) -> bool {
    txn.compare.iter().any(|compare| matches!(compare.target, Target::Value(_)))
        || txn.operations().any(|op| match op {
            Op::Put(put) => put.value.is_none(),
            Op::Txn(nested) => uses_values(nested),
            Op::Range(_) | Op::Delete(_) | Op::Claim { .. } => false,
        })
}
