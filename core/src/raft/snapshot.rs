//! Compaction, and InstallSnapshot for followers that need what was compacted away (§7).
//!
//! Consensus says which piece of which snapshot goes where; the bytes come from the one who knows the
//! state.

use crate::bytes::Bytes;
use crate::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId};
use crate::injected::{Bug, injected};
use crate::raft::event::Event;
use crate::raft::membership::Configurations;
use crate::raft::message::{Body, Entry, SnapshotMeta};
use crate::raft::progress::Progress;
use crate::raft::{Raft, Role};
use crate::time::Instant;

/// A follower that has said nothing for so many election timeouts, two minutes as a rule, is away. It may be for
/// days, and the leader does not let its log grow and keep a snapshot all the while. A shorter silence is that of a
/// bad link or a busy disk, and a transfer is left to end.
const AWAY_TIMEOUTS: u32 = 200;

/// A piece of the newest snapshot that a follower waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkWanted {
    /// Who waits.
    pub to: NodeId,
    /// Which snapshot.
    pub last: EntryId,
    /// From which byte on.
    pub offset: u64,
}

/// A piece of a leader's snapshot that has arrived. They come in a row, from the start on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Of which snapshot.
    pub meta: SnapshotMeta,
    /// From which byte on.
    pub offset: u64,
    /// The piece.
    pub data: Bytes,
    /// Whether it is the last.
    pub done: bool,
}

/// How much of a leader's snapshot has arrived. It is the same bytes from every leader, so another can
/// go on with it.
#[derive(Clone, Debug)]
pub(super) struct Incoming {
    pub(super) last: EntryId,
    /// The next chunk's place in it, in bytes.
    offset: u64,
}

impl Raft {
    /// The state up to `applied` is kept as a snapshot: describes it, and forgets the log up to there
    /// but for what followers may need. `None` if there is nothing to keep.
    pub fn compact(&mut self, now: Instant, applied: Index) -> Option<SnapshotMeta> {
        let before = self.begin(now);
        if applied <= self.snapshot_last().index || applied > self.commit {
            return None;
        }
        let Entry { term, time, .. } = self.log.entry(applied)?;
        let mut in_force = self.configurations.0.iter().rfind(|(index, _)| *index <= applied)?;
        if injected(Bug::SnapshotWithOldMembers) {
            in_force = self.configurations.0.first()?;
        } else if injected(Bug::SnapshotWithUncommittedMembers) {
            in_force = self.configurations.0.last()?;
        }
        if in_force.1.members.is_empty() {
            // A new node does not know yet who belonged to the cluster at that entry.
            return None;
        }
        let last = EntryId { term: *term, index: applied };
        let meta = SnapshotMeta { last, time: *time, configuration: in_force.1.clone() };
        self.snapshot = Some(meta.clone());
        self.disk.snapshot_changed = true;
        self.output.events.push(Event::SnapshotTaken { last });
        let forgotten = self.log.compact(self.needless_up_to(applied));
        self.output.forgotten.push(forgotten);
        self.configurations.0 = self.configurations.since(self.log.base().index).to_vec();
        before.check(self);
        Some(meta)
    }

    /// Up to which entry nobody needs the log once a snapshot has all up to `applied`. The newest are kept for a follower
    /// that falls behind a little. Many more are for one that has got a snapshot and not yet what came meanwhile: with the
    /// next one it would begin anew, and come to no end while clients write.
    fn needless_up_to(&self, applied: Index) -> Index {
        let limits = &self.config.limits;
        let catches_up = |&(node, p): &(&NodeId, &Progress)| {
            p.snapshot_bytes.is_some() && !p.is_in_snapshot() && !p.is_full && self.is_up(*node)
        };
        let catching_up = self.followers().filter(catches_up);
        let slowest = catching_up.map(|(_, progress)| progress.match_index).min();
        let (mut needless, mut entries, mut bytes) = (applied, 0, 0);
        while let Some(entry) = self.log.entry(needless) {
            (entries, bytes) = (entries + 1, bytes + entry.size());
            let is_newest = entries <= limits.log_keep_entries && bytes <= limits.log_keep_bytes;
            let is_awaited = slowest.is_some_and(|matched| needless > matched);
            if !is_newest && (!is_awaited || self.is_too_long(entries, bytes)) {
                break;
            }
            needless = needless.prev();
        }
        needless
    }

    /// Whether a log is so long that no follower is waited for any more: four times as long as it is when a snapshot is taken.
    /// One that has got a large snapshot would get it once more, so the log may become as long as that.
    pub fn is_too_long(&self, entries: u64, bytes: usize) -> bool {
        let Role::Leader(leader) = &self.role else { return true };
        let limits = &self.config.limits;
        let is_far_beyond = entries >= limits.snapshot_log_entries.saturating_mul(4)
            || bytes >= limits.snapshot_log_bytes.saturating_mul(4);
        let got = || leader.followers.values().filter_map(|progress| progress.snapshot_bytes).max();
        is_far_beyond && bytes as u64 >= got().unwrap_or_default()
    }

