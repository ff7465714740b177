//! Applies the log on disk to a snapshot, one segment at a time.
//!
//! That log can be half as large as the capacity, so it does not fit into memory beside a full
//! store. A starting node [skips](raft_kv_consensus::Durable::skip_committed) its committed part,
//! and reads it again while it loads its state.

use crate::wal::record::VERSION;
use crate::wal::{Replay, ReplayError, Snapshot, Unsupported};
use raft_kv_consensus::{Entry, Payload};
use raft_kv_protocol::api::Command;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_store::Store;
use raft_kv_store::journal::undo::UndoSettings;
use raft_kv_store::values::CorruptFile;

/// A node that starts may keep compacted history of this fraction of its memory limit.
const BACKLOG_DIVISOR: u64 = 4;

impl Snapshot {
    /// Advances the state by the next entry of the log.
    ///
    /// # Errors
    ///
    /// Another version has written the command, or it compares a corrupt value. The state must then
    /// be discarded.
    pub fn apply(&mut self, entry: &Entry) -> Result<(), ReplayError> {
        self.advance(entry, &commands_of(entry)?).map_err(ReplayError::Value)?;
        self.collect_garbage(Revision(u64::MAX));
        Ok(())
    }

    pub(crate) fn advance(
        &mut self,
        entry: &Entry,
        commands: &[Command],
    ) -> Result<(), CorruptFile> {
        self.meta.advance(entry);
        for command in commands {
            // The result is for the client. A rejected write leaves the store consistent.
            let _ = self.store.try_apply(self.meta.last.index, entry.time, command)?;
        }
        Ok(())
    }

    pub(crate) fn collect_garbage(&mut self, pinned: Revision) {
        while self.store.has_garbage(pinned) {
            self.store.collect_garbage(pinned, 1_024);
        }
    }
}

/// Decodes the commands of `entry`, if it has any.
pub fn commands_of(entry: &Entry) -> Result<Vec<Command>, Unsupported> {
    let Payload::Command(bytes) = &entry.payload else { return Ok(Vec::new()) };
    let unknown = Unsupported { found: VERSION.into(), supported: VERSION.into() };
    Command::decode_all(bytes).ok_or(unknown)
}

/// Computes the state at a committed entry from the checkpoint and the segments.
#[derive(Debug)]
pub struct Rebuild {
    replay: Replay,
    state: Snapshot,
    last: Index,
    undo: Option<UndoSettings>,
    /// Whether a configuration so far has had the incarnation that keeps `undo`.
    is_admitted: bool,
}

impl Rebuild {
    /// Starts from `checkpoint`, which is the default if the log has no snapshot, and ends after
    /// entry `last`. The WAL was written with `salt`. The node keeps an `undo` history with these
    /// settings, if any.
    pub fn new(
        salt: u32,
        mut checkpoint: Snapshot,
        last: Index,
        undo: Option<UndoSettings>,
    ) -> Self {
        checkpoint.store.keep_undo(undo.map(|undo| undo.retention));
        let replay = Replay::new(salt);
        let mut rebuild = Self { replay, state: checkpoint, last, undo, is_admitted: false };
        // The checkpoint may be from before the undo history was turned off (seed 128005682).
        rebuild.restrict_undo();
        rebuild
    }

    /// Applies what the next segment commits.
    ///
    /// # Errors
    ///
    /// The segment is corrupt or of another version, or an entry compares a corrupt value.
    pub fn push(&mut self, number: u64, bytes: &[u8]) -> Result<(), ReplayError> {
        self.replay.push_needed(number, bytes)?;
        for (index, entry) in Vec::from_iter(self.replay.take_committed()) {
            if index == self.state.meta.last.index.next() && index <= self.last {
                self.state.advance(&entry, &commands_of(&entry)?).map_err(ReplayError::Value)?;
                self.restrict_undo();
                let pinned = self.pinned_revision();
                self.state.collect_garbage(pinned);
            }
        }
        while self.state.store.defragment(&Limits::default()) {}
        Ok(())
    }

