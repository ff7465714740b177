//! Flow control that keeps the queues below a link short.
//!
//! Kernels, proxies and routers accept megabytes, which a slow network takes minutes to deliver. An
//! urgent message cannot overtake bytes that have left the process. A link therefore keeps only as
//! much in flight as its peer has acknowledged within the *horizon*: two round trips and one
//! heartbeat interval. The window then doubles with each round trip until the network is full, and
//! follows its bandwidth from there, much as in TCP BBR.
//!
//! The round trip must not include the link's own queue, or each would keep enlarging the other. It
//! is taken from pings that were sent while the window had room. During a long transfer, the link
//! pauses now and then to get such a ping.

use crate::link::Settings;
use crate::link::packet::PIECE_BYTES_MAX;
use raft_kv_protocol::time::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// The window of an idle link, in pieces. By default that is about TCP's initial window.
const INITIAL_PIECES: usize = 4;

/// A piece takes this fraction of the horizon to arrive.
const PIECES_PER_HORIZON: usize = 8;

/// The link pauses after this many pings in a row that were sent behind a full window.
const DELAYED_PINGS_MAX: u32 = 8;

#[derive(Clone, Debug)]
pub(super) struct Window {
    settings: Settings,
    /// How many bytes have been sent, and how many of them are acknowledged.
    position: u64,
    acknowledged: u64,
    /// The position of the latest packet that asked for an acknowledgement.
    asked: u64,
    /// When acknowledgements arrived within the horizon, each with the position before it.
    recent: VecDeque<(Instant, u64)>,
    round_trip: Duration,
    /// The position and time of the oldest unanswered ping.
    ping: Option<(u64, Instant)>,
    /// Whether the window has been full since the last ping.
    was_full: bool,
    delayed_pings: u32,
}

impl Window {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            position: 0,
            acknowledged: 0,
            asked: 0,
            recent: VecDeque::new(),
            round_trip: Duration::ZERO,
            ping: None,
            was_full: false,
            delayed_pings: 0,
        }
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(super) fn horizon(&self) -> Duration {
        2 * self.round_trip + self.settings.heartbeat_interval
    }

    /// Forgets the acknowledgements from before the horizon.
    pub(super) fn advance(&mut self, now: Instant) {
        let horizon = self.horizon();
        while self.recent.pop_front_if(|(at, _)| now - *at > horizon).is_some() {}
    }

    fn recent_bytes(&self) -> usize {
        self.recent.front().map_or(0, |(_, before)| (self.acknowledged - before) as usize)
    }

    fn size(&self) -> u64 {
        self.recent_bytes().max(INITIAL_PIECES * self.settings.piece_bytes_min) as u64
    }

    /// How much each lane may add to the next packet, in bytes.
    pub(super) fn piece_bytes(&self) -> usize {
        let bytes = self.recent_bytes() / PIECES_PER_HORIZON;
        bytes.max(self.settings.piece_bytes_min).min(PIECE_BYTES_MAX)
    }

    pub(super) fn has_room(&self) -> bool {
        self.position - self.acknowledged < self.size() && self.delayed_pings < DELAYED_PINGS_MAX
    }

    /// Whether the peer has been asked for an acknowledgement that has not arrived.
    pub(super) fn awaits_acknowledgement(&self) -> bool {
        self.asked > self.acknowledged
    }

    /// Records a packet of `bytes`, and returns whether it must ask for an acknowledgement. Mostly
    /// it need not, because Raft's replies carry one. `has_backlog` is whether more data waits.
    pub(super) fn on_sent(
        &mut self,
        now: Instant,
        bytes: usize,
        is_ping: bool,
        has_backlog: bool,
    ) -> bool {
        self.position += bytes as u64;
        if is_ping && self.ping.is_none() {
            self.ping = Some((self.position, now));
            let was_full = std::mem::take(&mut self.was_full);
            self.delayed_pings = if was_full { self.delayed_pings + 1 } else { 0 };
        }
        let is_blocked = has_backlog && !self.has_room();
        self.was_full |= is_blocked;
        let unasked = self.position - self.asked.max(self.acknowledged);
        let asks = is_ping
            || (has_backlog && unasked >= self.size() / 4)
            || (is_blocked && !self.awaits_acknowledgement());
        if asks {
            self.asked = self.position;
        }
        asks
    }

    /// Records that the peer has received everything up to `position`, which has been sent. Returns
    /// the round trip if that answers a ping.
    pub(super) fn on_acknowledged(&mut self, now: Instant, position: u64) -> Option<Duration> {
        if position > self.acknowledged {
            self.recent.push_back((now, self.acknowledged));
            self.acknowledged = position;
        }
        self.advance(now);
        let (_, sent_at) = self.ping.take_if(|(at, _)| *at <= position)?;
        let sample = now - sent_at;
        // A stalled peer says nothing about the network, so the round trip has a ceiling.
        let ceiling =
            if self.delayed_pings == 0 { self.settings.ping_interval } else { self.round_trip };
        self.round_trip = sample.min(ceiling);
        Some(sample)
    }

    /// Ends a pause once the link has drained. If this returns `true`, a ping must follow.
    pub(super) fn end_pause(&mut self) -> bool {
        let has_drained = self.delayed_pings >= DELAYED_PINGS_MAX && self.ping.is_none();
        if has_drained {
            (self.delayed_pings, self.was_full) = (0, false);
        }
        has_drained
    }
}
