//! Reads what precedes the corruption in a corrupt data directory, for an export.
//!
//! Nothing after a corrupt record is used, even if it is readable: a state that lacks a write in
//! the middle is one that the cluster never had.

use super::{Inspected, read_identity};
use crate::files::data::Stopped;
use crate::files::reads::OfflineFile;
use crate::identity::Identity;
use raft_kv_consensus::Entry;
use raft_kv_log::wal::snapshot::Decoder;
use raft_kv_log::wal::{Replay, ReplayError, Replayed, SEGMENT_BYTES, Snapshot};
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::Index;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;

/// The readable beginning of a node's data.
pub(crate) struct Salvaged {
    pub(crate) identity: Identity,
    /// The newest intact snapshot, or else the empty state.
    pub(crate) state: Snapshot,
    /// The entries that follow it.
    pub(crate) entries: Vec<Entry>,
    /// Entries up to this index are known to be committed.
    pub(crate) commit: Index,
}

impl Inspected {
    /// `None` if the identity file is lost, because it has the salt of the log's checksums.
    pub(crate) fn salvage(&self) -> Option<Salvaged> {
        let identity = read_identity(self.listing.identity.as_ref()?).ok()??;
        // The names sort by term and index.
        let mut snapshots = self.listing.snapshots.clone();
        snapshots.sort();
        let state =
            snapshots.iter().rev().find_map(|snapshot| read_snapshot(snapshot)).unwrap_or_default();
        let Replayed { snapshot, mut entries, commit, .. } = self.replay_prefix(identity.salt);
        // The snapshot may be newer than the one that this part of the log refers to.
        let base = snapshot.unwrap_or_default().last;
        let last = state.meta.last;
        let covered = last.index.0.checked_sub(base.index.0).map(|count| count as usize);
        let term_at = |count: usize| match count.checked_sub(1) {
            Some(position) => entries.get(position).map(|entry| entry.term),
            None => Some(base.term),
        };
        let covered = covered.filter(|count| term_at(*count) == Some(last.term));
        entries.drain(..covered.unwrap_or(entries.len()));
        Some(Salvaged { identity, state, entries, commit })
    }

    /// Replays ever shorter beginnings of the log, until one is intact.
    fn replay_prefix(&self, salt: u32) -> Replayed {
        let mut end = (u64::MAX, 0);
        loop {
            let corruption = match self.replay_until(salt, end) {
                Ok(replayed) => return replayed,
                Err(ReplayError::Record { segment, offset }) => (segment, offset),
                Err(ReplayError::Header { segment } | ReplayError::Missing { segment }) => {
                    (segment, 0)
                }
                Err(_) => end,
            };
            if corruption >= end {
                return Replayed::default();
            }
            end = corruption;
        }
    }

    /// Replays the log as if it ended at this segment number and offset.
    fn replay_until(&self, salt: u32, end: (u64, u64)) -> Result<Replayed, ReplayError> {
        let mut replay = Replay::new(salt);
        for (number, file) in self.listing.segments.iter().filter(|(number, _)| (*number, 0) < end)
        {
            let mut bytes = Vec::new();
            let length = if *number == end.0 { end.1 } else { u64::MAX };
            // What precedes an unreadable sector is still used.
            let _ =
                OfflineFile::open(file).and_then(|file| file.take(length).read_to_end(&mut bytes));
            bytes.resize(bytes.len().max(SEGMENT_BYTES as usize), 0);
            replay.push(*number, &bytes)?;
        }
        replay.finish()
    }
}

fn read_snapshot(path: &Path) -> Option<Snapshot> {
    let mut file = BufReader::new(OfflineFile::open(path).ok()?);
    let mut decoder = Decoder::for_node(ValueLimits::default());
    let files = Stopped::new(path.parent()?);
    loop {
        let chunk = file.fill_buf().ok()?;
        let length = chunk.len();
        if length == 0 {
            return decoder.finish_in(&files, &|| true).ok();
        }
        decoder.push(chunk).ok()?;
        file.consume(length);
    }
}
