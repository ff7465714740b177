//! Log replication, leader side: proposals, AppendEntries (§5.3), the commit rule (§5.4.2),
//! heartbeats and CheckQuorum (thesis §6.2). The follower's side is in
//! [`following`](super::following).
//!
//! Proposals only append to the log. Entries are sent when the caller takes the output, so
//! proposals that arrive together are batched into one message.

use crate::bytes::Bytes;
use crate::error::Error;
use crate::event::{Event, StepDownReason};
use crate::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId};
use crate::injected::{Bug, injected};
use crate::margin::Margin;
use crate::message::{AppendResult, Body, Entry, Message, Payload};
use crate::progress::{Mode, Progress};
use crate::raft::catch_up::EntriesRequest;
use crate::raft::reads::LeaderReads;
use crate::raft::snapshot::ChunkRequest;
use crate::raft::transfer::Transfer;
use crate::raft::{Inspection, Raft, Role};
use crate::time::{ClusterTime, Instant, micros};
use std::collections::BTreeMap;
use std::time::Duration;

/// A leader's state.
#[derive(Clone, Debug)]
pub struct Leader {
    /// The replication progress of every other member, learners included.
    pub followers: BTreeMap<NodeId, Progress>,
    /// Heartbeat rounds and the reads waiting for them.
    pub(super) reads: LeaderReads,
    /// When the next heartbeat is sent.
    pub(super) heartbeat_deadline: Instant,
    /// The index of the first entry of this leader's term, its no-op (§8).
    pub(super) term_start: Index,
    /// The leadership transfer in progress, if any.
    pub(super) transfer: Option<Transfer>,
    /// Set for the rest of the term once a transfer has sent TimeoutNow: the transferee can then be
    /// elected at any time, regardless of the read lease.
    pub(super) read_lease_revoked: bool,
    /// The first round sent under the current configuration. Earlier rounds grant no read lease.
    pub(super) read_lease_min_round: Round,
    /// The stream id for the next followers to be added.
    pub(super) next_stream: StreamId,
    /// How long the latest committed entry took to commit, at most the request timeout. This is the
    /// leader's measure of how slow a quorum's disks and links are.
    pub(super) commit_latency: Duration,
    pub(super) elected_at: Instant,
    /// The cluster clock at `elected_at`.
    pub(super) cluster_time_at_election: ClusterTime,
}

impl Leader {
    /// When this leader was elected.
    pub fn since(&self) -> Instant {
        self.elected_at
    }

    /// The cluster clock, which is stamped on new entries.
    fn cluster_time(&self, now: Instant) -> ClusterTime {
        ClusterTime(self.cluster_time_at_election.0.saturating_add(micros(now - self.elected_at)))
    }
}

impl Raft {
    pub(super) fn announce_commits_to(&mut self, node: NodeId, until: Instant) {
        if let Some(progress) = self.follower(node) {
            progress.announce_until = until;
        }
    }

    /// Appends `command` to the leader's log (§5.3) and returns the new entry's id. The proposal
    /// has succeeded once that id appears in [`Output::committed`](crate::Output::committed), and
    /// has failed if another id with the same index does. Neither may happen on a node that loses
    /// its leadership, so a client needs a timeout, after which the outcome is unknown.
    ///
    /// Raft does not limit the proposals in flight; see [`Inspection::is_congested`].
    ///
    /// # Errors
    ///
    /// - [`Error::NotLeader`] on a follower or candidate.
    /// - [`Error::TransferInProgress`] during a leadership transfer.
    /// - [`Error::DiskFull`] or [`Error::NoQuorum`] if full disks would prevent the commit.
    pub fn propose(&mut self, now: Instant, command: impl Into<Bytes>) -> Result<EntryId, Error> {
        let before = self.begin_step(now);
        let Role::Leader(leader) = &self.role else {
            return Err(Error::NotLeader { hint: self.leader() });
        };
        if leader.transfer.is_some() {
            return Err(Error::TransferInProgress);
        }
        self.check_disk_space()?;
        let id = self.append(Payload::Command(command.into()));
        before.check(self);
        Ok(id)
    }

