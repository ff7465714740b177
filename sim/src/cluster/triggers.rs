//! Faults that directly follow an acknowledgement to a client, or a transition in a node.
//!
//! What a node has promised too early is at risk for about one round trip or fsync, and a fault at
//! a random time seldom falls into that. Each kind of trigger fires about equally often, so that
//! thousands of writes do not crowd out one compaction.

use crate::checker::Check;
use crate::cluster::fault_state::Triggers;
use crate::cluster::state::Cluster;
use crate::faults::Command;
use crate::options::Fault;
use crate::queue::Event;
use crate::sometimes::Point;
use crate::workload::follow_up;
use raft_kv_consensus::Event as RaftEvent;
use raft_kv_protocol::api::WatchEvent;
use raft_kv_protocol::client::lock::Place;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Effects;
use std::collections::BTreeSet;
use std::time::Duration;

impl Cluster {
    /// May inject a fault for the output of a step, which the checker must not have seen yet.
    pub(super) fn trigger_on_effects(&mut self, node: NodeId, effects: &Effects) {
        effects.events.iter().for_each(|event| self.trigger_on_event(node, event));
        if effects.load.is_some() {
            self.crash_after_snapshot(node);
        }
        if self.targeted_faults().acknowledgement_interval.is_none() {
            return;
        }
        for (ticket, response) in &effects.reply {
            if let Ok(reply) = response
                && let Some(kind) =
                    self.checker.request(*ticket).and_then(|it| follow_up::kind_of(it.1))
                && self.trigger_on_acknowledgement(kind, node)
                && let Some(request) = self.checker.request(*ticket)
                && let Some(replica) = self.nodes[self.index_of(node)].replica()
            {
                let Triggers { random, follow_ups, .. } = &mut self.triggers;
                *follow_ups =
                    follow_up::after_reply(request, reply, replica.store().auth(), random);
            }
        }
        for (_, response) in &effects.watch {
            if matches!(response.event, WatchEvent::Changes { .. } | WatchEvent::Progress { .. })
                && self.trigger_on_acknowledgement(Point::FaultAfterWatchEvent, node)
            {
                self.triggers.follow_ups = follow_up::after_change(response.revision);
            }
        }
    }

    /// May inject a fault because a client has been told that it holds the lock.
    pub(crate) fn trigger_on_lock(&mut self, place: &Place) {
        if let Some(leader) = self.leader_id()
            && self.trigger_on_acknowledgement(Point::FaultAfterLock, leader)
        {
            self.triggers.follow_ups = follow_up::after_lock(place);
        }
    }

    /// Returns whether a fault follows this acknowledgement by `node`.
    fn trigger_on_acknowledgement(&mut self, kind: Point, node: NodeId) -> bool {
        // A run has only a few of these, so that most of them should count.
        let boost = if kind == Point::FaultAfterLossOfAccess { 16 } else { 1 };
        let interval = self.targeted_faults().acknowledgement_interval.map(|it| it / boost);
        let fires = self.now >= self.triggers.quiet_until
            && interval.is_some_and(|interval| self.triggers.fires(kind, self.now, interval));
        if fires {
            self.triggers.quiet_until = self.now + self.options.timing.election_timeout_max * 2;
            self.triggers.acknowledged = Some((kind, node));
            let leader = self.leader_id().filter(|_| self.triggers.random.chance(850_000));
            self.strike(kind, leader.unwrap_or(node), self.now);
        }
        fires
    }

    fn trigger_on_event(&mut self, node: NodeId, event: &RaftEvent) {
        if let RaftEvent::BecameLeader { .. } = event {
            self.schedule_follow_ups(node);
        }
        let Some(mut interval) = self.targeted_faults().transition_interval else { return };
        let (kind, victim) = match event {
            RaftEvent::VoteGranted { pre_vote: false, .. } => (Point::FaultAfterVote, node),
            RaftEvent::BecameLeader { .. } => (Point::FaultAfterElection, node),
            RaftEvent::Truncated { .. } => (Point::FaultAfterTruncation, node),
            RaftEvent::SnapshotTaken { .. } => (Point::FaultAfterSnapshot, node),
            RaftEvent::SnapshotInstalled { .. } => (Point::FaultAfterInstall, node),
            RaftEvent::TransferStarted { to } => (Point::FaultInTransfer, *to),
            RaftEvent::ConfigurationAdopted { configuration, .. } => {
                let leader = self.leader_id().unwrap_or(node);
                if configuration.is_joint() {
                    // A joint configuration lasts for one round trip, unless its leader fails.
                    interval /= 8;
                    (Point::FaultInJoint, leader)
                } else {
                    (Point::FaultAfterConfiguration, leader)
                }
            }
            _ => return,
        };
        if self.triggers.fires(kind, self.now, interval) {
            let hop = self.options.network.delay_max + self.options.disk.sync_max;
            let longest = hop * self.triggers.random.pick(&[0, 1, 2]);
            let delay = self.triggers.random.duration(Duration::ZERO, longest);
            self.strike(kind, victim, self.now + delay);
        }
    }

