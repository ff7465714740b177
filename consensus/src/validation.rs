//! Checks the settings and the stored state with which a node starts.
//!
//! Raft cannot notice most of these mistakes later. A zero limit stalls a node without a sign, and
//! a node that has lost its term can lead a term for the second time.

use crate::config::{Config, Limits, Timing};
use crate::id::{EntryId, Incarnation, Index, NodeId, Term};
use crate::storage::{Durable, StorageError};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// The longest timeout or interval. Raft multiplies them, which must not overflow.
const DURATION_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The highest stored term or index. It leaves both room to grow.
const POSITION_MAX: u64 = 1 << 63;

/// Why a node cannot [start](crate::Raft::restore).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestoreError {
    /// A setting cannot work.
    Setting {
        /// The field of [`Config`], [`Timing`] or [`Limits`].
        name: &'static str,
        /// What it must be.
        requirement: &'static str,
    },
    /// The stored state cannot result from Raft's writes.
    Storage(StorageError),
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting { name, requirement } => write!(f, "`{name}` must be {requirement}"),
            Self::Storage(error) => write!(f, "the stored state is corrupt: {error}"),
        }
    }
}

impl std::error::Error for RestoreError {}

impl From<StorageError> for RestoreError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

fn require(holds: bool, name: &'static str, requirement: &'static str) -> Result<(), RestoreError> {
    if holds { Ok(()) } else { Err(RestoreError::Setting { name, requirement }) }
}

impl Config {
    /// Checks that a node can work with these settings. [`Raft::restore`](crate::Raft::restore)
    /// does this too.
    ///
    /// # Errors
    ///
    /// [`RestoreError::Setting`] for the first setting that is impossible.
    pub fn validate(&self) -> Result<(), RestoreError> {
        require(self.id != NodeId(0), "id", "above 0")?;
        require(self.incarnation != Incarnation::UNKNOWN, "incarnation", "other than 0")?;
        let mut ids = BTreeSet::from([NodeId(0)]);
        let are_distinct = self.initial_members.iter().all(|member| ids.insert(member.id));
        require(are_distinct, "initial_members", "nodes with distinct IDs above 0")?;
        self.timing.validate()?;
        self.limits.validate()
    }
}

impl Timing {
    fn validate(&self) -> Result<(), RestoreError> {
        for (name, duration) in [
            ("heartbeat_interval", self.heartbeat_interval),
            ("election_timeout_min", self.election_timeout_min),
            ("election_timeout_max", self.election_timeout_max),
            ("request_timeout", self.request_timeout),
        ] {
            let is_possible = (Duration::from_micros(1)..=DURATION_MAX).contains(&duration);
            require(is_possible, name, "between a microsecond and 100 years")?;
        }
        // Heartbeats that are too slow cost availability but nothing else, and the page shows that.
        require(
            self.election_timeout_min <= self.election_timeout_max,
            "election_timeout_min",
            "at most the maximum election timeout",
        )?;
        let drift = self.read_lease_drift_percent.unwrap_or(0);
        require(drift < 100, "read_lease_drift_percent", "below 100")
    }
}

impl Limits {
    fn validate(&self) -> Result<(), RestoreError> {
        [
            ("members_max", self.members_max),
            ("append_entries_max", self.append_entries_max),
            ("held_messages_max", self.held_messages_max),
            ("inflight_messages_max", self.inflight_messages_max),
            ("inflight_bytes_max", self.inflight_bytes_max),
            ("writes_max", self.writes_max),
            ("reads_max", self.reads_max),
        ]
        .into_iter()
        .try_for_each(|(name, limit)| require(limit > 0, name, "above 0"))
    }
}

impl Durable {
    /// Checks that Raft's writes can have led to this state.
    pub(crate) fn validate(&self) -> Result<(), StorageError> {
        let mut last = self.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        if self.hard_state.term > Term(POSITION_MAX) || last.index > Index(POSITION_MAX) {
            return Err(StorageError::OutOfRange);
        }
        let terms = &self.earlier_terms;
        if !terms.is_sorted_by(|a, b| a.term < b.term && a.index < b.index)
            || terms.last().is_some_and(|id| id.term != last.term || id.index > last.index)
        {
            return Err(StorageError::EarlierTerms);
        }
        for entry in &self.entries {
            let id = EntryId { term: entry.term, index: last.index.next() };
            if id.term < last.term {
                return Err(StorageError::TermDecreases(id));
            }
            last = id;
        }
        if last.term > self.hard_state.term {
            Err(StorageError::TermLost(last))
        } else if self.commit > last.index {
            Err(StorageError::MissingEntry(last.index.next()))
        } else {
            Ok(())
        }
    }
}
