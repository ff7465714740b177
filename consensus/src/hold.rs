//! The reasons for which a node must not serve.

use serde::{Deserialize, Serialize};

/// Why a node is *held*: it keeps its log and keeps running, but serves no client.
///
/// The reasons are ordered by their weight, and a node reports its weightiest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hold {
    /// It [may have forgotten something](crate::Config::is_unconfirmed). It is held only while it
    /// has no leader, and the first leader with which it catches up lifts this.
    Unconfirmed,
    /// It is known to have forgotten something. It is then unconfirmed, and does not campaign.
    OldCopy,
    /// It has committed entries that the rest of its cluster lacks.
    LostWrites,
    /// Its cluster was meant to replace one that has gone on.
    Refused,
    /// Its cluster has been replaced.
    Replaced,
    /// Its state machine differs from a quorum's.
    Diverged,
}

impl Hold {
    const ALL: [Self; 6] = [
        Self::Unconfirmed,
        Self::OldCopy,
        Self::LostWrites,
        Self::Refused,
        Self::Replaced,
        Self::Diverged,
    ];

    /// Whether the node takes no part in Raft, so that its log stays as it is.
    pub fn stops(self) -> bool {
        self >= Self::LostWrites
    }

    /// A clause about the node, as in "it is held, because ...".
    pub fn reason(self) -> &'static str {
        match self {
            Self::Unconfirmed => "its data may be an old copy, and no leader has confirmed it",
            Self::OldCopy => "its data is an old copy, and its cluster has gone on without it",
            Self::LostWrites => "it has committed writes that the majority lacks",
            Self::Refused => "it was meant to replace a cluster that has gone on",
            Self::Replaced => "its cluster was replaced",
            Self::Diverged => "its state differs from the majority's",
        }
    }
}

/// A set of [`Hold`]s. Lifting one leaves the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Hold>", into = "Vec<Hold>")]
pub struct Holds(u8);

impl Holds {
    /// Whether `hold` is in the set.
    pub fn contains(self, hold: Hold) -> bool {
        self.0 & 1 << hold as u8 != 0
    }

    /// Adds `hold` or removes it.
    pub fn set(&mut self, hold: Hold, is_held: bool) {
        self.0 = self.0 & !(1 << hold as u8) | u8::from(is_held) << hold as u8;
    }

    /// The reasons, lightest first.
    pub fn iter(self) -> impl Iterator<Item = Hold> {
        Hold::ALL.into_iter().filter(move |hold| self.contains(*hold))
    }

    /// Whether any of the reasons [stops](Hold::stops) the node.
    pub fn stops(self) -> bool {
        self.0 >> Hold::LostWrites as u8 != 0
    }
}

impl From<Vec<Hold>> for Holds {
    fn from(reasons: Vec<Hold>) -> Self {
        Self(reasons.into_iter().fold(0, |bits, hold| bits | 1 << hold as u8))
    }
}

impl From<Holds> for Vec<Hold> {
    fn from(holds: Holds) -> Self {
        holds.iter().collect()
    }
}
