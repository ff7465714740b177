//! Newtypes for identifiers and counters, including those of Raft.

pub use raft_kv_consensus::{EntryId, Incarnation, Index, NodeId, Round, StreamId, Term, WriteSeq};

use raft_kv_consensus::{hex_id, number};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

number! {
    /// A version of the whole store. An empty store is at revision 1, and each command that changes
    /// keys adds 1, as in etcd.
    Revision
}
hex_id! {
    /// Identifies a lease. etcd's API shows the same 64 bits as a signed number.
    LeaseId
}
hex_id! {
    /// Identifies one process start within an incarnation. The upper 32 bits count the starts and
    /// the lower 32 are random, which lets peers detect a stale copy of a data directory.
    StartId
}
hex_id! {
    /// Identifies a cluster. Derived from the initial members' addresses by [`ClusterId::of`], or
    /// by [`ClusterId::restored`].
    ClusterId
}
hex_id! {
    /// Identifies the call that has [claimed](crate::api::Op::Claim) a key. 0 is no claim.
    ClaimId
}
hex_id! {
    /// The random ID of a client session. See [`raft_kv_store::session`].
    ClientId
}
number! {
    /// The sequence number of a write within its session. Strictly increasing; gaps are allowed.
    Sequence
}
number! {
    /// A driver-chosen ID for a pending client request, returned with the response.
    Ticket
}

impl LeaseId {
    /// The ID that no lease has.
    pub const NONE: Self = Self(0);
}

impl StartId {
    /// Combines a 1-based start count with a random number that identifies the process.
    pub fn new(count: u32, random: u32) -> Self {
        Self(u64::from(count) << 32 | u64::from(random))
    }

    /// The 1-based start count.
    pub fn count(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

/// Identifies a running node process, as announced in the peer handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The incarnation of its data directory.
    pub incarnation: Incarnation,
    /// Which start of that incarnation it is.
    pub start: StartId,
}

impl Process {
    /// What a node adds to its start count when it learns that its directory
    /// [is a stale copy](Process::is_stale_copy_of). It is unconfirmed by then, and repeats this
    /// until its peers accept it.
    pub const STALE_STARTS: u32 = 1_000;

    /// Whether this process runs on a copy of the data directory made before `last` started. That
    /// is the case if it is a different process and its start count is not higher. Such a directory
    /// may lack votes and entries that the node has acknowledged since.
    pub fn is_stale_copy_of(self, last: Self) -> bool {
        let same_incarnation = self.incarnation == last.incarnation;
        same_incarnation && self.start != last.start && self.start.count() <= last.start.count()
    }
}

impl ClusterId {
    /// Computes the ID as the 64-bit FNV-1a hash of the comma-joined addresses, so that all nodes
    /// started with the same list agree on it.
    pub fn of<S: AsRef<str>>(addresses: &[S]) -> Self {
        let joined = addresses.iter().map(AsRef::as_ref).collect::<Vec<&str>>().join(",");
        Self(joined.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        }))
    }

    /// The ID of a cluster that is bootstrapped at `addresses`. Each `token` gives another one.
    pub fn with_token(addresses: &[String], token: Option<&String>) -> Self {
        Self::of(&Vec::from_iter(token.into_iter().chain(addresses)))
    }

    /// The ID of a cluster with the same addresses that was restored from the backup that `seed`
    /// identifies. The seed replaces the lower 32 bits, so any cluster with these addresses gives
    /// the same result.
    pub fn restored(self, seed: u32) -> Self {
        Self(self.0 >> 32 << 32 | u64::from(seed))
    }

    /// Whether both clusters were bootstrapped or restored with the same list of addresses.
    pub fn has_same_addresses(self, other: Self) -> bool {
        self.0 >> 32 == other.0 >> 32
    }
}
