//! Builds a Sandbox recipe that resembles a real cluster: the same members, leader, term and
//! faults, as far as the simulator's commands can produce them.

use super::model::format;
use crate::simulation::link::Link;
use crate::simulation::recipe::{Cluster, Recipe};
use crate::simulation::role::Role;
use crate::simulation::run::Run;
use crate::view::layout::NODES_MAX;
use crate::view::query;
use raft_kv_admin::health::{ClusterState, Fault, Member};
use raft_kv_consensus::{Goal, Raft};
use raft_kv_protocol::id::NodeId;
use raft_kv_replica::Replica;
use raft_kv_sim::Command;
use std::time::Duration;

/// The highest term reproduced. Each term takes a leadership transfer.
const TERM_MAX: u64 = 32;

/// The maximum number of entries written, and therefore the maximum lag.
const ENTRIES_MAX: u64 = 12;

/// The simulated time allowed for each stage of the setup.
const STAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// A simulation that starts in a cluster's state.
#[derive(Clone, Debug)]
pub struct Fork {
    /// The recipe, at the end of its setup.
    pub link: Link,
    /// What was copied and what was not, for the user.
    pub summary: String,
}

/// A member with its ID in the simulation, which numbers the voters from 1 and then the learners.
type Numbered<'a> = (NodeId, &'a Member<'a>);

impl Fork {
    /// Forks a cluster. Returns `None` if no voter is known.
    pub fn of(state: &ClusterState) -> Option<Self> {
        let group = |is_voter| state.members.iter().filter(move |it| it.is_voter == is_voter);
        let members = group(true).chain(group(false)).take(NODES_MAX);
        let nodes: Vec<Numbered> = (1..).map(NodeId).zip(members).collect();
        let (voters, learners) = nodes.split_at(nodes.partition_point(|(_, it)| it.is_voter));
        // Without a leader, the best-informed node writes the log, and then restarts.
        let writer = state.leader.unwrap_or(state.reference.node);
        let &(leader, _) = voters.iter().find(|(_, it)| it.id == writer).or(voters.first())?;

        let mut run = Run::new(Recipe::new(1, Cluster::Playground(voters.len() as u64)));
        let term = elect(&mut run, leader, state.reference.term.0);
        learners.iter().for_each(|(learner, _)| add_learner(&mut run, leader, *learner));
        write_log(&mut run, leader, &nodes, state.reference.last_index.0);
        if state.leader.is_none() {
            run.issue(Command::Crash(leader));
            run.issue(Command::Restart(leader));
        }
        nodes.iter().filter_map(fault_command).for_each(|command| run.issue(command));
        if state.leader.is_some() {
            // A node that was isolated to make it lag has begun a pre-vote, unlike the real one.
            run_until(&mut run, &|run| {
                let is_healthy =
                    |id| nodes.iter().any(|it| it.0 == id && fault_command(it).is_none());
                rafts(run).all(|it| Role::of(it) != Role::PreCandidate || !is_healthy(it.id()))
            });
        }
        run.mark_setup();
        Some(Self { link: Link::to_run(&run), summary: summary(state, &nodes, term) })
    }
}

fn fault_command(&(node, member): &Numbered) -> Option<Command> {
    Some(match member.fault? {
        Fault::Unreachable | Fault::NoData | Fault::Foreign | Fault::Held(_) => {
            Command::Crash(node)
        }
        Fault::NotReady(_) | Fault::ApplyStalled | Fault::Unknown => return None,
        Fault::CutOff => Command::Split([node].into()),
        Fault::DiskFull => Command::FullDisk { node, is_full: true },
        Fault::DiskHung => Command::SlowDisk { node, sync: Some(query::HUNG_SYNC) },
    })
}

