//! Takes, sends and installs snapshots (§7), without ever holding the state in memory twice.
//!
//! A snapshot is a clone of the store, which costs only what is replaced while it is held. Most
//! snapshots merely cut the log in memory. One is *saved* when the log on disk has grown as large
//! as the keys, or when its [values](crate::values) take much memory, and a restart
//! [rebuilds](crate::wal::Rebuild) the others from that log.
//!
//! A leader has its driver encode a snapshot into a [file](super::fetches), and sends that. The
//! follower writes the chunks to a file, drops its old state, and loads the file as it would after
//! a restart.

use crate::blocks::NoSpace;
use crate::config::Limits;
use crate::id::Index;
use crate::injected::{Bug, injected};
use crate::raft::{self, ChunkRequest, Hint, LogSize};
use crate::replica::{Dropped, Fetched, LogRead, Replica};
use crate::store::Store;
use crate::values::{Collection, FileSet, ValueDirectory};
use crate::wal::Snapshot;
use crate::wal::snapshot::Decoder;

/// A node's snapshots, and the size of the log since.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshots {
    /// The entries that were applied since the latest snapshot.
    since_latest: LogSize,
    /// The entries between the latest saved snapshot and the latest one.
    unsaved: LogSize,
    /// The size of the store without its large values in the latest saved snapshot, in bytes.
    saved_bytes: usize,
    /// The store's [count](Store::added_value_bytes) of new values at that snapshot.
    added_value_bytes: u64,
    /// The length of the values in the files, before compression.
    file_bytes: usize,
    /// Whether a save would improve the value files, even without any new entry.
    pub(super) has_stale_files: bool,
    /// The committed entries up to `counted` that have not been applied.
    unapplied: LogSize,
    counted: Index,
    /// Whether an [`Input::Snapshot`](super::Input::Snapshot) is waiting to be handled.
    pub(super) is_requested: bool,
    /// The latest snapshot. Kept until it has been handed to the driver.
    pub(super) latest: Option<Snapshot>,
    /// Verifies the snapshot that is being received.
    incoming: Option<Decoder>,
    /// Whether a leader's snapshot has replaced the log, and is not loaded yet.
    is_installing: bool,
    /// Whether Raft has been told to hold its acknowledgements.
    is_holding: bool,
}

impl Snapshots {
    pub(super) fn on_applied(&mut self, entry: LogSize) {
        (self.since_latest, self.unapplied) = (self.since_latest + entry, self.unapplied - entry);
    }

    pub(super) fn on_new_files(&mut self, files: &FileSet) {
        self.file_bytes = files.value_bytes() as usize;
        self.has_stale_files |= files.needs_flush();
    }
}

impl Replica {
    /// Reports the entries that the driver has
    /// [skipped](crate::raft::Durable::skip_committed) at startup. They count towards the
    /// next saved snapshot.
    pub fn set_skipped(&mut self, entries: LogSize) {
        self.snapshots.unsaved = entries;
    }

    pub(super) fn load_snapshot(&mut self, Snapshot { meta, mut store }: Snapshot) {
        if !self.state.raft.inspect().is_loading() || meta.last != self.state.raft.snapshot_last() {
            return self.drop_store(store);
        }
        self.state.raft.step(self.state.now, raft::Input::Loaded(meta.last));
        self.snapshots.saved_bytes = store.footprint().index_bytes() as usize;
        self.snapshots.added_value_bytes =
            store.values().added_bytes() - store.values().dirty_bytes();
        store.values_mut().set_limits(self.state.config.limits.values);
        if !std::mem::take(&mut self.snapshots.is_installing) || !injected(Bug::KeepsOldState) {
            self.state.store = store;
            self.watchers.on_store_replaced(&self.state.store, &self.state.config.limits);
            self.on_new_files();
            let unreadable = Vec::from_iter(self.state.store.values().files().unreadable());
            unreadable.into_iter().for_each(|corruption| self.on_corruption(corruption));
        }
        self.page_ends.end_page(&self.state);
    }

    pub(super) fn drop_store(&mut self, store: Store) {
        self.effects.dropped.push(Dropped::Store(Box::new(store)));
    }

