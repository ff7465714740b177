//! Takes, sends and installs snapshots (§7), without ever holding the state in memory twice.
//!
//! A snapshot is a clone of the store, which costs only what is replaced while it is held. Most
//! snapshots merely cut the log in memory. One is *saved* when the log on disk has grown as large
//! as the state, and a restart [rebuilds](crate::wal::Rebuild) the others from that log.
//!
//! A leader encodes its snapshot one chunk at a time. The follower writes the chunks to a file,
//! drops its old state, and loads the file as it would after a restart.

use crate::id::{Index, NodeId};
use crate::injected::{Bug, injected};
use crate::raft::{self, ChunkRequest, Compaction, Hint, LogSize};
use crate::replica::{Dropped, Replica};
use crate::store::Store;
use crate::time::Instant;
use crate::wal::Snapshot;
use crate::wal::snapshot::{Decoder, Encoder};
use std::collections::BTreeMap;
use std::time::Duration;

/// A leader slows down puts so that a transfer has at least this long to finish, and another second
/// for each [`TRANSFER_BYTES_PER_SECOND`].
const TRANSFER_TIME: Duration = Duration::from_secs(5);
const TRANSFER_BYTES_PER_SECOND: u64 = 64 << 20;

/// That time doubles whenever the transfer has had to start again, but at most this often.
const DOUBLINGS_MAX: u32 = 5;

/// A node's snapshots, and the size of the log since.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshots {
    /// The entries that were applied since the latest snapshot.
    since_latest: LogSize,
    /// The entries between the latest saved snapshot and the latest one.
    unsaved: LogSize,
    /// The size of the store in the latest saved snapshot, in bytes.
    saved_bytes: usize,
    /// The committed entries up to `counted` that have not been applied.
    unapplied: LogSize,
    counted: Index,
    /// Whether an [`Input::Snapshot`](super::Input::Snapshot) is waiting to be handled.
    pub(super) is_requested: bool,
    /// The latest snapshot. Kept until it has been handed to the driver and no follower needs it.
    pub(super) latest: Option<Encoder>,
    /// Since when followers have been receiving it.
    sending_since: Option<Instant>,
    /// See [`Replica::transfer_restarts`].
    restarts: u32,
    /// The next chunk to send to each follower that is waiting for one.
    pub(super) wanted_chunks: BTreeMap<NodeId, ChunkRequest>,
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
}

impl Replica {
    /// Reports the entries that the driver has
    /// [skipped](crate::raft::Durable::skip_committed) at startup. They count towards the
    /// next saved snapshot.
    pub fn set_skipped(&mut self, entries: LogSize) {
        self.snapshots.unsaved = entries;
    }

    pub(super) fn load_snapshot(&mut self, Snapshot { meta, store }: Snapshot) {
        if !self.state.raft.inspect().is_loading() || meta.last != self.state.raft.snapshot_last() {
            return self.drop_store(store);
        }
        self.state.raft.step(self.state.now, raft::Input::Loaded(meta.last));
        self.snapshots.saved_bytes = store.bytes();
        if !std::mem::take(&mut self.snapshots.is_installing) || !injected(Bug::KeepsOldState) {
            self.state.store = store;
            self.watchers.on_store_replaced(&self.state.store, &self.state.config.limits);
        }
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
        let is_sending = self.is_sending_snapshot();
        let Snapshots { since_latest: since, unsaved, sending_since, .. } = self.snapshots;
        self.snapshots.sending_since =
            sending_since.or(Some(self.state.now)).filter(|_| is_sending);
        let is_missing = is_sending && self.snapshots.latest.is_none();
        // A store that is larger than its log is not worth saving just because it is sent.
        let should_save = self.should_save() || (is_missing && unsaved.entries == 0);
        let should_save = should_save && (since + unsaved).entries > 0;
        let is_too_long = self.retained_bytes() >= self.retained_bytes_max();
        let should_take = if is_missing {
            // A follower cannot catch up without a snapshot, so take one even if the disk is full.
            true
        } else if is_sending
            && !is_too_long
            && !self.state.raft.inspect().exceeds_retention_limit(since.entries, since.bytes)
        {
            // A new snapshot would restart the running transfer. Postpone it, unless the log has
            // grown far beyond its limit.
            false
        } else {
            (should_save || is_too_long || self.has_grown(since, 1))
                && !self.state.raft.inspect().disk_is_full()
        };
        if !self
            .state
            .raft
            .inspect()
            .followers()
            .any(|(_, progress)| progress.snapshot_bytes.is_some())
        {
            self.snapshots.restarts = 0;
        }
        if should_take {
            self.snapshots.restarts +=
                u32::from(self.state.raft.inspect().least_received_bytes().is_some());
            self.take_snapshot(should_save);
        }
    }

    fn is_sending_snapshot(&self) -> bool {
        self.state.raft.inspect().is_sending_snapshot() && !self.garbage.bars_clones
    }

