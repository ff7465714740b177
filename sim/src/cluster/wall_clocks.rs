//! The nodes' wall clocks, and the check that no single one can give a command a wrong time.
//!
//! All clocks jitter by up to a second. In half of the seeds, one is also a month ahead or behind,
//! for a few seconds at a time.

use crate::checker::{Check, Exemption, Property, ensure};
use crate::cluster::state::Cluster;
use crate::random::mix;
use crate::sometimes::Point;
use raft_kv_consensus::{Configuration, Event, Payload};
use raft_kv_protocol::api::Command;
use raft_kv_protocol::time::{CLOCK_TOLERANCE, UnixTime};
use raft_kv_replica::{Effects, Input};

/// A wall clock jumps this often, and by up to twice as much.
const JITTER_US: u64 = 500_000;

/// How far a wrong clock is off, and how long it stays right or wrong at least.
const ERROR_US: u64 = 30 * 86_400_000_000;
const PERIOD_US: u64 = 4_000_000;

/// The true time at the start of a run.
const ORIGIN_US: u64 = 2 * ERROR_US;

impl Cluster {
    /// Tells a node what its wall clock shows, if the nodes have any.
    pub(super) fn report_wall_clock(&mut self, index: usize) {
        if !self.options.has_wall_clocks {
            return;
        }
        let error_us = self.clock_error_us(index);
        let node = &mut self.nodes[index];
        node.has_wrong_clock = error_us != 0;
        let period = self.now.0 / JITTER_US;
        let jitter_us = mix(self.options.seed ^ mix(node.id.0) ^ period) % (2 * JITTER_US);
        let time = (ORIGIN_US + self.now.0 + jitter_us).saturating_add_signed(error_us);
        let now = node.time(self.now);
        if let Some(replica) = &mut node.replica {
            replica.step(now, Input::WallClock(UnixTime(time)));
        }
    }

    /// How far a node's clock is off. It is right while no other voter could contradict it.
    fn clock_error_us(&self, index: usize) -> i64 {
        let seed = mix(self.options.seed ^ ERROR_US);
        let node = &self.nodes[index];
        let is_chosen = seed % (2 * self.options.nodes.max(1)) == index as u64;
        if !is_chosen || self.options.has_upgrade || self.options.storage.is_none() {
            return 0;
        }
        let voters = node.replica().map(|replica| replica.raft().configuration().all_voters());
        if voters.into_iter().flatten().all(|voter| voter == node.id) {
            return 0;
        }
        let sign = [1, 1, -1, 0][(mix(seed ^ (self.now.0 / PERIOD_US)) % 4) as usize];
        sign * ERROR_US.cast_signed()
    }

    /// Checks the time of the last command that a leader has just proposed, if there is one.
    pub(super) fn check_command_time(&mut self, index: usize, effects: &Effects) -> Check {
        let node = &mut self.nodes[index];
        let is_alone = |configuration: &Configuration| configuration.all_voters().eq([node.id]);
        node.was_alone_with_wrong_clock |= node.has_wrong_clock
            && effects.events.iter().any(|event| {
                matches!(event, Event::ConfigurationAdopted { configuration, .. }
                    if is_alone(configuration))
            });
        if Exemption::AloneWithWrongClock.applies_if(node.was_alone_with_wrong_clock) {
            return Ok(());
        }
        let Some(raft) = node.replica().map(|replica| replica.raft()) else { return Ok(()) };
        let is_leader = raft.leader() == Some(node.id) && self.options.has_wall_clocks;
        let entry = effects.write.as_ref().and_then(|write| write.entries.last());
        let Some(entry) = entry.filter(|entry| is_leader && entry.term == raft.term()) else {
            return Ok(());
        };
        let Payload::Command(bytes) = &entry.payload else { return Ok(()) };
        let Some(time) = Command::decode_all(bytes).and_then(|commands| commands[0].time.known())
        else {
            self.coverage.sometimes.hit(Point::TimeUnknown);
            return Ok(());
        };
        // The entry may have waited for the disk. Clocks drift by far less than that time.
        let waited_us =
            raft.inspect().cluster_time(node.time(self.now)).unwrap_or(entry.time).0 - entry.time.0;
        let latest = UnixTime(ORIGIN_US + self.now.0);
        let earliest = UnixTime(latest.0.saturating_sub(2 * waited_us));
        let is_right = time - latest <= CLOCK_TOLERANCE && earliest - time <= CLOCK_TOLERANCE;
        let id = node.id;
        self.coverage.sometimes.hit_if(node.has_wrong_clock, Point::WrongClockOutvoted);
        ensure(is_right, Property::Undo, || {
            format!("node {id} proposes a command with the time {time:?} at {latest:?}")
        })
    }
}
