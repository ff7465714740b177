//! What this server's disk has been given, has finished, and has room for.

use crate::collections::queue::Queue;
use crate::error::Error;
use crate::id::{Index, WriteSeq};
use crate::raft::event::Event;
use crate::raft::log::Log;
use crate::raft::message::{Entry, SnapshotMeta};
use crate::raft::{HardState, Raft, Role};
use crate::time::Instant;
use serde::{Deserialize, Serialize};

/// All that a server remembers when it starts, but for the state that its snapshot holds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Durable {
    /// Term and vote.
    pub hard_state: HardState,
    /// What the newest snapshot stands for.
    pub snapshot: Option<SnapshotMeta>,
    /// The entries after the snapshot, without a gap.
    pub entries: Vec<Entry>,
    /// Entries up to here were known to be committed. Raft would learn that again, but only from a leader.
    pub commit: Index,
}

/// What changed since the last write.
#[derive(Clone, Debug)]
pub struct WriteOut {
    /// The write's number.
    pub seq: WriteSeq,
    /// Term and vote, if they changed.
    pub hard_state: Option<HardState>,
    /// Whether the newest snapshot is new to the disk.
    pub snapshot: bool,
    /// Whether a leader's snapshot has taken the place of the log.
    pub replaces_log: bool,
    /// The index of the first of `entries`.
    pub first: Index,
    /// The log from `first` on.
    pub entries: Vec<Entry>,
    /// The [commit index](Raft::durable_commit) to remember.
    pub commit: Index,
}

/// Whether a server's disk stores what it is given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskHealth {
    /// Nothing is known against it. That it hangs shows only once it has something to write.
    #[default]
    Well,
    /// It has no room for commands.
    Full,
    /// It has room, and a write has waited for the longest election timeout. A leader's snapshot may take any time.
    Hung,
}

impl DiskHealth {
    /// What to say of a server whose disk has become so, after its name.
    pub fn news(self) -> &'static str {
        match self {
            Self::Well => "has a working disk again",
            Self::Full => "has a full disk and takes no writes",
            Self::Hung => "has a hung disk",
        }
    }
}

/// How far the disk is.
#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    /// The newest write given.
    pub(super) given: WriteSeq,
    /// Writes that are not finished, oldest first, with the moment they were given.
    under_way: Queue<WriteSeq, Instant>,
    /// Term or vote changed since the newest write.
    pub(super) hard_state_changed: bool,
    /// The snapshot changed since the newest write.
    pub(super) snapshot_changed: bool,
    /// A leader's snapshot took the place of the log since the newest write.
    pub(super) log_replaced: bool,
    /// The write of such a snapshot, until that is finished and none that waited behind it is late.
    installing: Option<WriteSeq>,
    /// No commands can be taken in; what is small can.
    pub(super) is_full: bool,
}

impl Raft {
    /// Every write up to `seq` is durable: what waited for it can happen.
    pub fn persisted(&mut self, now: Instant, seq: WriteSeq) {
        let before = self.begin(now);
        let seq = seq.min(self.disk.given);
        while self.disk.under_way.take_up_to(seq).is_some() {}
        if self.disk.installing.is_some_and(|write| write <= seq) && !self.disk_is_stalled() {
            self.disk.installing = None;
        }
        self.log.persisted(seq);
        let was_open = self.outbox.is_open();
        self.outbox.persisted(seq);
        if !was_open {
            self.wait_for_votes();
        }
        self.tally_votes();
        // A leader's own disk is one more follower (thesis §10.2.1).
        self.advance_commit();
        before.check(self);
    }

    /// The disk has no room for commands, or has room again.
    pub fn disk_full(&mut self, now: Instant, is_full: bool) {
        let before = self.begin(now);
        if is_full != self.disk.is_full {
            self.disk.is_full = is_full;
            self.output.events.push(Event::DiskFull { is_full });
            self.make_way_if_full();
        }
        before.check(self);
    }

