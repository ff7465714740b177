//! Newtypes for identifiers and counters, so that a term cannot be confused with an index.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Defines a `u64` newtype that is displayed and serialized as a plain number.
macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            /// The next value. Saturates, so that untrusted input cannot cause an overflow.
            pub fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }

            /// The previous value. Saturates at zero.
            pub fn prev(self) -> Self {
                Self(self.0.saturating_sub(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

/// Defines an opaque 64-bit ID. In JSON it is a string of 16 hexadecimal digits, because some
/// languages cannot represent all 64-bit integers.
macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:016x}", self.0)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    self.0.serialize(serializer)
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if !deserializer.is_human_readable() {
                    return u64::deserialize(deserializer).map(Self);
                }
                let digits = String::deserialize(deserializer)?;
                let id = u64::from_str_radix(&digits, 16);
                id.map(Self).map_err(|_| D::Error::custom("expected up to 16 hexadecimal digits"))
            }
        }
    };
}

number! {
    /// Identifies a node. An initial member's ID is its 1-based position in the bootstrap address
    /// list; a node that joins later gets any unused ID.
    NodeId
}
number! {
    /// A period with at most one leader (§5.1). Term 0 precedes the first election.
    Term
}
number! {
    /// A 1-based position in the log (§5.3); 0 precedes the first entry.
    Index
}
number! {
    /// A version of the whole store. An empty store is at revision 1, and each command that changes
    /// keys adds 1, as in etcd.
    Revision
}
hex_id! {
    /// Identifies a lease. etcd's API shows the same 64 bits as a signed number.
    LeaseId
}
number! {
    /// The sequence number of a node's disk write. Counts up from the start of the process.
    WriteSeq
}
number! {
    /// Numbers a leader's broadcasts. Followers echo the round, and a quorum of echoes proves that
    /// the sender was still leader when the round began (thesis §6.4). Used for reads and
    /// CheckQuorum.
    Round
}
number! {
    /// Identifies one uninterrupted replication stream from a leader to a follower. A response with
    /// another ID predates a reset of the stream and is stale.
    StreamId
}
hex_id! {
    /// Identifies one lifetime of a node's data directory. A recreated directory gets a new
    /// incarnation, so that a node that has lost its state cannot be mistaken for the node that
    /// cast votes and acknowledged entries.
    Incarnation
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
    /// Identifies the call that has [claimed](crate::store::txn::Op::Claim) a key. 0 is no claim.
    ClaimId
}
hex_id! {
    /// The random ID of a client session. See [`crate::store::session`].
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

impl Incarnation {
    /// A placeholder that matches any incarnation.
    pub const UNKNOWN: Self = Self(0);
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    /// The incarnation of its data directory.
    pub incarnation: Incarnation,
    /// Which start of that incarnation it is.
    pub start: StartId,
}

impl Process {
    /// The reason reported when a data directory [is a stale copy](Process::is_stale_copy_of).
    pub const OLDER_COPY: &str = "it is a stale copy of a directory that has been used since";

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

    /// The ID of a cluster with the same addresses that was restored from the backup that `seed`
    /// identifies. It differs in the lower 32 bits.
    pub fn restored(self, seed: u32) -> Self {
        Self(self.0 ^ u64::from(seed.max(1)))
    }

    /// Whether both clusters were bootstrapped or restored with the same list of addresses.
    pub fn has_same_addresses(self, other: Self) -> bool {
        self.0 >> 32 == other.0 >> 32
    }
}

/// Identifies a log entry. Equal IDs imply equal entries and equal preceding logs (§5.3, Log
/// Matching). Ordered by term, then index, which is the up-to-date comparison of §5.4.1.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct EntryId {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The entry's position in the log.
    pub index: Index,
}

impl EntryId {
    /// Builds an ID from plain numbers; convenient in tests.
    pub const fn new(term: u64, index: u64) -> Self {
        Self { term: Term(term), index: Index(index) }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@t{}", self.index, self.term)
    }
}