    /// How often writes have overtaken the running transfer of a snapshot, and made it start again.
    pub fn transfer_restarts(&self) -> u32 {
        self.snapshots.restarts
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
        // After a compaction, the old snapshot and the log may hold mostly data that is gone.
        let has_shrunk = std::mem::take(&mut self.garbage.has_collected)
            && (saved_bytes + log.bytes).saturating_sub(3 * self.state.store.bytes())
                > limits.snapshot_log_bytes / 8;
        // The thresholds grow with the state, so that snapshots never write more than the log does.
        let scale = (saved_bytes / limits.snapshot_log_bytes.max(1)).max(1);
        std::mem::take(&mut self.snapshots.is_requested)
            || has_shrunk
            || self.has_grown(log, scale)
            || log.memory() >= self.state.store.log_bytes_max(limits)
    }

    fn take_snapshot(&mut self, should_save: bool) {
        let meta = if self.snapshots.since_latest.entries == 0 {
            // Nothing was applied since the latest snapshot, so the current state is that snapshot.
            if should_save {
                self.hint(Hint::SaveSnapshot);
            }
            self.state.raft.snapshot().cloned()
        } else {
            let keep_bytes_max = self.retained_bytes_max();
            self.snapshots.sending_since = None;
            let archived = self.state.store.backups().continuous.map(|record| record.index);
            let options =
                Compaction { is_saved: should_save, keep_bytes_max, keep_after: archived };
            self.state.raft.compact_with(self.state.now, self.state.applied.index, options)
        };
        let Some(meta) = meta else { return };
        self.drop_snapshot();
        let (snapshot, snapshots) =
            (Snapshot { meta, store: self.state.store.clone() }, &mut self.snapshots);
        snapshots.latest =
            Some(Encoder::new(snapshot, self.state.config.limits.snapshot_chunk_bytes));
        snapshots.unsaved = snapshots.unsaved + std::mem::take(&mut snapshots.since_latest);
        if should_save {
            (snapshots.unsaved, snapshots.saved_bytes) =
                (LogSize::default(), self.state.store.bytes());
        }
    }

    /// The memory that a new snapshot would free: the log since the latest one, or the versions
    /// that only its clone of the store may still have.
    fn retained_bytes(&self) -> usize {
        let Snapshots { latest, since_latest, .. } = &self.snapshots;
        let pinned = latest
            .as_ref()
            .map_or(0, |it| self.state.store.bytes_freed_since(&it.snapshot().store));
        since_latest.memory().max(pinned.try_into().unwrap_or(usize::MAX))
    }

    fn retained_bytes_max(&self) -> usize {
        let limits = &self.state.config.limits;
        let unused = usize::try_from(self.state.store.unused_bytes() / 2).unwrap_or(usize::MAX);
        limits.log_bytes_max.saturating_add(unused).min(self.state.store.log_bytes_max(limits))
    }

    /// Whether the log grows so fast that it would force a new snapshot, and so restart a transfer.
    /// A quarter of its limit is free to use. The transfer's progress adds another quarter, and so
    /// does each [`TRANSFER_TIME`].
    pub(super) fn is_outrunning_transfer(&self) -> bool {
        let Some(since) = self.snapshots.sending_since else { return false };
        let Some(received) = self.state.raft.inspect().least_received_bytes() else { return false };
        let (quarter, total) =
            (self.retained_bytes_max() as u128 / 4, self.state.store.bytes() as u64 + 1);
        let time = TRANSFER_TIME + Duration::from_secs(total / TRANSFER_BYTES_PER_SECOND);
        let time = time * (1 << self.snapshots.restarts.min(DOUBLINGS_MAX));
        let for_progress = quarter * u128::from(received.min(total)) / u128::from(total);
        let for_time = quarter * (self.state.now - since).as_millis() / time.as_millis();
        self.retained_bytes() as u128 > quarter + for_progress + for_time
    }

    /// Sends one snapshot chunk to one waiting follower. Encoding only one chunk per call keeps
    /// heartbeats on time, however many followers are waiting.
    pub(super) fn send_chunk(&mut self) {
        let Some((to, wanted)) = self.snapshots.wanted_chunks.pop_first() else { return };
        let Some(encoder) = &mut self.snapshots.latest else { return };
        if encoder.snapshot().meta.last != wanted.last {
            return;
        }
        match encoder.chunk(wanted.offset) {
            Some((data, done)) => {
                let chunk = raft::Input::Chunk { request: wanted, data: data.into(), done };
                self.state.raft.step(self.state.now, chunk);
            }
            // The encoder has not reached this offset yet; the next call continues.
            None => _ = self.snapshots.wanted_chunks.insert(to, wanted),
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
        self.limit_unapplied();
        self.state_checks.on_store_replaced(self.state.config.id);
        if !injected(Bug::KeepsOldState) {
            let old = self.state.store.take_data();
            self.drop_store(old);
        }
    }

    /// Drops the snapshot once neither the disk nor a follower needs it. While it is held, every
    /// modified key takes memory twice.
    pub(super) fn release_snapshot(&mut self) {
        if !self.state.raft.inspect().has_snapshot_to_write() && !self.is_sending_snapshot() {
            self.drop_snapshot();
        }
    }

    fn drop_snapshot(&mut self) {
        if let Some(encoder) = self.snapshots.latest.take() {
            self.drop_store(encoder.into_store());
        }
    }
}