    /// Whether some follower needs the newest snapshot: its next entry is compacted away, or the snapshot is
    /// on its way. One that is away needs none until it is back, nor one that has no room.
    pub fn is_sending_snapshot(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let away = || self.config.timing.election_timeout_max * AWAY_TIMEOUTS;
        let is_in_need = |follower: &Progress| {
            (follower.is_in_snapshot() || follower.next_index <= self.log.base().index)
                && follower.heard_at.is_some_and(|at| self.now - at <= away())
                && !follower.is_full
        };
        leader.followers.values().any(is_in_need)
    }

    /// Sends the piece that a [`ChunkWanted`] asked for. Returns the next, if that need not wait for an answer.
    pub fn send_chunk(
        &mut self,
        wanted: ChunkWanted,
        data: Bytes,
        done: bool,
    ) -> Option<ChunkWanted> {
        let ChunkWanted { to, last, offset } = wanted;
        let Role::Leader(leader) = &mut self.role else { return None };
        let progress = leader.followers.get_mut(&to)?;
        let meta = self.snapshot.clone().filter(|meta| meta.last == last)?;
        if !done {
            progress.sent_chunk(offset, offset + data.len() as u64);
        }
        let next = progress.due_chunk(self.now, &self.config);
        let (stream, round) = (progress.stream, leader.reads.round());
        let meta = Box::new(meta);
        self.send(to, Body::InstallSnapshot { stream, round, meta, offset, data, done });
        next.map(|offset| ChunkWanted { offset, ..wanted })
    }

    /// InstallSnapshot, receiver implementation (Figure 13).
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
        let term_there = self.log.term_at(last.index);
        let has_it = term_there == Some(last.term)
            || (injected(Bug::SnapshotByIndexOnly) && term_there.is_some());
        let is_old = last.index <= self.commit && !injected(Bug::InstallsOlderSnapshot);
        if is_old || has_it {
            // The log has it all: the leader need not send more.
            self.incoming = None;
            return self.verify(last.index, true);
        }
        if self.disk.is_full {
            // As if it were lost: the leader sends it again.
            return;
        }
        let known = self.incoming.take().filter(|incoming| incoming.last == last);
        let incoming = self.incoming.insert(known.unwrap_or(Incoming { last, offset: 0 }));
        if chunk.offset == incoming.offset {
            incoming.offset = chunk.offset.saturating_add(chunk.data.len() as u64);
            let is_last = chunk.done;
            self.received = Some(chunk);
            if is_last {
                // Answered as any entries are: once it is durable.
                self.incoming = None;
                return;
            }
        }
        let next_offset = incoming.offset;
        self.answered(round);
        self.send(from, Body::InstallSnapshotReply { stream, round, last, next_offset });
    }

    /// The chunk that has just arrived: to be read, and if it is the last, to be installed. If it cannot
    /// be read, the snapshot is to be rejected.
    pub fn take_received(&mut self) -> Option<Chunk> {
        self.received.take()
    }

    /// Whether some of a leader's snapshot has arrived and the rest is awaited.
    pub fn is_receiving_snapshot(&self) -> bool {
        self.incoming.is_some()
    }

    /// The snapshot was read: it takes the place of the log.
    pub fn install(&mut self, now: Instant, meta: SnapshotMeta) {
        let before = self.begin(now);
        let last = meta.last;
        let forgotten = self.log.reset(last, self.commit);
        self.output.forgotten.push(forgotten);
        self.commit = last.index;
        let configuration = self.configuration().clone();
        if !injected(Bug::SnapshotLeavesConfiguration) {
            self.configurations = Configurations(vec![(last.index, meta.configuration.clone())]);
        }
        if configuration != meta.configuration {
            self.configuration_changed();
        }
        self.snapshot = Some(meta);
        self.is_loading = false;
        self.disk.snapshot_changed = true;
        self.disk.log_replaced = true;
        self.output.events.push(Event::SnapshotInstalled { last });
        self.tell_if_caught_up();
        self.verify(last.index, false);
        before.check(self);
    }

    /// The snapshot could not be read: as if it had not come.
    pub fn reject(&mut self, meta: &SnapshotMeta) {
        self.incoming = None;
        self.output.events.push(Event::SnapshotRejected { last: meta.last });
    }

    /// The follower wants to go on at `next_offset`.
    pub(super) fn on_snapshot_reply(
        &mut self,
        from: NodeId,
        life: Incarnation,
        stream: StreamId,
        round: Round,
        snapshot: EntryId,
        next_offset: u64,
    ) {
        if !self.heard_from(from, life, stream, round) {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let newest = leader.reads.round();
        if let Some(progress) = self.follower(from) {
            progress.wants_chunk(snapshot, next_offset, round, newest);
        }
    }
}
