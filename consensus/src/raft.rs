//! The Raft consensus algorithm (§5 to §8 of the paper). Commands are opaque bytes at this level.
//!
//! [`Raft`] is a state machine without I/O. Its inputs are messages, proposals, reads, completed
//! disk writes and the passage of time. Their effects accumulate until the caller collects them
//! with [`Raft::output`].
//!
//! Disk writes are asynchronous, so two rules keep a node from promising what a crash could undo:
//!
//! - A message is sent only after the sender's term and vote are durable (`outbox`).
//! - An acknowledgement covers only durable entries (`log`).
//!
//! | Topic | Modules |
//! |---|---|
//! | Elections, pre-vote, leadership transfer | [`election`], [`failover`], [`transfer`] |
//! | Log replication and commit, leader side | [`replication`], `progress`, `quorum` |
//! | Entries that a follower needs from the disk | [`catch_up`] |
//! | Log replication, follower side | [`following`] |
//! | Linearizable reads | [`reads`] |
//! | Log compaction and InstallSnapshot | [`snapshot`] |
//! | Membership changes | `membership`, [`change`] |
//! | Nodes that lost their data | [`incarnation`], [`confirmation`], [`bootstrap`] |
//! | When a node is ready | [`readiness`] |
//! | Disk writes, full and stalled disks | [`disk`] |
//!
//! A bare "§" cites the extended Raft paper (Ongaro and Ousterhout, 2014), and "thesis §" cites
//! Ongaro's dissertation. Calls to `injected(..)` are always `false` in a real node and can be
//! skipped when reading; see [`crate::injected`].

mod bootstrap;
pub(crate) mod catch_up;
pub(crate) mod change;
mod confirmation;
mod contact;
pub(crate) mod disk;
mod election;
mod failover;
mod following;
mod incarnation;
pub(crate) mod interface;
mod invariants;
mod quiet;
pub(crate) mod readiness;
pub(crate) mod reads;
pub(crate) mod replication;
pub(crate) mod snapshot;
mod transfer;

use crate::config::Config;
use crate::event::{Event, RoleName, StepDownReason};
use crate::hold::{Hold, Holds};
use crate::id::{EntryId, Incarnation, Index, NodeId, Term};
use crate::injected::{Bug, injected};
use crate::log::Log;
use crate::membership::{Configuration, Configurations};
use crate::message::{AppendResult, Body, Envelope, Message, SnapshotMeta, VoteRejection};
use crate::outbox::Outbox;
use crate::raft::disk::Disk;
use crate::raft::election::VoteRequest;
use crate::raft::incarnation::{Incarnations, Sender};
use crate::raft::interface::{Committed, Hint, Input, Output};
use crate::raft::invariants::StateSummary;
use crate::raft::reads::FollowerReads;
use crate::raft::replication::Leader;
use crate::raft::snapshot::{Chunk, IncomingSnapshot};
use crate::storage::{Durable, HardState};
use crate::time::{Instant, micros};
use crate::validation::RestoreError;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How far a message's term or index may be ahead of this node's. No real cluster gets this far, so
/// the sender must be faulty, and accepting its message could exhaust the range of terms.
const JUMP_MAX: u64 = 1 << 40;

/// One node of a Raft cluster. The [crate documentation](crate) shows how to drive it.
#[derive(Clone, Debug)]
pub struct Raft {
    config: Config,
    now: Instant,
    rng: Pcg32,
    hard_state: HardState,
    log: Log,
    commit: Index,
    configurations: Configurations,
    /// The latest snapshot, taken locally or installed from a leader.
    snapshot: Option<SnapshotMeta>,
    role: Role,
    outbox: Outbox,
    disk: Disk,
    incarnations: Incarnations,
    unconfirmed: Option<confirmation::Unconfirmed>,
    /// When a leader of any term was last heard from. Initially the node's start time.
    leader_heard_at: Instant,
    quiet: quiet::Quiet,
    /// Whether this node has followed a leader since it started.
    has_followed: bool,
    /// Whether the state machine is still being loaded from the snapshot on disk.
    is_loading: bool,
    /// Whether the caller has yet to be asked to load it.
    must_load: bool,
    /// The last entry that the caller has been given to apply, by itself or in a snapshot.
    delivered: Index,
    /// Why the node is held, apart from being `unconfirmed`.
    holds: Holds,
    /// While acknowledgements are held, the highest index that they may have.
    held_at: Option<Index>,
    /// The latest [`Raft::needed_after`] that a leader has sent.
    needed_after: Index,
    /// The request number for the next ReadIndex.
    next_read_index: u64,
    /// The progress of the snapshot being received, if any.
    incoming_snapshot: Option<IncomingSnapshot>,
    /// The chunk that the current step has received.
    received_chunk: Option<Chunk>,
    output: Output,
}

