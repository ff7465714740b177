//! Bounds the memory of [large values](crate::values): the cache, and the unsaved ones.
//!
//! A save frees the unsaved values. While one is under way and they near their limit, a leader
//! holds back puts, and at the limit any node stops applying. A save that has failed holds up
//! nothing, because only deletes can make room for it. The log is on the same full disk, so the
//! unsaved values cannot grow much further then.

use crate::id::Index;
use crate::replica::state::State;
use crate::values::{CorruptFile, FileSet};
use std::time::Duration;

/// What the driver reports about the values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueInput {
    /// The local snapshot of a [write](crate::wal::DiskWrite::snapshot) is durable, with these
    /// files. It also answers the earlier ones, which a driver may skip.
    Saved {
        /// The last entry of the snapshot.
        last: Index,
        /// The result of [`Store::flush_values`](crate::store::Store::flush_values).
        files: FileSet,
    },
    /// A local snapshot could not be saved. The driver may try again later.
    CheckpointFailed,
    /// The driver needs another local snapshot for a purge, even if no entry has been applied since
    /// the last one.
    CheckpointNeeded,
    /// No file has anything left that the purge of this entry has removed.
    Purged(Index),
    /// The driver could not read a value from a clone of the store, as for a backup.
    Corrupt(CorruptFile),
    /// From now on, the cache may take at most this many bytes, however large its limit is.
    CacheRoom(u64),
}

/// What a node knows about its values apart from the store.
#[derive(Clone, Debug, Default)]
pub(super) struct ValueMemory {
    /// The last entry of the latest snapshot that the driver is saving.
    pub(super) saving: Option<Index>,
    pub(super) cache_room: Option<u64>,
    /// How many values were read from files for clients, since the node started.
    pub(super) misses: u64,
    /// The latest [`ValueInput::Purged`].
    pub(super) purged: Index,
}

impl ValueMemory {
    pub(super) fn cache_bytes(&self, state: &State) -> u64 {
        let room = self.cache_room.unwrap_or(u64::MAX).min(state.store.footprint().cache_room());
        state.config.limits.values.cache_bytes.min(room)
    }

    /// For how long a leader should hold back each put, so that no other entry has to wait.
    ///
    /// The save of a million keys takes seconds. Puts are therefore only slowed at first, which
    /// makes the remaining memory last, and lets none of them time out.
    pub(super) fn put_delay(&self, state: &State) -> Duration {
        let eighth = state.config.limits.values.dirty_bytes_max / 8;
        if self.awaits_checkpoint(state, 7 * eighth) {
            Duration::MAX
        } else if self.awaits_checkpoint(state, 6 * eighth) {
            state.config.timing.election_timeout_max
        } else {
            Duration::ZERO
        }
    }

    /// Whether the node must not apply an entry before the save has ended.
    pub(super) fn is_full(&self, state: &State) -> bool {
        self.awaits_checkpoint(state, state.config.limits.values.dirty_bytes_max)
    }

    fn awaits_checkpoint(&self, state: &State, dirty_bytes_max: u64) -> bool {
        self.saving.is_some() && state.store.values().dirty_bytes() > dirty_bytes_max
    }
}
