//! Newtypes for identifiers and counters, so that a term cannot be confused with an index.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Defines a `u64` newtype that is displayed and serialized as a plain number.
#[doc(hidden)]
#[macro_export]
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
#[doc(hidden)]
#[macro_export]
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
    /// Identifies a node. Any number but 0, and unique within the cluster.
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

impl Incarnation {
    /// A placeholder that matches any incarnation.
    pub const UNKNOWN: Self = Self(0);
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
