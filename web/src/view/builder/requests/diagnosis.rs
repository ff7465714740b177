//! Explains why a request is pending.
//!
//! The client sends each attempt to one node, its *contact*. A follower forwards a write to the
//! leader, and relays the response. At any moment an attempt is in flight, lost, or at a node.

use crate::simulation::role::Role;
use crate::simulation::run::Run;
use crate::view::builder::message_fields::endpoint as name;
use crate::view::log::Log;
use crate::view::query;
use crate::view::scene::{Node, Scene};
use raft_kv_consensus::Raft;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_replica::{Envelope, PeerBody};
use raft_kv_sim::{Endpoint, Flight, Hop, Packet, PendingOperation};

/// How many of the leader's last entries are searched for a pending write.
const SEARCH_DEPTH: usize = 64;

pub(super) struct Diagnosis {
    /// At most 32 characters, without a full stop.
    pub(super) status: String,
    /// Full sentences.
    pub(super) reason: String,
    pub(super) severity: Severity,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Severity {
    /// The request is making progress.
    Normal,
    /// A fault holds the request up.
    Stalled,
    /// The attempt cannot succeed, even once the fault is repaired.
    Lost,
}

impl Diagnosis {
    fn normal(status: impl Into<String>, reason: String) -> Self {
        Self { status: status.into(), reason, severity: Severity::Normal }
    }

    fn stalled(status: impl Into<String>, reason: String) -> Self {
        Self { status: status.into(), reason, severity: Severity::Stalled }
    }

    /// Marks the request as stalled, and appends a sentence with the cause.
    fn blocked_by(self, cause: &str) -> Self {
        Self::stalled(self.status, format!("{} {cause}", self.reason))
    }
}

pub(super) fn diagnose(run: &Run, scene: &Scene, pending: &PendingOperation) -> Diagnosis {
    let context = Context { run, scene, pending };
    let Some((contact, attempt)) = pending.node.zip(pending.attempt) else {
        return context.between_attempts();
    };
    // Of a duplicated message, the copy that will arrive counts.
    let flights = run.sim().flights().filter(|flight| attempt.is_carried_by(&flight.packet));
    if let Some(flight) = flights.min_by_key(|flight| (flight.lost, flight.held)) {
        return context.in_flight(flight, contact);
    }
    let diagnosis = attempt.last_hop.and_then(|hop| match hop.to {
        _ if hop.is_lost => Some(context.lost(hop.from, hop.to, contact)),
        Endpoint::Node(id) => context.at_node(scene.node(id)?, hop, contact),
        Endpoint::Client(_) => None,
    });
    diagnosis.unwrap_or_else(|| {
        let reason = format!("Node {contact} has received the request, which is being processed.");
        Diagnosis::normal("Processing", reason)
    })
}

/// A status and a clause for the code of an attempt's error, or for a failure to connect.
pub(super) fn explain_error(code: Option<&str>) -> (&'static str, &'static str) {
    match code {
        None => ("Node was down", "The client tried a node that was down"),
        Some("not_leader") => ("No leader found", "The request did not reach a leader"),
        Some("no_quorum") => ("No majority", "Too few nodes were able to reply or to store it"),
        Some("disk_full") => ("Disk full", "The write was rejected because disks are full"),
        Some("outcome_unknown") => {
            ("Outcome unknown", "No leader confirmed the write, so it may or may not be committed")
        }
        Some(_) => ("Node was busy", "The node was not ready to serve the request"),
    }
}

struct Context<'a> {
    run: &'a Run,
    scene: &'a Scene,
    pending: &'a PendingOperation,
}

