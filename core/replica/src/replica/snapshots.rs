//! Takes, sends and installs snapshots (§7), without ever holding the state in memory twice.
//!
//! A snapshot is a clone of the store, which costs only what is replaced while it is held. Most
//! snapshots merely cut the log in memory, and a restart [rebuilds](raft_kv_log::wal::Rebuild) them
//! from the log on disk. The [storage](crate::storage) decides which become checkpoints.
//!
//! A leader has its driver encode a snapshot into a [file](crate::storage::fetches), and sends
//! that. The follower writes the chunks to a file, drops its old state, and loads the file as it
//! would after a restart.

use crate::Dropped;
use crate::Fetched;
use crate::LogRead;
use crate::Replica;
use crate::storage::CloneHolder;
use raft_kv_consensus::internal::injected::{Bug, injected};
use raft_kv_consensus::{self as raft, ChunkRequest, Hint, LogSize};
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::Decoder;
use raft_kv_protocol::id::{Index, Ticket};
use raft_kv_store::Store;

/// A node's snapshots, and the size of the log since.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshots {
    /// The entries that were applied since the latest snapshot.
    since_latest: LogSize,
    /// The committed entries up to `counted` that have not been applied.
    unapplied: LogSize,
    counted: Index,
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
        self.since_latest = self.since_latest + entry;
        self.unapplied = self.unapplied - entry;
    }
}

impl Replica {
    pub(super) fn clone_for_backup(&mut self, id: Ticket) {
        let mut snapshot = self.clone_state().map(Box::new);
        if let Some(snapshot) = &mut snapshot {
            // A slow backup must not keep the files of the undo history.
            snapshot.store.keep_undo(None);
            self.storage.register_encoded_clone(&self.state, CloneHolder::Backup(id));
        }
        self.effects.backups.push((id, snapshot));
    }

    pub(super) fn load_snapshot(&mut self, Snapshot { meta, mut store }: Snapshot) {
        if !self.state.raft.inspect().is_loading() || meta.last != self.state.raft.snapshot_last() {
            return self.drop_store(store);
        }
        self.state.raft.step(self.state.now, raft::Input::Loaded(meta.last));
        store.values_mut().set_limits(self.state.config.limits.values);
        if !std::mem::take(&mut self.snapshots.is_installing) || !injected(Bug::KeepsOldState) {
            self.state.store = store;
            self.watchers.on_store_replaced(&self.state.store, &self.state.config.limits);
            self.storage.checkpoints.on_loaded(&self.state.store);
            self.start_undo();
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
        *unapplied = *unapplied
            + LogSize::of(new.filter_map(|index| self.state.raft.log().entry(Index(index))));
        *counted = self.state.raft.commit_index();
        let is_behind = unapplied.memory() > self.state.config.limits.log_bytes_max;
        let must_hold = is_behind || *is_installing;
        if std::mem::replace(is_holding, must_hold) != must_hold {
            self.hint(Hint::HoldAcknowledgements(must_hold));
        }
    }

    /// Takes a snapshot if a checkpoint is due, if the log in memory has grown enough, or if a
    /// follower needs one.
    pub(super) fn maybe_snapshot(&mut self) {
        self.update_fullness();
        let is_checkpoint = self.storage.poll_checkpoint(&self.state);
        let limits = &self.state.config.limits;
        let log = self.snapshots.since_latest;
        let has_grown =
            log.entries >= limits.snapshot_log_entries || log.bytes >= limits.snapshot_log_bytes;
        // On a full disk, only a checkpoint can free anything.
        if is_checkpoint || (has_grown && !self.state.raft.inspect().disk_is_full()) {
            self.take_snapshot(is_checkpoint);
        }
        // Raft repeats the requests that have to wait for the defragmentation.
        let unserved = self.spools.take_unserved(&self.state);
        if !unserved.is_empty() && self.storage.clones.allows_new() {
            self.spool_snapshot(unserved);
        }
    }

    /// Has the driver write the current state to a file, for followers whose snapshot has none.
    fn spool_snapshot(&mut self, unserved: Vec<ChunkRequest>) {
        if self.snapshots.latest.is_none() {
            self.take_snapshot(false);
        }
        let Some(latest) = &self.snapshots.latest else { return };
        if let Some(fetch) = self.spools.add(latest) {
            self.storage
                .register_encoded_clone(&self.state, CloneHolder::Transfer(latest.meta.last));
            self.effects.fetches.push(fetch);
        }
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
            Fetched::Chunk { request, data, done } => {
                self.state_checks.on_sending(&self.state, request.last.index);
                if done && !self.state_checks.may_send(&self.state, request.last.index) {
                    return self.state_checks.hold(request, data);
                }
                raft::Input::Chunk { request, data, done }
            }
            Fetched::SpoolLost(last) => {
                self.effects.fetches.extend(self.spools.remove(last));
                raft::Input::SnapshotGone(last)
            }
            Fetched::LogStart(index) => raft::Input::LogStart(index),
        };
        self.state.raft.step(self.state.now, input);
    }

    fn take_snapshot(&mut self, is_checkpoint: bool) {
        let meta = if self.snapshots.since_latest.entries == 0 {
            // Nothing was applied since the latest snapshot, so the current state is that snapshot.
            if is_checkpoint {
                self.hint(Hint::SaveSnapshot);
            }
            self.state.raft.snapshot().cloned()
        } else if is_checkpoint {
            self.state.raft.compact(self.state.now, self.state.applied.index)
        } else {
            self.state.raft.compact_in_memory(self.state.now, self.state.applied.index)
        };
        let Some(meta) = meta else { return };
        self.drop_snapshot();
        self.snapshots.latest = Some(Snapshot { meta, store: self.state.store.clone() });
        self.snapshots.since_latest = LogSize::default();
        if is_checkpoint {
            self.storage.checkpoints.on_taken(&self.state.store);
        }
    }

    /// Passes a message to Raft, and verifies the chunk in it, if any. After the last chunk, the
    /// snapshot has replaced the log.
    pub(super) fn on_raft_message(&mut self, envelope: raft::Envelope) {
        let raft = &mut self.state.raft;
        let incoming = &mut self.snapshots.incoming;
        let mut is_installed = false;
        raft.step_verifying(self.state.now, raft::Input::Message(envelope), |chunk| {
            let partial = incoming.take().filter(|_| chunk.offset > 0);
            let decoder = incoming.insert(partial.unwrap_or_else(Decoder::verifying));
            let is_complete = |decoder: Decoder| {
                decoder.finish().is_ok_and(|snapshot| snapshot.meta == chunk.meta)
            };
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
        self.storage.on_store_replaced();
        self.limit_unapplied();
        self.state_checks.on_store_replaced(&self.state);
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