    /// Before it stands for election, a server forgets the commands that its disk had no room for: behind them the first
    /// entry of a leader would not be written either, and nothing be committed. It has acknowledged none of them.
    pub(super) fn forget_unwritable(&mut self) {
        let kept = self.log.handed_out().max(self.commit);
        if self.disk.is_full && !self.log.has_unwritten(true) && kept < self.log.last_index() {
            self.log.cut_after(kept);
            self.drop_configurations(kept.next());
        }
    }

    /// Refuses commands that could not be committed: no quorum of disks has room for them, or none that is up.
    pub(super) fn look_for_room(&self) -> Result<(), Error> {
        let Role::Leader(leader) = &self.role else { return Ok(()) };
        if self.disk.is_full {
            return Err(Error::DiskFull);
        }
        // Nearly always nobody is full, and then there is nothing to count.
        if !leader.followers.values().any(|progress| progress.is_full) {
            return Ok(());
        }
        let has_room = |voter| !leader.followers.get(&voter).is_some_and(|p| p.is_full);
        let configuration = self.configuration();
        if !configuration.has_quorum(has_room) {
            return Err(Error::DiskFull);
        }
        if configuration.has_quorum(|voter| has_room(voter) && !self.is_silent(voter)) {
            Ok(())
        } else {
            Err(Error::NoQuorum)
        }
    }

    /// The last entry that is known to be committed and on this server's disk: what is there beyond it may be what a leader
    /// has replaced since.
    pub fn durable_commit(&self) -> Index {
        self.commit.min(self.log.durable())
    }

    /// Whether the disk takes no commands.
    pub fn disk_is_full(&self) -> bool {
        self.disk.is_full
    }

    /// How the disk was at the last step, which is at most an election timeout ago.
    pub fn disk_health(&self) -> DiskHealth {
        match (self.disk.is_full, self.disk_is_stalled() && self.disk.installing.is_none()) {
            (true, _) => DiskHealth::Full,
            (false, true) => DiskHealth::Hung,
            (false, false) => DiskHealth::Well,
        }
    }

    /// Whether the newest snapshot is still to be handed out.
    pub fn has_snapshot_to_write(&self) -> bool {
        self.disk.snapshot_changed
    }

    pub(super) fn next_write(&mut self) -> Option<WriteOut> {
        let in_snapshot = self.snapshot_last().index;
        let (disk, limits) = (&mut self.disk, &self.config.limits);
        // A snapshot of the server's own goes with, or after, the last entry that it includes.
        let is_covered = |log: &Log| log.handed_out() >= in_snapshot;
        let is_due = disk.hard_state_changed
            || self.log.has_unwritten(disk.is_full)
            || (disk.snapshot_changed && (disk.log_replaced || is_covered(&self.log)));
        if !is_due || disk.under_way.0.len() >= limits.writes_max {
            return None;
        }
        disk.given = disk.given.next();
        disk.under_way.push(disk.given, self.now);
        let (first, entries) = self.log.hand_out(disk.given, limits.write_bytes_max, disk.is_full);
        if disk.log_replaced {
            disk.installing = Some(disk.given);
        }
        let is_whole = disk.log_replaced || is_covered(&self.log);
        Some(WriteOut {
            seq: disk.given,
            hard_state: std::mem::take(&mut disk.hard_state_changed).then_some(self.hard_state),
            snapshot: is_whole && std::mem::take(&mut disk.snapshot_changed),
            replaces_log: std::mem::take(&mut disk.log_replaced),
            first,
            entries,
            commit: self.durable_commit(),
        })
    }

    /// Whether the disk has finished nothing for an election timeout: such a node must not lead.
    pub(super) fn disk_is_stalled(&self) -> bool {
        let oldest = self.disk.under_way.0.front();
        oldest
            .is_some_and(|(_, given)| self.now - *given >= self.config.timing.election_timeout_max)
    }
}
