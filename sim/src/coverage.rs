//! Detects which coverage [points](Point) a run reaches, by observing nodes and messages. It never
//! affects the run, and the core contains no instrumentation for it.

mod clients;
mod membership;
mod messages;

use crate::checker::Restart;
use crate::coverage::clients::PendingRequests;
use crate::coverage::membership::MembershipHistory;
use crate::node::Node;
use crate::sometimes::{Point, Sometimes};
use raft_kv_consensus::{
    Candidate, Configuration, Durable, Event, HardState, Mode, Raft, Role, RoleName,
    StepDownReason, VoteRejection,
};
use raft_kv_log::wal::DiskWrite;
use raft_kv_protocol::config::Timing;
use raft_kv_protocol::id::{EntryId, Index, NodeId, Term, WriteSeq};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Effects, Replica};
use std::collections::BTreeMap;
use std::time::Duration;

/// The points that a run has reached, and the state needed to detect more.
#[derive(Clone, Debug)]
pub(crate) struct Coverage {
    pub(crate) sometimes: Sometimes,
    has_leases: bool,
    members: MembershipHistory,
    /// The tracked state of each node, indexed by [`node_index`].
    nodes: Vec<TrackedNode>,
    leaders: BTreeMap<Term, NodeId>,
    /// The highest commit index that any node has had.
    committed: Index,
    /// Whether all nodes were down at once at some time since the last election.
    all_were_down: bool,
    requests: PendingRequests,
    /// The highest message id delivered on each `(from, to)` link.
    newest: BTreeMap<(NodeId, NodeId), u64>,
}

/// A node's state after its previous step.
#[derive(Clone, Debug, Default)]
struct TrackedNode {
    role: Option<RoleName>,
    term: Term,
    vote: Option<NodeId>,
    commit: Index,
    last: EntryId,
    durable: Index,
    started_at: Instant,
    crashed_at: Instant,
    /// Whether it was leader when it crashed.
    crashed_as_leader: bool,
    /// Whether it started a pre-vote that has not been decided.
    in_pre_vote: bool,
    /// Whether it started an election that has not been decided.
    in_election: bool,
    /// Whether it resumed from a long pause as leader, and has neither committed nor stepped down.
    led_through_pause: bool,
    /// The highest leader commit index it has received since it last committed as a follower.
    leader_commit: Index,
    /// Whether it has received some, but not all, chunks of a snapshot.
    receiving: bool,
    /// The last index of a snapshot that replaced its longer log, until a later entry is durable.
    replaced_log_at: Option<Index>,
    /// The snapshot that it is sending to each follower.
    sending: BTreeMap<NodeId, EntryId>,
    /// Unsynced writes that contain a snapshot.
    snapshots: Vec<WriteSeq>,
    /// Unsynced writes that contain a term or a vote.
    votes: Vec<WriteSeq>,
    /// The snapshot, sender and end offset of the last chunk received.
    last_chunk: Option<(EntryId, NodeId, u64)>,
    /// The log index of `configuration`.
    configured_at: Index,
    configuration: Configuration,
    /// The number of AppendEntries messages it has sent.
    appends: u64,
    /// Whether it received TimeoutNow and the resulting election has not been decided.
    is_transferee: bool,
    /// The number of its last ReadIndex request.
    read_index_number: Option<u64>,
    /// The term and index of each follower's last rejected AppendEntries.
    rejections: BTreeMap<NodeId, (Term, Index)>,
}

impl Coverage {
    pub(crate) fn new(nodes: usize, timing: &Timing) -> Self {
        Self {
            has_leases: timing.read_lease_drift_percent.is_some(),
            members: MembershipHistory::default(),
            sometimes: Sometimes::default(),
            nodes: vec![TrackedNode::default(); nodes],
            leaders: BTreeMap::new(),
            committed: Index(0),
            all_were_down: false,
            requests: PendingRequests::default(),
            newest: BTreeMap::new(),
        }
    }

