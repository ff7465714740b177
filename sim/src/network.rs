//! The simulated network: delay, loss, duplication, reordering and partitions.

use crate::checker::Stamp;
use crate::display::{DisplayRequest, DisplayResponse};
use crate::faults::DELAY_MAX;
use crate::faults::lock::LockClientId;
use crate::options::NetworkOptions;
use crate::random::{Purpose, Random, mix};
use raft_kv_consensus::{Body, Entry, Message};
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{Request, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Envelope, PeerBody};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// One message in `SAMPLE_EVERY` is kept for later redelivery, up to `SAMPLE_MAX` messages.
const SAMPLE_EVERY: u64 = 29;
const SAMPLE_MAX: u64 = 64;

/// Past arrival times delay nothing, and are dropped after this many messages to keep clones small.
const PRUNE_EVERY: u64 = 256;

/// The sender or receiver of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Endpoint {
    /// A node.
    Node(NodeId),
    /// A client, by number. Client 0 is the scripted client, which executes commands.
    Client(u64),
}

/// A message in flight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flight {
    /// Sequence number in sending order, starting at 1. A duplicate gets its own number.
    pub id: u64,
    /// The sender.
    pub from: Endpoint,
    /// The sending node's start count, which identifies its process; 0 for clients.
    pub start: u64,
    /// The receiver.
    pub to: Endpoint,
    /// The message's contents.
    pub packet: Packet,
    /// When the message was sent.
    pub sent_at: Instant,
    /// The scheduled arrival. For a held message, only the offset from [`Flight::since`] matters.
    pub arrives_at: Instant,
    /// The message will be dropped. Otherwise it may still meet a cut link or a node that is down.
    pub lost: bool,
    /// The message is suspended until a command releases it.
    pub held: bool,
    /// Fraction of the path covered at [`Flight::since`], in parts per million. It is 0 if no
    /// command has acted on the message.
    pub progress_ppm: u32,
    /// When a command last acted on the message, or else when it was sent.
    pub since: Instant,
    /// The checker's note on the message.
    #[serde(skip)]
    pub stamp: Stamp,
}

/// A message's whole path, in parts per million.
const PATH_PPM: u64 = 1_000_000;

impl Flight {
    /// Returns the fraction of the path covered at `now`, in parts per million.
    pub fn progress_ppm_at(&self, now: Instant) -> u32 {
        if self.held {
            return self.progress_ppm;
        }
        let whole_us = (self.arrives_at - self.since).as_micros().max(1) as u64;
        let elapsed_us = ((now - self.since).as_micros() as u64).min(whole_us);
        let before = u64::from(self.progress_ppm);
        (before + (PATH_PPM - before) * elapsed_us / whole_us) as u32
    }

    /// Records the progress at `now`, so that a change of arrival time affects only the remaining
    /// path.
    pub(crate) fn checkpoint(&mut self, now: Instant) {
        let left = if self.held { self.arrives_at - self.since } else { self.arrives_at - now };
        // At least 1, because 0 means that no command has acted on the message.
        (self.progress_ppm, self.since) = (self.progress_ppm_at(now).max(1), now);
        self.arrives_at = now + left;
    }
}

