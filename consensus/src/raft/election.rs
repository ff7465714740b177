//! Leader election (§5.2), the election restriction (§5.4.1), pre-vote (thesis §9.6), and leader
//! stickiness, which protects a working leader from disruptive candidates (thesis §4.2.3).
//!
//! A node whose election timeout expires first campaigns in a pre-vote, which changes no persistent
//! state. It increments its term and starts the real election only if a quorum would vote for it.
//! The voter's rules are in `Raft::check_vote`. Pre-vote and stickiness are optional; see
//! [`Extensions`](crate::config::Extensions).
//!
//! An election needs two fsyncs in sequence, and each may take longer than the election timeout.
//! Three rules let it finish regardless: a candidate keeps counting votes during its next pre-vote,
//! a node grants no pre-vote while its own vote is being written, and the election timer is
//! extended after that write.

use crate::event::{Event, StepDownReason};
use crate::hold::Holds;
use crate::id::{EntryId, NodeId, Round, StreamId, Term};
use crate::injected::{Bug, injected};
use crate::message::{Body, Payload, VoteRejection};
use crate::raft::incarnation::Sender;
use crate::raft::reads::LeaderReads;
use crate::raft::replication::Leader;
use crate::raft::{Campaign, Candidate, Inspection, Raft, Role};
use crate::storage::HardState;
use crate::time::{ClusterTime, micros};
use std::collections::BTreeMap;
use std::time::Duration;

/// The fields of a [`Body::RequestVote`], and the candidate that sent it.
#[derive(Clone, Copy, Debug)]
pub(super) struct VoteRequest {
    pub(super) sender: Sender,
    pub(super) election_term: Term,
    pub(super) pre_vote: bool,
    pub(super) transfer: bool,
    pub(super) last: EntryId,
}

/// The candidate's side.
impl Raft {
    /// Starts a campaign, because no leader was heard from for an election timeout.
    pub(super) fn on_election_timeout(&mut self) {
        // While the previous term or vote is not durable, a new campaign could not send anything.
        let awaits_disk = !self.outbox.is_open() || self.disk_is_stalled();
        if !self.inspect().can_campaign() || awaits_disk || self.is_bound_by_read_lease() {
            return self.restart_election_timer();
        }
        let last = self.log.last();
        self.discard_unwritable_entries();
        // Votes are valid only for the log that they were requested with.
        let undecided_votes = match &self.role {
            Role::Candidate(own) if self.log.last() == last => {
                if own.pre_vote {
                    own.undecided_votes.clone()
                } else {
                    let counts = |voter| !own.unconfirmed.contains(voter);
                    own.votes.iter().map(|(voter, vote)| (*voter, *vote && counts(voter))).collect()
                }
            }
            _ => BTreeMap::new(),
        };
        // An uninitialized node with a pre-vote quorum has now waited long enough for the other
        // members to object (see `tally_votes`).
        let has_won_pre_vote = self.is_uninitialized() && self.has_vote_quorum();
        let needs_pre_vote = self.config.extensions.pre_vote || self.is_uninitialized();
        if has_won_pre_vote || !needs_pre_vote {
            self.become_candidate(Campaign::Election);
        } else {
            self.become_candidate(Campaign::PreVote);
            if let Role::Candidate(own) = &mut self.role
                && own.pre_vote
            {
                own.undecided_votes = undecided_votes;
            }
        }
    }

    pub(super) fn poll_voters_as_learner(&mut self) {
        if self.configuration().is_voter(self.id())
            || self.inspect().can_campaign()
            || !self.outbox.is_open()
        {
            return;
        }
        let (election_term, last) = (self.term().next(), self.log.last());
        for voter in self.configuration().all_voters().collect::<Vec<_>>() {
            self.send(
                voter,
                Body::RequestVote { election_term, pre_vote: true, transfer: false, last },
            );
        }
    }

    /// Whether to leave the election to others, because a leader that is still loading its snapshot
    /// cannot serve clients. A loading node does campaign if it has seen no leader since it started
    /// (all nodes may be loading), or if possibly no other node can win.
    fn defers_while_loading(&self) -> bool {
        self.is_loading && self.has_followed && !self.incarnations.may_be_only_electable
    }

    /// Waits another election timeout without campaigning. A follower also drops its leader.
    pub(super) fn restart_election_timer(&mut self) {
        let deadline = self.random_election_deadline();
        match &mut self.role {
            Role::Follower(follower) => {
                follower.leader = None;
                follower.election_deadline = deadline;
            }
            Role::Candidate(candidate) => candidate.election_deadline = deadline,
            Role::Leader(_) => {}
        }
    }

