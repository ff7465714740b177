//! A rolling upgrade during the faults. Nodes start with a build for the previous cluster version,
//! and get the current one when they restart. The operator tries to finalize early and often.

use crate::checker::Check;
use crate::cluster::Cluster;
use crate::faults::Command;
use crate::phases::operator::Operator;
use crate::queue::Event;
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use raft_kv_protocol::request::Request;
use std::time::Duration;

/// Restarts a node that has the old build, or asks the leader to finalize.
pub(crate) fn continue_upgrade(cluster: &mut Cluster, operator: &mut Operator) -> Check {
    if cluster.is_recovering {
        return Ok(());
    }
    let timeout = cluster.options.timing.election_timeout_max;
    let pause = operator.random.duration(Duration::from_millis(1), timeout * 2);
    cluster.queue.at(cluster.now + pause, Event::Upgrade);
    let Some(leader) = cluster.leader().map(|it| it.raft()) else { return Ok(()) };
    let is_finalized = cluster.checker.cluster_version() == CLUSTER_VERSION_MAX;
    // Spares come last, so that leaders have to refuse them.
    let old = cluster.nodes.iter().filter(|node| {
        node.cluster_version_max < CLUSTER_VERSION_MAX
            && (is_finalized || leader.configuration().members.contains_key(&node.id))
    });
    let (leader, old) = (leader.id(), Vec::from_iter(old.map(|node| node.id)));
    if !old.is_empty() && operator.random.chance(600_000) {
        let node = operator.random.pick(&old);
        cluster.execute(Command::Crash(node))?;
        cluster.execute(Command::Restart(node))
    } else if is_finalized {
        Ok(())
    } else {
        let ticket = operator.ticket(cluster);
        cluster.submit(leader, ticket, Request::Finalize { version: CLUSTER_VERSION_MAX })?;
        // A new member must also support a version that is not committed yet.
        if cluster.targeted_faults().change_interval.is_some() {
            operator.change_members(cluster)
        } else {
            Ok(())
        }
    }
}
