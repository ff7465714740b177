//! Log compaction, and InstallSnapshot for followers that need compacted entries (§7).
//!
//! This module handles only snapshot metadata and decides which chunk goes to which follower. The
//! caller owns the state machine, and encodes and decodes the chunks.

use crate::bytes::Bytes;
use crate::event::Event;
use crate::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId, Term};
use crate::injected::{Bug, injected};
use crate::membership::Configurations;
use crate::message::{Body, Entry, SnapshotMeta};
use crate::progress::{Mode, Progress};
use crate::raft::disk::DiskHealth;
use crate::raft::{Inspection, Raft, Role};
use crate::time::Instant;

/// After this many election timeouts of silence (2 minutes by default), the leader stops retaining
/// a snapshot and the log after it for a follower, which may be down for days. A shorter silence
/// may just be a bad link or a busy disk.
const ABANDON_AFTER_TIMEOUTS: u32 = 200;

/// A request to the caller for a chunk of a snapshot; see
/// [`Input::Chunk`](crate::Input::Chunk).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkRequest {
    /// The follower that needs the chunk.
    pub to: NodeId,
    /// The snapshot's last entry, which identifies it.
    pub last: EntryId,
    /// The chunk's byte offset in the snapshot. It is never beyond the end of the chunks so far,
    /// except with [`Config::identical_snapshots`](crate::Config::identical_snapshots), where a
    /// follower can choose any offset. Answer one beyond the snapshot with an empty last chunk.
    pub offset: u64,
}

/// A received chunk of a leader's snapshot. Chunks reach the caller in order, from offset 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The snapshot's metadata.
    pub meta: SnapshotMeta,
    /// The chunk's byte offset in the snapshot.
    pub offset: u64,
    /// The chunk's bytes.
    pub data: Bytes,
    /// Whether this is the last chunk.
    pub done: bool,
}

/// The progress of a snapshot being received.
#[derive(Clone, Debug)]
pub(super) struct IncomingSnapshot {
    pub(super) last: EntryId,
    /// The byte offset of the next expected chunk.
    pub(super) offset: u64,
    /// The term of the leader that began the transfer.
    term: Term,
}

impl Raft {
    /// Takes a snapshot (§7). `applied` is the last entry that the caller has applied. The log is
    /// cut up to there, except for a [short tail](crate::Limits::log_keep_entries).
    ///
    /// If this returns the snapshot's metadata, the caller must capture its state before it applies
    /// another entry. A later write asks for it with
    /// [`SnapshotWrite::Taken`](crate::SnapshotWrite), and followers may need its chunks. `None`
    /// means that no snapshot was taken: the latest one covers `applied` already, the node does not
    /// know the members yet, or `applied` has not been [delivered](crate::Output::committed). The
    /// commit index can be ahead of that, and compacting up to it would skip entries.
    ///
    /// A new snapshot restarts a transfer of the previous one, unless the caller
    /// [keeps that](crate::Config::keeps_sent_snapshots). A caller that does not, and has a large
    /// state, should wait while [`Inspection::sent_snapshots`] has any.
    pub fn compact(&mut self, now: Instant, applied: Index) -> Option<SnapshotMeta> {
        self.compact_in_memory(now, applied).inspect(|_| self.save_snapshot())
    }

    /// Like [`Raft::compact`], but the snapshot is not written, so the log on disk must stay.
    /// [`Hint::SaveSnapshot`](crate::Hint::SaveSnapshot) can write it later.
    pub fn compact_in_memory(&mut self, now: Instant, applied: Index) -> Option<SnapshotMeta> {
        let before = self.begin_step(now);
        if applied <= self.snapshot_last().index || applied > self.delivered {
            return None;
        }
        let Entry { term, time, .. } = self.log.entry(applied)?;
        // The snapshot gets the configuration as of its last entry, not the latest one (§7).
        let (_, configuration) = self.configurations.0.iter().rfind(|(at, _)| *at <= applied)?;
        if configuration.members.is_empty() {
            // A joining node does not know the members until it receives a configuration entry.
            return None;
        }
        let last = EntryId { term: *term, index: applied };
        let meta = SnapshotMeta { last, time: *time, configuration: configuration.clone() };
        self.snapshot = Some(meta.clone());
        let index = self.compaction_index(applied);
        let compacted = self.log.compact(index);
        self.output.compacted.add(compacted);
        self.configurations.0 = self.configurations.since(self.log.base().index).to_vec();
        before.check(self);
        Some(meta)
    }

    pub(super) fn save_snapshot(&mut self) {
        if let Some(meta) = &self.snapshot {
            self.disk.snapshot_changed = true;
            self.output.events.push(Event::SnapshotTaken { last: meta.last });
        }
    }