    /// Makes a follower that is far behind in applying stop its acknowledgements, so that the
    /// leader's flow control bounds its log. The same goes for one that installs a snapshot.
    pub(super) fn limit_unapplied(&mut self) {
        let Snapshots { unapplied, counted, is_installing, is_holding, .. } = &mut self.snapshots;
        let new =
            self.state.applied.index.max(*counted).next().0..=self.state.raft.commit_index().0;
        *unapplied =
            *unapplied + LogSize::of(new.filter_map(|it| self.state.raft.log().entry(Index(it))));
        *counted = self.state.raft.commit_index();
        let is_behind = unapplied.memory() > self.state.config.limits.log_bytes_max;
        let must_hold = is_behind || *is_installing;
        if std::mem::replace(is_holding, must_hold) != must_hold {
            self.hint(Hint::HoldAcknowledgements(must_hold));
        }
    }

    /// Takes a snapshot if the log has grown enough, the driver requested one, or a follower needs
    /// one.
    pub(super) fn maybe_snapshot(&mut self) {
        let Snapshots { since_latest, unsaved, .. } = self.snapshots;
        let should_save = (self.should_save() && (since_latest + unsaved).entries > 0)
            // The clone must have the files of the running save, or it would repeat its work.
            || (self.snapshots.has_stale_files && self.values.saving.is_none());
        if (should_save || self.has_grown(since_latest, 1))
            && !self.state.raft.inspect().disk_is_full()
        {
            self.take_snapshot(should_save);
        }
        // Raft repeats the requests that have to wait for the defragmentation.
        let unserved = self.spools.take_unserved(&self.state);
        if !unserved.is_empty() && !self.garbage.bars_clones {
            self.spool_snapshot(unserved);
        }
    }

    /// Has the driver write the current state to a file, for followers whose snapshot has none.
    fn spool_snapshot(&mut self, unserved: Vec<ChunkRequest>) {
        if self.snapshots.latest.is_none() {
            self.take_snapshot(false);
        }
        let Some(latest) = &self.snapshots.latest else { return };
        self.effects.fetches.extend(self.spools.add(latest));
        for request in unserved {
            if request.last == latest.meta.last {
                self.effects.fetches.extend(self.spools.request(request));
            } else {
                self.state.raft.step(self.state.now, raft::Input::SnapshotGone(request.last));
            }
        }
    }

    pub(super) fn on_fetched(&mut self, fetched: Fetched) {
        let input = match fetched {
            Fetched::Entries(LogRead { follower: Some(request), .. }, entries) => {
                raft::Input::Entries { request, entries }
            }
            Fetched::Entries(LogRead { follower: None, range }, entries) => {
                return self.serve_page(range, entries);
            }
            Fetched::Chunk { request, data, done } => raft::Input::Chunk { request, data, done },
            Fetched::SpoolLost(last) => {
                self.effects.fetches.extend(self.spools.remove(last));
                raft::Input::SnapshotGone(last)
            }
            Fetched::LogStart(index) => raft::Input::LogStart(index),
        };
        self.state.raft.step(self.state.now, input);
    }

    fn has_grown(&self, log: LogSize, scale: usize) -> bool {
        let limits = &self.state.config.limits;
        log.entries / scale as u64 >= limits.snapshot_log_entries
            || log.bytes / scale >= limits.snapshot_log_bytes
    }

    /// Whether the log on disk should be replaced by a snapshot.
    fn should_save(&mut self) -> bool {
        let Snapshots { since_latest, unsaved, saved_bytes, .. } = self.snapshots;
        let (log, limits) = (since_latest + unsaved, &self.state.config.limits);
        // After a compaction, the files and the log may hold mostly data that is gone.
        let excess = |bytes: usize| {
            bytes.saturating_sub(3 * self.state.store.footprint().data_bytes())
                > limits.snapshot_log_bytes / 8
        };
        let has_collected = std::mem::take(&mut self.garbage.has_collected);
        let has_shrunk =
            has_collected && excess(saved_bytes + log.bytes + self.snapshots.file_bytes);
        self.snapshots.has_stale_files |= has_collected && excess(self.snapshots.file_bytes);
        let added = self
            .state
            .store
            .values()
            .added_bytes()
            .saturating_sub(self.snapshots.added_value_bytes);
        // The thresholds grow with the state, so that snapshots never write more than the log does.
        let scale = (saved_bytes / limits.snapshot_log_bytes.max(1)).max(1);
        std::mem::take(&mut self.snapshots.is_requested)
            || has_shrunk
            || added > limits.values.dirty_bytes_max / 2
            || self.has_grown(log, scale)
            || log.memory() >= log_bytes_max(&self.state.store, limits)
    }

