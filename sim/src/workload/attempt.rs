//! Follows an attempt of a scripted request through the cluster, so that a viewer can explain why
//! it is pending. This does not affect the simulation.

use crate::network::{Endpoint, Flight, Packet};
use raft_kv_protocol::api::Session;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::Request;
use raft_kv_replica::PeerBody;

/// One attempt of an operation: a request, its forwarding to the leader, and the responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    node: NodeId,
    ticket: Ticket,
    pub(super) session: Option<Session>,
    /// The ticket under which `node` forwarded the write.
    forward_ticket: Option<Ticket>,
    /// The attempt's last message that was delivered or lost.
    pub last_hop: Option<Hop>,
}

/// A message that is no longer in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hop {
    /// The sender.
    pub from: Endpoint,
    /// The intended receiver.
    pub to: Endpoint,
    /// Whether the message was lost instead of delivered.
    pub is_lost: bool,
}

impl Attempt {
    pub(crate) fn new(node: NodeId, ticket: Ticket, request: &Request) -> Self {
        Self { node, ticket, session: session_of(request), forward_ticket: None, last_hop: None }
    }

    /// Returns whether a packet belongs to this attempt.
    pub fn is_carried_by(&self, packet: &Packet) -> bool {
        match packet {
            Packet::Request { ticket, .. } | Packet::Response { ticket, .. } => {
                *ticket == self.ticket
            }
            Packet::Peer(envelope) => match &envelope.body {
                PeerBody::Forward { ticket, .. } => {
                    envelope.from == self.node && Some(*ticket) == self.forward_ticket
                }
                PeerBody::Forwarded { ticket, .. } => {
                    envelope.to == self.node && Some(*ticket) == self.forward_ticket
                }
                _ => false,
            },
        }
    }

    pub(crate) fn on_send(&mut self, packet: &Packet) {
        if let Packet::Peer(envelope) = packet
            && let PeerBody::Forward { ticket, request, .. } = &envelope.body
            && (envelope.from, session_of(request)) == (self.node, self.session)
            && self.last_hop.is_some_and(|hop| !hop.is_lost)
        {
            self.forward_ticket = Some(*ticket);
        }
    }

    pub(crate) fn on_arrival(&mut self, flight: &Flight, is_lost: bool) {
        let hop = Hop { from: flight.from, to: flight.to, is_lost };
        // The loss of a duplicate does not undo the delivery of the original.
        let is_duplicate = self.last_hop == Some(Hop { is_lost: false, ..hop });
        if self.is_carried_by(&flight.packet) && !is_duplicate {
            self.last_hop = Some(hop);
        }
    }
}

/// Returns the session and sequence number of a write.
fn session_of(request: &Request) -> Option<Session> {
    match request {
        Request::Write { session, .. } => *session,
        _ => None,
    }
}