/// A node's role and the volatile state that belongs to it. The `become_*` functions replace the
/// whole value, so no state leaks from one role or term into the next.
#[derive(Clone, Debug)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower(Follower),
    /// Campaigns in an election or a pre-vote.
    Candidate(Candidate),
    /// Accepts proposals and replicates the log.
    Leader(Leader),
}

/// A follower's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follower {
    /// The leader of the current term, if known.
    pub leader: Option<NodeId>,
    /// When to campaign unless a leader is heard from first.
    pub election_deadline: Instant,
    /// When the leader was last heard from.
    heard_at: Instant,
    /// The state of the next AppendEntries reply.
    acknowledgement: following::Acknowledgement,
    /// The highest commit index the leader has announced. It may be beyond the local log.
    leader_commit: Index,
    /// The leader's commit index at first contact, until this follower has caught up with it.
    catching_up_to: Option<Index>,
    /// Reads waiting for a read index from the leader.
    reads: FollowerReads,
}

/// A candidate's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The term being campaigned for: the current term, or the next one in a pre-vote.
    pub election_term: Term,
    /// Whether this is a pre-vote (thesis §9.6).
    pub pre_vote: bool,
    /// Whether the campaign was started by a leadership transfer (thesis §3.10).
    pub transfer: bool,
    /// Whether this pre-vote began before the election timeout; see [`failover`].
    is_early: bool,
    /// The responses so far; `true` means granted.
    pub votes: BTreeMap<NodeId, bool>,
    /// The voters among them that are [unconfirmed](confirmation).
    unconfirmed: BTreeSet<NodeId>,
    /// In a pre-vote that follows this node's own undecided election, the responses in that
    /// election. Votes that slow disks have delayed can still win it. Otherwise empty.
    undecided_votes: BTreeMap<NodeId, bool>,
    /// When this campaign times out and the next one starts.
    pub election_deadline: Instant,
}

/// The kind of campaign to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Campaign {
    /// Polls the voters without incrementing the term (thesis §9.6).
    PreVote,
    /// An ordinary election (§5.2).
    Election,
    /// An election that the leader requested with TimeoutNow (thesis §3.10).
    Transfer,
}

impl Raft {
    /// Starts a node from its durable state, which is [`Durable::default`] for a new one. Every
    /// node starts as a follower (§5.2).
    ///
    /// # Errors
    ///
    /// If a setting cannot work, or if no sequence of Raft's writes leads to `durable`.
    pub fn restore(config: Config, durable: Durable, now: Instant) -> Result<Self, RestoreError> {
        config.validate()?;
        durable.validate()?;
        let Durable { hard_state, snapshot, entries, commit, earlier_terms } = durable;
        let base = snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        let log = Log::restore(base, entries).with_earlier_terms(earlier_terms);
        let initial = || Configuration::initial(&config.initial_members);
        let first = snapshot.as_ref().map_or_else(initial, |meta| meta.configuration.clone());
        let mut raft = Self {
            rng: Pcg32::seed_from_u64(config.seed ^ config.id.0.rotate_left(32)),
            now,
            hard_state,
            configurations: Configurations(vec![(base.index, first)]),
            commit: commit.max(base.index),
            log,
            is_loading: snapshot.is_some(),
            must_load: snapshot.is_some(),
            delivered: base.index,
            snapshot,
            role: Role::Follower(Follower::without_leader(now, now)),
            outbox: Outbox::new(config.limits.held_messages_max),
            disk: Disk::default(),
            incarnations: Incarnations::default(),
            unconfirmed: config.is_unconfirmed.then(Default::default),
            leader_heard_at: now,
            quiet: quiet::Quiet::default(),
            has_followed: false,
            holds: Holds::default(),
            held_at: None,
            needed_after: Index(0),
            next_read_index: 0,
            incoming_snapshot: None,
            received_chunk: None,
            output: Output::default(),
            config,
        };
        raft.adopt_configurations(base.index.next());
        raft.output.events.clear();
        raft.restore_admission();
        // Start at random, so that a reply to a request from before the restart matches nothing.
        raft.next_read_index = raft.rng.next_u64() >> 1;
        let deadline = raft.random_election_deadline();
        raft.role = Role::Follower(Follower::without_leader(now, deadline));
        raft.schedule_bootstrap();
        if injected(Bug::ForgetsVote) {
            raft.hard_state.vote = None;
        }
        Ok(raft)
    }

