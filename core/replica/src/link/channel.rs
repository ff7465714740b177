//! An established link: turns messages into packets and back, and notices when nothing moves.
//!
//! No deadline applies to a message. A link fails only if no packet arrives, and packets are small.
//! The next link continues a large message where this one has stopped.
//!
//! Raft's timeouts are much shorter than the link's. A slow transfer fills the network's queues,
//! and TCP then stalls for longer than an election timeout whenever a packet is dropped. A new
//! leader would start that transfer over, and may fare no better. During such a transfer, the link
//! therefore vouches for the peer once per heartbeat, up to its own timeout. Whether another leader
//! would do better is decided by a [trial](super::trial).

use crate::Envelope;
use crate::Input;
use crate::PeerBody;
use crate::link::lane::{Receiver, SMALL_MESSAGE_BYTES_MAX, Sender};
use crate::link::window::Window;
use crate::link::{Lane, Output, Packet, Part, Prefix, Settings, violation};
use raft_kv_protocol::binary;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Ticket;
use raft_kv_protocol::time::Instant;
use raft_kv_protocol::wire::PeerId;

/// What a packet counts for apart from its parts, in bytes.
const HEADER_BYTES: usize = 12;

/// After a transfer, the link vouches for at most this many times the transfer's duration.
const VOUCH_FACTOR: u32 = 4;

const BULK: usize = Lane::Bulk as usize;
const CLIENTS: usize = Lane::Clients as usize;
const URGENT: usize = Lane::Urgent as usize;

#[derive(Clone, Debug)]
pub(super) struct Channel {
    settings: Settings,
    /// Both are indexed by [`Lane`].
    senders: [Sender; 3],
    receivers: [Receiver; 3],
    window: Window,
    /// The position of the latest packet from the peer, and when it arrived.
    received: u64,
    heard_at: Instant,
    owes_acknowledgement: bool,
    owes_ping: bool,
    /// The link's own parts for the next packet.
    owed_parts: Vec<Part>,
    ping_at: Instant,
    /// When the first ping since `heard_at` became due.
    unanswered_since: Option<Instant>,
    /// When the first piece of the incomplete bulk message arrived.
    receiving_since: Option<Instant>,
    /// When to vouch for the peer next, and when to stop.
    vouch_at: Instant,
    vouch_until: Instant,
    /// The acknowledged position at the start of a leader's measurement.
    measured_from: Option<u64>,
    /// The padding that the peer has asked this node to send to the others, in bytes.
    trial_request: Option<u64>,
    /// The position up to which the link sends padding, and the time at which it gives up.
    padding: Option<(u64, Instant)>,
}

impl Channel {
    /// The first packet is a ping, which also completes the handshake.
    pub(super) fn new(settings: Settings, now: Instant) -> Self {
        Self {
            settings,
            senders: [Lane::Bulk, Lane::Clients, Lane::Urgent].map(Sender::new),
            receivers: Default::default(),
            window: Window::new(settings),
            received: 0,
            heard_at: now,
            owes_acknowledgement: false,
            owes_ping: true,
            owed_parts: Vec::new(),
            ping_at: now + settings.ping_interval,
            unanswered_since: None,
            receiving_since: None,
            vouch_at: now,
            vouch_until: now,
            measured_from: None,
            trial_request: None,
            padding: None,
        }
    }

    /// Forgets all but the incomplete bulk messages of both directions.
    pub(super) fn interrupt(&mut self, now: Instant) {
        let mut old = std::mem::replace(self, Self::new(self.settings, now));
        std::mem::swap(&mut self.senders[BULK], &mut old.senders[BULK]);
        std::mem::swap(&mut self.receivers[BULK], &mut old.receivers[BULK]);
        self.senders[BULK].interrupt();
    }

    /// Starts over on a new connection, on which this node is `own`. The peer has `received` this
    /// much of a bulk message.
    pub(super) fn resume(&mut self, now: Instant, own: &PeerId, received: Prefix) {
        self.interrupt(now);
        self.senders[BULK].resume(received);
        self.owed_parts.push(self.start(own));
    }

    /// The part with which the process `own` begins a link.
    pub(super) fn start(&self, own: &PeerId) -> Part {
        Part::start(own, self.receivers[BULK].prefix())
    }

    /// The memory of the incomplete messages that have arrived, in bytes.
    pub(super) fn received_memory(&self) -> usize {
        self.receivers.iter().map(Receiver::memory).sum()
    }

    pub(super) fn push(&mut self, now: Instant, mut body: PeerBody) {
        match &mut body {
            // The peer need not hear of a write that never reaches it.
            PeerBody::Withdraw { ticket } if self.withdraw(*ticket) => return,
            // The inquiry would overtake these writes, and the peer would report them as lost.
            PeerBody::Inquire { tickets } => {
                tickets.retain(|ticket| !self.senders.iter().any(|it| it.holds(*ticket)));
                if tickets.is_empty() {
                    return;
                }
            }
            _ => {}
        }
        let bytes = binary::length(&body);
        self.senders[Lane::of(&body, bytes) as usize].push(now, body, bytes);
    }

