//! A model of a node's disk as plain data. The checker compares it with what the node acknowledges,
//! and with what the node recovers after a crash.

use crate::checker::exemption::Exemption;
use crate::checker::violation::{Check, CheckFailure, Property, ensure};
use raft_kv_consensus::internal::Queue;
use raft_kv_consensus::{Durable, HardState};
use raft_kv_log::wal::DiskWrite;
use raft_kv_protocol::id::{EntryId, Index, NodeId, Term, WriteSeq};
use std::collections::BTreeMap;

/// A node's durable state and its unsynced writes.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskModel {
    pub(super) hard_state: HardState,
    /// The last entry included in the latest snapshot.
    base: EntryId,
    /// The terms of the entries after `base`.
    terms: Vec<Term>,
    /// A lower bound of the commit index that the disk records.
    pub(super) commit: Index,
    in_flight: Queue<WriteSeq, Pending>,
    /// The last entry of a background checkpoint whose record is not durable yet.
    pub(super) checkpoint: Option<EntryId>,
    /// The highest durable log index in each of the node's terms. Needed because a delayed
    /// acknowledgement may refer to an earlier term.
    highest_index: BTreeMap<Term, Index>,
}

/// The outcome of the writes that were in flight when a node crashed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Restart {
    /// The number that reached the disk although their sync never completed.
    pub kept: usize,
    /// The number that were lost.
    pub lost: usize,
}

/// A write that is not durable yet.
#[derive(Clone, Debug)]
struct Pending {
    hard_state: Option<HardState>,
    snapshot: Option<EntryId>,
    first: Index,
    terms: Vec<Term>,
    commit: Index,
}

impl DiskModel {
    /// A disk that holds `found`, with no writes in flight.
    pub(super) fn of(found: &Durable) -> Self {
        let base = found.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        let terms = found.entries.iter().map(|entry| entry.term).collect();
        Self { hard_state: found.hard_state, base, terms, commit: found.commit, ..Self::default() }
    }

    /// Records a write that the node has submitted to its disk.
    pub(super) fn submit(&mut self, write: &DiskWrite) {
        let pending = Pending {
            hard_state: write.hard_state,
            snapshot: write.snapshot_meta().map(|meta| meta.last),
            first: write.first,
            terms: write.entries.iter().map(|entry| entry.term).collect(),
            commit: write.commit,
        };
        self.in_flight.push(write.seq, pending);
    }

    /// Makes all writes up to `seq` durable.
    pub(super) fn synced(&mut self, node: NodeId, seq: WriteSeq) -> Check {
        while let Some(pending) = self.in_flight.pop_up_to(seq) {
            self.apply(node, pending)?;
        }
        Ok(())
    }

    /// Makes the background checkpoint durable. It follows the writes that have its entries.
    pub(super) fn checkpoint_logged(&mut self, node: NodeId, last: EntryId) -> Check {
        self.checkpoint = None;
        ensure(self.holds(last), Property::Recovery, || {
            format!("node {node} logs a checkpoint of {last}, but its disk holds {self}")
        })?;
        // A leader's snapshot may have followed it in the same sync.
        if last.index > self.base.index {
            self.terms.drain(..(last.index.0 - self.base.index.0) as usize);
            self.base = last;
        }
        Ok(())
    }

    fn apply(&mut self, node: NodeId, pending: Pending) -> Check {
        let Pending { hard_state, snapshot, first, terms, commit } = pending;
        self.commit = self.commit.max(commit);
        self.hard_state = hard_state.unwrap_or(self.hard_state);
        // A node may store the same snapshot again, with other value files.
        if let Some(last) = snapshot.filter(|last| *last != self.base) {
            if self.holds(last) && last.index > self.base.index {
                self.terms.drain(..(last.index.0 - self.base.index.0) as usize);
            } else {
                self.terms.clear();
            }
            self.base = last;
        }
        if !terms.is_empty() {
            ensure(first <= self.last().next(), Property::Recovery, || {
                format!(
                    "node {node} writes entry {first} after entry {}, leaving a gap",
                    self.last()
                )
            })?;
            let covered = (self.base.index.next().0.saturating_sub(first.0)) as usize;
            self.terms.truncate(first.0.saturating_sub(self.base.index.0 + 1) as usize);
            self.terms.extend(terms.into_iter().skip(covered));
        }
        let last = self.last();
        let highest_index = self.highest_index.entry(self.hard_state.term).or_default();
        *highest_index = last.max(*highest_index);
        Ok(())
    }

    /// The number of writes that are not durable yet.
    pub(super) fn writes_in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Checks that `found` equals the synced state plus some prefix of the unsynced writes, and
    /// advances the model to it.
    pub(super) fn restarted(
        &mut self,
        node: NodeId,
        found: &Durable,
    ) -> Result<Restart, CheckFailure> {
        let synced = self.to_string();
        let in_flight = self.in_flight.len();
        let found_base = found.snapshot.as_ref().map(|meta| meta.last);
        let mut kept_checkpoint = self.checkpoint.take().filter(|last| Some(*last) == found_base);
        loop {
            if let Some(last) = kept_checkpoint.take_if(|last| self.holds(*last)) {
                self.checkpoint_logged(node, last)?;
            }
            if self.matches(found) {
                break;
            }
            let Some((_, pending)) = self.in_flight.pop_front() else {
                let recovered = Self::of(found);
                let facts = format!(
                    "node {node} recovers {recovered}; it had synced {synced}, and written {self}"
                );
                return Err(CheckFailure { property: Property::Recovery, facts });
            };
            self.apply(node, pending)?;
        }
        let lost = self.in_flight.len();
        self.in_flight.clear();
        Ok(Restart { kept: in_flight - lost, lost })
    }

    fn matches(&self, found: &Durable) -> bool {
        let base = found.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        self.hard_state == found.hard_state
            && self.base == base
            && self.commit <= found.commit
            && self.terms.iter().copied().eq(found.entries.iter().map(|entry| entry.term))
    }

    /// The index of the last durable entry.
    pub(super) fn last(&self) -> Index {
        Index(self.base.index.0 + self.terms.len() as u64)
    }

    /// The id of the last durable entry.
    pub(super) fn last_id(&self) -> EntryId {
        match self.terms.last() {
            Some(term) => EntryId { term: *term, index: self.last() },
            None => self.base,
        }
    }

    /// Whether this entry is durable. An index that the snapshot covers is assumed to match.
    pub(super) fn holds(&self, id: EntryId) -> bool {
        Exemption::CoveredBySnapshot.applies_if(id.index <= self.base.index)
            || self.terms.get((id.index.0 - self.base.index.0 - 1) as usize) == Some(&id.term)
    }

    /// The highest index that was durable in `term` or later; for the current term, the last index.
    pub(super) fn highest_index_in(&self, term: Term) -> Index {
        if term == self.hard_state.term {
            self.last()
        } else {
            self.highest_index.range(term..).map(|(_, last)| *last).max().unwrap_or_default()
        }
    }
}

impl std::fmt::Display for DiskModel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let HardState { term, vote } = self.hard_state;
        write!(f, "term {term}, ")?;
        match vote {
            Some(vote) => write!(f, "a vote for node {vote}, ")?,
            None => write!(f, "no vote, ")?,
        }
        write!(f, "a snapshot to {} and a log to {}", self.base, self.last_id())
    }
}
