//! Checks after every step of a node that the search for a lost value file makes progress.

use crate::checker::{Check, Exemption, Property, ensure};
use crate::cluster::fault_state::Search;
use crate::cluster::state::Cluster;
use crate::faults::Command;
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_replica::Replica;

/// Until it has every value, some member must read one for it within this many election timeouts.
const IDLE_TIMEOUTS: u32 = 3;

impl Cluster {
    /// Notes that a member has read values for a repair.
    pub(super) fn on_values_copied(&mut self) {
        if let Some(search) = &mut self.search {
            search.progressed_at = self.now;
        }
    }

    /// Checks that the search makes progress, and starts the absent member again once that
    /// has ended.
    pub(super) fn check_repair_progress(&mut self) -> Check {
        let Some(Search { node, file, absent, progressed_at }) = self.search else {
            return Ok(());
        };
        let searcher = &self.nodes[self.index_of(node)];
        let lacks_values = |replica: &Replica| {
            replica.store().values().corrupt_files().any(|corrupt| corrupt == (file, false))
        };
        if searcher.waiting() == 0 && !searcher.replica().is_some_and(lacks_values) {
            self.search = None;
            if let Some(absent) = absent {
                self.coverage.sometimes.hit(Point::RepairedBesideDeadMember);
                self.queue.at(self.now, Event::Command(Box::new(Command::Restart(absent))));
            }
            return Ok(());
        }
        let idle_max = self.options.timing.election_timeout_max * IDLE_TIMEOUTS;
        let is_late = self.now - progressed_at > idle_max;
        let is_excused = is_late && Exemption::SlowNetwork.applies_if(!self.is_network_timely());
        ensure(!is_late || is_excused, Property::ValueFiles, || {
            format!(
                "the repair of value file {file} at node {node} has stood still since \
                 {progressed_at} s, although others have its values"
            )
        })
    }
}
