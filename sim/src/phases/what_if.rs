//! What-if mode: a playground run with an injected bug continues past the first violation, until
//! the scripted client observes [`Harm`].

use crate::cluster::Cluster;
use crate::harm::Harm;
use crate::linearizability::Operation;
use crate::node::Node;
use crate::workload::Workload;
use raft_kv_consensus::Raft;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Replica;
use std::collections::BTreeMap;

/// The state of what-if mode.
#[derive(Clone, Debug, Default)]
pub(crate) struct WhatIf {
    /// The last acknowledged write to each key, with its log index.
    acknowledged: BTreeMap<Bytes, (Operation, Index)>,
}

impl WhatIf {
    /// Ends the run unless the history `is_linearizable` after `response` completed `operation`.
    pub(crate) fn on_completed(
        &mut self,
        cluster: &mut Cluster,
        operation: &Operation,
        response: &Response,
        is_linearizable: bool,
    ) {
        if !is_linearizable {
            let leaders = cluster.nodes.iter().filter(|node| node.is_leader());
            let leaders = leaders.filter_map(Node::replica).map(Replica::raft);
            let term = leaders.clone().map(Raft::term).max();
            let latest = leaders.filter(|raft| Some(raft.term()) == term);
            let logs: Vec<_> = latest.map(Raft::log).collect();
            let acknowledged = self.acknowledged.get(&operation.key);
            let harm = Harm::of_response(operation, acknowledged, &logs);
            cluster.end_with_harm(harm);
        } else if let Ok(Reply::Txn(result)) = response
            && let Some(receipt) = result.receipt.filter(|_| result.succeeded)
        {
            self.acknowledged.insert(operation.key.clone(), (operation.clone(), receipt.index));
        }
    }
}

/// Reports a stall if a check has failed, and the client has waited a whole election timeout
/// longer for its current operation than the control cluster's client did.
pub(crate) fn stall(cluster: &Cluster, workload: &Workload, control: &Workload) -> Option<Harm> {
    if cluster.violation.is_none() || cluster.is_over {
        return None;
    }
    let position = workload.pending_operation(None)?.operation;
    let (pending, served) = (&workload.history()[position], control.history().get(position)?);
    let expected = Instant(served.returned?) - Instant(served.invoked);
    let limit = expected + cluster.options.timing.election_timeout_max;
    let is_same = (&served.key, &served.call) == (&pending.key, &pending.call);
    (is_same && served.result.is_some() && cluster.now - Instant(pending.invoked) >= limit)
        .then(|| Harm::of_stall(pending, cluster.now, expected))
}
