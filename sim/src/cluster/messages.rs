//! Sends messages over the network, and delivers or drops them when they arrive.

use crate::checker::{Check, CheckFailure, Stamp, frames};
use crate::cluster::state::Cluster;
use crate::network::{Endpoint, Flight, Packet};
use crate::options::NetworkOptions;
use crate::sometimes::Point;
use crate::trace::TraceEvent;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::Response;
use raft_kv_replica::Input;

/// What the arrival of a message leaves for a client to handle.
#[derive(Debug)]
pub(crate) enum Arrival {
    /// A response has reached the client with this number.
    Response(u64, Ticket, Response),
    /// The request or the response that this client awaits is lost.
    Reset(u64),
}

impl Cluster {
    pub(crate) fn send(&mut self, from: Endpoint, to: Endpoint, packet: Packet) -> Check {
        let packet = match packet {
            Packet::Peer(envelope) if self.options.network.frames => {
                Packet::Peer(frames::decode_sent(&envelope, &frames::encode(&envelope))?)
            }
            packet => packet,
        };
        let start = match from {
            Endpoint::Node(node) => self.nodes[self.index_of(node)].starts,
            Endpoint::Client(_) => 0,
        };
        let stamp = match &packet {
            Packet::Peer(envelope) => self.checker.on_send(envelope),
            Packet::Request { .. } | Packet::Response { .. } => Stamp::default(),
        };
        for attempt in self.attempts.values_mut() {
            attempt.on_send(&packet);
        }
        let (flight, copy) = self.network.send(self.now, (from, start, stamp), to, packet);
        self.coverage.sometimes.hit_if(copy.is_some() && !flight.lost, Point::Duplicate);
        if let Packet::Response { ticket, .. } = flight.packet {
            self.client_connections.on_transfer(ticket, flight.arrives_at);
        }
        for flight in std::iter::once(flight).chain(copy) {
            self.counters.messages += 1;
            self.dispatch(flight);
        }
        Ok(())
    }

    /// Delivers a message, unless it is lost, its receiver is down, or it `is_unwanted`.
    pub(crate) fn arrive(
        &mut self,
        flight: Flight,
        is_unwanted: bool,
    ) -> Result<Option<Arrival>, CheckFailure> {
        let Flight { from, to, lost, .. } = flight;
        let is_down = match to {
            Endpoint::Node(node) => !self.nodes[self.index_of(node)].is_up(),
            Endpoint::Client(_) => false,
        };
        let cut = self.network.is_cut(from, to);
        let is_dropped = lost || is_down || cut || is_unwanted;
        for attempt in self.attempts.values_mut() {
            attempt.on_arrival(&flight, is_dropped);
        }
        if is_dropped {
            let one_way = cut && !self.network.is_cut(to, from);
            self.coverage.on_drop(&flight, is_down, cut, one_way);
            let Flight { packet, .. } = flight;
            let client = match packet {
                Packet::Request { ticket, .. } | Packet::Response { ticket, .. } => {
                    self.client_connections.on_loss(ticket)
                }
                Packet::Peer(_) => None,
            };
            self.trace.record(self.now, Some(to), TraceEvent::Lost { from, packet });
            self.counters.lost += 1;
            return Ok(client.map(Arrival::Reset));
        }
        if let (Endpoint::Node(from), Endpoint::Node(to)) = (from, to)
            && self.is_stale_sender(from, to, flight.start)
        {
            return self.report_stale_directory(from, to).map(|()| None);
        }
        self.deliver_flight(flight)
    }

    pub(super) fn deliver_flight(
        &mut self,
        flight: Flight,
    ) -> Result<Option<Arrival>, CheckFailure> {
        let NetworkOptions { delay_min, delay_max, .. } = self.options.network;
        self.saw_stale_message |= self.now - flight.sent_at > delay_max.max(delay_min);
        self.coverage.on_deliver(&self.nodes, &flight);
        self.trace.delivered(self.now, &flight);
        let Flight { to, packet, stamp, .. } = flight;
        match (to, packet) {
            (Endpoint::Node(node), Packet::Peer(envelope)) => {
                self.record_stale_vote_response(&envelope);
                self.checker.on_deliver(&envelope, stamp);
                self.deliver(node, Input::Peer(envelope)).map(|()| None)
            }
            (Endpoint::Node(node), Packet::Request { ticket, request }) => {
                self.submit(node, ticket, request).map(|()| None)
            }
            (Endpoint::Client(client), Packet::Response { ticket, response }) => {
                Ok(Some(Arrival::Response(client, ticket, response)))
            }
            (Endpoint::Node(_), Packet::Response { .. }) | (Endpoint::Client(_), _) => {
                unreachable!("clients send only requests and receive only responses")
            }
        }
    }

    /// Returns the in-flight messages in arrival order, followed by the held messages.
    pub(crate) fn flights(&self) -> impl Iterator<Item = &Flight> {
        self.queue.flights().chain(self.network.held())
    }

    /// Returns whether the link is cut in this direction.
    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.network.is_cut(Endpoint::Node(from), Endpoint::Node(to))
    }
}