    /// Appends an entry with the current term to the leader's log.
    pub(super) fn append(&mut self, payload: Payload) -> EntryId {
        let (now, term) = (self.now, self.term());
        let Role::Leader(leader) = &mut self.role else { unreachable!("only leaders append") };
        let entry = Entry { term, time: leader.cluster_time(now), payload };
        let id = self.log.append(entry);
        self.adopt_configurations(id.index);
        id
    }

    /// Runs the leader's timers: steps down if it can no longer lead, and otherwise starts a
    /// heartbeat round when the interval has elapsed (§5.2).
    pub(super) fn on_leader_wake(&mut self) {
        let is_stalled = self.is_outpaced_by_followers();
        let (id, configuration) = (self.id(), &self.configurations.latest().1);
        let has_active_quorum = configuration.has_quorum(|voter| self.is_active(voter));
        let Role::Leader(leader) = &mut self.role else { return };
        leader.reads.update_quorum_round(configuration, id, &leader.followers);
        let timeout = self.config.timing.election_timeout_max;
        let round_timed_out = leader.reads.quorum_timed_out(self.now, timeout);
        let check_quorum = self.config.extensions.check_quorum;
        if !check_quorum {
            leader.reads.forget_old_rounds(self.now, timeout);
        }

        if is_stalled {
            // The followers can commit without this disk, but the stall may never end
            // (hashicorp/raft #503).
            self.become_follower(self.term(), StepDownReason::DiskStalled);
        } else if check_quorum && round_timed_out && !has_active_quorum {
            // CheckQuorum (thesis §6.2): followers that still hear this leader would never elect
            // another (openraft #2080). A round can be queued behind many entries, so recent
            // replies to older rounds count too.
            self.become_follower(self.term(), StepDownReason::NoQuorum);
        } else if self.now >= leader.heartbeat_deadline {
            leader.heartbeat_deadline = self.now + self.config.timing.heartbeat_interval;
            leader.reads.begin_round(self.now);
            self.quiet.on_heartbeat(self.now, self.hard_state.term, self.log.last());
            self.maybe_transfer_leadership();
            self.reconcile_membership();
        }
    }

    /// Whether this leader's disk is stalled and another voter would do better: the followers have
    /// committed entries without this disk, much faster, and can elect a leader among themselves.
    /// Otherwise stepping down would only add an election to the wait.
    fn is_outpaced_by_followers(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.disk_is_stalled()
            && self.commit > self.log.durable()
            && self.commit >= leader.term_start
            && Margin::LOG.is_exceeded(self.disk_wait(), leader.commit_latency, Duration::MAX)
            && self.configuration().has_quorum(|voter| voter != self.id() && self.is_active(voter))
    }

    /// Whether `voter` is this leader, or has responded recently and has not lost its log.
    fn is_active(&self, voter: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.inspect().is_up(voter)
            && leader.followers.get(&voter).is_none_or(|progress| !progress.log_reverted)
    }

