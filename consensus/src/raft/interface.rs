//! What goes into a node, and what comes out.

use crate::bytes::Bytes;
use crate::collections::chunked_vec::ChunkedVec;
use crate::event::Event;
use crate::hold::Hold;
use crate::id::{EntryId, Incarnation, Index, NodeId, WriteSeq};
use crate::log::Log;
use crate::membership::Profile;
use crate::message::{Entry, Envelope};
use crate::raft::catch_up::EntriesRequest;
use crate::raft::reads::ConfirmedRead;
use crate::raft::snapshot::ChunkRequest;
use crate::storage::WriteBatch;
use crate::time::Instant;

/// An input to [`Raft::step`](crate::Raft::step).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Input {
    /// A message from another node's [`Output::messages`].
    Message(Envelope),
    /// The [deadline](crate::Raft::deadline) has passed. Early wakeups are harmless. Step the
    /// messages that have already arrived first, or a process that was paused starts an election.
    Wake,
    /// This [write](Output::write) and all earlier ones are durable. The numbers start again at
    /// each [`Raft::restore`](crate::Raft::restore), so never report a write of an earlier start.
    Persisted(WriteSeq),
    /// The state machine now holds the snapshot that [`Output::load`] has named.
    Loaded(EntryId),
    /// The answer to one of [`Output::chunks`].
    Chunk {
        /// The request.
        request: ChunkRequest,
        /// The snapshot's bytes from the requested offset on. The caller chooses how many, but at
        /// least one unless the snapshot ends there.
        data: Bytes,
        /// Whether these are the last bytes.
        done: bool,
    },
    /// The snapshot that ends at this entry can no longer be read. Its transfers start again with
    /// the latest one. Only a caller that [keeps sent
    /// snapshots](crate::Config::keeps_sent_snapshots) needs this.
    SnapshotGone(EntryId),
    /// The answer to one of [`Output::entries`].
    Entries {
        /// The request.
        request: EntriesRequest,
        /// The entries from the requested index on. The caller may return fewer than requested.
        /// None at all means that the first is gone or corrupt, and the follower gets a snapshot.
        entries: Vec<Entry>,
    },
    /// The caller can read the entries after this index from its disk, also once they are
    /// compacted. Report it after each start, and whenever old entries are deleted. Without a
    /// report, Raft takes all compacted entries to be gone, and never [requests](Output::entries)
    /// any.
    LogStart(Index),
    /// Optional knowledge about the network, the disk or the state machine.
    Hint(Hint),
}

/// An optional [`Input`]. Hints make a cluster faster or more robust, but it is correct without.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hint {
    /// The peer's process seems to have ended. If it was the leader, an election begins at once.
    PeerGone(NodeId),
    /// There is a new connection with the peer. What was in flight on the previous one may be lost,
    /// so a leader finds out what has arrived before it sends more.
    PeerLinked(NodeId),
    /// A large message to or from this incarnation of a peer is moving slowly, so that its
    /// heartbeats or replies may be late.
    ///
    /// This only postpones an election or a leader's resignation. It confirms no read and extends
    /// no read lease. The transport must stop sending the entries of a node that no longer leads.
    PeerBusy(NodeId, Incarnation),
    /// This leader's entries are stuck in its own network, and the peer has shown that it reaches a
    /// quorum much faster. The leader steps down, asks the peer to campaign, and sits out that
    /// election. The entries that no follower has received are lost.
    Outpaced(NodeId),
    /// Whether the disk is out of space for commands. The caller must keep a reserve for the writes
    /// in flight, and for small ones without commands.
    DiskFull(bool),
    /// Stops or resumes acknowledging new entries, for a follower that applies them too slowly. To
    /// the leader, this looks like a slow disk.
    HoldAcknowledgements(bool),
    /// Until this time, a leader tells the peer of each commit at once, instead of with the next
    /// entries or heartbeat.
    AnnounceCommits(NodeId, Instant),
    /// A follower finds out whether its leader [answers](crate::Inspection::is_unanswered).
    ProbeLeader,
    /// A learner sends pre-vote requests without campaigning. The rejections show that it has been
    /// removed, or that a leader is alive.
    PollVoters,
    /// A leader records the profile of this incarnation of a member. It does nothing while no
    /// membership change can start, so repeat this until the configuration has the profile.
    Profile(NodeId, Incarnation, Profile),
    /// Writes the latest snapshot, which was taken [in memory](crate::Raft::compact_in_memory).
    SaveSnapshot,
    /// The state machine differed from a quorum's after this entry. The node steps down and ignores
    /// all messages, so that it can never send its snapshot.
    Diverged(Index),
    /// This leader has a quorum, but lacks entries that are committed here. The node stops as for
    /// [`Hint::Diverged`], so that its log stays as it is.
    LostWrites(NodeId),
    /// An operator states that this [unconfirmed](crate::Config::is_unconfirmed) node has forgotten
    /// nothing, or accepts the loss.
    Confirm,
    /// The node steps down, and is held for this reason. Raft does not store its
    /// [holds](crate::Inspection::holds), so repeat them after a restart.
    Hold(Hold),
    /// This reason no longer holds the node.
    Lift(Hold),
}