    /// The store so far, for [`Values::spill`](raft_kv_store::values::Values::spill).
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.state.store
    }

    /// Gives up the undo history that the node must not keep at the present entry.
    fn restrict_undo(&mut self) {
        let Some(UndoSettings { since, incarnation, .. }) = self.undo else { return };
        let Snapshot { meta, store } = &mut self.state;
        let mut members = meta.configuration.members.values();
        self.is_admitted |= members.any(|member| member.incarnation == incarnation);
        store.restrict_undo(since, meta.last.index, self.is_admitted);
    }

    /// Returns the oldest revision that must stay in memory.
    ///
    /// The compacted changes that the journal lacks fitted into the backlog before the restart. But
    /// the log may reach further than the node had applied it, so they get more room now, while the
    /// clients need none.
    fn pinned_revision(&self) -> Revision {
        let store = &self.state.store;
        let backlog_bytes_min = store.memory_limit().unwrap_or(0) / BACKLOG_DIVISOR;
        let default = Limits::default();
        let limits = Limits {
            backlog_bytes_min: backlog_bytes_min.max(default.backlog_bytes_min),
            ..default
        };
        let journaled = store.journaled_revision().unwrap_or(Revision(u64::MAX));
        journaled.max(store.oldest_affordable(&limits).unwrap_or_default())
    }

    /// Returns the state.
    ///
    /// # Errors
    ///
    /// If the segments lack an entry.
    pub fn finish(self) -> Result<Snapshot, ReplayError> {
        let reached = self.state.meta.last.index;
        if reached == self.last {
            Ok(self.state)
        } else {
            Err(ReplayError::Gap { index: reached.next() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::{Condition, Write};
    use raft_kv_protocol::bytes::Bytes;
    use raft_kv_protocol::id::Incarnation;
    use raft_kv_protocol::time::ClusterTime;
    use std::time::Duration;

    #[test]
    fn checkpoint_from_before_undo_was_turned_on_again_revives_no_history() {
        let retention = Duration::from_secs(3_600);
        let mut checkpoint = Snapshot::default();
        checkpoint.store.keep_undo(Some(retention));
        let put = Write::set("key".into(), "secret".into(), Condition::Any);
        for write in [put.clone(), put, Write::Compact { revision: Revision(3) }] {
            let index = checkpoint.meta.last.index.next();
            checkpoint.meta.last.index = index;
            checkpoint.store.apply(index, ClusterTime(0), &Command::new(None, write)).1.unwrap();
        }
        assert_eq!(checkpoint.store.oldest().0, Revision(1));

        let since = checkpoint.meta.last.index;
        let undo = UndoSettings { retention, bytes_max: None, since, incarnation: Incarnation(1) };
        let mut rebuild = Rebuild::new(0, checkpoint, since.next(), Some(undo));
        assert_eq!(rebuild.store_mut().oldest().0, Revision(3));
    }

    #[test]
    fn compacted_changes_stay_in_memory_up_to_a_quarter_of_its_limit() {
        let value = Bytes::from(vec![1; 1 << 20]);
        let undo = UndoSettings {
            retention: Duration::MAX,
            bytes_max: None,
            since: Index(0),
            incarnation: Incarnation(1),
        };
        let pinned_after = |puts: usize| {
            let mut rebuild = Rebuild::new(0, Snapshot::default(), Index(0), Some(undo));
            let limits = Write::SetLimits { memory: 64 << 20, disk: 4 << 20 };
            let put = Write::set("key".into(), value.clone(), Condition::Any);
            let writes = std::iter::repeat_n(put, puts).chain([limits]);
            for (index, write) in (1..).map(Index).zip(writes) {
                let command = Command::new(None, write);
                rebuild.store_mut().apply(index, ClusterTime(0), &command).1.unwrap();
            }
            rebuild.pinned_revision()
        };
        assert_eq!(pinned_after(15), Revision(0));
        assert!(pinned_after(30) > Revision(5));
    }
}
