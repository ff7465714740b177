//! Makes a new cluster of the nodes that have survived the loss of a quorum.

use crate::lifecycle::directory::{Directory, Record};
use raft_kv_consensus::{Configuration, Goal, Member, SnapshotMeta};
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::announcement::{Intent, Succession};
use raft_kv_protocol::api::Bump;
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId};
use raft_kv_protocol::recovery::OtherCluster;

/// The first state and the succession of a cluster with these `members`, which replaces `cluster`.
/// `state` is that of `node` with its whole log applied, and `earlier` the succession of `cluster`.
///
/// Only `node` is a voter at first, so the new cluster begins with one atomic change of one data
/// directory. It promotes the others as they catch up. The revision jumps, because the lost nodes
/// may have had later ones. Returns `None` if it is too high for that.
pub fn survive(
    state: Snapshot,
    (cluster, earlier): (ClusterId, Option<Succession>),
    node: NodeId,
    members: &[Member],
) -> Option<(Snapshot, Succession)> {
    let Snapshot { meta: old, store } = state;
    let source = old.configuration.cluster_incarnation;
    let (store, succession) = match earlier {
        // A restore that has never formed has no history of its own, and keeps its intent.
        Some(earlier) if source == Incarnation::UNKNOWN => (store, earlier),
        _ => {
            let addresses = old.configuration.members.values().map(|member| member.address.clone());
            let succession = Succession {
                intent: Intent::Replacement,
                source,
                source_cluster: cluster,
                source_addresses: addresses.collect(),
            };
            (store.restored_with(Bump::default(), source)?, succession)
        }
    };
    let unadmitted = members.iter().map(|member| Member::new(member.id, &member.address));
    let mut configuration = Configuration::initial(&Vec::from_iter(unadmitted));
    assert!(configuration.voters.contains(&node), "the node is among the members");
    for other in configuration.voters.extract_if(.., |voter| *voter != node) {
        configuration.learners.insert(other, Goal::Vote);
    }
    // The ID of a lost node stays free for that node.
    configuration.highest_id = configuration.highest_id.max(old.configuration.highest_id);
    let meta = SnapshotMeta { last: old.last, time: store.last_command_time(), configuration };
    Some((Snapshot { meta, store }, succession))
}

/// The record with which the node of `directory` begins the new cluster. It goes on fencing all
/// that its old one has fenced.
pub(super) fn successor_record(Directory { succession, record, .. }: &Directory) -> Record {
    let mut superseded = Vec::from_iter(record.fenced().cloned());
    if let Some(earlier) = succession.as_ref().filter(|earlier| earlier.replaces(earlier.source)) {
        superseded.push(OtherCluster {
            cluster: earlier.source_cluster,
            incarnation: earlier.source,
            addresses: earlier.source_addresses.clone(),
            ..OtherCluster::default()
        });
    }
    // The node that was chosen before may have begun its cluster, and then gone down.
    let abandoned = record.follows.map(|successor| successor.cluster);
    superseded.extend(abandoned.map(|cluster| OtherCluster { cluster, ..OtherCluster::default() }));
    superseded.drain(..superseded.len().saturating_sub(Record::CLUSTERS_MAX));
    Record { superseded, ..Record::default() }
}