    /// The index up to which the log can be compacted after a snapshot at `applied`. A tail of
    /// recent entries is retained for followers that are slightly behind.
    fn compaction_index(&self, applied: Index) -> Index {
        let limits = &self.config.limits;
        let (mut index, mut entries, mut bytes) = (applied, 0, 0);
        while let Some(entry) = self.log.entry(index) {
            (entries, bytes) = (entries + 1, bytes + entry.size());
            if entries > limits.log_keep_entries || bytes > limits.log_keep_bytes {
                break;
            }
            index = index.prev();
        }
        index
    }

    /// §7: starts to send a snapshot to each follower that needs entries that are gone. It is one
    /// that is being sent already if the log continues it, so that the caller keeps few of them.
    pub(super) fn start_transfers(&mut self) {
        let (inspection, start) = (self.inspect(), self.log.start().index);
        let can_continue = |last: EntryId| {
            last == self.snapshot_last()
                || (self.config.keeps_sent_snapshots && last.index >= start)
        };
        let needs_snapshot = |(node, progress): &(&NodeId, &Progress)| match progress.mode {
            Mode::Probe { .. } | Mode::Replicate => progress.next_index <= start,
            // A transfer that is moving goes on in any case. Otherwise a follower might never get
            // any state.
            Mode::Snapshot { last, .. } => {
                let is_moving = inspection.is_up(**node) && !progress.is_full;
                !(can_continue(last) || (self.config.keeps_sent_snapshots && is_moving))
            }
        };
        let nodes = Vec::from_iter(inspection.followers().filter(needs_snapshot).map(|it| *it.0));
        if nodes.is_empty() || injected(Bug::NoSnapshotWhenCompacted) {
            return;
        }
        let receivers = inspection.followers().filter(|(_, progress)| self.is_receiving(progress));
        let mut sent = receivers.filter_map(|(_, progress)| progress.snapshot.as_deref());
        let snapshot = sent.find(|meta| can_continue(meta.last)).or(self.snapshot.as_ref());
        let snapshot = snapshot.expect("a compacted log has a snapshot").clone();
        let Role::Leader(leader) = &mut self.role else { return };
        for (_, progress) in leader.followers.iter_mut().filter(|(node, _)| nodes.contains(node)) {
            progress.become_snapshot(&snapshot, leader.reads.round());
        }
    }

    /// Gives the latest snapshot to the followers that were receiving the one that ends at `gone`.
    pub(super) fn restart_transfers(&mut self, gone: EntryId) {
        let (Role::Leader(leader), Some(latest)) = (&mut self.role, &self.snapshot) else { return };
        for progress in leader.followers.values_mut() {
            if matches!(progress.mode, Mode::Snapshot { last, .. } if last == gone) {
                progress.become_snapshot(latest, leader.reads.round());
            }
        }
    }

    /// Whether a follower can take a snapshot: it has space, and has not been silent for long.
    pub(super) fn is_receiving(&self, follower: &Progress) -> bool {
        let silence_max = self.config.timing.election_timeout_max * ABANDON_AFTER_TIMEOUTS;
        follower.heard_at.is_some_and(|at| self.now - at <= silence_max) && !follower.is_full
    }

    /// Sends `data` as the chunk for `request`; `done` marks the last chunk. Returns the next
    /// request if flow control allows another chunk now.
    pub(super) fn send_chunk(
        &mut self,
        request: ChunkRequest,
        data: Bytes,
        done: bool,
    ) -> Option<ChunkRequest> {
        assert!(done || !data.is_empty(), "`Input::Chunk` is empty, but is not the last chunk");
        let ChunkRequest { to, last, offset } = request;
        let Role::Leader(leader) = &mut self.role else { return None };
        let progress = leader.followers.get_mut(&to)?;
        let meta = progress.snapshot.clone().filter(|_| progress.awaits_chunk(last, offset))?;
        if !done {
            progress.on_chunk_sent(offset, offset + data.len() as u64);
        }
        let next = progress.next_chunk(self.now, &self.config);
        let (stream, round) = (progress.stream, leader.reads.round());
        self.send(to, Body::InstallSnapshot { stream, round, meta, offset, data, done });
        next.map(|offset| ChunkRequest { offset, ..request })
    }