/// Work for the caller. Handle the fields in the order in which they are listed. Writing, loading
/// and reading may finish later, on other threads.
#[derive(Clone, Debug, Default)]
#[must_use]
#[non_exhaustive]
pub struct Output {
    /// Messages to send at once, without waiting for `write`. They may be lost, duplicated or
    /// reordered, but not altered.
    pub messages: Vec<Envelope>,
    /// A write to make durable after all earlier ones, and to report with [`Input::Persisted`]. If
    /// it fails, end the process: a repeated fsync can falsely report success.
    pub write: Option<WriteBatch>,
    /// Asks to replace the state machine with the stored snapshot, which ends at this entry, and to
    /// report that with [`Input::Loaded`]. No entries are delivered meanwhile. This happens after a
    /// restart, and when a leader's snapshot has become durable.
    ///
    /// A load in the background can be overtaken by a newer snapshot. Store each snapshot's last
    /// entry with its data, and discard the result of a load unless that entry is still
    /// [`Raft::snapshot_last`](crate::Raft::snapshot_last). Another request then follows.
    pub load: Option<EntryId>,
    /// The next entries to apply. After a restart, they begin again after the snapshot.
    pub committed: Committed,
    /// Confirmed reads. Serve each once its index is applied, which may take further outputs.
    pub reads: Vec<ConfirmedRead>,
    /// Parts of snapshots that followers need; answer with [`Input::Chunk`]. A request for a
    /// snapshot that is not at hand can be ignored, and is repeated after a timeout.
    pub chunks: Vec<ChunkRequest>,
    /// Entries that followers need from the [log on disk](Input::LogStart). Answer every request
    /// with [`Input::Entries`], however late: the follower gets no other entries meanwhile.
    pub entries: Vec<EntriesRequest>,
    /// What the node did and why, for logs and traces. Alert an operator to
    /// [`Event::QuorumLost`]. After [`Event::Diverged`], replace the node's storage with an empty
    /// one. After [`Event::HoldsLostWrites`], keep it.
    pub events: Vec<Event>,
    /// Entries that have left the log. A caller can drop them on another thread.
    pub compacted: Compacted,
}

impl Output {
    pub(super) fn is_empty(&self) -> bool {
        let Self { messages, write, load, committed, reads, chunks, entries, events, compacted } =
            self;
        (messages.is_empty() && write.is_none() && load.is_none())
            && (committed.after == committed.last && reads.is_empty() && chunks.is_empty())
            && (entries.is_empty() && events.is_empty() && compacted.is_empty())
    }
}

/// A run of newly committed entries, which may be empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Committed {
    pub(super) after: Index,
    pub(super) last: Index,
}

impl Committed {
    /// The last entry that has been delivered, in this run or before it. A caller that applies at
    /// its own pace can keep this index, and read the entries from the log later.
    pub fn last(self) -> Index {
        self.last
    }

    /// The entries in order, from the node's [log](crate::Raft::log). Those without a command
    /// count as applied too.
    ///
    /// They stay available until the caller compacts them, or until a leader's snapshot replaces
    /// the log. In that case there are none, and [`Output::load`] follows.
    pub fn entries(self, log: &Log) -> impl Iterator<Item = (EntryId, &Entry)> {
        (self.after.next().0..=self.last.0).map(Index).map_while(|index| {
            log.entry(index).map(|entry| (EntryId { term: entry.term, index }, entry))
        })
    }
}

/// Entries that only wait to be freed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Compacted(Vec<ChunkedVec<Entry>>);

impl Compacted {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.0.iter().map(ChunkedVec::len).sum()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn add(&mut self, entries: ChunkedVec<Entry>) {
        self.0.push(entries);
    }
}
