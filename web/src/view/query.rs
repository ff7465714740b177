//! Facts about a run as a whole, which no single node knows.

pub use crate::view::election::HUNG_SYNC;

use crate::simulation::event::RunEvent;
use crate::simulation::playback::typical_latency_us;
use crate::simulation::run::Run;
use crate::view::election;
use crate::view::log::Log;
use crate::view::scene::Membership;
use raft_kv_consensus::{self as raft, Body, Configuration, Durable, Payload, Raft};
use raft_kv_protocol::id::{EntryId, Index, NodeId};
use raft_kv_replica::{Envelope, PeerBody, Replica};
use raft_kv_sim::{Endpoint, Flight, Node, Packet, Sim};
use std::rc::Rc;
use std::time::Duration;

/// The nodes that have ever started. The others are spares, which are not shown.
pub(super) fn started_nodes(sim: &Sim) -> impl Iterator<Item = &Node> {
    sim.nodes().filter(|node| node.has_started())
}

/// The node with this ID, if it has ever started.
pub(super) fn node(sim: &Sim, id: NodeId) -> Option<&Node> {
    started_nodes(sim).find(|node| node.id() == id)
}

/// The leader with the highest term.
pub fn latest_leader(sim: &Sim) -> Option<&Replica> {
    let leaders = sim.nodes().filter(|node| node.is_leader()).filter_map(Node::replica);
    leaders.max_by_key(|replica| replica.raft().term())
}

/// Whether any node considers itself the leader.
pub fn has_leader(run: &Run) -> bool {
    run.sim().nodes().any(Node::is_leader)
}

/// The cluster's configuration according to the latest leader, or else to its most likely
/// successor. A later committed configuration on a crashed node's disk overrides the successor's.
pub fn configuration(run: &Run) -> Option<&Configuration> {
    let sim = run.sim();
    if let Some(leader) = latest_leader(sim) {
        return Some(leader.raft().configuration());
    }
    // A change that only a deposed leader has will be discarded, and a new node knows no members.
    let successor = sim.nodes().filter_map(Node::replica).map(Replica::raft).max_by_key(|raft| {
        let has_members = !raft.configuration().members.is_empty();
        (election::could_win(sim, raft.id()), has_members, raft.term(), raft.log().last())
    });
    // The running nodes may all have been removed, and have missed the later changes.
    sim.nodes()
        .filter_map(|node| committed_configuration(run.on_disk(node.id())?))
        .filter(|(entry, _)| successor.is_none_or(|raft| *entry > raft.log().last()))
        .max_by_key(|(entry, _)| *entry)
        .map(|(_, members)| members)
        .or(successor.map(Raft::configuration))
}

/// A node's own configuration, once a bug has made a membership change unsafe. The cluster then has
/// no single [`configuration`]: each side of a partition may have a quorum by its own.
pub fn diverged_configuration(sim: &Sim, id: NodeId) -> Option<&Configuration> {
    sim.violation().filter(|violation| violation.property == raft_kv_sim::Property::Membership)?;
    let own = node(sim, id)?.replica()?.raft().configuration();
    (!own.members.is_empty()).then_some(own)
}

/// The last configuration that a disk records as committed, and its entry.
fn committed_configuration(disk: &Durable) -> Option<(EntryId, &Configuration)> {
    let base = disk.snapshot.as_ref().map(|meta| (meta.last, &meta.configuration));
    let first = base.map_or(0, |(last, _)| last.index.0) + 1;
    let entries = disk.entries.iter().zip(first..=disk.commit.0);
    let changes = entries.filter_map(|(entry, index)| match &entry.payload {
        Payload::Configuration(members) => {
            Some((EntryId { term: entry.term, index: Index(index) }, &**members))
        }
        Payload::Noop | Payload::Command(_) => None,
    });
    changes.last().or(base)
}

/// A node's membership in `members`, the result of [`configuration`].
pub fn membership(sim: &Sim, members: Option<&Configuration>, node: NodeId) -> Membership {
    match diverged_configuration(sim, node).or(members) {
        Some(members) if members.is_voter(node) => Membership::Voter,
        Some(members) if members.learners.contains_key(&node) => Membership::Learner,
        // All nodes are down and no disk records a change, so the initial members still apply.
        None if node.0 <= sim.options().nodes => Membership::Voter,
        _ => Membership::NonMember,
    }
}

/// The size of a majority. `None` during joint consensus, which needs two majorities.
pub fn majority(members: &Configuration) -> Option<usize> {
    (!members.is_joint()).then_some(raft::majority(members.voters.len()))
}

/// The old and the new voters, during joint consensus.
pub fn joint(members: &Configuration) -> Option<[Vec<NodeId>; 2]> {
    let sets = || [&members.outgoing, &members.voters].map(|set| set.iter().copied().collect());
    members.is_joint().then(sets)
}

/// The number of voters, including crashed ones, that have the leader's entry at `index` on disk.
pub fn replica_count(run: &Run, leader: &Raft, index: Index) -> usize {
    let logs = leader.configuration().all_voters().filter_map(|id| Log::of(run, id));
    logs.filter(|log| log.cell(index).term_on_disk() == leader.log().term_at(index)).count()
}

/// The unit of the delays that menus inject: the mean message delay, but never zero.
pub(super) fn delay_unit(run: &Run) -> Duration {
    Duration::from_micros(typical_latency_us(run).max(10))
}

/// Whether a message is travelling along a link that is cut.
pub(super) fn is_on_cut_link(sim: &Sim, flight: &Flight) -> bool {
    matches!(&flight.packet, Packet::Peer(envelope) if sim.is_cut(envelope.from, envelope.to))
}

/// The messages in flight from one node to another.
pub(super) fn flights_between(
    sim: &Sim,
    from: NodeId,
    to: NodeId,
) -> impl Iterator<Item = &Flight> {
    let ends = (Endpoint::Node(from), Endpoint::Node(to));
    sim.flights().filter(move |flight| (flight.from, flight.to) == ends)
}

/// The body of a Raft message. `None` for other packets.
pub(super) fn raft_body(flight: &Flight) -> Option<&Body> {
    match &flight.packet {
        Packet::Peer(Envelope { body: PeerBody::Raft(message), .. }) => Some(&message.body),
        _ => None,
    }
}

/// The recorded events up to the run's current moment, oldest first.
pub(super) fn past_events(run: &Run) -> &[Rc<RunEvent>] {
    run.record().events_until(run.steps())
}
