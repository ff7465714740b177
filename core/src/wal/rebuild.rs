//! Applies the log on disk to a snapshot, one segment at a time.
//!
//! That log can be half as large as the capacity, so it does not fit into memory beside a full
//! store. A starting node [skips](crate::raft::Durable::skip_committed) its committed part, and
//! reads it again while it loads its state.

use crate::api::Command;
use crate::config::Limits;
use crate::id::{Index, Revision};
use crate::raft::{Entry, Payload};
use crate::store::Store;
use crate::store::undo::{Removal, UndoHistory, UndoWrite};
use crate::values::CorruptFile;
use crate::wal::record::VERSION;
use crate::wal::{Replay, ReplayError, Snapshot, Unsupported};

impl Snapshot {
    /// Advances the state by the next entry of the log.
    ///
    /// # Errors
    ///
    /// Another version has written the command, or it compares a corrupt value. The state must then
    /// be discarded.
    pub fn apply(&mut self, entry: &Entry) -> Result<(), ReplayError> {
        self.advance(entry, command_of(entry)?.as_ref()).map_err(ReplayError::Value)?;
        self.collect_garbage(Revision(u64::MAX));
        Ok(())
    }

    pub(crate) fn advance(
        &mut self,
        entry: &Entry,
        command: Option<&Command>,
    ) -> Result<(), CorruptFile> {
        self.meta.advance(entry);
        if let Some(command) = command {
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

/// Decodes the command of `entry`, if it has one.
pub(crate) fn command_of(entry: &Entry) -> Result<Option<Command>, Unsupported> {
    let Payload::Command(bytes) = &entry.payload else { return Ok(None) };
    let unknown = Unsupported { found: VERSION.into(), supported: VERSION.into() };
    Command::decode(bytes).map(Some).ok_or(unknown)
}

/// Computes the state at a committed entry from the checkpoint and the segments.
#[derive(Debug)]
pub struct Rebuild {
    replay: Replay,
    state: Snapshot,
    last: Index,
    undo: Option<UndoHistory>,
    /// Whether a configuration so far has had the incarnation that keeps `undo`.
    is_admitted: bool,
}

impl Rebuild {
    /// Starts from `checkpoint`, which is the default if the log has no snapshot, and ends after
    /// entry `last`. The WAL was written with `salt`. The state keeps the compacted changes that
    /// the node's `undo` history lacks.
    pub fn new(salt: u32, checkpoint: Snapshot, last: Index, undo: Option<UndoHistory>) -> Self {
        Self { replay: Replay::new(salt), state: checkpoint, last, undo, is_admitted: false }
    }

    /// Applies what the next segment commits. If the compacted changes take too much memory, passes
    /// them to `write_undo`. That must run the write, and report it to the replica before the
    /// state.
    ///
    /// # Errors
    ///
    /// The segment is corrupt or of another version, or an entry compares a corrupt value.
    pub fn push(
        &mut self,
        number: u64,
        bytes: &[u8],
        write_undo: &mut dyn FnMut(UndoWrite),
    ) -> Result<(), ReplayError> {
        self.replay.push(number, bytes)?;
        for (index, entry) in Vec::from_iter(self.replay.take_committed()) {
            if index == self.state.meta.last.index.next() && index <= self.last {
                let command = command_of(&entry)?;
                self.state.advance(&entry, command.as_ref()).map_err(ReplayError::Value)?;
                let pinned = self.write_undo_files(write_undo);
                self.state.collect_garbage(pinned);
            }
        }
        while self.state.store.defragment(&Limits::default()) {}
        Ok(())
    }

    /// The store so far, for [`Values::spill`](crate::values::Values::spill).
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.state.store
    }

    /// Returns the oldest revision that must stay in memory.
    fn write_undo_files(&mut self, write_undo: &mut dyn FnMut(UndoWrite)) -> Revision {
        let Some(undo) = &mut self.undo else { return Revision(u64::MAX) };
        // The replica has its own copy of the history, and removes the files.
        let (Snapshot { meta, store }, removals) = (&self.state, &mut Vec::new());
        let mut members = meta.configuration.members.values();
        self.is_admitted |= members.any(|member| member.incarnation == undo.settings().incarnation);
        undo.follow(store, meta.last.index, self.is_admitted, removals);
        while undo.is_write_urgent(store, &Limits::default()) {
            let write = undo.next_write(store, undo.written(), u64::MAX);
            undo.skip_to(write.last(), Removal::Merged, removals);
            write_undo(write);
        }
        undo.written()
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