    /// Handles InstallSnapshot from the leader of the current term (Figure 13).
    pub(super) fn on_install_snapshot(
        &mut self,
        from: NodeId,
        stream: StreamId,
        round: Round,
        chunk: Chunk,
    ) {
        let last = chunk.meta.last;
        if !self.follow(from, stream, round, last.index) {
            return;
        }
        let local_term = self.log.term_at(last.index);
        let is_in_log = local_term == Some(last.term)
            || (injected(Bug::SnapshotByIndexOnly) && local_term.is_some());
        let is_committed = last.index <= self.commit && !injected(Bug::InstallsOlderSnapshot);
        if is_committed || is_in_log {
            // This node already has all that the snapshot covers. Acknowledge to end the transfer.
            self.incoming_snapshot = None;
            return self.mark_verified(last.index, true);
        }
        // A write has the chunks of only one snapshot.
        if self.inspect().disk_health() != DiskHealth::Healthy || self.disk.log_replaced {
            // Drop the chunk. The leader resends it later.
            return;
        }
        let term = self.term();
        let resumed = self.incoming_snapshot.take().filter(|incoming| {
            incoming.last == last && (incoming.term == term || self.config.identical_snapshots)
        });
        let new = IncomingSnapshot { last, offset: 0, term };
        let incoming = self.incoming_snapshot.insert(resumed.unwrap_or(new));
        if chunk.offset == incoming.offset {
            incoming.offset = chunk.offset.saturating_add(chunk.data.len() as u64);
            let is_last = chunk.done;
            self.received_chunk = Some(chunk);
            if is_last {
                // The snapshot is acknowledged like entries are, once it is durable.
                self.incoming_snapshot = None;
                return;
            }
        }
        let next_offset = incoming.offset;
        if self.has_chunk_backlog() {
            return self.defer_chunk_reply();
        }
        self.mark_round_replied(round);
        self.send(from, Body::InstallSnapshotReply { stream, round, last, next_offset });
    }

    /// Writes the chunk that the last message has brought, if any, provided that it `is_valid`.
    pub(super) fn store_chunk(&mut self, is_valid: impl FnOnce(&Chunk) -> bool) {
        match self.received_chunk.take() {
            Some(chunk) if is_valid(&chunk) => {
                self.disk.has_partial_snapshot = !chunk.done;
                self.write_chunk(chunk.offset, chunk.data);
                if chunk.done {
                    self.install_snapshot(chunk.meta);
                }
            }
            Some(chunk) => {
                self.incoming_snapshot = None;
                self.output.events.push(Event::SnapshotRejected { last: chunk.meta.last });
            }
            None => {}
        }
        if self.incoming_snapshot.is_none() && std::mem::take(&mut self.disk.has_partial_snapshot) {
            // This frees the space of the abandoned transfer.
            self.write_chunk(0, Bytes::new());
        }
    }

    /// Replaces the log and the configuration with a fully received and verified snapshot.
    fn install_snapshot(&mut self, meta: SnapshotMeta) {
        let last = meta.last;
        let compacted = self.log.reset(last, self.commit);
        self.output.compacted.add(compacted);
        self.commit = last.index;
        let configuration = self.configuration().clone();
        if !injected(Bug::SnapshotLeavesConfiguration) {
            self.configurations = Configurations(vec![(last.index, meta.configuration.clone())]);
        }
        if configuration != meta.configuration {
            self.configuration_changed();
        }
        self.snapshot = Some(meta);
        (self.is_loading, self.must_load, self.delivered) = (true, true, last.index);
        self.disk.snapshot_changed = true;
        self.disk.log_replaced = true;
        self.output.events.push(Event::SnapshotInstalled { last });
        self.report_if_caught_up();
        self.mark_verified(last.index, false);
    }

    /// Handles an InstallSnapshot reply, in which the follower requests the chunk at `next_offset`.
    pub(super) fn on_snapshot_reply(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        stream: StreamId,
        round: Round,
        snapshot: EntryId,
        next_offset: u64,
    ) {
        if !self.record_reply(from, incarnation, stream, round) {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let current_round = leader.reads.round();
        let may_skip = self.config.identical_snapshots;
        if let Some(progress) = self.follower(from) {
            // The caller has vouched only for the offsets that it has reached itself.
            let reached = if may_skip { u64::MAX } else { progress.chunks_end() };
            progress.on_chunk_reply(snapshot, next_offset.min(reached), round, current_round);
        }
    }
}

impl Inspection<'_> {
    /// The last entry of the snapshot that each follower is receiving. Followers with a full disk,
    /// and those that have been silent for long, do not count.
    pub fn sent_snapshots(self) -> impl Iterator<Item = EntryId> {
        self.followers().filter_map(move |(_, progress)| match progress.mode {
            Mode::Snapshot { last, .. } => self.raft.is_receiving(progress).then_some(last),
            Mode::Probe { .. } | Mode::Replicate => None,
        })
    }

    /// Whether a leader's snapshot has been partly received.
    pub fn is_receiving_snapshot(self) -> bool {
        self.raft.incoming_snapshot.is_some()
    }
}