    /// Processes one input. The results appear in the next [`Raft::output`].
    ///
    /// # Panics
    ///
    /// If a message shows that one of Raft's safety properties has been violated. That happens only
    /// if a node's storage has lost durable writes and kept its incarnation, or a peer lies.
    ///
    /// Also if the caller breaks the contract in a way that could lose an entry or never end:
    ///
    /// - [`Input::Persisted`] names a write that this `Raft` has not issued.
    /// - [`Input::Loaded`] arrives while no snapshot is waiting to be loaded.
    /// - [`Input::Chunk`] has no data, and is not the last chunk.
    pub fn step(&mut self, now: Instant, input: Input) {
        self.step_verifying(now, input, |_| true);
    }

    /// Like [`Raft::step`], but asks whether a received chunk of a snapshot `is_valid` before it is
    /// written. If not, the transfer starts again, and the node keeps its log and its state.
    ///
    /// # Panics
    ///
    /// As for [`Raft::step`].
    pub fn step_verifying(
        &mut self,
        now: Instant,
        input: Input,
        is_valid: impl FnOnce(&Chunk) -> bool,
    ) {
        let before = self.begin_step(now);
        match input {
            Input::Message(envelope) => {
                self.on_message(envelope);
                self.store_chunk(is_valid);
            }
            Input::Wake => self.wake(),
            Input::Persisted(seq) => self.persisted(seq),
            Input::Loaded(last) => {
                assert!(self.is_loading, "`Input::Loaded({last})` answers no `Output::load`");
                self.is_loading = last != self.snapshot_last();
            }
            Input::Chunk { request, data, done } => {
                let next = self.send_chunk(request, data, done);
                self.output.chunks.extend(next);
            }
            Input::SnapshotGone(last) => self.restart_transfers(last),
            Input::Entries { request, entries } => self.send_read_entries(request, entries),
            Input::LogStart(index) => self.log.set_disk_start(index),
            Input::Hint(hint) => self.on_hint(hint),
        }
        before.check(self);
    }

    fn on_hint(&mut self, hint: Hint) {
        match hint {
            Hint::PeerGone(node) => self.peer_gone(node),
            Hint::PeerLinked(node) => self.peer_linked(node),
            Hint::PeerBusy(node, incarnation) => self.peer_busy(node, incarnation),
            Hint::Outpaced(node) => self.yield_to(node),
            Hint::DiskFull(is_full) => self.disk_full(is_full),
            Hint::HoldAcknowledgements(is_held) => self.hold_acknowledgements(is_held),
            Hint::AnnounceCommits(node, until) => self.announce_commits_to(node, until),
            Hint::ProbeLeader => self.probe_leader(),
            Hint::PollVoters => self.poll_voters_as_learner(),
            Hint::Profile(node, incarnation, profile) => {
                self.publish_profile((node, incarnation), profile);
            }
            Hint::SaveSnapshot => self.save_snapshot(),
            Hint::LostWrites(leader) => {
                self.output.events.push(Event::HoldsLostWrites { leader, commit: self.commit });
                self.hold(Hold::LostWrites);
            }
            Hint::Diverged(index) => {
                self.output.events.push(Event::Diverged { index });
                self.hold(Hold::Diverged);
            }
            Hint::Hold(hold) => self.hold(hold),
            Hint::Confirm | Hint::Lift(Hold::Unconfirmed | Hold::OldCopy) => self.confirm(),
            Hint::Lift(hold) => self.holds.set(hold, false),
        }
    }