/// The contents of a simulated message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Packet {
    /// From node to node.
    Peer(Envelope),
    /// From a client to a node.
    Request {
        /// The client's ID for the request.
        ticket: Ticket,
        /// The request.
        request: Request,
    },
    /// From a node to a client.
    Response {
        /// The ticket of the request.
        ticket: Ticket,
        /// The response.
        response: Response,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct Network {
    options: NetworkOptions,
    random: Random,
    /// The loss rate set by a command, which overrides the configured one.
    loss_ppm: Option<u32>,
    /// The delay that a command has added to all messages.
    extra_delay: Duration,
    cuts: BTreeSet<(NodeId, NodeId)>,
    /// Per-link extra delay and loss rate (per million), set by commands.
    degraded_links: BTreeMap<(NodeId, NodeId), (Duration, u32)>,
    /// Messages suspended by a command.
    held: Vec<Flight>,
    sent: u64,
    /// The latest arrival time on each [`link`], if links deliver in order.
    last_arrival: BTreeMap<u64, Instant>,
    /// A sample of the run's peer messages, for redelivery.
    samples: BTreeMap<u64, Arc<Flight>>,
}

impl Network {
    pub(crate) fn new(options: NetworkOptions, seed: u64) -> Self {
        Self {
            options,
            random: Random::new(seed, Purpose::Network),
            loss_ppm: None,
            extra_delay: Duration::ZERO,
            cuts: BTreeSet::new(),
            degraded_links: BTreeMap::new(),
            held: Vec::new(),
            sent: 0,
            last_arrival: BTreeMap::new(),
            samples: BTreeMap::new(),
        }
    }

    /// Sends a message. Returns its flight, and a second one if the network duplicates it.
    pub(crate) fn send(
        &mut self,
        now: Instant,
        (from, start, stamp): (Endpoint, u64, Stamp),
        to: Endpoint,
        packet: Packet,
    ) -> (Box<Flight>, Option<Box<Flight>>) {
        let lost = self.is_cut(from, to) || self.draw_loss(from, to);
        // A client's connection never duplicates messages.
        let is_duplicated =
            matches!(packet, Packet::Peer(_)) && self.random.chance(self.options.duplicate_ppm);
        let copy = is_duplicated.then(|| packet.clone());
        let flight = self.flight(now, (from, start, stamp), to, packet, lost);
        if flight.id.is_multiple_of(SAMPLE_EVERY) && matches!(flight.packet, Packet::Peer(_)) {
            // Hashing the ID picks a pseudo-random slot, so some very old messages survive.
            self.samples.insert(mix(flight.id) % SAMPLE_MAX, Arc::new(Flight::clone(&flight)));
        }
        (flight, copy.map(|packet| self.flight(now, (from, start, stamp), to, packet, lost)))
    }

    /// Decides whether a message is lost.
    pub(crate) fn draw_loss(&mut self, from: Endpoint, to: Endpoint) -> bool {
        let loss_ppm = self.loss_ppm.unwrap_or(self.options.loss_ppm);
        let (_, link_loss_ppm) = self.link_degradation(from, to);
        self.random.chance(loss_ppm) || self.random.chance(link_loss_ppm)
    }

    /// Decides how long a message travels.
    pub(crate) fn draw_delay(&mut self, from: Endpoint, to: Endpoint) -> Duration {
        let NetworkOptions { delay_min, delay_max, straggler_delay_max, .. } = self.options;
        let straggles = self.random.chance(self.options.straggler_ppm);
        let longest = if straggles { straggler_delay_max } else { delay_max };
        let (by, _) = self.link_degradation(from, to);
        self.random.duration(delay_min, longest.max(delay_min)) + self.extra_delay + by
    }

    /// Returns new flights for all sampled messages, however old they are.
    pub(crate) fn replay(&mut self, now: Instant) -> Vec<Flight> {
        let Self { samples, random, sent, options, .. } = self;
        let flights = samples.values().map(|sample| {
            let arrives_at = now + random.duration(Duration::ZERO, options.delay_max);
            *sent += 1;
            Flight { id: *sent, arrives_at, lost: false, since: now, ..Flight::clone(sample) }
        });
        flights.collect()
    }

    fn flight(
        &mut self,
        now: Instant,
        (from, start, stamp): (Endpoint, u64, Stamp),
        to: Endpoint,
        packet: Packet,
        lost: bool,
    ) -> Box<Flight> {
        let mut arrives_at = now + self.draw_delay(from, to);
        if self.options.in_order {
            if self.sent.is_multiple_of(PRUNE_EVERY) {
                self.last_arrival.retain(|_, last| *last > now);
            }
            let last = self.last_arrival.entry(link(from, to)).or_default();
            // As on a TCP connection: wait for earlier messages, then add the transmission time.
            arrives_at = arrives_at.max(*last) + self.options.kib_time * kib(&packet);
            *last = arrives_at;
        }
        self.sent += 1;
        Box::new(Flight {
            id: self.sent,
            from,
            start,
            to,
            packet,
            sent_at: now,
            arrives_at,
            lost,
            held: false,
            progress_ppm: 0,
            since: now,
            stamp,
        })
    }

    /// Returns a copy of `flight` that leaves the sender now and takes the normal maximum delay.
    pub(crate) fn duplicate(&mut self, now: Instant, flight: &Flight) -> Box<Flight> {
        self.sent += 1;
        let arrives_at = now + self.options.delay_max;
        let copy = flight.clone();
        let copy = Flight { id: self.sent, arrives_at, lost: false, held: false, ..copy };
        Box::new(Flight { progress_ppm: 0, since: now, ..copy })
    }

    pub(crate) fn held(&self) -> impl Iterator<Item = &Flight> {
        self.held.iter()
    }

    /// Suspends a message until it is taken with [`Self::take_held`].
    pub(crate) fn hold(&mut self, flight: Flight) {
        self.held.push(Flight { held: true, ..flight });
    }

    pub(crate) fn take_held(&mut self, id: u64) -> Option<Box<Flight>> {
        let index = self.held.iter().position(|flight| flight.id == id)?;
        Some(Box::new(self.held.remove(index)))
    }

    /// Returns whether the link is cut in this direction. Client links are never cut.
    pub(crate) fn is_cut(&self, from: Endpoint, to: Endpoint) -> bool {
        match (from, to) {
            (Endpoint::Node(from), Endpoint::Node(to)) => self.cuts.contains(&(from, to)),
            _ => false,
        }
    }

    /// Returns the link's extra delay and loss rate (per million).
    pub(crate) fn link_degradation(&self, from: Endpoint, to: Endpoint) -> (Duration, u32) {
        match (from, to) {
            (Endpoint::Node(from), Endpoint::Node(to)) => {
                self.degraded_links.get(&(from, to)).copied().unwrap_or_default()
            }
            _ => (Duration::ZERO, 0),
        }
    }

    /// Returns the extra delay and loss rate (per million) that commands have set for all links.
    pub(crate) fn degradation(&self) -> (Duration, u32) {
        (self.extra_delay, self.loss_ppm.unwrap_or_default())
    }

    pub(crate) fn slow_all(&mut self, by: Duration) {
        self.extra_delay = by.min(DELAY_MAX);
    }

    pub(crate) fn slow(&mut self, from: NodeId, to: NodeId, by: Duration) {
        self.degraded_links.entry((from, to)).or_default().0 = by.min(DELAY_MAX);
    }

    pub(crate) fn lose_on(&mut self, from: NodeId, to: NodeId, ppm: u32) {
        self.degraded_links.entry((from, to)).or_default().1 = ppm;
    }

    /// Returns whether the link between two nodes works in both directions.
    pub(crate) fn is_connected(&self, one: NodeId, other: NodeId) -> bool {
        !self.cuts.contains(&(one, other)) && !self.cuts.contains(&(other, one))
    }

    pub(crate) fn has_cuts(&self) -> bool {
        !self.cuts.is_empty()
    }

    /// When the last message that is queued on an in-order link arrives.
    pub(crate) fn busy_until(&self) -> Option<Instant> {
        self.last_arrival.values().max().copied()
    }

    pub(crate) fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cuts.insert((from, to));
    }

    pub(crate) fn heal(&mut self, from: NodeId, to: NodeId) {
        self.cuts.remove(&(from, to));
    }

    pub(crate) fn heal_all(&mut self) {
        self.cuts.clear();
        self.degraded_links.clear();
        self.extra_delay = Duration::ZERO;
    }

    pub(crate) fn lose(&mut self, ppm: Option<u32>) {
        self.loss_ppm = ppm;
    }

    /// Heals all links and disables message loss and stragglers for the rest of the run.
    pub(crate) fn end_faults(&mut self) {
        self.heal_all();
        self.loss_ppm = None;
        self.options.loss_ppm = 0;
        self.options.straggler_ppm = 0;
    }
}