impl Context<'_> {
    /// The seconds until the client's timer fires, rounded up.
    fn retry_seconds(&self) -> u64 {
        self.pending.retry_at.0.saturating_sub(self.scene.now.0).div_ceil(1_000_000).max(1)
    }

    /// What the client does if no response arrives, as a sentence.
    fn on_timeout(&self) -> String {
        let action = if self.pending.will_retry { "retries" } else { "gives up" };
        format!("The client times out in {} s, and {action}.", self.retry_seconds())
    }

    fn between_attempts(&self) -> Diagnosis {
        let (status, cause) = explain_error(self.pending.error);
        let seconds = self.retry_seconds();
        Diagnosis::stalled(
            format!("{status}; retry in {seconds} s"),
            format!("{cause}. The client retries in {seconds} s."),
        )
    }

    fn in_flight(&self, flight: &Flight, contact: NodeId) -> Diagnosis {
        let (from, to) = (name(flight.from), name(flight.to));
        if flight.lost {
            return self.lost(flight.from, flight.to, contact);
        }
        if flight.held {
            let reason = format!("The message from {from} to {to} is held until you release it.");
            return Diagnosis::stalled("Message is held", reason);
        }
        if let Some(obstacle) = self.obstacle(flight.from, flight.to) {
            let route = route(flight.from, flight.to, contact);
            let reason = format!("{obstacle}, so {route} cannot arrive.");
            return Diagnosis::stalled(obstacle, reason);
        }
        match &flight.packet {
            Packet::Request { .. } => Diagnosis::normal(
                format!("Sending to {to}"),
                format!("The request is on its way to {to}."),
            ),
            Packet::Response { response, .. } => {
                self.response_in_flight(response.as_ref().err(), &from, contact)
            }
            Packet::Peer(Envelope { body: PeerBody::Forwarded { response, .. }, .. }) => {
                self.response_in_flight(response.as_ref().err(), &from, contact)
            }
            Packet::Peer(_) => Diagnosis::normal(
                format!("Forwarding to {to}"),
                format!(
                    "Only a leader accepts writes, so {from} forwards this one to {to}. In the \
                     paper, it would redirect the client."
                ),
            ),
        }
    }

    fn response_in_flight(&self, error: Option<&Error>, from: &str, contact: NodeId) -> Diagnosis {
        let knows_leader = self.scene.node(contact).is_some_and(|node| node.leader.is_some());
        match error {
            None => Diagnosis::normal(
                "Response on its way",
                format!("The request was executed. The response is on its way from {from}."),
            ),
            Some(Error::NotLeader { .. } | Error::OutcomeUnknown) if !knows_leader => {
                Diagnosis::stalled(
                    format!("Node {contact} knows no leader"),
                    format!("Node {contact} knows no leader, so this attempt has failed."),
                )
            }
            Some(error) => Diagnosis::stalled(
                format!("Error from {from}"),
                format!("An error is on its way from {from}: {}.", error.code().replace('_', " ")),
            ),
        }
    }

    fn lost(&self, from: Endpoint, to: Endpoint, contact: NodeId) -> Diagnosis {
        let (obstacle, seconds) = (self.obstacle(from, to), self.retry_seconds());
        let cause = obstacle.as_ref().map(|obstacle| format!(" {obstacle}.")).unwrap_or_default();
        let action = if self.pending.will_retry { "retry" } else { "timeout" };
        Diagnosis {
            status: obstacle.unwrap_or_else(|| format!("No reply; {action} within {seconds} s")),
            reason: format!("Lost: {}.{cause} {}", route(from, to, contact), self.on_timeout()),
            severity: Severity::Lost,
        }
    }

    /// Why a message on this route cannot be delivered now.
    fn obstacle(&self, from: Endpoint, to: Endpoint) -> Option<String> {
        let Endpoint::Node(to) = to else { return None };
        if !self.scene.node(to)?.role.is_up() {
            return Some(format!("Node {to} is down"));
        }
        let Endpoint::Node(from) = from else { return None };
        (!self.scene.can_send(from, to)).then(|| format!("Node {from} cannot reach node {to}"))
    }

    /// Diagnoses an attempt whose last message was delivered to `node`. Returns `None` if the node
    /// has yet to process that message.
    fn at_node(&self, node: &Node, hop: Hop, contact: NodeId) -> Option<Diagnosis> {
        let id = node.id;
        if !node.is_running() {
            let state = if node.role.is_up() { "paused" } else { "down" };
            let reason =
                format!("Node {id} received the request, but is {state}. {}", self.on_timeout());
            return Some(Diagnosis::stalled(format!("Node {id} is {state}"), reason));
        }
        let raft = query::node(self.run.sim(), id)?.replica()?.raft();
        let is_leader = node.role == Role::Leader;
        if self.pending.session.is_none() {
            if is_leader { Some(self.leader_read(raft)) } else { self.follower_read(node) }
        } else if id == contact && matches!(hop.from, Endpoint::Node(_)) {
            let reason = format!("The leader has responded. Node {id} applies the write first.");
            Some(
                self.check_follower(
                    node,
                    Diagnosis::normal(format!("Applying on node {id}"), reason),
                ),
            )
        } else if is_leader {
            let from_non_member = || {
                let reason = format!(
                    "Leader {id} has removed node {contact}, and ignores the writes that it \
                     forwards. {}",
                    self.on_timeout()
                );
                let is_removed = !raft.configuration().members.contains_key(&contact);
                is_removed.then(|| Diagnosis::stalled(format!("Node {contact} is removed"), reason))
            };
            self.replication(raft).or_else(|| self.congestion(raft)).or_else(from_non_member)
        } else if id != contact {
            let reason = format!(
                "Node {contact} forwarded the write to node {id}, which is no longer the leader. \
                 The attempt fails once node {contact} notices."
            );
            Some(Diagnosis::stalled(format!("Node {id} is no longer the leader"), reason))
        } else {
            None
        }
    }

    /// Diagnoses a write that is in the uncommitted part of the leader's log.
    fn replication(&self, leader: &Raft) -> Option<Diagnosis> {
        let (id, members) = (leader.id(), leader.configuration());
        let log = Log::of(self.run, id)?;
        let uncommitted = (leader.commit_index().0 + 1..=log.last_index().0).map(Index);
        let index = uncommitted
            .rev()
            .take(SEARCH_DEPTH)
            .find(|index| log.has_session(*index, self.pending.session))?;
        let count = query::replica_count(self.run, leader, index);
        let stored = format!("Stored on {count} of {} nodes", members.all_voters().count());
        let (status, next) = match query::majority(members) {
            Some(majority) if count < majority => {
                (format!("{stored}; needs {majority}"), format!("Needs {majority} to commit"))
            }
            Some(_) => {
                ("Leader needs more acks".to_owned(), "The leader needs their acks".to_owned())
            }
            None => (stored.clone(), "Needs majorities of the old and the new voters".to_owned()),
        };
        let reason = format!("Leader {id} appended the write as entry {index}. {stored}. {next}.");
        let diagnosis = Diagnosis::normal(status, reason);
        let can_store = |node: &Node| node.machine.can_store() || node.durable >= index;
        Some(if !self.reaches_quorum(leader, &|_| true) {
            diagnosis.blocked_by("The leader cannot reach a majority.")
        } else if !self.reaches_quorum(leader, &can_store) {
            diagnosis.blocked_by("Too many disks are full or hung.")
        } else {
            diagnosis
        })
    }

    /// Diagnoses a write that a leader does not append, because its earlier entries are stuck.
    fn congestion(&self, leader: &Raft) -> Option<Diagnosis> {
        let (id, sim) = (leader.id(), self.run.sim());
        leader.inspect().is_congested(query::node(sim, id)?.time(sim.now())).then(|| {
            let reason = format!(
                "Leader {id} holds the write back, because its earlier entries are not committed."
            );
            Diagnosis::stalled(format!("Leader {id} has a backlog"), reason)
        })
    }

    fn leader_read(&self, leader: &Raft) -> Diagnosis {
        let id = leader.id();
        let reason = format!("Before it serves the read, node {id} confirms its leadership (§8).");
        if self.reaches_quorum(leader, &|_| true) {
            return Diagnosis::normal("Confirming leadership", reason);
        }
        Diagnosis::stalled(
            format!("Leader {id} has no majority"),
            format!("{reason} The leader cannot reach a majority."),
        )
    }

    fn follower_read(&self, node: &Node) -> Option<Diagnosis> {
        let reason = format!(
            "Node {} gets the commit index from node {}, and applies its log that far before it \
             serves the read (ReadIndex, thesis §6.4).",
            node.id, node.leader?
        );
        Some(self.check_follower(node, Diagnosis::normal("Checking with the leader", reason)))
    }

    /// Marks a request as stalled if it is at a follower that cannot catch up with its leader.
    fn check_follower(&self, follower: &Node, diagnosis: Diagnosis) -> Diagnosis {
        match self.follower_obstacle(follower) {
            Some(obstacle) => {
                let reason = format!("{} {obstacle}.", diagnosis.reason);
                Diagnosis::stalled(obstacle, reason)
            }
            None => diagnosis,
        }
    }

    fn follower_obstacle(&self, follower: &Node) -> Option<String> {
        let Some(id) = follower.leader else {
            return Some(format!("Node {} knows no leader", follower.id));
        };
        let (a, b) = (Endpoint::Node(follower.id), Endpoint::Node(id));
        let leader = query::node(self.run.sim(), id)?;
        if let Some(obstacle) = self.obstacle(a, b).or_else(|| self.obstacle(b, a)) {
            Some(obstacle)
        } else if leader.is_paused() {
            Some(format!("Node {id} is paused"))
        } else if !leader.is_leader() {
            Some(format!("Node {id} is no longer the leader"))
        } else if !self.reaches_quorum(leader.replica()?.raft(), &|_| true) {
            Some(format!("Leader {id} has no majority"))
        } else {
            None
        }
    }

    /// Whether the leader is connected to a quorum of running voters that satisfy `predicate`.
    fn reaches_quorum(&self, leader: &Raft, predicate: &dyn Fn(&Node) -> bool) -> bool {
        leader.configuration().has_quorum(|id| {
            self.scene.are_connected(leader.id(), id)
                && self.scene.node(id).is_some_and(|node| node.can_vote() && predicate(node))
        })
    }
}

/// Names the message of an attempt that travels between two endpoints.
fn route(from: Endpoint, to: Endpoint, contact: NodeId) -> String {
    match (from, to) {
        (Endpoint::Client(_), _) => format!("the request to node {contact}"),
        (Endpoint::Node(from), Endpoint::Node(to)) if from == contact => {
            format!("the write that node {from} forwarded to leader {to}")
        }
        (Endpoint::Node(from), _) => format!("the response from node {from} to {}", name(to)),
    }
}