    fn hold(&mut self, hold: Hold) {
        if !hold.stops() {
            self.unconfirmed.get_or_insert_default();
        }
        self.holds.set(hold, hold != Hold::Unconfirmed);
        self.become_follower(self.term(), StepDownReason::Diverged);
    }

    /// Figure 2, "Rules for Servers".
    fn on_message(&mut self, Envelope { from, incarnation, to, message }: Envelope) {
        // A message with our own id was misdelivered, or comes from another incarnation of us.
        let is_misdelivered = from == self.id() || to != self.id();
        if is_misdelivered || self.holds.stops() {
            return;
        }
        if self.is_implausible(&message) {
            return self.approach_term_of_leader(from, &message);
        }
        self.check_for_predecessor(from, &message);
        if self.is_from_straggler(&message) || Self::has_impossible_terms(&message) {
            return;
        }
        let is_foreign = self.is_foreign(message.cluster_incarnation);
        if is_foreign && message.body.is_from_leader() && self.ignore_foreign_leader(from, &message)
        {
            return;
        }
        let is_unadmitted = self.record_incarnation(from, incarnation, &message);
        let sender = Sender { id: from, incarnation, is_unadmitted, is_foreign };

        if let Body::RequestVote { election_term, pre_vote, transfer, last } = message.body {
            // Thesis §4.2.3: a disruptive candidate must not raise our term, so RequestVote has
            // its own version of the term rule below.
            self.on_request_vote(VoteRequest { sender, election_term, pre_vote, transfer, last });
        } else {
            // §5.1: a node that sees a higher term adopts it and becomes a follower.
            if message.term > self.term() && !injected_ignores_term(&message.body) {
                self.become_follower(message.term, StepDownReason::LaterTerm { from });
            }
            self.dispatch(sender, message);
        }
    }

    /// Whether the message is more than `JUMP_MAX` terms or entries ahead of this node.
    fn is_implausible(&self, message: &Message) -> bool {
        let (term, last) = (self.term().0, self.log.last_index().0);
        let (body_term, body_index) = match &message.body {
            Body::RequestVote { election_term, .. } => (election_term.0, 0),
            Body::InstallSnapshot { meta, .. } => (meta.last.term.0, meta.last.index.0),
            _ => (0, 0),
        };
        let too_far = |theirs: u64, ours: u64| theirs.saturating_sub(ours) > JUMP_MAX;
        too_far(message.term.0, term) || too_far(body_term, term) || too_far(body_index, last)
    }

    /// Whether the terms in the message cannot be those of its sender's log. A node that stored
    /// them would refuse to restart.
    fn has_impossible_terms(message: &Message) -> bool {
        match &message.body {
            Body::AppendEntries { prev, entries, .. } => {
                let terms = entries.iter().map(|entry| entry.term);
                ![prev.term].into_iter().chain(terms).chain([message.term]).is_sorted()
            }
            Body::InstallSnapshot { meta, .. } => meta.last.term > message.term,
            _ => false,
        }
    }

    /// Moves `JUMP_MAX` terms towards a leader that is further ahead than that. A faulty message
    /// can have raised its cluster's term, which must not keep new and returning nodes out for
    /// good. No message raises the term by more than a plausible one could.
    fn approach_term_of_leader(&mut self, from: NodeId, message: &Message) {
        let term = Term(self.term().0.saturating_add(JUMP_MAX));
        if message.term > term
            && message.body.is_from_leader()
            && !self.is_foreign(message.cluster_incarnation)
        {
            self.become_follower(term, StepDownReason::LaterTerm { from });
        }
    }