    /// Schedules a random fault for `victim`, and its repair.
    fn strike(&mut self, kind: Point, victim: NodeId, at: Instant) {
        use Command::{
            Crash, CrashAll, Pause, Rejoin, Restart, RestartAll, Resume, Snapshot, Split,
        };
        let (random, timing) = (&mut self.triggers.random, &self.options.timing);
        let timeout = timing.election_timeout_max;
        let soon = at + random.duration(Duration::ZERO, timing.heartbeat_interval);
        let later = at + random.duration(timeout, timeout * 2);
        // A cut also drops the messages in flight, which would tell the others of the commit.
        let mut side = BTreeSet::from([victim]);
        if self.nodes.len() > 3 && random.chance(300_000) {
            side.extend(self.nodes.iter().map(|it| it.id).filter(|_| random.chance(300_000)));
        }
        let (cut, heal) = ((at, Split(side.clone())), (later + timeout / 4, Rejoin(side)));
        let weights = self.options.faults.as_ref().map(|faults| &faults.weights);
        let may_roll_back = weights.is_some_and(|it| it[Fault::RestoreBackup as usize] > 0);
        let commands = match random.below(8) {
            // No peer can tell the node at its start that its disk is outdated.
            0 if may_roll_back => vec![
                (at, Command::BackUp(victim)),
                (at, Crash(victim)),
                (soon, Restart(victim)),
                (later, cut.1),
                (later, Command::RestoreBackup(victim)),
                (later, Restart(victim)),
                heal,
            ],
            0 | 1 => vec![cut, heal],
            2 => vec![cut, (soon, Crash(victim)), (later, Restart(victim)), heal],
            3 => vec![cut, (at, Pause(victim)), (later, Resume(victim)), heal],
            4 => vec![(at, Crash(victim)), (soon, Restart(victim))],
            5 => vec![(at, CrashAll), (soon, RestartAll)],
            6 => vec![(at, Snapshot(victim)), (soon, Crash(victim)), (soon, Restart(victim))],
            _ => vec![(at, Command::Transfer(None))],
        };
        let is_scheduled = self.schedule_faults(commands);
        self.coverage.sometimes.hit_if(is_scheduled, kind);
    }

    /// Sends the client to the new `leader` at once, and a little later back to its former node.
    fn schedule_follow_ups(&mut self, leader: NodeId) {
        let Some((kind, former)) = self.triggers.acknowledged.take() else { return };
        let timeout = self.options.timing.election_timeout_min;
        let later = self.now + self.triggers.random.duration(Duration::ZERO, timeout);
        self.queue.at(self.now, Event::FollowUp(kind, leader));
        self.queue.at(later, Event::FollowUp(kind, former));
    }

    /// Sends some of the requests that depend on an acknowledgement. All of them together could
    /// hide a bug, as a renewal hides the loss of the one before it.
    pub(crate) fn send_follow_ups(&mut self, node: NodeId) -> Check {
        let index = self.index_of(node);
        let is_behind = self.nodes[index]
            .replica()
            .is_some_and(|it| it.applied_index() < self.checker.committed());
        self.coverage
            .sometimes
            .hit_if(is_behind && self.is_leader(index), Point::FollowedUpBeforeApply);
        let mut requests = self.triggers.follow_ups.clone();
        requests.retain(|_| self.triggers.random.chance(600_000));
        for (caller, request) in requests {
            if let Request::Write { session: Some(_), .. } = request {
                self.submit_directly(node, caller, request)?;
            } else {
                self.call_directly(node, caller, request)?;
            }
        }
        Ok(())
    }
}