    /// Sends each follower what its [`Mode`] calls for: a probe, new entries or a snapshot chunk.
    /// If a round has begun, also sends heartbeats.
    pub(super) fn send_entries(&mut self) {
        self.start_transfers();
        let (id, term, needed_after) = (self.id(), self.term(), self.needed_after());
        let cluster_incarnation = self.configuration().cluster_incarnation;
        let (limits, log, commit) = (&self.config.limits, &self.log, self.commit);
        let Role::Leader(leader) = &mut self.role else { return };
        let is_new_round = leader.reads.take_unsent_round(self.now);
        let round = leader.reads.round();
        for (node, progress) in leader.followers.iter_mut() {
            if injected(Bug::NoSnapshotWhenCompacted) && progress.next_index <= log.start().index {
                continue;
            }
            let stream = progress.stream;
            let recipient = self.configurations.at(commit).incarnation_of(*node);
            let mut send = |prev: EntryId, entries: Vec<Entry>| {
                let body =
                    Body::AppendEntries { stream, round, prev, commit, needed_after, entries };
                self.outbox.send(*node, Message { term, cluster_incarnation, recipient, body });
            };
            let prev_of = |next: Index| {
                let index = next.prev();
                EntryId { term: log.known_term_at(index).expect("the entry is not gone"), index }
            };
            if is_new_round && (progress.is_in_snapshot() || progress.is_backlogged(limits)) {
                // This extra heartbeat may overtake the chunks or entries in flight. Its `prev` is
                // index 0, which matches every log, so it cannot cause a mismatch.
                send(EntryId::default(), Vec::new());
            }
            match &mut progress.mode {
                // A probe is in flight. It may be lost, so the next round sends another.
                Mode::Probe { sent: true } if !is_new_round => {}
                Mode::Probe { sent } => {
                    *sent = true;
                    // A follower with a full disk stays in this mode. It can still store no-ops and
                    // configurations, which a new leader may need it to acknowledge.
                    let entries = if progress.is_full {
                        log.slice_until_command(
                            progress.next_index,
                            limits.append_entries_max,
                            limits.append_bytes_max,
                        )
                    } else {
                        Vec::new()
                    };
                    send(prev_of(progress.next_index), entries);
                }
                Mode::Snapshot { last, .. } => {
                    let last = *last;
                    let offset = progress.next_chunk(self.now, &self.config);
                    let chunk = offset.map(|offset| ChunkRequest { to: *node, last, offset });
                    self.output.chunks.extend(chunk);
                }
                Mode::Replicate => {
                    let (first, last) = (progress.next_index, log.last_index());
                    let is_batching = progress
                        .batch_deadline(log, &self.config)
                        .is_some_and(|deadline| self.now < deadline);
                    let is_in_memory = first > log.base().index;
                    if !is_in_memory {
                        let request = EntriesRequest::begin((*node, progress), term, log, limits);
                        self.output.entries.extend(request);
                    }
                    while is_in_memory
                        && !is_batching
                        && progress.can_send(limits)
                        && progress.next_index <= last
                    {
                        let next = progress.next_index;
                        let entries =
                            log.slice(next, limits.append_entries_max, limits.append_bytes_max);
                        let bytes = entries.iter().map(Entry::size).sum();
                        let last_sent = Index(next.0 + entries.len() as u64 - 1);
                        send(prev_of(next), entries);
                        progress.on_sent(last_sent, bytes);
                    }
                    if progress.next_index > first.max(last) {
                        progress.on_sent_all(self.now);
                    }
                    // If no entries carried the new round or an awaited commit, send a heartbeat.
                    let committed = commit.min(progress.next_index.prev());
                    let must_announce =
                        self.now < progress.announce_until && committed > progress.announced;
                    let has_sent = progress.next_index > first;
                    if !has_sent && (is_new_round || must_announce) {
                        send(prev_of(first), Vec::new());
                    }
                    if has_sent || is_new_round || must_announce {
                        progress.announced = committed;
                    }
                }
            }
        }
        if is_new_round {
            // A single voter confirms its own round.
            let configuration = &self.configurations.latest().1;
            leader.reads.update_quorum_round(configuration, id, &leader.followers);
        }
    }

    /// Handles an AppendEntries reply (Figure 2, "Rules for Servers", leaders).
    pub(super) fn on_append_reply(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        stream: StreamId,
        round: Round,
        result: AppendResult,
    ) {
        // A stale-term reply responds to a message from an earlier term. Rounds restart in every
        // term, so its round must not confirm a current read.
        if result == AppendResult::StaleTerm || !self.record_reply(from, incarnation, stream, round)
        {
            return;
        }
        match result {
            AppendResult::Matched { match_index } => self.on_match(from, match_index, false),
            AppendResult::Full { match_index } => self.on_match(from, match_index, true),
            AppendResult::Mismatch { rejected, hint } => {
                self.on_mismatch(from, round, rejected, hint);
            }
            AppendResult::StaleTerm => {}
        }
    }

