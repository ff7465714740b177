//! etcd's `--force-new-cluster`: a survivor of a lost quorum becomes a cluster of its own.
//!
//! The node exports its own directory and restores the result in its place. The new cluster has
//! another ID, and [fences](raft_kv_replica::lifecycle::Fence) the old members if they return. The
//! revision is raised, because they may have had later ones. A directory that has both another name
//! and another address is a copy instead, and stops nobody.
//!
//! The flag acts only at the first start that has it. If it stays in a unit file, it would
//! otherwise split the cluster at the first restart after other members have been added.

use super::discovery::JOIN_TIMEOUT;
use super::standby::Standby;
use crate::options::NodeOptions;
use futures_util::future::join_all;
use raft_kv_backup::{Checksum, numbered_members};
use raft_kv_client::ConnectOptions;
use raft_kv_consensus::Configuration;
use raft_kv_disk::error::NodeError;
use raft_kv_disk::identity::{Identity, random};
use raft_kv_disk::markers::Marker;
use raft_kv_disk::startup::labels::Labels;
use raft_kv_disk::startup::recovery::{self, Content};
use raft_kv_disk::transfer::{export, import, replace};
use raft_kv_log::space::LOG_BYTES;
use raft_kv_protocol::announcement::Intent;
use raft_kv_protocol::api::Bump;
use raft_kv_protocol::id::{Index, NodeId};
use std::path::PathBuf;
use tracing::warn;

/// Makes the node of `options` the only member of a new cluster, unless there is no need to.
///
/// # Errors
/// The directory cannot be read or replaced.
pub(super) async fn new_cluster(
    options: &NodeOptions,
    is_address_given: bool,
    connect: &ConnectOptions,
    standby: &mut Standby<'_>,
) -> Result<(), NodeError> {
    let (dir, marker) = (&options.data_dir, Marker::Forced.of(&options.data_dir));
    let inspected = recovery::inspect(dir)?;
    let Content::Intact(recovered) = &inspected.content else { return Ok(()) };
    let (identity, Some(configuration)) = (&recovered.identity, recovered.configuration()) else {
        return Ok(());
    };
    // With another name or token, the directory is a copy, which leaves its cluster as it is.
    let labels = Labels::new(&options.profile.name, options.cluster_token.as_deref());
    let is_copy = labels.check(dir, &inspected).is_err();
    // A mistyped name must not split a running cluster, so a copy also needs an address of its own.
    let stored = configuration.members.get(&identity.node);
    let has_moved = is_address_given && stored.is_none_or(|it| it.address != options.address);
    let intent = if is_copy && has_moved { Intent::Copy } else { Intent::Replacement };
    if !is_copy && configuration.members.keys().eq([&identity.node]) {
        return Ok(());
    } else if marker.exists()? || identity.starts == 0 {
        warn!(
            "ignoring --force-new-cluster, because the previous start had it too, or the data has \
             just been restored; remove the flag, or, to drop the other members, start once \
             without it and then with it"
        );
        return Ok(());
    } else if intent == Intent::Replacement
        && others_have_quorum(identity, configuration, connect).await
    {
        // A refusal would leave the flag armed for the next time that all members restart.
        warn!(
            "ignoring --force-new-cluster, because the other members still have a quorum, and it \
             would split the cluster; remove the flag"
        );
        return Ok(());
    }
    let stored = stored.filter(|_| !is_address_given);
    let addresses = [stored.map_or(&options.address, |member| &member.address).clone()];
    drop(inspected);

    let progress = standby.begin("forcing a new cluster")?;
    let (_, backup) = export::read(dir, false, &progress)?;
    let revision = backup.snapshot.store.revision();
    // No other node has to arrive at the same cluster ID.
    let mut seed = Checksum([0; _]);
    seed.0[..8].copy_from_slice(&random()?.to_le_bytes());
    let restored = backup
        .restore(
            seed,
            &numbered_members(&addresses),
            options.cluster_id(&addresses),
            Bump::default(),
            intent,
        )
        .ok_or_else(|| NodeError::other("the revision is too high to be raised".to_owned()))?;
    let cluster = restored.id;
    let check_log = |wal_dir: &PathBuf| import::check_space(wal_dir, LOG_BYTES);
    options.wal_dir.iter().try_for_each(check_log).map_err(NodeError::other)?;
    let aside = replace::replace(dir, restored, NodeId(1), &progress)?;
    warn!(
        "--force-new-cluster: this member is now the only one of cluster {cluster}, with its data \
         of revision {revision}; writes that had not reached it are lost, and the old files are in \
         {}; remove the flag, and add the other members with empty data directories",
        aside.unwrap_or_default().display()
    );
    Ok(())
}

/// Whether the other members can go on without this one.
async fn others_have_quorum(
    &Identity { cluster, node: own, .. }: &Identity,
    configuration: &Configuration,
    connect: &ConnectOptions,
) -> bool {
    let others = configuration.members.values().filter(|member| member.id != own);
    let responses = others.map(|it| raft_kv_client::status(&it.address, connect, JOIN_TIMEOUT));
    let mut alive: Vec<_> = join_all(responses).await.into_iter().flatten().collect();
    alive.retain(|(welcome, status)| welcome.cluster == cluster && status.last_index > Index(0));
    alive.retain(|(_, status)| status.hold().is_none_or(|hold| !hold.stops()));
    let has_leader = alive.iter().any(|(_, it)| it.leader.is_some_and(|leader| leader != own));
    has_leader || configuration.has_quorum(|id| alive.iter().any(|(_, it)| it.node == id))
}