    /// Observes a node's start or restart.
    pub(crate) fn on_start(
        &mut self,
        now: Instant,
        node: &Node,
        found: &Durable,
        restart: Restart,
    ) {
        let (index, is_restart) = (node_index(node.id()), node.starts > 1);
        let s = &mut self.sometimes;
        let Durable { hard_state: HardState { vote, .. }, snapshot, entries, .. } = found;
        let Restart { kept, lost } = restart;
        s.hit_if(lost > 0, Point::CrashLostWrites);
        s.hit_if(kept > 0, Point::CrashKeptWrites);
        s.hit_if(kept > 0 && lost > 0, Point::CrashKeptSome);
        s.hit_if(is_restart && vote.is_some(), Point::RestartedWithVote);
        let is_empty =
            found.hard_state == HardState::default() && snapshot.is_none() && entries.is_empty();
        s.hit_if(is_restart && is_empty, Point::RestartedEmpty);
        s.hit_if(snapshot.is_some() && entries.is_empty(), Point::StartedFromSnapshot);
        s.hit_if(snapshot.is_some() && !entries.is_empty(), Point::StartedFromSnapshotAndLog);
        let before = &self.nodes[index];
        self.nodes[index] = TrackedNode {
            started_at: now,
            crashed_at: before.crashed_at,
            crashed_as_leader: before.crashed_as_leader,
            ..TrackedNode::default()
        };
    }

    /// Observes a crash. `has_writes` tells whether the node had disk writes in flight.
    pub(crate) fn on_crash(
        &mut self,
        now: Instant,
        nodes: &[Node],
        crashed: NodeId,
        has_writes: bool,
    ) {
        let node = &nodes[node_index(crashed)];
        let tracked = &mut self.nodes[node_index(crashed)];
        let s = &mut self.sometimes;
        s.hit_if(!has_writes, Point::CrashIdle);
        s.hit_if(!tracked.votes.is_empty(), Point::CrashBeforeVoteWasDurable);
        s.hit_if(!tracked.snapshots.is_empty(), Point::CrashBeforeSnapshotWasDurable);
        if tracked.replaced_log_at.is_some() {
            s.hit_if(!tracked.snapshots.is_empty(), Point::CrashWhileReplacingLog);
            s.hit_if(tracked.snapshots.is_empty(), Point::CrashAfterReplacingLog);
        }
        (tracked.crashed_at, tracked.crashed_as_leader) = (now, node.is_leader());
        self.all_were_down |= nodes.iter().all(|other| other.id() == crashed || !other.is_up());
        self.requests.crashed(crashed);
    }

    /// Observes a node resuming from a pause that began at `since`. `timeout` is the minimum
    /// election timeout.
    pub(crate) fn on_resume(
        &mut self,
        now: Instant,
        node: &Node,
        since: Instant,
        timeout: Duration,
    ) {
        self.sometimes.hit_if(node.waiting() >= 100, Point::ResumedWithBacklog);
        self.nodes[node_index(node.id())].led_through_pause =
            node.is_leader() && now - since >= timeout / 2;
        self.requests.paused(node.id());
    }

    /// Observes the completion of a node's writes up to `seq`.
    pub(crate) fn on_sync(&mut self, node: NodeId, seq: WriteSeq) {
        let TrackedNode { snapshots, votes, .. } = &mut self.nodes[node_index(node)];
        snapshots.retain(|snapshot| *snapshot > seq);
        votes.retain(|vote| *vote > seq);
    }

    /// Observes a node's step and its output. `has_cuts` tells whether any network link is cut.
    pub(crate) fn on_step(
        &mut self,
        nodes: &[Node],
        stepped: NodeId,
        has_cuts: bool,
        effects: &Effects,
    ) {
        let node = &nodes[node_index(stepped)];
        let Some(replica) = node.replica() else { return };
        let raft = replica.raft();
        for event in &effects.events {
            self.on_event(nodes, node, raft, event, has_cuts);
        }
        if let Some(write @ DiskWrite { seq, hard_state, .. }) = &effects.write {
            let snapshot = write.snapshot_meta();
            let tracked = &mut self.nodes[node_index(stepped)];
            let second = snapshot.is_some() && !tracked.snapshots.is_empty();
            self.sometimes.hit_if(second, Point::SecondSnapshotInFlight);
            tracked.snapshots.extend(snapshot.map(|_| *seq));
            tracked.votes.extend(hard_state.map(|_| *seq));
        }
        self.inspect(replica);
        self.on_send(raft, effects);
        let tracked = &mut self.nodes[node_index(stepped)];
        (tracked.term, tracked.vote, tracked.commit) =
            (raft.term(), raft.vote(), raft.commit_index());
        (tracked.last, tracked.durable) = (raft.log().last(), raft.log().durable());
        tracked.replaced_log_at.take_if(|index| tracked.durable > *index);
        let has_started = tracked.role.replace(raft.role_name()).is_none();
        // The configuration changes only with an event, and most steps have none: skip the
        // comparison.
        if (has_started || !effects.events.is_empty())
            && tracked.configuration != *raft.configuration()
        {
            tracked.configuration = raft.configuration().clone();
        }
    }