/// Packs a link into one integer. The key is looked up for every message, among up to 1,000 links.
fn link(from: Endpoint, to: Endpoint) -> u64 {
    let number = |endpoint| match endpoint {
        Endpoint::Node(node) => 2 * node.0,
        Endpoint::Client(client) => 2 * client + 1,
    };
    number(from) << 32 | number(to)
}

/// Returns the size of the message's entries or snapshot chunk in KiB, rounded up.
fn kib(packet: &Packet) -> u32 {
    let Packet::Peer(Envelope { body: PeerBody::Raft(Message { body, .. }), .. }) = packet else {
        return 0;
    };
    let bytes = match body {
        Body::AppendEntries { entries, .. } => entries.iter().map(Entry::size).sum(),
        Body::InstallSnapshot { data, .. } => data.len(),
        _ => 0,
    };
    bytes.div_ceil(1 << 10) as u32
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "node {node}"),
            Self::Client(client) => match LockClientId::from_number(*client) {
                Some(id) => write!(f, "client {}", id.name()),
                None => write!(f, "client {client}"),
            },
        }
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer(Envelope { body: PeerBody::Raft(message), .. }) => write!(f, "{message}"),
            Self::Peer(Envelope { body: PeerBody::Subscribe, .. }) => write!(f, "subscribe"),
            Self::Peer(Envelope { body: PeerBody::RequestTick, .. }) => write!(f, "request tick"),
            Self::Peer(Envelope { body: PeerBody::Inquire { tickets, .. }, .. }) => {
                write!(f, "Inquire")?;
                tickets.iter().try_for_each(|ticket| write!(f, " #{ticket}"))
            }
            Self::Peer(Envelope { body: PeerBody::Withdraw { ticket }, .. }) => {
                write!(f, "Withdraw #{ticket}")
            }
            Self::Peer(Envelope { body: PeerBody::Profile(it), .. }) => {
                write!(f, "profile {}", it.name)
            }
            Self::Peer(Envelope { body: PeerBody::Repair(_), .. }) => write!(f, "repair"),
            Self::Peer(Envelope { body: PeerBody::Testimony(_), .. }) => write!(f, "testimony"),
            Self::Peer(Envelope { body: PeerBody::Speed(_), .. }) => write!(f, "speed check"),
            Self::Peer(Envelope { body: PeerBody::Clock(_), .. }) => write!(f, "clock"),
            Self::Peer(Envelope { body: PeerBody::Backfill(_), .. }) => write!(f, "backfill"),
            Self::Peer(Envelope { body: PeerBody::Quota(it), .. }) => write!(f, "quota {it:?}"),
            Self::Peer(Envelope { body: PeerBody::StateCheck(message), .. }) => {
                write!(f, "StateCheck {message:?}")
            }
            Self::Peer(Envelope { body: PeerBody::Forward { ticket, request, .. }, .. }) => {
                write!(f, "Forward #{ticket} {}", DisplayRequest(request))
            }
            Self::Peer(Envelope { body: PeerBody::Forwarded { ticket, response }, .. }) => {
                match response {
                    Ok(applied) => {
                        write!(f, "Forwarded #{ticket} applied as entry {}", applied.index)
                    }
                    Err(error) => write!(f, "Forwarded #{ticket} {}", error.code()),
                }
            }
            Self::Request { ticket, request } => {
                write!(f, "Request #{ticket} {}", DisplayRequest(request))
            }
            Self::Response { ticket, response } => {
                write!(f, "Response #{ticket} {}", DisplayResponse(response))
            }
        }
    }
}
