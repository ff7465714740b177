//! A rolling upgrade during the faults. Nodes start with a build for the previous cluster version,
//! and get the current one when they restart. The operator tries to finalize early and often.

use crate::checker::Check;
use crate::cluster::Sim;
use crate::faults::Command;
use crate::queue::Event;
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Input;
use std::time::Duration;

impl Sim {
    /// Chooses the build of a node that is starting, and tells all nodes, as its hellos would.
    pub(super) fn report_builds(&mut self, index: usize) {
        if self.options.storage.is_none() && !self.options.has_upgrade {
            return;
        }
        let node = &mut self.nodes[index];
        if self.checker.cluster_version() > 0 {
            node.cluster_version_max = CLUSTER_VERSION_MAX;
        }
        self.checker.on_build(node.id, node.cluster_version_max);
        let builds = Vec::from_iter(self.nodes.iter().map(|it| (it.id, it.cluster_version_max)));
        for replica in self.nodes.iter_mut().filter_map(|node| node.replica.as_mut()) {
            for (id, version) in &builds {
                // An earlier time leaves the replica's clock as it is.
                replica.step(Instant::default(), Input::SupportedVersion(*id, *version));
            }
        }
    }

    /// Restarts a node that has the old build, or asks the leader to finalize.
    pub(super) fn continue_upgrade(&mut self) -> Check {
        if self.is_recovering {
            return Ok(());
        }
        let timeout = self.options.timing.election_timeout_max;
        let pause = self.operator.random.duration(Duration::from_millis(1), timeout * 2);
        self.queue.at(self.now + pause, Event::Upgrade);
        let Some(leader) = self.leader().map(|it| it.raft()) else { return Ok(()) };
        let is_finalized = self.checker.cluster_version() == CLUSTER_VERSION_MAX;
        // Spares come last, so that leaders have to refuse them.
        let old = self.nodes.iter().filter(|node| {
            node.cluster_version_max < CLUSTER_VERSION_MAX
                && (is_finalized || leader.configuration().members.contains_key(&node.id))
        });
        let (leader, old) = (leader.id(), Vec::from_iter(old.map(|node| node.id)));
        if !old.is_empty() && self.operator.random.chance(600_000) {
            let node = self.operator.random.pick(&old);
            self.execute(Command::Crash(node))?;
            self.execute(Command::Restart(node))
        } else if is_finalized {
            Ok(())
        } else {
            let ticket = self.operator_ticket();
            self.submit(leader, ticket, Request::Finalize { version: CLUSTER_VERSION_MAX })?;
            // A new member must also support a version that is not committed yet.
            if self.targeted_faults().change_interval.is_some() {
                self.change_members()
            } else {
                Ok(())
            }
        }
    }
}