    fn on_event(
        &mut self,
        nodes: &[Node],
        node: &Node,
        raft: &Raft,
        event: &Event,
        has_cuts: bool,
    ) {
        let s = &mut self.sometimes;
        let tracked = &mut self.nodes[node_index(node.id())];
        match event {
            Event::PreVoteStarted { .. } => {
                s.hit_if(tracked.in_pre_vote, Point::PreVoteRepeated);
                tracked.in_pre_vote = true;
            }
            Event::ElectionStarted { term } => {
                s.hit_if(tracked.in_election, Point::CampaignedAgain);
                (tracked.in_pre_vote, tracked.in_election) = (false, true);
                let rival = |other: &Node| {
                    other.id() != node.id()
                        && other.replica().is_some_and(|other| {
                            let other = other.raft();
                            other.term() == *term && other.role_name() == RoleName::Candidate
                        })
                };
                s.hit_if(nodes.iter().any(rival), Point::SplitVote);
            }
            Event::VoteGranted { candidate, pre_vote: false, .. } => {
                let again = tracked.term == raft.term() && tracked.vote == Some(*candidate);
                s.hit_if(again, Point::VoteRepeated);
                s.hit_if(raft.inspect().is_loading(), Point::VotedBeforeLoaded);
            }
            Event::VoteRejected { pre_vote, reason, .. } => match (reason, pre_vote) {
                (VoteRejection::VoterNotAdmitted, _) => s.hit(Point::VoteRejectedNotAdmitted),
                (VoteRejection::ReadLeaseActive, _) => s.hit(Point::VoteRejectedForReadLease),
                (VoteRejection::LogBehind { .. }, true) => s.hit(Point::PreVoteRejectedForLog),
                (VoteRejection::LogBehind { .. }, false) => s.hit(Point::VoteRejectedForLog),
                (VoteRejection::LeaderAlive { .. }, true) => s.hit(Point::PreVoteRejectedForLeader),
                (VoteRejection::LeaderAlive { .. }, false) => s.hit(Point::VoteRejectedForLeader),
                (VoteRejection::StaleTerm, true) => s.hit(Point::PreVoteRejectedForTerm),
                (VoteRejection::StaleTerm, false) => s.hit(Point::VoteRejectedForTerm),
                (VoteRejection::AlreadyVoted { .. }, _) => s.hit(Point::VoteRejectedAlreadyVoted),
                _ => {}
            },
            Event::BecameLeader { term } => {
                (tracked.in_pre_vote, tracked.in_election) = (false, false);
                s.hit_if(raft.inspect().is_loading(), Point::ElectedBeforeLoaded);
                self.on_elected(nodes, node, raft, *term, has_cuts);
            }
            Event::BecameFollower { reason, .. } => {
                let led = tracked.role == Some(RoleName::Leader);
                (tracked.in_pre_vote, tracked.in_election) = (false, false);
                s.hit_if(std::mem::take(&mut tracked.is_transferee), Point::TransfereeLost);
                s.hit_if(
                    std::mem::take(&mut tracked.led_through_pause),
                    Point::PausedLeaderDeposed,
                );
                match reason {
                    StepDownReason::LaterTerm { .. } if led => s.hit(Point::LeaderHeardOfLaterTerm),
                    StepDownReason::LaterTerm { .. } => s.hit(Point::CandidateHeardOfLaterTerm),
                    StepDownReason::LeaderHeard { .. } => s.hit(Point::CandidateHeardLeader),
                    StepDownReason::NoQuorum => s.hit(Point::LeaderLostQuorum),
                    StepDownReason::DiskStalled => s.hit(Point::LeaderLostDisk),
                    StepDownReason::Outpaced { .. } => s.hit(Point::LeaderOutpaced),
                    StepDownReason::Removed => s.hit(Point::RemovedLeaderSteppedDown),
                    _ => {}
                }
            }
            Event::LeaderKnown { .. } => {
                (tracked.in_pre_vote, tracked.in_election) = (false, false);
                s.hit_if(
                    std::mem::take(&mut tracked.crashed_as_leader),
                    Point::CrashedLeaderFollows,
                );
                s.hit_if(std::mem::take(&mut tracked.receiving), Point::SnapshotInterrupted);
            }
            Event::CaughtUp { .. } => s.hit(Point::CaughtUp),
            Event::Truncated { from, last } => {
                s.hit(Point::Truncated);
                s.hit_if(last.0 - from.0 >= 9, Point::TruncatedMany);
                let own = self.leaders.get(&tracked.last.term) == Some(&node.id());
                s.hit_if(own && tracked.last.index >= *from, Point::TruncatedOwn);
            }
            Event::Committed { to } => {
                s.hit_if(raft.inspect().is_loading(), Point::CommittedBeforeLoaded);
                self.on_committed(node, raft, *to, has_cuts);
            }
            Event::SnapshotTaken { .. } => s.hit(Point::SnapshotTaken),
            Event::SnapshotInstalled { last } => {
                s.hit(Point::SnapshotInstalled);
                tracked.replaced_log_at = (tracked.last.index > last.index).then_some(last.index);
                s.hit_if(tracked.replaced_log_at.is_some(), Point::SnapshotOverConflict);
                tracked.receiving = false;
            }
            event => self.on_membership_event(nodes, node, raft, event, has_cuts),
        }
    }

