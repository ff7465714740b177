//! Finds out whether the followers could replicate much faster than their leader does.
//!
//! A leader whose entries are stuck in its links cannot tell whether its own network is slow, or
//! everyone's. In the first case it must step down, because a healthy majority is waiting for it.
//! In the second it must stay, because a new leader would discard those entries, start over, and
//! fare no better. A *trial* decides:
//!
//! 1. The leader measures how many bytes its links move in one period, which is a second.
//! 2. It asks the followers to send each other [several](Margin::NETWORK) times as much padding in
//!    one period.
//! 3. A follower that reaches a quorum without the leader in time has won, and the leader yields to
//!    it ([`Hint::Outpaced`](raft_kv_consensus::Hint::Outpaced)).
//!
//! Padding takes bandwidth from the entries, so trials that nobody wins become rarer.

use crate::link::Settings;
use crate::link::peer::Peer;
use raft_kv_consensus::Raft;
use raft_kv_consensus::internal::Margin;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// The least padding of a trial, in pieces.
const PIECES_MIN: u64 = 32;

/// The longest pause between two trials, in periods.
const PAUSE_PERIODS_MAX: u32 = 8;

type Peers = BTreeMap<NodeId, Peer>;

/// A node's part in trials, during one term.
#[derive(Clone, Debug, Default)]
pub(super) struct Trial {
    /// When a leader's measurement ends.
    measures_until: Option<Instant>,
    /// When its latest trial began, and how long it pauses after that.
    began_at: Instant,
    pause: Duration,
    /// Whether a follower has sent padding, and has not won yet.
    is_running: bool,
}

impl Trial {
    /// Advances the trial. It needs no timer, because heartbeats cause frequent calls.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        settings: &Settings,
        raft: &Raft,
        peers: &mut Peers,
    ) {
        match raft.leader() {
            Some(leader) if leader == raft.id() => self.lead(now, settings, raft, peers),
            Some(leader) => self.follow(now + period(settings), raft, leader, peers),
            None => {}
        }
    }

    fn lead(&mut self, now: Instant, settings: &Settings, raft: &Raft, peers: &mut Peers) {
        let (period, wait) = (period(settings), raft.inspect().commit_wait(now));
        let Some(until) = self.measures_until else {
            if wait >= period / 2 && now >= self.began_at + self.pause {
                self.measures_until = Some(now + period);
                peers.values_mut().filter_map(Peer::channel).for_each(|it| it.begin_measuring());
            }
            return;
        };
        if now < until {
            return;
        }
        self.measures_until = None;
        let voters = raft.configuration();
        // For each voter with a link: the bytes that have moved, if entries are still queued.
        let links = peers.iter_mut().filter(|(id, _)| voters.is_voter(**id));
        let links = links.filter_map(|(id, peer)| Some((*id, peer.channel()?.end_measuring())));
        let moved = BTreeMap::from_iter(links);
        let has_sent_all = |id| id == raft.id() || moved.get(&id) == Some(&None);
        // If a quorum has the entries, the commit waits for disks.
        if wait < period
            || voters.has_quorum(has_sent_all)
            || !voters.has_quorum(|id| moved.contains_key(&id))
        {
            return;
        }
        let fastest = moved.values().flatten().copied().max().unwrap_or(0);
        let bytes = Margin::NETWORK
            .work_to_exceed(fastest)
            .max(PIECES_MIN * settings.piece_bytes_min as u64);
        for (_, peer) in peers.iter_mut().filter(|(id, _)| moved.contains_key(id)) {
            peer.channel().into_iter().for_each(|channel| channel.request_trial(bytes));
        }
        let pause_max = period * PAUSE_PERIODS_MAX;
        let is_repeated = now < self.began_at + 2 * pause_max;
        self.pause = if is_repeated { (2 * self.pause).clamp(period, pause_max) } else { period };
        self.began_at = now;
    }

    fn follow(&mut self, deadline: Instant, raft: &Raft, leader: NodeId, peers: &mut Peers) {
        let voters = raft.configuration();
        let requested = peers.get_mut(&leader).and_then(|it| it.channel()?.take_trial_request());
        if let Some(bytes) = requested {
            self.is_running = true;
            let others = peers.iter_mut().filter(|(id, _)| **id != leader && voters.is_voter(**id));
            others.filter_map(|(_, peer)| peer.channel()).for_each(|it| it.pad(bytes, deadline));
        }
        let has_padding = |id| id != leader && peers.get(&id).is_some_and(Peer::has_padding);
        if self.is_running && voters.has_quorum(|id| id == raft.id() || has_padding(id)) {
            self.is_running = false;
            peers
                .get_mut(&leader)
                .and_then(Peer::channel)
                .into_iter()
                .for_each(|it| it.report_win());
        }
    }
}

fn period(settings: &Settings) -> Duration {
    2 * settings.ping_interval
}
