//! An established link: turns messages into packets and back, and notices when nothing moves.
//!
//! No deadline applies to a message. A link fails only if no packet arrives, and packets are small.
//!
//! Raft's timeouts are much shorter than the link's. A slow transfer fills the network's queues,
//! and TCP then stalls for longer than an election timeout whenever a packet is dropped. A new
//! leader would start that transfer over, and fare no better. During such a transfer, the link
//! therefore vouches for the peer once per heartbeat, up to its own timeout.

use crate::error::Error;
use crate::link::lane::{Receiver, Sender};
use crate::link::window::Window;
use crate::link::{Output, Settings, violation};
use crate::replica::{Envelope, Input, Lane, PeerBody};
use crate::time::Instant;
use crate::wire::{Packet, Part, PeerId};

/// What a packet counts for apart from its parts, in bytes.
const HEADER_BYTES: usize = 8;

/// A new link would start an incomplete message over. Once this many pieces have been moved, the
/// link may therefore stall for [`STALL_FACTOR`] times as long, as TCP does under heavy loss.
const LONG_TRANSFER_PIECES: usize = 16;
const STALL_FACTOR: u32 = 4;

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
    ping_at: Instant,
    /// When the first ping since `heard_at` became due.
    unanswered_since: Option<Instant>,
    /// When the first piece of the incomplete bulk message arrived.
    receiving_since: Option<Instant>,
    /// When to vouch for the peer next, and when to stop.
    vouch_at: Instant,
    vouch_until: Instant,
}

impl Channel {
    /// The first packet is a ping, which also completes the handshake.
    pub(super) fn new(settings: Settings, now: Instant) -> Self {
        Self {
            settings,
            senders: Lane::ALL.map(Sender::new),
            receivers: Default::default(),
            window: Window::new(settings),
            received: 0,
            heard_at: now,
            owes_acknowledgement: false,
            owes_ping: true,
            ping_at: now + settings.ping_interval,
            unanswered_since: None,
            receiving_since: None,
            vouch_at: now,
            vouch_until: now,
        }
    }

    pub(super) fn push(&mut self, now: Instant, body: PeerBody) {
        self.senders[Lane::of(&body) as usize].push(now, body);
    }

    /// Drops all messages but the urgent ones.
    pub(super) fn cancel_data(&mut self) {
        self.senders[..Lane::Urgent as usize].iter_mut().for_each(Sender::cancel);
        self.vouch_until = Instant(0);
    }

    fn has_data(&self) -> bool {
        !self.senders[..Lane::Urgent as usize].iter().all(Sender::is_empty)
    }

    pub(super) fn has_packet(&self) -> bool {
        self.owes_acknowledgement
            || self.owes_ping
            || !self.senders[Lane::Urgent as usize].is_empty()
            || (self.has_data()
                && (self.window.has_room() || !self.window.awaits_acknowledgement()))
    }

    pub(super) fn next_packet(&mut self, now: Instant) -> Option<Packet> {
        self.window.advance(now);
        if !self.has_packet() {
            return None;
        }
        let (mut parts, mut bytes) = (Vec::new(), HEADER_BYTES);
        for (lane, sender) in Lane::ALL.into_iter().zip(&mut self.senders) {
            if lane == Lane::Urgent || self.window.has_room() {
                bytes +=
                    sender.fill(now, &mut parts, self.window.position(), self.window.piece_bytes());
            }
        }
        let wants_acknowledgement =
            self.window.on_sent(now, bytes, self.owes_ping, self.has_data());
        (self.owes_acknowledgement, self.owes_ping) = (false, false);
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
            self.on_progress(now, self.senders[Lane::Bulk as usize].replicating_since());
        }
        self.senders.iter_mut().for_each(|sender| sender.on_acknowledged(acknowledged));
        if let Some(round_trip) = self.window.on_acknowledged(now, acknowledged) {
            outputs.push(Output::RoundTrip(from, round_trip));
            self.owes_ping |= self.window.end_pause();
        }
        for part in parts {
            let body = match part {
                Part::Message(body) => Some(body),
                Part::Piece { lane, remaining_bytes, data } => {
                    if lane == Lane::Bulk {
                        let since = self.receiving_since.or(Some(now));
                        self.on_progress(now, since);
                        self.receiving_since = since.filter(|_| remaining_bytes > 0);
                    }
                    self.receivers[lane as usize].add(&data, remaining_bytes)?
                }
                Part::Cancel(lane) => {
                    self.receivers[lane as usize] = Receiver::default();
                    (self.receiving_since, self.vouch_until) = (None, Instant(0));
                    None
                }
            };
            if let Some(body) = body {
                outputs.push(Output::Step(Input::Peer(Envelope { from, incarnation, to, body })));
            }
        }
        Ok(())
    }

    /// Records that the transfer which began at `since` has moved. Later heartbeats may be stuck
    /// behind its last pieces, so the link keeps vouching for a while after its end.
    fn on_progress(&mut self, now: Instant, since: Option<Instant>) {
        let elapsed = since.map(|since| now - since);
        if let Some(elapsed) = elapsed.filter(|it| *it >= self.settings.heartbeat_interval) {
            // A transfer that was only a little slow must not delay a failover by much.
            let timeout = self.settings.silence_timeout.min(STALL_FACTOR * elapsed);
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
        let sent = self.senders.iter().map(Sender::partial_bytes);
        let moved: usize = sent.chain(self.receivers.iter().map(Receiver::partial_bytes)).sum();
        let is_long = moved >= LONG_TRANSFER_PIECES * self.settings.piece_bytes_min;
        now - self.heard_at < self.settings.silence_timeout * if is_long { STALL_FACTOR } else { 1 }
    }

    pub(super) fn deadline(&self) -> Instant {
        if self.vouch_at < self.vouch_until {
            self.vouch_at.min(self.ping_at)
        } else {
            self.ping_at
        }
    }
}