    fn on_elected(&mut self, nodes: &[Node], node: &Node, raft: &Raft, term: Term, has_cuts: bool) {
        let s = &mut self.sometimes;
        let voters = raft.configuration().voters.len();
        s.hit_if(voters == 1, Point::ElectedAlone);
        s.hit_if(voters.is_multiple_of(2), Point::ElectedInEvenCluster);
        let awake = nodes.iter().filter(|node| node.is_up() && !node.is_paused()).count();
        s.hit_if(awake < voters && awake == voters / 2 + 1, Point::ElectedByBareQuorum);
        s.hit_if(nodes.iter().any(|node| !node.is_up()), Point::ElectedWhileNodesAreDown);
        s.hit_if(has_cuts, Point::ElectedWhileLinksAreCut);
        if let Some((_, before)) = self.leaders.last_key_value() {
            s.hit_if(*before == node.id(), Point::ElectedAgain);
            s.hit_if(*before != node.id(), Point::ElectedAfterAnother);
        }
        self.leaders.insert(term, node.id());
        let mut others = nodes.iter().filter(|other| other.id() != node.id());
        let has_stale_leader = others.clone().any(Node::is_leader);
        s.hit_if(has_stale_leader, Point::ElectedBesideOldLeader);
        let tracked = &mut self.nodes[node_index(node.id())];
        let is_transferee = std::mem::take(&mut tracked.is_transferee);
        s.hit_if(is_transferee, Point::TransfereeElected);
        s.hit_if(is_transferee && has_stale_leader, Point::TransferredBesideOldLeader);
        s.hit_if(tracked.configured_at > raft.commit_index(), Point::ElectedWithChange);
        s.hit_if(raft.configuration().is_joint(), Point::ElectedInJoint);
        let configuration = raft.configuration();
        let lost = |other: &Node| {
            configuration.is_voter(other.id())
                && configuration.is_unadmitted(other.id(), other.incarnation())
        };
        s.hit_if(nodes.iter().any(lost), Point::ElectedWithoutLost);
        // Exclude the no-op that the new leader has just appended.
        let last = raft.log().last_index().prev();
        let ends = raft.log().term_at(last).map(|term| EntryId { term, index: last });
        let is_longer = |other: &Node| {
            other.replica().zip(ends).is_some_and(|(other, ends)| {
                // Count only its voters: other nodes never compared logs with it.
                let voted = (other.raft().term(), other.raft().vote()) == (term, Some(node.id()));
                let other = other.raft().log().last();
                voted && other.index > ends.index && other.term < ends.term
            })
        };
        s.hit_if(others.any(is_longer), Point::ElectedWithShorterLog);
        s.hit_if(last > raft.commit_index(), Point::ElectedWithUncommitted);
        s.hit_if(std::mem::take(&mut self.all_were_down), Point::ElectedAfterAllCrashed);
        let rates = || nodes.iter().map(|node| node.clock.rate_ppm());
        if rates().min() < rates().max() {
            let rate = Some(node.clock.rate_ppm());
            s.hit_if(rates().min() == rate, Point::ElectedWithSlowestClock);
            s.hit_if(rates().max() == rate, Point::ElectedWithFastestClock);
        }
    }

