//! Faults that are triggered by the cluster's state instead of by the clock. They lead to states
//! that faults at random times almost never reach.

use crate::cluster::fault_state::Targeted;
use crate::cluster::state::Cluster;
use crate::faults::{Command, MessageAction};
use crate::network::{Endpoint, Flight, Packet};
use crate::node::Node;
use crate::options::TargetedFaults;
use crate::queue::Event;
use raft_kv_consensus::{Body, Event as RaftEvent, Message};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Envelope, PeerBody};
use std::time::Duration;

/// Maximum number of replies that wait for an election. Beyond it, the oldest is released.
const LATE_REPLIES_MAX: usize = 64;

impl Cluster {
    /// The targeted faults that are enabled now.
    pub(crate) fn targeted_faults(&self) -> TargetedFaults {
        let faults = self.options.faults.as_ref().filter(|_| !self.is_recovering);
        faults.map(|faults| faults.targeted).unwrap_or_default()
    }

    /// Schedules a message's arrival, unless it is a reply that is chosen to wait for an election.
    pub(super) fn dispatch(&mut self, flight: Box<Flight>) {
        let ppm = self.targeted_faults().late_reply_ppm;
        if flight.lost || !is_reply(&flight.packet) || !self.targeted.random.chance(ppm) {
            self.queue.at(flight.arrives_at, Event::Arrive(flight));
            return;
        }
        self.network.hold(*flight);
        if self.network.held().count() > LATE_REPLIES_MAX {
            let oldest = self.network.held().map(|flight| flight.id).min().unwrap_or_default();
            self.intercept(oldest, MessageAction::Release);
        }
    }

    /// Triggers the faults that the events of a node's step call for.
    pub(super) fn trigger_faults(&mut self, node: NodeId, events: &[RaftEvent]) {
        let TargetedFaults { late_reply_ppm, snapshot_over_conflict, .. } = self.targeted_faults();
        for event in events {
            match event {
                RaftEvent::BecameLeader { .. } if late_reply_ppm > 0 => {
                    self.release_late_replies(node);
                }
                RaftEvent::Committed { .. } if snapshot_over_conflict => {
                    self.snapshot_over_conflicts(node);
                }
                RaftEvent::SnapshotInstalled { .. } if snapshot_over_conflict => {
                    self.crash_around_snapshot(node);
                }
                _ => {}
            }
        }
    }

    /// Releases all replies to a new leader, which could mistake them for replies in its new term,
    /// and half of the others.
    fn release_late_replies(&mut self, leader: NodeId) {
        let random = &mut self.targeted.random;
        let is_due = |held: &&Flight| held.to == Endpoint::Node(leader) || random.chance(500_000);
        let due: Vec<u64> = self.network.held().filter(is_due).map(|held| held.id).collect();
        due.into_iter().for_each(|id| self.intercept(id, MessageAction::Release));
    }

    /// If another node has a log that conflicts with the leader's and extends beyond its commit
    /// index, makes the leader compact its log and then reconnects that node.
    fn snapshot_over_conflicts(&mut self, leader: NodeId) {
        let node = &self.nodes[self.index_of(leader)];
        let Some(replica) = node.replica().filter(|_| node.is_leader()) else { return };
        let (term, commit) = (replica.raft().term(), replica.raft().commit_index());
        let conflicts = |other: &&Node| {
            other.replica().map(|replica| replica.raft().log()).is_some_and(|log| {
                log.last_index() > commit && log.term_at(commit).is_some_and(|own| own < term)
            })
        };
        let victims: Vec<NodeId> = self.nodes.iter().filter(conflicts).map(Node::id).collect();
        for victim in victims {
            if self.targeted.conflicting.insert(victim, term) != Some(term) {
                let rejoin = Command::Rejoin([victim].into());
                self.schedule_faults(vec![
                    (self.now, Command::Snapshot(leader)),
                    (self.now, rejoin),
                ]);
            }
        }
    }

    /// Often crashes a node whose conflicting log was just replaced, at about the time of the sync.
    fn crash_around_snapshot(&mut self, node: NodeId) {
        let Targeted { random, conflicting } = &mut self.targeted;
        if random.chance(400_000) && conflicting.remove(&node).is_some() {
            // The last chunk may wait for the sync of the others, but most syncs are short.
            let sync_max = self.options.disk.sync_max;
            let delay_max = random.pick(&[sync_max / 4, sync_max * 2, sync_max * 2]);
            let crash = self.now + random.duration(Duration::ZERO, delay_max);
            let downtime = random.duration(Duration::ZERO, self.options.timing.heartbeat_interval);
            let restart = (crash + downtime, Command::Restart(node));
            self.schedule_faults(vec![(crash, Command::Crash(node)), restart]);
        }
    }

    /// Usually crashes such a node as soon as the snapshot is durable, while it is the last record.
    pub(super) fn crash_after_snapshot(&mut self, node: NodeId) {
        let Targeted { random, conflicting } = &mut self.targeted;
        if conflicting.remove(&node).is_some() && random.chance(850_000) {
            self.schedule_faults(
                [Command::Crash(node), Command::Restart(node)].map(|it| (self.now, it)).into(),
            );
        }
    }

    /// Schedules all commands, or none if the fault phase ends first. Returns whether it did.
    pub(super) fn schedule_faults(&mut self, commands: Vec<(Instant, Command)>) -> bool {
        let end = self.options.faults.as_ref().map(|faults| Instant(0) + faults.phase_duration);
        let is_in_time = commands.iter().all(|(at, _)| Some(*at) < end);
        for (at, command) in commands.into_iter().filter(|_| is_in_time) {
            self.queue.at(at, Event::Command(Box::new(command)));
        }
        is_in_time
    }
}

fn is_reply(packet: &Packet) -> bool {
    let Packet::Peer(Envelope { body: PeerBody::Raft(Message { body, .. }), .. }) = packet else {
        return false;
    };
    matches!(
        body,
        Body::RequestVoteReply { .. }
            | Body::AppendEntriesReply { .. }
            | Body::InstallSnapshotReply { .. }
            | Body::ReadIndexReply { .. }
    )
}