    /// Vote requests and votes are sent only after an fsync. If it left less than the minimum
    /// election timeout, restarts the timer, so that the election has time to finish.
    ///
    /// A candidate also allows the voters twice the latency of its own fsync. Otherwise two
    /// rivals with slow disks would grant each other the next pre-vote before any vote arrived.
    pub(super) fn extend_election_timer_after_fsync(&mut self) {
        let earliest = self.now + self.config.timing.election_timeout_min;
        let is_electing = self.vote().is_some() && self.leader().is_none();
        if is_electing
            && self.inspect().election_deadline().is_some_and(|deadline| deadline < earliest)
        {
            self.restart_election_timer();
        }
        if let Role::Candidate(own) = &mut self.role
            && self.outbox.is_open()
        {
            own.election_deadline = own.election_deadline + self.disk.latency * 2;
        }
    }

    /// Campaigns for the next term: votes for itself and requests votes from all other voters
    /// (§5.2). A pre-vote does the same without changing the term or the vote.
    pub(super) fn become_candidate(&mut self, kind: Campaign) {
        let (id, election_term) = (self.id(), self.term().next());
        let (pre_vote, transfer) = (kind == Campaign::PreVote, kind == Campaign::Transfer);
        if pre_vote {
            self.output.events.push(Event::PreVoteStarted { election_term });
        } else {
            self.set_hard_state(HardState { term: election_term, vote: Some(id) });
            self.output.events.push(Event::ElectionStarted { term: election_term });
        }
        self.role = Role::Candidate(Candidate {
            election_term,
            pre_vote,
            transfer,
            is_early: false,
            votes: BTreeMap::from([(id, true)]),
            unconfirmed: self.unconfirmed.map(|_| id).into_iter().collect(),
            undecided_votes: BTreeMap::new(),
            election_deadline: self.random_election_deadline(),
        });
        let last = self.log.last();
        for voter in self.electorate().into_iter().filter(|voter| *voter != id) {
            self.send(voter, Body::RequestVote { election_term, pre_vote, transfer, last });
        }
        // A single voter is its own quorum.
        self.tally_votes();
    }

    /// Records a voter's response, if it belongs to the current campaign or to the undecided
    /// election before it.
    pub(super) fn on_vote_reply(
        &mut self,
        from: NodeId,
        election_term: Term,
        pre_vote: bool,
        rejection: Option<VoteRejection>,
    ) {
        let is_for_current_term = !pre_vote && election_term == self.term();
        let Role::Candidate(candidate) = &mut self.role else { return };
        if (candidate.election_term, candidate.pre_vote) == (election_term, pre_vote) {
            let is_unconfirmed = rejection == Some(VoteRejection::Unconfirmed);
            candidate.votes.insert(from, rejection.is_none() || is_unconfirmed);
            if is_unconfirmed {
                candidate.unconfirmed.insert(from);
            }
            self.tally_votes();
        } else if is_for_current_term && !candidate.undecided_votes.is_empty() {
            let votes = &mut candidate.undecided_votes;
            votes.insert(from, rejection.is_none());
            // This node's own vote was durable before the pre-vote began.
            if self.configurations.latest().1.has_quorum(|voter| votes.get(&voter) == Some(&true)) {
                self.become_leader();
            }
        }
    }

    /// Once a quorum has granted its votes, moves from pre-vote to election, or from election to
    /// leadership.
    pub(super) fn tally_votes(&mut self) {
        let Role::Candidate(candidate) = &self.role else { return };
        if !self.has_vote_quorum() {
            return;
        }
        if candidate.pre_vote {
            // An uninitialized node may be a wiped member of an existing cluster. Before it
            // bootstraps, it waits for all voters (or a timeout), so that one can tell it so.
            let all_responded = candidate.votes.len() == self.configuration().all_voters().count();
            // A node that has voted for itself has waited already. Waiting again would let all
            // nodes win a pre-vote during one slow fsync, and split the vote in every term.
            let has_waited = self.vote() == Some(self.id());
            if all_responded || has_waited || !self.is_uninitialized() {
                self.become_candidate(Campaign::Election);
            }
        } else if self.outbox.is_open() {
            // Like any other vote, the candidate's own counts only once it is durable.
            self.become_leader();
        }
    }

    fn has_vote_quorum(&self) -> bool {
        matches!(&self.role, Role::Candidate(candidate) if self.is_elected(candidate))
    }