    fn on_committed(&mut self, node: &Node, raft: &Raft, to: EntryId, has_cuts: bool) {
        let s = &mut self.sometimes;
        let tracked = &mut self.nodes[node_index(node.id())];
        // Count only entries that no node had committed. Relearning a commit is not Figure 8.
        let (log, first) = (raft.log(), self.committed.next());
        self.committed = self.committed.max(to.index);
        let Role::Leader(leader) = raft.role() else {
            let leader_commit = std::mem::take(&mut tracked.leader_commit);
            s.hit_if(
                to.index < leader_commit && raft.term() == tracked.term,
                Point::CommitHeldBack,
            );
            return;
        };
        let mut older: Vec<Term> = (first.0..=to.index.0)
            .map_while(|index| log.term_at(Index(index)).filter(|term| *term < raft.term()))
            .collect();
        older.dedup();
        s.hit_if(!older.is_empty(), Point::CommittedIndirectly);
        s.hit_if(older.len() > 1, Point::CommittedTwoOlderTerms);
        s.hit_if(to.index.0 - tracked.commit.0 > 30, Point::CommittedMany);
        s.hit_if(has_cuts, Point::CommittedWhileLinksAreCut);
        s.hit_if(raft.configuration().is_joint(), Point::CommittedInJoint);
        s.hit_if(log.durable() < to.index, Point::CommittedBeforeOwnDisk);
        let others = leader.followers.values().filter(|p| p.match_index >= to.index).count();
        let needs_own = others > 0 && others == raft.configuration().voters.len() / 2;
        s.hit_if(needs_own && tracked.durable < to.index, Point::CommittedByOwnDisk);
        let newest = self.leaders.last_key_value().map(|(term, _)| *term);
        s.hit_if(newest > Some(raft.term()), Point::CommittedByOldLeader);
        s.hit_if(std::mem::take(&mut tracked.led_through_pause), Point::PausedLeaderSurvived);
    }

    /// Detects the points that depend on a node's state and not on an event.
    fn inspect(&mut self, replica: &Replica) {
        let raft = replica.raft();
        let s = &mut self.sometimes;
        let tracked = &mut self.nodes[node_index(raft.id())];
        s.hit_if(raft.log().has_unstable(false), Point::WritesFull);
        match raft.role() {
            Role::Follower(_) => tracked.sending.clear(),
            Role::Candidate(Candidate { pre_vote, votes, .. }) => {
                tracked.sending.clear();
                let has_quorum =
                    || raft.configuration().has_quorum(|voter| votes.get(&voter) == Some(&true));
                s.hit_if(!pre_vote && has_quorum(), Point::VotesBeforeOwnDisk);
            }
            Role::Leader(leader) => {
                let is_outdated = |last| last != raft.snapshot_last();
                s.hit_if(raft.inspect().sent_snapshots().any(is_outdated), Point::TransferOutlived);
                for (follower, progress) in &leader.followers {
                    let waits = progress.mode == Mode::Replicate
                        && progress.next_index <= raft.log().last_index();
                    s.hit_if(waits && !progress.can_send(&raft.config().limits), Point::WindowFull);
                    match progress.mode {
                        Mode::Snapshot { last, .. } => {
                            match tracked.sending.insert(*follower, last) {
                                None => s.hit(Point::FellBehindLog),
                                Some(before) => s.hit_if(before != last, Point::SnapshotSuperseded),
                            }
                        }
                        Mode::Probe { .. } | Mode::Replicate => {
                            tracked.sending.remove(follower);
                        }
                    }
                }
            }
        }
    }
}

/// The index of a node in per-node vectors. Node ids start at 1.
fn node_index(node: NodeId) -> usize {
    node.0 as usize - 1
}