    /// Drops a forwarded write. Returns whether any of it had yet to be sent.
    pub(super) fn withdraw(&mut self, ticket: Ticket) -> bool {
        self.senders.iter_mut().any(|sender| sender.withdraw(ticket))
    }

    /// Drops the entries, snapshots and forwarded writes, and ends a trial.
    pub(super) fn cancel_data(&mut self) {
        self.senders[BULK].cancel();
        self.senders[CLIENTS].cancel_forwards();
        (self.vouch_until, self.trial_request, self.padding) = (Instant(0), None, None);
    }

    /// Whether anything waits that the window applies to.
    fn has_data(&self) -> bool {
        !self.senders[BULK].is_empty() || !self.senders[CLIENTS].is_empty() || self.owes_padding()
    }

    pub(super) fn has_packet(&self) -> bool {
        self.owes_acknowledgement
            || self.owes_ping
            || !self.owed_parts.is_empty()
            || !self.senders[URGENT].is_empty()
            || (self.has_data()
                && (self.window.has_room() || !self.window.awaits_acknowledgement()))
    }

    pub(super) fn next_packet(&mut self, now: Instant) -> Option<Packet> {
        self.window.advance(now);
        if self.owes_padding() {
            self.padding.take_if(|(_, deadline)| now > *deadline);
        }
        if !self.has_packet() {
            return None;
        }
        let (position, piece_bytes) = (self.window.position(), self.window.piece_bytes());
        let (mut parts, mut bytes) = (std::mem::take(&mut self.owed_parts), HEADER_BYTES);
        let first_message = parts.len();
        if self.window.has_room() {
            bytes += self.senders[CLIENTS].fill(now, &mut parts, position, piece_bytes, true);
            // No write may overtake the withdrawal of an earlier one.
            let may_forward = !self.senders[CLIENTS].has_queue();
            let bulk = self.senders[BULK].fill(now, &mut parts, position, piece_bytes, may_forward);
            bytes += bulk;
            if self.owes_padding() {
                parts.push(Part::Padding(vec![0; piece_bytes - bulk].into()));
                bytes += piece_bytes - bulk;
            }
        }
        let first_urgent = parts.len();
        bytes += self.senders[URGENT].fill(now, &mut parts, position, piece_bytes, false);
        // A follower would drop a new leader's first entries if they came before its testimony.
        // Each lane keeps its order, so the urgent messages before that go ahead too.
        if let Some(last) = parts[first_urgent..].iter().rposition(is_leaders_testimony) {
            parts[first_message..=first_urgent + last].rotate_right(last + 1);
        }
        let is_padding = self.owes_padding();
        let wants_acknowledgement =
            self.window.on_sent(now, bytes, self.owes_ping, self.has_data());
        self.owes_acknowledgement = false;
        // The answer to a ping acknowledges the end of the padding.
        self.owes_ping = is_padding && !self.owes_padding();
        let (position, acknowledged) = (self.window.position(), self.received);
        Some(Packet { position, acknowledged, wants_acknowledgement, parts })
    }

    /// Handles a packet from `peer`, and adds its messages to `outputs`.
    pub(super) fn receive(
        &mut self,
        now: Instant,
        peer: &PeerId,
        packet: Packet,
        outputs: &mut Vec<Output>,
    ) -> Result<(), Error> {
        let Packet { position, acknowledged, wants_acknowledgement, parts } = packet;
        let PeerId { node: from, incarnation, to, .. } = *peer;
        if acknowledged > self.window.position() {
            return Err(violation("a packet acknowledges more than was sent"));
        }
        (self.received, self.heard_at, self.unanswered_since) = (position, now, None);
        self.owes_acknowledgement |= wants_acknowledgement;
        if acknowledged > self.window.acknowledged() {
            match self.senders[BULK].current().map(|it| (it.since, it.forward)) {
                Some((_, Some(ticket))) => outputs.push(Output::Step(Input::Forwarding(ticket))),
                Some((since, None)) => self.on_progress(now, since),
                None => {}
            }
        }
        self.senders.iter_mut().for_each(|sender| sender.on_acknowledged(acknowledged));
        if let Some(round_trip) = self.window.on_acknowledged(now, acknowledged) {
            outputs.push(Output::RoundTrip(from, round_trip));
            self.owes_ping |= self.window.end_pause();
        }
        for part in parts {
            let mut deliver = |body| {
                outputs.push(Output::Step(Input::Peer(Envelope { from, incarnation, to, body })));
            };
            match part {
                Part::Message(body) => deliver(body),
                Part::Piece { lane, remaining_bytes, data } => {
                    let mut bytes_max = SMALL_MESSAGE_BYTES_MAX;
                    if lane == Lane::Bulk {
                        bytes_max = self.settings.message_bytes_max;
                        let since = self.receiving_since.unwrap_or(now);
                        self.on_progress(now, since);
                        self.receiving_since = (remaining_bytes > 0).then_some(since);
                    }
                    let receiver = &mut self.receivers[lane as usize];
                    receiver.add(&data, remaining_bytes, bytes_max)?.into_iter().for_each(deliver);
                }
                Part::Cancel(lane) => {
                    self.receivers[lane as usize] = Receiver::default();
                    if lane == Lane::Bulk {
                        (self.receiving_since, self.vouch_until) = (None, Instant(0));
                    }
                }
                Part::Trial { bytes } => self.trial_request = Some(bytes),
                // The entries may have got through in the meantime.
                Part::TrialWon if self.senders[BULK].is_empty() => {}
                Part::TrialWon => outputs.push(Output::Step(Input::Outpaced(from))),
                Part::Start { .. } | Part::Padding(_) => {}
            }
        }
        Ok(())
    }

