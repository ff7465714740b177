//! Builds the scene's nodes.

use crate::simulation::role::Role;
use crate::simulation::run::Run;
use crate::view::layout::Layout;
use crate::view::options::ViewOptions;
use crate::view::query::{self, HUNG_SYNC};
use crate::view::scene::{Ballot, BallotState, LeaderWait, Machine, Node};
use raft_kv_consensus::{self as raft, Body, Configuration, Goal, Raft};
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::time::{Instant, micros};
use raft_kv_sim::Sim;

pub(super) fn build(
    run: &Run,
    options: &ViewOptions,
    layout: &Layout,
    members: Option<&Configuration>,
    node: &raft_kv_sim::Node,
) -> Node {
    let (sim, id) = (run.sim(), node.id());
    let on_disk = run.on_disk(id).map(|disk| disk.hard_state).unwrap_or_default();
    let crashed = Node {
        id,
        position: layout.slot(id).position,
        role: Role::Down,
        term: on_disk.term,
        vote: on_disk.vote,
        leader: None,
        timer_us: None,
        timer_fraction: None,
        ballots: Vec::new(),
        majority: None,
        last_index: Index(0),
        durable: Index(0),
        commit: Index(0),
        applied: Index(0),
        membership: query::membership(sim, members, id),
        is_unadmitted: members.is_some_and(|members| members.is_unadmitted(id, node.incarnation())),
        waiting_for: None,
        machine: machine(node),
        selected: options.is_selected(id),
    };
    let Some(replica) = node.replica() else { return crashed };
    let raft = replica.raft();
    let timeout_max_us = micros(sim.options().timing.election_timeout_max) as f64;
    let now = node.time(sim.now());
    let remaining_us = timer_deadline(sim, raft, now).map(|due| due.0.saturating_sub(now.0));
    let last_index = raft.log().last_index();
    Node {
        role: Role::of(raft),
        term: raft.term(),
        vote: raft.vote(),
        leader: raft.leader(),
        timer_us: remaining_us.map(|us| us * 1_000_000 / node.clock_rate_ppm().max(1)),
        timer_fraction: remaining_us.map(|us| us as f64 / timeout_max_us),
        ballots: ballots(sim, layout, raft),
        majority: query::majority(raft.configuration()),
        last_index,
        durable: raft.log().durable().min(last_index),
        commit: raft.commit_index(),
        applied: replica.applied_index(),
        waiting_for: leader_wait(raft),
        ..crashed
    }
}

fn machine(node: &raft_kv_sim::Node) -> Machine {
    Machine {
        paused: node.is_paused(),
        slow_disk: node.slow_sync().is_some_and(|sync| sync < HUNG_SYNC),
        hung_disk: node.slow_sync().is_some_and(|sync| sync >= HUNG_SYNC),
        full_disk: node.disk_is_full(),
        clock_ppm: match node.clock_rate_ppm() {
            // Random runs skew every clock by up to 20 %, which is not a fault.
            800_000..=1_200_000 => Machine::HEALTHY.clock_ppm,
            rate => rate,
        },
    }
}

/// The most urgent operation that a leader has in progress.
fn leader_wait(raft: &Raft) -> Option<LeaderWait> {
    if let Some(transferee) = raft.inspect().transfer_target() {
        return Some(LeaderWait::Transferee(transferee));
    }
    if raft.inspect().is_confirming_reads() {
        return Some(LeaderWait::Confirmation);
    }
    let learners = &raft.configuration().learners;
    let (learner, _) = learners.iter().find(|(_, goal)| **goal != Goal::Stay)?;
    (Role::of(raft) == Role::Leader).then_some(LeaderWait::Learner(*learner))
}

/// When the node starts an election or, as a leader, steps down for lack of a quorum. Both `now`
/// and the result are by the node's own clock.
fn timer_deadline(sim: &Sim, raft: &Raft, now: Instant) -> Option<Instant> {
    if let Some(deadline) = raft.inspect().election_deadline() {
        return raft.inspect().can_campaign().then_some(deadline);
    }
    let raft::Role::Leader(leader) = raft.role() else { return None };
    if !sim.options().extensions.check_quorum {
        return None;
    }
    let last_contact = |voter: NodeId| match leader.followers.get(&voter) {
        Some(progress) => progress.heard_at.unwrap_or_default(),
        None => now,
    };
    let members = raft.configuration();
    let quorum_contact = (members.all_voters().map(last_contact))
        .filter(|time| members.has_quorum(|voter| last_contact(voter) >= *time))
        .max()?;
    let timeout = sim.options().timing.election_timeout_max;
    (quorum_contact > Instant(0)).then(|| quorum_contact + timeout)
}

fn ballots(sim: &Sim, layout: &Layout, raft: &Raft) -> Vec<Ballot> {
    let raft::Role::Candidate(candidate) = raft.role() else { return Vec::new() };
    let id = raft.id();
    let is_in_flight = |voter| {
        query::flights_between(sim, voter, id).filter_map(query::raft_body).any(|body| {
            matches!(*body, Body::RequestVoteReply { election_term, pre_vote, rejection: None, .. }
                if election_term == candidate.election_term && pre_vote == candidate.pre_vote)
        })
    };
    let ballot = |voter: NodeId| Ballot {
        voter,
        direction: if voter == id {
            layout.slot(id).outward
        } else {
            layout.slot(id).position.towards(layout.slot(voter).position)
        },
        state: match candidate.votes.get(&voter) {
            Some(true) => BallotState::Granted,
            Some(false) => BallotState::Rejected,
            None if is_in_flight(voter) => BallotState::InFlight,
            None => BallotState::Pending,
        },
    };
    let ids = query::started_nodes(sim).map(raft_kv_sim::Node::id);
    ids.filter(|id| raft.configuration().is_voter(*id)).map(ballot).collect()
}