fn summary(state: &ClusterState, nodes: &[Numbered], term: u64) -> String {
    let mut text = format!(
        "A simulation of your {}, with their roles and faults. Keys and values are not copied.",
        format::count(nodes.len(), "node")
    );
    if term != state.reference.term.0 {
        text += &format!(" Term {} is term {term} here.", state.reference.term);
    }
    for (id, member) in nodes {
        if member.id != *id {
            text += &format!(" Node {} is node {id} here.", member.id);
        }
        if member.fault == Some(Fault::NoData) {
            text += &format!(" Node {id} is down here, but has its data.");
        }
    }
    let configuration = &state.reference.configuration;
    if configuration.is_joint() || configuration.learners.values().any(|goal| *goal != Goal::Stay) {
        text += " The membership change does not continue here.";
    }
    text
}

/// Makes `leader` the leader of `term`, or of the highest term possible. Returns that term.
fn elect(run: &mut Run, leader: NodeId, term: u64) -> u64 {
    let voters = run.sim().options().nodes;
    let last_term = if voters == 1 { 1 } else { term.clamp(1, TERM_MAX) };
    for term in 1..=last_term {
        // The leadership alternates with a neighbour, and ends with `leader`.
        let is_turn = (last_term - term).is_multiple_of(2);
        let next = if is_turn { leader } else { NodeId(leader.0 % voters + 1) };
        run.issue(if term == 1 { Command::FireTimer(next) } else { Command::Transfer(Some(next)) });
        converge(run, next, &[]);
    }
    current_leader(run).map_or(0, |raft| raft.term().0)
}

fn add_learner(run: &mut Run, leader: NodeId, node: NodeId) {
    run.issue(Command::Restart(node));
    run.issue(Command::Add { node, goal: Goal::Stay });
    run_until(run, &|run| {
        current_leader(run).is_some_and(|raft| raft.configuration().learners.contains_key(&node))
    });
    converge(run, leader, &[]);
}

/// Extends the log towards `length`. Lagging nodes are isolated for the last entries.
fn write_log(run: &mut Run, leader: NodeId, nodes: &[Numbered], length: u64) {
    let last_index = |run: &Run| current_leader(run).map_or(0, |raft| raft.log().last_index().0);
    let count = length.saturating_sub(last_index(run)).min(ENTRIES_MAX);
    let mut isolated = Vec::new();
    run.issue(Command::PreferNode(Some(leader)));
    for written in 0..count {
        for &(id, member) in nodes.iter().filter(|(id, _)| *id != leader) {
            let keeps_quorum = current_leader(run).is_some_and(|raft| {
                raft.configuration().has_quorum(|voter| voter != id && !isolated.contains(&voter))
            });
            if keeps_quorum && member.lag.unwrap_or(0).min(count) == count - written {
                run.issue(Command::Split([id].into()));
                isolated.push(id);
            }
        }
        let before = last_index(run);
        run.issue(Command::Write { key: "x".into(), value: (written + 1).to_string().into() });
        run_until(run, &|run| last_index(run) > before);
        converge(run, leader, &isolated);
    }
    run.issue(Command::PreferNode(None));
    if !isolated.is_empty() {
        run.issue(Command::HealAll);
    }
}

/// Runs until `leader` leads, and all nodes but the `isolated` have stored and committed its log.
fn converge(run: &mut Run, leader: NodeId, isolated: &[NodeId]) {
    run_until(run, &|run| {
        let Some(leader) = current_leader(run).filter(|it| it.id() == leader) else { return false };
        let last = leader.log().last().index;
        let mut connected = rafts(run).filter(|raft| !isolated.contains(&raft.id()));
        connected.all(|raft| raft.log().durable() == last && raft.commit_index() == last)
    });
}

fn run_until(run: &mut Run, is_done: &dyn Fn(&Run) -> bool) {
    let deadline = run.sim().now() + STAGE_TIMEOUT;
    while !is_done(run) && run.sim().now() < deadline && run.step() {}
}

fn rafts(run: &Run) -> impl Iterator<Item = &Raft> {
    run.sim().nodes().filter_map(raft_kv_sim::Node::replica).map(Replica::raft)
}

fn current_leader(run: &Run) -> Option<&Raft> {
    query::latest_leader(run.sim()).map(Replica::raft)
}