    /// Records that the transfer which began at `since` has moved. Later heartbeats may be stuck
    /// behind its last pieces, so the link keeps vouching for a while after its end.
    fn on_progress(&mut self, now: Instant, since: Instant) {
        if now - since >= self.settings.heartbeat_interval {
            // A transfer that was only a little slow must not delay a failover by much.
            let timeout = self.settings.silence_timeout.min(VOUCH_FACTOR * (now - since));
            self.vouch_until = self.vouch_until.max(now + timeout);
        }
    }

    /// Whether to tell the replica now that the peer is alive.
    pub(super) fn vouches(&mut self, now: Instant) -> bool {
        let is_due = self.vouch_at <= now && self.vouch_at < self.vouch_until;
        if is_due {
            self.vouch_at = now + self.settings.heartbeat_interval;
        }
        is_due
    }

    pub(super) fn ping(&mut self, now: Instant) {
        self.owes_ping = true;
        self.unanswered_since.get_or_insert(now);
    }

    /// Whether the peer has sent nothing since a ping that it has had ample time to answer.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        let timeout = self.window.horizon() + 2 * self.settings.heartbeat_interval;
        self.unanswered_since.is_some_and(|since| now - since > timeout)
    }

    /// Pings the peer if that is due. Returns whether the link is still alive.
    pub(super) fn wake(&mut self, now: Instant) -> bool {
        if now < self.ping_at {
            return true;
        }
        self.ping_at = now + self.settings.ping_interval;
        self.ping(now);
        for sender in &mut self.senders {
            sender.drop_forwards_before(now - self.settings.forward_wait_max);
        }
        now - self.heard_at < self.settings.silence_timeout
    }

    pub(super) fn deadline(&self) -> Instant {
        if self.vouch_at < self.vouch_until {
            self.vouch_at.min(self.ping_at)
        } else {
            self.ping_at
        }
    }
}

/// The link's part in a [trial](super::trial).
impl Channel {
    pub(super) fn begin_measuring(&mut self) {
        self.measured_from = Some(self.window.acknowledged());
    }

    /// Returns how many bytes the peer has acknowledged meanwhile, if entries are still queued.
    pub(super) fn end_measuring(&mut self) -> Option<u64> {
        let from = self.measured_from.take().filter(|_| !self.senders[BULK].is_empty())?;
        Some(self.window.acknowledged() - from)
    }

    pub(super) fn request_trial(&mut self, bytes: u64) {
        self.owed_parts.push(Part::Trial { bytes });
    }

    pub(super) fn take_trial_request(&mut self) -> Option<u64> {
        self.trial_request.take()
    }

    /// Sends `bytes` of padding, but none much later than `deadline`. An idle link gets a few more
    /// round trips, in which its window opens.
    pub(super) fn pad(&mut self, bytes: u64, deadline: Instant) {
        let end = self.window.position().saturating_add(bytes);
        self.padding = Some((end, deadline + 2 * self.window.horizon()));
    }

    fn owes_padding(&self) -> bool {
        self.padding.is_some_and(|(end, _)| self.window.position() < end)
    }

    /// Whether the peer has received all the padding.
    pub(super) fn has_padding(&self) -> bool {
        self.padding.is_some_and(|(end, _)| self.window.acknowledged() >= end)
    }

    pub(super) fn report_win(&mut self) {
        if !self.owed_parts.contains(&Part::TrialWon) {
            self.owed_parts.push(Part::TrialWon);
        }
    }
}

fn is_leaders_testimony(part: &Part) -> bool {
    matches!(part, Part::Message(PeerBody::Testimony(testimony)) if testimony.current.is_some())
}