    /// Becomes leader after winning an election, and sends the first heartbeat (§5.2).
    fn become_leader(&mut self) {
        let last = self.log.last_index();
        // The cluster clock resumes from the last entry, so it never goes backwards. It also
        // counts the time for which that entry's leader was still seen to be alive.
        let entry_time = self.log.entry(last).map(|entry| entry.time);
        let snapshot_time = self.snapshot.as_ref().map(|meta| meta.time);
        let ClusterTime(last_time) = entry_time.or(snapshot_time).unwrap_or_default();
        let quiet_us = micros(self.quiet.time_after(self.log.last()));
        self.role = Role::Leader(Leader {
            followers: BTreeMap::new(),
            reads: LeaderReads::new(self.now),
            heartbeat_deadline: self.now,
            term_start: last.next(),
            transfer: None,
            read_lease_revoked: false,
            read_lease_min_round: Round(1),
            next_stream: StreamId(1),
            commit_latency: Duration::ZERO,
            elected_at: self.now,
            cluster_time_at_election: ClusterTime(last_time.saturating_add(quiet_us)),
        });
        self.sync_followers();
        self.output.events.push(Event::BecameLeader { term: self.term() });
        // §8: a new leader learns the commit index by committing an entry of its own term.
        if !injected(Bug::NoNoop) {
            self.append(Payload::Noop);
        }
        self.on_leader_wake();
    }
}

/// The voter's side.
impl Raft {
    /// Handles RequestVote (Figure 2), for both votes and pre-votes.
    pub(super) fn on_request_vote(&mut self, request: VoteRequest) {
        let VoteRequest { sender, election_term, pre_vote, .. } = request;
        let candidate = sender.id;

        // §5.1: adopt a higher term, unless this is a pre-vote or the candidate is disruptive.
        let is_disruptive =
            self.is_known_non_member(request) || self.live_leader(request).is_some();
        if election_term > self.term() && !pre_vote && !is_disruptive {
            self.become_follower(election_term, StepDownReason::LaterTerm { from: candidate });
        }

        let rejection = self.check_vote(request).err();
        let goes_first = self.outranks(request);
        match rejection {
            None if goes_first => return,
            // The grant would be sent together with this node's vote, and depose the winner.
            None if pre_vote && !self.outbox.is_open() => return,
            None => self.grant_vote(request),
            Some(reason) => self.reject_vote(request, reason),
        }
        let reply = Body::RequestVoteReply {
            election_term,
            pre_vote,
            incarnation: sender.incarnation,
            rejection: rejection.or(self.unconfirmed.map(|_| VoteRejection::Unconfirmed)),
        };
        self.send(candidate, reply);
    }

    /// The voting rules. Returns the first reason to reject the request, if there is one.
    fn check_vote(&self, request: VoteRequest) -> Result<(), VoteRejection> {
        let VoteRequest { sender, election_term, pre_vote, transfer, last } = request;

        // Tell a removed or wiped node that it is not a member, whatever its term.
        if self.is_known_non_member(request) {
            let configuration = self.configurations.latest().0;
            return Err(VoteRejection::NotAdmitted { configuration });
        }

        // §5.1: reject a stale term. A pre-vote must be for a term that has not started yet.
        if election_term < self.term() || (pre_vote && election_term == self.term()) {
            return Err(VoteRejection::StaleTerm);
        }

        // Thesis §4.2.3 and §6.4.1: do not help depose a leader that is alive or may hold a read
        // lease, unless that leader asked for this election.
        if let Some(leader) = self.live_leader(request) {
            return Err(VoteRejection::LeaderAlive { leader });
        }
        if self.is_bound_by_read_lease() && !transfer {
            return Err(VoteRejection::ReadLeaseActive);
        }

        // A node that is not admitted has no vote.
        if self.incarnations.not_admitted {
            return Err(VoteRejection::VoterNotAdmitted);
        }

        // §5.2: at most one vote per term.
        if election_term == self.term()
            && let Some(candidate) = self.vote()
            && candidate != sender.id
        {
            return Err(VoteRejection::AlreadyVoted { candidate });
        }

        // §5.4.1: the candidate's log must be at least as up-to-date as ours. `EntryId` compares
        // by term first, then by index.
        let voter_last = self.log.last();
        let is_behind = last < voter_last;
        if is_behind || (injected(Bug::ComparesLength) && last.index < voter_last.index) {
            // On `LogBehind`, the candidate would assume that our newer log may admit us, and
            // would fail to report a lost quorum.
            if self.is_listed_as_other_incarnation() {
                return Err(VoteRejection::VoterNotAdmitted);
            }
            return Err(VoteRejection::LogBehind { voter_last });
        }

        // §5.4.3: a log from another cluster lacks our committed entries, however recent it looks.
        if sender.is_foreign {
            return Err(VoteRejection::LacksCommitted);
        }
        Ok(())
    }

