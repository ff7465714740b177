//! The latest entries that snapshots cover, in a file of their own. A follower that has missed
//! only these gets them instead of a snapshot.
//!
//! The node does not depend on this file, so it needs no fsync. If it is lost or cut short, a
//! follower gets a snapshot after all.

use raft_kv_consensus::{Durable, EntriesRequest, Entry, EntryId, Index};
use std::fs;
use std::io::Result;
use std::path::PathBuf;

/// How many entries are kept. A real node would also delete those that no member
/// [needs](raft_kv_consensus::Raft::needed_after).
const ENTRIES_MAX: usize = 20;

pub(crate) struct OldEntries(pub(crate) PathBuf);

impl OldEntries {
    fn load(&self) -> Vec<(u64, Entry)> {
        let bytes = fs::read(&self.0).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// The kept entries up to the snapshot of `durable`, unless there is a gap before it.
    fn leading_to(&self, durable: &Durable) -> Vec<(u64, Entry)> {
        let mut kept = self.load();
        kept.retain(|(index, _)| *index <= base(durable));
        if kept.last().is_some_and(|(index, _)| *index == base(durable)) {
            kept
        } else {
            Vec::new()
        }
    }

    /// Keeps the entries of `durable` that a new snapshot up to `last` makes obsolete. Returns the
    /// index after which entries can now be read.
    pub(crate) fn keep(&self, durable: &Durable, last: Index) -> Result<Index> {
        let mut kept = self.leading_to(durable);
        kept.extend((base(durable) + 1..=last.0).zip(durable.entries.iter().cloned()));
        kept.drain(..kept.len().saturating_sub(ENTRIES_MAX));
        fs::write(&self.0, serde_json::to_vec(&kept)?)?;
        Ok(kept.first().map_or(last, |(index, _)| Index(index - 1)))
    }

    /// The [`Durable::earlier_terms`] for a restart.
    pub(crate) fn terms(&self, durable: &Durable) -> Vec<EntryId> {
        let id = |(index, entry): (u64, Entry)| EntryId::new(entry.term.0, index);
        let mut ids = Vec::from_iter(self.leading_to(durable).into_iter().map(id));
        ids.dedup_by_key(|id| id.term);
        ids
    }

    /// Answers a request. A real node would do this on another thread.
    pub(crate) fn read(&self, request: EntriesRequest) -> Vec<Entry> {
        let kept = self.load().into_iter().skip_while(|(index, _)| *index != request.first.0);
        kept.take_while(|(index, _)| *index <= request.last.0).map(|(_, entry)| entry).collect()
    }
}

fn base(durable: &Durable) -> u64 {
    durable.snapshot.as_ref().map_or(0, |meta| meta.last.index.0)
}
