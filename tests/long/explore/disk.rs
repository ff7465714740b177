//! A node's disk, as entries and not as bytes. Writes complete in order. A crash keeps the synced
//! writes and any prefix of the others.

use crate::explore::chain::ChainId;
use crate::explore::violation::{Check, violation};
use raft_kv_consensus::{Entry, HardState, SnapshotMeta, SnapshotWrite, WriteBatch};
use raft_kv_protocol::id::{Index, WriteSeq};
use std::collections::VecDeque;

/// A snapshot's metadata and state. The state machine's state is modelled as the log prefix itself.
pub(crate) type StoredSnapshot = (SnapshotMeta, ChainId);

/// A node's durable state and its writes in flight.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    /// Term and vote.
    pub(crate) hard_state: HardState,
    /// The latest snapshot.
    pub(crate) snapshot: Option<StoredSnapshot>,
    /// The index of the first of `entries`.
    first: Index,
    /// The log. Each entry comes with the id of the log prefix that it ends.
    entries: Vec<(Entry, ChainId)>,
    /// The persisted commit index.
    pub(crate) commit: Index,
    /// The unsynced writes, oldest first.
    pub(crate) in_flight: VecDeque<PendingWrite>,
}

/// A write, with the snapshot and prefix ids that the disk stores for it.
#[derive(Clone, Debug)]
pub(crate) struct PendingWrite {
    /// The write as the core issued it.
    pub(crate) out: WriteBatch,
    /// The snapshot, if the write includes one.
    pub(crate) snapshot_data: Option<StoredSnapshot>,
    /// The id of the log prefix that each entry ends.
    pub(crate) prefixes: Vec<ChainId>,
}

impl Disk {
    /// Completes the oldest write in flight, if any, and returns its sequence number.
    pub(crate) fn sync(&mut self) -> Check<Option<WriteSeq>> {
        let Some(PendingWrite { out, snapshot_data, prefixes }) = self.in_flight.pop_front() else {
            return Ok(None);
        };
        if let Some(hard_state) = out.hard_state {
            self.hard_state = hard_state;
        }
        self.commit = self.commit.max(out.commit);
        if let Some(snapshot_data) = snapshot_data {
            if matches!(out.snapshot, Some(SnapshotWrite::Received(_))) {
                self.entries.clear();
            }
            self.drop_covered(snapshot_data.0.last.index);
            self.snapshot = Some(snapshot_data);
        }
        if !out.entries.is_empty() {
            let end = self.end();
            if out.first > end && !self.entries.is_empty() {
                let facts = format!("entries from {end} to {} are missing", out.first.prev());
                return Err(violation("Disk", facts));
            }
            if self.entries.is_empty() || out.first < self.first {
                self.entries.clear();
                self.first = out.first;
            }
            self.entries.truncate((out.first.0 - self.first.0) as usize);
            self.entries.extend(out.entries.into_iter().zip(prefixes));
        }
        Ok(Some(out.seq))
    }

    /// The entries that a restarting node recovers: those after the snapshot.
    pub(crate) fn read(&self) -> Check<Vec<Entry>> {
        let base = self.snapshot.as_ref().map(|(meta, _)| meta.last).unwrap_or_default();
        let mut found = self.clone();
        found.drop_covered(base.index);
        if found.first != base.index.next() && !found.entries.is_empty() {
            let facts = format!("entries between {base} and {} are missing", found.first);
            return Err(violation("Disk", facts));
        }
        Ok(found.entries.into_iter().map(|(entry, _)| entry).collect())
    }

    /// Whether the disk holds the log prefix `chain`, which ends at `index`.
    pub(crate) fn holds(&self, index: Index, chain: ChainId) -> bool {
        match index.0.checked_sub(self.first.0) {
            Some(position) if index < self.end() => self.entries[position as usize].1 == chain,
            _ if index == Index(0) => true,
            // Entries in a snapshot are committed, and were checked when they were committed.
            _ => self.snapshot.as_ref().is_some_and(|(meta, _)| index <= meta.last.index),
        }
    }

    fn drop_covered(&mut self, last: Index) {
        let covered = last.next().0.saturating_sub(self.first.0) as usize;
        self.entries.drain(..covered.min(self.entries.len()));
        self.first = self.first.max(last.next());
    }

    fn end(&self) -> Index {
        Index(self.first.0 + self.entries.len() as u64)
    }
}