    fn take_snapshot(&mut self, should_save: bool) {
        let meta = if self.snapshots.since_latest.entries == 0 {
            // Nothing was applied since the latest snapshot, so the current state is that snapshot.
            if should_save {
                self.hint(Hint::SaveSnapshot);
            }
            self.state.raft.snapshot().cloned()
        } else if should_save {
            self.state.raft.compact(self.state.now, self.state.applied.index)
        } else {
            self.state.raft.compact_in_memory(self.state.now, self.state.applied.index)
        };
        let Some(meta) = meta else { return };
        self.drop_snapshot();
        let snapshots = &mut self.snapshots;
        snapshots.latest = Some(Snapshot { meta, store: self.state.store.clone() });
        snapshots.unsaved = snapshots.unsaved + std::mem::take(&mut snapshots.since_latest);
        if should_save {
            (snapshots.unsaved, snapshots.has_stale_files) = (LogSize::default(), false);
            snapshots.saved_bytes = self.state.store.footprint().index_bytes() as usize;
            snapshots.added_value_bytes = self.state.store.values().added_bytes();
        }
    }

    /// Passes a message to Raft, and verifies the chunk in it, if any. After the last chunk, the
    /// snapshot has replaced the log.
    pub(super) fn on_raft_message(&mut self, envelope: raft::Envelope) {
        let (raft, incoming) = (&mut self.state.raft, &mut self.snapshots.incoming);
        let mut is_installed = false;
        raft.step_verifying(self.state.now, raft::Input::Message(envelope), |chunk| {
            let partial = incoming.take().filter(|_| chunk.offset > 0);
            let decoder = incoming.insert(partial.unwrap_or_else(Decoder::verifying));
            let is_complete = |it: Decoder| it.finish().is_ok_and(|it| it.meta == chunk.meta);
            let is_valid = decoder.push(&chunk.data).is_ok()
                && (!chunk.done || is_complete(std::mem::take(decoder)));
            is_installed = is_valid && chunk.done;
            is_valid
        });
        incoming.take_if(|_| !raft.inspect().is_receiving_snapshot());
        if is_installed {
            self.unload();
        }
    }

    /// Drops the state that a leader's snapshot has replaced.
    fn unload(&mut self) {
        self.drop_snapshot();
        self.snapshots = Snapshots { is_installing: true, ..Snapshots::default() };
        (self.state.applied, self.state.applying) = (self.state.raft.snapshot_last(), None);
        self.values.saving = None;
        self.repairs.on_store_replaced();
        self.limit_unapplied();
        self.state_checks.on_store_replaced(self.state.config.id);
        if !injected(Bug::KeepsOldState) {
            let old = self.state.store.take_data();
            self.drop_store(old);
        }
    }

    /// Drops the snapshot once the driver has it. While it is held, every modified key
    /// takes memory twice.
    pub(super) fn release_snapshot(&mut self) {
        if !self.state.raft.inspect().has_snapshot_to_write() {
            self.drop_snapshot();
        }
    }

    fn drop_snapshot(&mut self) {
        if let Some(snapshot) = self.snapshots.latest.take() {
            self.drop_store(snapshot.store);
        }
    }
}

/// After how many bytes of log a node must take a checkpoint. The disk must hold that log, and even
/// a write that changes nothing adds to it.
pub(super) fn log_bytes_max(store: &Store, limits: &Limits) -> usize {
    let bytes = store.memory_limit().map(|limit| limits.backlog_bytes_min.max(limit / 2));
    bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(usize::MAX)
}

/// Writes the dirty values of `store` to new files, and rewrites a bounded number of old ones.
/// Blocks. The disk has `free_bytes`.
///
/// # Errors
///
/// A file cannot be written. The store is unchanged, and does not use the files so far.
pub fn flush_values(
    store: &mut Store,
    directory: &mut dyn ValueDirectory,
    free_bytes: u64,
) -> Result<(), NoSpace> {
    let purge = store.last_purge();
    let collection = Collection {
        // Until the purged history is collected, its values count as live.
        purge: if store.has_garbage(purge.revision) { Index(0) } else { purge.index },
        room_bytes: free_bytes.saturating_sub(store.footprint().checkpoint_bytes()) / 2,
        urgent_bytes: 2 * store.footprint().index_bytes(),
    };
    let live = store.live_values();
    store.values_mut().flush(&live, collection, directory)
}