    /// Applies the admission rules of [`incarnation`] to a message, then routes it by its term.
    fn dispatch(&mut self, sender: Sender, message: Message) {
        match message.body {
            // This reply is for an earlier incarnation of this node.
            Body::RequestVoteReply { incarnation, .. }
                if incarnation != self.config.incarnation => {}
            Body::RequestVoteReply {
                rejection: Some(VoteRejection::NotAdmitted { configuration }),
                ..
            } if !sender.is_unadmitted && !sender.is_foreign => {
                self.on_not_admitted(sender.id, configuration);
            }
            // Votes and acknowledgements from an unadmitted incarnation do not count.
            Body::RequestVoteReply { election_term, rejection, .. } if sender.is_unadmitted => {
                // A reply to an older campaign may come from an incarnation that no longer exists.
                // Without pre-vote, a campaign is for the node's own term.
                let is_own_term = election_term == self.term() && !self.config.extensions.pre_vote;
                if election_term > self.term() || is_own_term {
                    self.on_unadmitted_vote_reply(sender.id, rejection);
                }
            }
            Body::AppendEntriesReply { .. } | Body::InstallSnapshotReply { .. }
                if sender.is_unadmitted => {}
            body if message.term == self.term() => {
                self.on_current_term(sender.id, sender.incarnation, body);
            }
            body => self.on_stale_term(sender.id, body),
        }
    }

    /// Handles a message from the current term.
    fn on_current_term(&mut self, from: NodeId, incarnation: Incarnation, body: Body) {
        match body {
            Body::RequestVote { .. } => unreachable!("`step` handles RequestVote"),
            Body::RequestVoteReply { election_term, pre_vote, rejection, .. } => {
                self.on_vote_reply(from, election_term, pre_vote, rejection);
            }
            Body::AppendEntries { stream, round, prev, commit, needed_after, entries } => {
                self.needed_after = needed_after;
                self.on_append_entries(from, stream, round, prev, commit, entries);
            }
            Body::AppendEntriesReply { stream, round, result, lease_promise_ms } => {
                self.record_lease_promise(from, stream, round, lease_promise_ms);
                self.on_append_reply(from, incarnation, stream, round, result);
            }
            Body::InstallSnapshot { stream, round, meta, offset, data, done } => {
                let chunk = Chunk { meta: *meta, offset, data, done };
                self.on_install_snapshot(from, stream, round, chunk);
            }
            Body::InstallSnapshotReply { stream, round, last, next_offset } => {
                self.on_snapshot_reply(from, incarnation, stream, round, last, next_offset);
            }
            Body::TimeoutNow => self.on_timeout_now(from),
            Body::ReadIndex { number } => self.on_read_index(from, number),
            Body::ReadIndexReply { number, index } => self.on_read_index_reply(number, index),
        }
    }

    /// Handles a message from an earlier term. A stale leader learns our term from the reply
    /// (§5.1).
    fn on_stale_term(&mut self, from: NodeId, body: Body) {
        match body {
            Body::AppendEntries { stream, round, .. }
            | Body::InstallSnapshot { stream, round, .. } => {
                let result = AppendResult::StaleTerm;
                self.send_append_reply(from, stream, round, result);
            }
            // A pre-vote does not update the voter's term, so a grant may carry an earlier one.
            Body::RequestVoteReply {
                election_term,
                pre_vote: true,
                rejection: rejection @ (None | Some(VoteRejection::Unconfirmed)),
                ..
            } => self.on_vote_reply(from, election_term, true, rejection),
            Body::RequestVote { .. }
            | Body::RequestVoteReply { .. }
            | Body::AppendEntriesReply { .. }
            | Body::InstallSnapshotReply { .. }
            | Body::TimeoutNow
            | Body::ReadIndex { .. }
            | Body::ReadIndexReply { .. } => {}
        }
    }

    /// Runs expired timers: the election timeout or the heartbeat.
    fn wake(&mut self) {
        match &self.role {
            Role::Follower(Follower { election_deadline, .. })
            | Role::Candidate(Candidate { election_deadline, .. }) => {
                if self.now >= *election_deadline {
                    self.on_election_timeout();
                }
            }
            Role::Leader(_) => self.on_leader_wake(),
        }
    }