    /// Handles a successful reply: the follower has durably stored the log up to `match_index`.
    fn on_match(&mut self, from: NodeId, match_index: Index, is_full: bool) {
        let (last, commit) = (self.log.last_index(), self.commit);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.followers.get_mut(&from) else { return };
        let round = leader.reads.round();
        let advanced = match_index <= last && progress.on_matched(match_index, round);
        if is_full {
            progress.on_disk_full();
        } else {
            progress.is_full = false;
            if advanced {
                progress.is_straggler = match_index <= commit;
            }
        }
        if advanced {
            self.advance_commit();
        }
    }

    /// Handles a failed consistency check at index `rejected` by moving `next_index` back (§5.3).
    /// The follower's `hint` lets the leader skip a whole term at a time.
    fn on_mismatch(&mut self, from: NodeId, round: Round, rejected: Index, hint: EntryId) {
        let mut probe_at = self.log.probe_index(hint).min(rejected.prev());
        if injected(Bug::HintDoesNotMove) {
            probe_at = rejected;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.followers.get_mut(&from) else { return };
        // The hint can point at the rejected index itself, if the entry there has an earlier term.
        if progress.is_log_reversion(hint.index.min(rejected.prev()), round) {
            return progress.on_log_reverted();
        }
        // Ignore rejections of anything but the latest probe.
        let is_stale = match progress.mode {
            Mode::Probe { .. } => rejected != progress.next_index.prev(),
            // One lost message gets all that follow it rejected. Resending the window for each of
            // them would clog a slow link for minutes.
            Mode::Replicate => round < progress.back_off_round,
            Mode::Snapshot { .. } => true,
        };
        // The leader never backs off below `match_index`. Reacting to a rejection at or below it
        // would resend the same probe in a tight loop.
        if !is_stale && rejected > progress.match_index {
            progress.back_off(probe_at);
            progress.back_off_round = leader.reads.round();
        }
    }

    /// The progress of `node`, if this node is the leader and `node` is another member.
    pub(super) fn follower(&mut self, node: NodeId) -> Option<&mut Progress> {
        match &mut self.role {
            Role::Leader(leader) => leader.followers.get_mut(&node),
            Role::Follower(_) | Role::Candidate(_) => None,
        }
    }

    /// Records a follower's reply for failure detection and read confirmation. Returns whether to
    /// process the reply: it belongs to the current stream, and the follower has not lost its log.
    pub(super) fn record_reply(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        stream: StreamId,
        round: Round,
    ) -> bool {
        let id = self.id();
        let Role::Leader(leader) = &mut self.role else { return false };
        let current = leader.followers.get_mut(&from).filter(|progress| progress.stream == stream);
        let Some(progress) = current else { return false };
        progress.incarnation = incarnation;
        progress.on_reply(self.now, self.config.timing.election_timeout_max);
        if progress.log_reverted {
            return false;
        }
        // A round that has not begun yet cannot have been echoed in this term.
        if round > progress.round && round <= leader.reads.round() {
            progress.round = round;
            let configuration = &self.configurations.latest().1;
            leader.reads.update_quorum_round(configuration, id, &leader.followers);
        }
        true
    }

    /// The commit rule (§5.3, §5.4.2): commits the highest index that a quorum has durably stored,
    /// provided that the entry there is from the current term.
    pub(super) fn advance_commit(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let match_index = |voter| match leader.followers.get(&voter) {
            Some(progress) => progress.match_index,
            None if voter == self.id() => self.own_match_index(),
            None => Index(0),
        };
        let Some(quorum_index) = self.configuration().quorum_value(match_index) else { return };
        if quorum_index <= self.commit {
            return;
        }

        // §5.4.2, Figure 8: an entry from an earlier term can be overwritten even after a quorum
        // has stored it. It commits only indirectly, with a later entry from the current term.
        let is_current_term = self.log.term_at(quorum_index) == Some(self.term());
        if !is_current_term && !injected(Bug::CommitsOldTermsByCounting) {
            return;
        }

        if let Role::Leader(leader) = &mut self.role
            && let Some(entry) = self.log.entry(quorum_index)
        {
            let age_us = leader.cluster_time(self.now).0.saturating_sub(entry.time.0);
            leader.commit_latency =
                Duration::from_micros(age_us).min(self.config.timing.request_timeout);
        }
        self.commit_to(quorum_index);
        self.leave_joint();
        self.step_down_if_removed();
    }

    /// The leader's own contribution to the commit quorum. It writes to its disk in parallel with
    /// replication, so only its durable entries count (thesis §10.2.1).
    fn own_match_index(&self) -> Index {
        let durable = self.log.durable();
        let skips_fsync = injected(Bug::LeaderDoesNotWait)
            || (injected(Bug::LoneVoterDoesNotWait)
                && self.configuration().all_voters().eq([self.id()]));
        if skips_fsync { self.log.last_index() } else { durable }
    }

    /// Raises the commit index to `index`, in any role. Never lowers it.
    pub(super) fn commit_to(&mut self, index: Index) {
        if index <= self.commit {
            return;
        }
        self.commit = index;
        // A partly received snapshot is obsolete once the log has committed all that it covers.
        self.incoming_snapshot.take_if(|incoming| incoming.last.index <= index);
        let term = self.log.term_at(index).expect("a committed entry is in the log");
        self.output.events.push(Event::Committed { to: EntryId { term, index } });
        self.report_if_caught_up();
    }
}

impl<'a> Inspection<'a> {
    /// The replication progress of every other member. Empty unless this node is the leader.
    pub fn followers(self) -> std::collections::btree_map::Iter<'a, NodeId, Progress> {
        match &self.raft.role {
            Role::Leader(leader) => leader.followers.iter(),
            Role::Follower(_) | Role::Candidate(_) => Default::default(),
        }
    }