    /// Records a granted vote and restarts the election timer (Figure 2). Granting a pre-vote
    /// changes no state.
    fn grant_vote(&mut self, request: VoteRequest) {
        let VoteRequest { sender: Sender { id: candidate, .. }, election_term, pre_vote, .. } =
            request;
        self.output.events.push(Event::VoteGranted { candidate, election_term, pre_vote });
        if !pre_vote {
            if self.vote().is_none() {
                self.set_hard_state(HardState { term: self.term(), vote: Some(candidate) });
            }
            let deadline = self.random_election_deadline();
            if let Role::Follower(follower) = &mut self.role {
                follower.election_deadline = deadline;
            }
        } else if injected(Bug::NoStickiness) {
            self.restart_election_timer();
        }
    }

    /// Records a rejection. After `LogBehind`, this node may be the only one that can win.
    fn reject_vote(&mut self, request: VoteRequest, reason: VoteRejection) {
        if matches!(reason, VoteRejection::LogBehind { .. }) {
            self.incarnations.may_be_only_electable =
                self.configuration().members.contains_key(&self.id());
        }
        self.output.events.push(Event::VoteRejected {
            candidate: request.sender.id,
            election_term: request.election_term,
            pre_vote: request.pre_vote,
            reason,
        });
    }

    /// Whether this node knows for certain that the candidate is not a member.
    ///
    /// A voter's configuration may be outdated, so in general it is no reason to reject a vote
    /// (camunda #57386). Two cases are certain: this node is the leader and its configuration is
    /// committed, or the candidate is an unadmitted incarnation with an empty log, which is about
    /// to bootstrap a cluster that already exists.
    fn is_known_non_member(&self, request: VoteRequest) -> bool {
        let Sender { id, is_unadmitted, .. } = request.sender;
        let (index, configuration) = self.configurations.latest();
        let is_member = configuration.members.contains_key(&id) && !is_unadmitted;
        let is_authoritative = matches!(self.role, Role::Leader(_)) && *index <= self.commit;
        let is_wiped = is_unadmitted && request.last == EntryId::default();
        ((is_authoritative && !is_member) || is_wiped) && !injected(Bug::NoStickiness)
    }

    /// The leader that `request` would disrupt: this node, or one heard from within the minimum
    /// election timeout (thesis §4.2.3). A transfer disrupts no leader, since the leader started
    /// it. Without CheckQuorum, a leader is protected only from pre-votes.
    fn live_leader(&self, request: VoteRequest) -> Option<NodeId> {
        let is_sticky = request.pre_vote || self.config.extensions.check_quorum;
        let leader = match &self.role {
            Role::Leader(_) => Some(self.id()),
            Role::Candidate(_) => None,
            Role::Follower(follower) => {
                let silence = self.now - follower.heard_at;
                follower.leader.filter(|_| silence < self.config.timing.election_timeout_min)
            }
        };
        leader.filter(|_| is_sticky && !request.transfer && !injected(Bug::NoStickiness))
    }

    /// Whether a leader may still hold a read lease that relies on this node (thesis §6.4.1). After
    /// a restart, the node assumes that it acknowledged a leader just before it started.
    pub(super) fn is_bound_by_read_lease(&self) -> bool {
        let timing = &self.config.timing;
        timing.read_lease_drift_percent.is_some()
            && self.now - self.leader_heard_at < timing.election_timeout_min
    }
}

impl Inspection<'_> {
    /// Whether this node may campaign: it is an admitted voter.
    ///
    /// Two kinds of non-voter may campaign too, because they may have the only log that can win
    /// (thesis §4.2.2): a node whose removal is not committed yet, and a learner that had to reject
    /// a candidate with an older log.
    pub fn can_campaign(self) -> bool {
        let mut configurations = self.raft.configurations.since(self.raft.commit).iter();
        let is_voter =
            configurations.any(|(_, configuration)| configuration.is_voter(self.raft.id()));
        (is_voter || self.raft.incarnations.may_be_only_electable)
            && !self.raft.is_listed_as_other_incarnation()
            && !self.raft.incarnations.not_admitted
            && self.raft.holds == Holds::default()
            && !self.raft.defers_while_loading()
    }
}