    /// When the next timer expires. The caller must step [`Input::Wake`] then. Any call that
    /// changes the node can change this time.
    pub fn deadline(&self) -> Instant {
        match &self.role {
            Role::Follower(follower) => follower.election_deadline,
            Role::Candidate(candidate) => candidate.election_deadline,
            Role::Leader(leader) => {
                let followers = leader.followers.values();
                let batches = followers
                    .filter_map(|progress| progress.batch_deadline(&self.log, &self.config));
                batches.fold(leader.heartbeat_deadline, Instant::min)
            }
        }
    }

    /// Takes the work that all calls since the last output have caused, or returns `None` if there
    /// is none. The more calls come first, the larger are the batches.
    pub fn output(&mut self) -> Option<Output> {
        self.confirm_if_caught_up();
        self.advance_transfer();
        self.confirm_reads_by_lease();
        self.send_entries();
        self.confirm_reads();
        self.send_acknowledgement();
        self.send_deferred_chunk_reply();
        self.send_read_index();
        self.output.write = self.next_write();
        let Config { id: from, incarnation, .. } = self.config;
        let address = |(to, message)| Envelope { from, incarnation, to, message };
        self.output.messages.extend(self.outbox.take().map(address));
        self.output.committed = self.take_committed();
        if !self.is_loading {
            self.must_load = false;
        } else if !self.is_installing() && std::mem::take(&mut self.must_load) {
            self.output.load = Some(self.snapshot_last());
        }
        Some(std::mem::take(&mut self.output)).filter(|output| !output.is_empty())
    }

    /// Takes [`Output::committed`] ahead of the rest of the output, which then does not repeat
    /// these entries. This is optional. It lets a caller apply first, so that the proposals which
    /// follow from that share the next write.
    pub fn take_committed(&mut self) -> Committed {
        let last = if self.is_loading { self.delivered } else { self.commit };
        Committed { after: std::mem::replace(&mut self.delivered, last), last }
    }

    /// Becomes a follower, either in a higher term (§5.1) or by stepping down in the current one.
    fn become_follower(&mut self, term: Term, reason: StepDownReason) {
        let was_follower = matches!(self.role, Role::Follower(_));
        if term > self.term() {
            self.set_hard_state(HardState { term, vote: None });
        }
        // A follower keeps its election timer: a higher term does not prove that there is a leader.
        let deadline = match &self.role {
            Role::Follower(follower) => follower.election_deadline,
            Role::Candidate(_) | Role::Leader(_) => self.random_election_deadline(),
        };
        self.role = Role::Follower(Follower::without_leader(self.now, deadline));
        if !was_follower {
            self.output.events.push(Event::BecameFollower { term, reason });
        }
    }

    /// Changes the term or vote, and holds back further messages until the change is durable.
    fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
        self.disk.hard_state_changed = true;
        self.outbox.hold_until(self.disk.submitted.next());
    }

    fn send(&mut self, to: NodeId, body: Body) {
        let (term, cluster_incarnation) =
            (self.hard_state.term, self.configuration().cluster_incarnation);
        let recipient = self.configurations.at(self.commit).incarnation_of(to);
        self.outbox.send(to, Message { term, cluster_incarnation, recipient, body });
    }

    /// Advances the clock and records the state that the invariant check compares against.
    fn begin_step(&mut self, now: Instant) -> StateSummary {
        self.now = self.now.max(now);
        StateSummary::of(self)
    }

    /// Draws a randomized election timeout, which makes repeated split votes unlikely (§5.2).
    fn random_election_deadline(&mut self) -> Instant {
        let timing = &self.config.timing;
        // A node with a full disk could not accept writes as leader, so it lets others go first.
        let penalty = if self.disk.is_full { timing.election_timeout_max } else { Duration::ZERO };
        let spread = timing.election_timeout_max.saturating_sub(timing.election_timeout_min);
        let spread_us = micros(spread).max(1);
        let jitter = Duration::from_micros(self.rng.next_u64() % spread_us);
        self.now + timing.election_timeout_min + penalty + jitter
    }
}

/// Whether an injected bug skips the term rule for this message. Always false in a real node.
fn injected_ignores_term(body: &Body) -> bool {
    injected(Bug::PreVoteRejectionIgnoresTerm)
        && matches!(body, Body::RequestVoteReply { pre_vote: true, rejection: Some(_), .. })
}

