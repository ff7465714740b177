//! Applies the log on disk to a snapshot, one segment at a time.
//!
//! That log can be half as large as the capacity, so it does not fit into memory beside a full store.
//! A starting node [skips](crate::raft::Durable::skip_committed) its committed part, and
//! reads it again while it loads its state.

use crate::config::Limits;
use crate::id::{Index, Revision};
use crate::raft::{Entry, Payload};
use crate::store::command::Command;
use crate::wal::record::VERSION;
use crate::wal::{Replay, ReplayError, Snapshot, Unsupported};

impl Snapshot {
    /// Advances the state by the next entry of the log.
    ///
    /// # Errors
    ///
    /// If another version has written the command.
    pub fn apply(&mut self, entry: &Entry) -> Result<(), Unsupported> {
        self.apply_decoded(entry, command_of(entry)?.as_ref());
        Ok(())
    }

    /// Like [`Snapshot::apply`], with the entry's decoded command.
    pub(crate) fn apply_decoded(&mut self, entry: &Entry, command: Option<&Command>) {
        self.meta.advance(entry);
        if let Some(command) = command {
            // The result is for the client. A rejected write leaves the store consistent.
            let _ = self.store.apply(self.meta.last.index, entry.time, command);
            while self.store.has_garbage(Revision(u64::MAX)) {
                self.store.collect_garbage(Revision(u64::MAX), 1_024);
            }
        }
    }
}

/// Decodes the command of `entry`, if it has one.
pub(crate) fn command_of(entry: &Entry) -> Result<Option<Command>, Unsupported> {
    let Payload::Command(bytes) = &entry.payload else { return Ok(None) };
    let unknown = Unsupported { found: VERSION.into(), supported: VERSION.into() };
    Command::decode(bytes).map(Some).ok_or(unknown)
}

/// Computes the state at a committed entry from the saved snapshot and the segments.
#[derive(Debug)]
pub struct Rebuild {
    replay: Replay,
    state: Snapshot,
    last: Index,
}

impl Rebuild {
    /// Starts from `saved`, which is the default if the log has no snapshot, and ends after entry
    /// `last`. The WAL was written with `salt`.
    pub fn new(salt: u32, saved: Snapshot, last: Index) -> Self {
        Self { replay: Replay::new(salt), state: saved, last }
    }

    /// Applies what the next segment commits.
    ///
    /// # Errors
    ///
    /// If the segment is corrupt or of another version.
    pub fn push(&mut self, number: u64, bytes: &[u8]) -> Result<(), ReplayError> {
        self.replay.push(number, bytes)?;
        for (index, entry) in self.replay.take_committed() {
            if index == self.state.meta.last.index.next() && index <= self.last {
                self.state.apply(&entry)?;
            }
        }
        while self.state.store.defragment(&Limits::default()) {}
        Ok(())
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
