//! Scenes of a real cluster, for the same stage that shows simulations.

use super::model::events::ClusterEvent;
use super::model::replay::Replay;
use super::model::roles;
use super::traffic::Flight;
use crate::simulation::message::MessageKind;
use crate::simulation::role::Role;
use crate::view::layout::{Layout, NODES_MAX};
use crate::view::options::ViewOptions;
use crate::view::scene::{Machine, Membership, Message, Node, Scene};
use raft_kv_admin::health::ClusterState;
use raft_kv_consensus::{DiskHealth, Event};
use raft_kv_protocol::id::{Index, NodeId, Term};
use raft_kv_protocol::telemetry::node_history::NodeEvent;

/// The cluster as it is now.
pub fn present(state: Option<&ClusterState>, flights: &[Flight], options: &ViewOptions) -> Scene {
    let Some(state) = state else { return scene(Vec::new(), &[], options) };
    let nodes = state.members.iter().map(|member| {
        let (role, term) = roles::present(state, member);
        let disk = member.status.map_or(DiskHealth::Healthy, |status| status.disk);
        let (full_disk, hung_disk) = (disk == DiskHealth::Full, disk == DiskHealth::Hung);
        Node {
            leader: member.status.and_then(|status| status.leader),
            commit: member.status.map_or(Index(0), |status| status.commit_index),
            membership: if member.is_voter { Membership::Voter } else { Membership::Learner },
            machine: Machine { full_disk, hung_disk, ..Machine::HEALTHY },
            ..Node::new(member.id, role, term.unwrap_or_default())
        }
    });
    scene(nodes.collect(), flights, options)
}

/// The cluster at a replay's cursor, with the messages of the event there.
pub fn past(replay: &Replay, options: &ViewOptions) -> Scene {
    let nodes = replay.past.lanes.iter().map(|lane| match lane.after(replay.position) {
        Some(change) => Node::new(lane.node, change.role, change.term),
        None => Node::new(lane.node, Role::Unreachable, Term(0)),
    });
    let nodes: Vec<Node> = nodes.collect();
    let flights = nodes.iter().filter_map(|node| message_to(node.id, replay.current()?));
    let flights: Vec<Flight> = flights.collect();
    scene(nodes, &flights, options)
}

/// The message that `event` sends to a node.
fn message_to(to: NodeId, event: &ClusterEvent) -> Option<Flight> {
    let NodeEvent::Raft(raft) = &event.event else { return None };
    let (kind, reply, term) = match *raft {
        Event::PreVoteStarted { election_term } => (MessageKind::PreVote, None, election_term),
        Event::ElectionStarted { term } => (MessageKind::Vote, None, term),
        Event::VoteGranted { candidate, election_term, pre_vote }
        | Event::VoteRejected { candidate, election_term, pre_vote, .. }
            if candidate == to =>
        {
            let kind = if pre_vote { MessageKind::PreVote } else { MessageKind::Vote };
            (kind, Some(matches!(raft, Event::VoteGranted { .. })), election_term)
        }
        Event::BecameLeader { term } => (MessageKind::Append(1), None, term),
        _ => return None,
    };
    Some(Flight { from: event.node, to, kind, reply, term, progress: 0.5 })
}

fn scene(mut nodes: Vec<Node>, flights: &[Flight], options: &ViewOptions) -> Scene {
    while nodes.len() > NODES_MAX {
        nodes.remove(nodes.iter().position(|node| !node.role.is_up()).unwrap_or(NODES_MAX));
    }
    let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
    let layout = Layout::new(&ids, options.viewport, &|_, _| false);
    for node in &mut nodes {
        node.position = layout.slot(node.id).position;
    }
    let message = |&Flight { from, to, kind, reply, term, progress }: &Flight| {
        let index = |id| ids.iter().position(|other| *other == id).filter(|_| from != to);
        let id = (index(from)? * NODES_MAX + index(to)?) as u64;
        let lane = layout.lane(Some(from), Some(to));
        Some(Message {
            id,
            kind,
            reply,
            term,
            position: lane.at(if options.reduced_motion { 0.5 } else { progress }),
            heading: lane.heading,
            lost: false,
            held: false,
            delayed: false,
            can_duplicate: false,
            selected: false,
        })
    };
    Scene {
        messages: flights.iter().filter_map(message).collect(),
        layout,
        nodes,
        ..Scene::default()
    }
}