impl Follower {
    fn without_leader(now: Instant, election_deadline: Instant) -> Self {
        Self {
            leader: None,
            election_deadline,
            heard_at: now,
            acknowledgement: following::Acknowledgement::default(),
            leader_commit: Index(0),
            catching_up_to: None,
            reads: FollowerReads::default(),
        }
    }
}

/// Details of a node's state, for health checks, backpressure and visualizations. A caller is
/// correct without any of them.
#[derive(Clone, Copy, Debug)]
pub struct Inspection<'a> {
    raft: &'a Raft,
}

/// Read-only accessors.
impl Raft {
    /// The details of this node's state.
    pub fn inspect(&self) -> Inspection<'_> {
        Inspection { raft: self }
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    /// This node's settings.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The current term.
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    /// The candidate this node voted for in the current term.
    pub fn vote(&self) -> Option<NodeId> {
        self.hard_state.vote
    }

    /// The current role and its state.
    pub fn role(&self) -> &Role {
        &self.role
    }

    /// The current role without its state.
    pub fn role_name(&self) -> RoleName {
        match &self.role {
            Role::Follower(_) => RoleName::Follower,
            Role::Candidate(candidate) if candidate.pre_vote => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        }
    }

    /// The leader of the current term, if known.
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower(follower) => follower.leader,
            Role::Candidate(_) => None,
            Role::Leader(_) => Some(self.id()),
        }
    }

    /// The log.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The highest index in the local log that is known to be committed (§5.3).
    pub fn commit_index(&self) -> Index {
        self.commit
    }

    /// The active configuration: the latest one in the log, committed or not (§6).
    pub fn configuration(&self) -> &Configuration {
        &self.configurations.latest().1
    }

    /// The metadata of the latest snapshot.
    pub fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref()
    }

    /// The last entry included in the latest snapshot, or the zero id if there is no snapshot.
    pub fn snapshot_last(&self) -> EntryId {
        self.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default()
    }
}

impl<'a> Inspection<'a> {
    /// Whether the state machine is still being loaded from the snapshot on disk.
    pub fn is_loading(self) -> bool {
        self.raft.is_loading
    }

    /// All reasons for which the node is held, or would be without a leader.
    pub fn holds(self) -> Holds {
        let mut holds = self.raft.holds;
        holds.set(Hold::Unconfirmed, self.is_unconfirmed());
        holds
    }

    /// The reason for which the node is held now, if it is.
    pub fn hold(self) -> Option<Hold> {
        if !self.is_stopped() && (!self.is_unconfirmed() || self.raft.leader().is_some()) {
            return None;
        }
        self.holds().iter().last()
    }

    /// Whether a hold has [stopped](Hold::stops) the node.
    pub fn is_stopped(self) -> bool {
        self.raft.holds.stops()
    }

    /// The [incarnation of the cluster](Configuration::cluster_incarnation), or
    /// [`Incarnation::UNKNOWN`] until the entry that names it is known to be committed.
    pub fn cluster_incarnation(self) -> Incarnation {
        self.raft.configurations.at(self.raft.commit).cluster_incarnation
    }

    /// When the election timeout expires; `None` for a leader. See also
    /// [`Inspection::can_campaign`].
    pub fn election_deadline(self) -> Option<Instant> {
        match &self.raft.role {
            Role::Follower(follower) => Some(follower.election_deadline),
            Role::Candidate(candidate) => Some(candidate.election_deadline),
            Role::Leader(_) => None,
        }
    }

    /// When this node last heard from a leader, or else when it started.
    pub fn leader_heard_at(self) -> Instant {
        self.raft.leader_heard_at
    }

    /// The index at which the [configuration](Raft::configuration) took effect, or that of a later
    /// snapshot.
    pub fn configuration_index(self) -> Index {
        self.raft.configurations.latest().0
    }

    /// The latest configuration that this node knows to be committed.
    pub fn committed_configuration(self) -> &'a Configuration {
        self.raft.configurations.at(self.raft.commit)
    }
}