    /// The cluster clock, if this node is the leader.
    pub fn cluster_time(self, now: Instant) -> Option<ClusterTime> {
        let Role::Leader(leader) = &self.raft.role else { return None };
        Some(leader.cluster_time(now))
    }

    /// The age of this leader's oldest uncommitted entry. Zero without one, or in another role.
    pub fn commit_wait(self, now: Instant) -> Duration {
        let Role::Leader(leader) = &self.raft.role else { return Duration::ZERO };
        let oldest = self.raft.log.entry(self.raft.commit.next().max(leader.term_start));
        let age_us = |entry: &Entry| leader.cluster_time(now).0.saturating_sub(entry.time.0);
        Duration::from_micros(oldest.map_or(0, age_us))
    }

    /// Whether an entry of this term has been uncommitted for over half the request timeout. A new
    /// proposal would probably time out and be retried, and the retries alone can sustain the
    /// overload. The time of one fsync does not count, because a slow disk is no sign of overload.
    ///
    /// A quorum can commit without the leader's disk, so a backlog there is congestion too.
    pub fn is_congested(self, now: Instant) -> bool {
        let delay_max = self.raft.config.timing.request_timeout / 2 + self.raft.disk.latency;
        matches!(&self.raft.role, Role::Leader(_))
            && (self.raft.log.unstable_bytes() > self.raft.config.limits.unwritten_bytes_max
                || self.commit_wait(now) > delay_max)
    }

    /// How many times longer than it should the latest commit took, rounded down. Beyond the disk's
    /// own latency, a commit should take at most two heartbeat intervals.
    pub fn commit_slowdown(self) -> usize {
        let Role::Leader(leader) = &self.raft.role else { return 0 };
        let expected = 2 * (self.raft.config.timing.heartbeat_interval + self.raft.disk.latency);
        (micros(leader.commit_latency) / micros(expected).max(1)) as usize
    }

    /// Whether [`Bug::CommitsOldTermsByCounting`] has made this leader commit ahead of its no-op.
    #[cfg(injected_bugs)]
    pub fn has_committed_by_counting(self) -> bool {
        let Role::Leader(leader) = &self.raft.role else { return false };
        let has_committed = !leader.commit_latency.is_zero();
        injected(Bug::CommitsOldTermsByCounting)
            && has_committed
            && self.raft.commit < leader.term_start
    }
}
