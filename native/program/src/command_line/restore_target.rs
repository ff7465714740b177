//! The flags of `raft-kv restore` that describe the new node: our own, or those of `etcdutl`.

use super::etcd::members::{DEFAULT_TOKEN, Members, PeerUrl};
use crate::error::ExitError;
use raft_kv_backup::{Backup, numbered_members};
use raft_kv_consensus::Member;
use raft_kv_net::address::Addresses;
use raft_kv_protocol::id::ClusterId;
use std::path::PathBuf;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct TargetArgs {
    /// This node's id: its 1-based position in --cluster
    #[arg(long, value_name = "N", required_unless_present = "initial_cluster")]
    id: Option<u64>,
    /// The members of the new cluster, the same list on every node
    #[arg(long, value_name = "HOST:PORT,...")]
    #[arg(required_unless_present_any = ["initial_cluster", "keep_members"])]
    cluster: Option<Addresses>,
    /// Give the new cluster the voters that the source had, with their ids and addresses, instead
    /// of those in --cluster. Each node then keeps its settings, even if members were replaced
    #[arg(long, conflicts_with = "initial_cluster")]
    keep_members: bool,
    /// Instead of --id and --cluster, for a node that runs with etcd's flags: the members
    #[arg(long, value_name = "NAME=URL,...", conflicts_with_all = ["id", "cluster"])]
    initial_cluster: Option<Members>,
    /// This node's name in --initial-cluster
    #[arg(long, default_value = "default")]
    name: String,
    /// This node's URL in --initial-cluster, as a check
    #[arg(long, value_name = "URL", conflicts_with = "cluster")]
    initial_advertise_peer_urls: Option<PeerUrl>,
    /// With --initial-cluster: the token, the same on every node
    #[arg(long, value_name = "TOKEN", conflicts_with = "cluster")]
    initial_cluster_token: Option<String>,
    /// The directory to create or fill, which must have no data [default: ./raft-data/node-N, or
    /// NAME.etcd]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// If the directory has data, move that to DIR/before-restore-TIME once the source has been
    /// read. Fails if the data has writes that the source lacks; see --discard-newer
    #[arg(long)]
    pub(super) replace: bool,
}

/// The node that a restore creates.
pub(super) struct Target {
    pub(super) id: u64,
    /// The addresses in the flags, ordered by id. Empty for a node that has joined later.
    pub(super) addresses: Vec<String>,
    token: Option<String>,
    pub(super) keeps_members: bool,
    pub(super) data_dir: PathBuf,
    pub(super) runs_as_etcd: bool,
}

impl TargetArgs {
    /// Checks that the node is one of the members.
    pub(super) fn resolve(self) -> Result<Target, ExitError> {
        let Self { name, initial_advertise_peer_urls: own_url, .. } = self;
        let (id, addresses, default_dir) = match (&self.initial_cluster, self.id, self.cluster) {
            (Some(members), ..) => {
                let own =
                    members.find(&name).filter(|(_, url)| own_url.is_none_or(|it| it == **url));
                let (id, _) = own.ok_or_else(|| {
                    ExitError::usage(format!(
                        "--initial-cluster does not list {name:?} with this node's URL; check \
                         --name and --initial-advertise-peer-urls"
                    ))
                })?;
                (id, members.addresses(), format!("{name}.etcd"))
            }
            (None, Some(id), cluster) => {
                (id, cluster.map(|list| list.0).unwrap_or_default(), format!("raft-data/node-{id}"))
            }
            (None, None, _) => unreachable!("clap requires --id"),
        };
        let nodes = addresses.len() as u64;
        if id == 0 || (id > nodes && !self.keep_members) {
            return Err(ExitError::usage(format!(
                "--id {id} is outside the list of {nodes} addresses; give a number from 1 to \
                 {nodes}, or, to empty a node that will join later, run raft-kv set-aside"
            )));
        }
        let data_dir = self.data_dir.unwrap_or_else(|| default_dir.into());
        raft_kv_server::data_dir::check_path("--data-dir", &data_dir)?;
        Ok(Target {
            id,
            addresses,
            token: self.initial_cluster_token.filter(|token| token != DEFAULT_TOKEN),
            keeps_members: self.keep_members,
            data_dir,
            runs_as_etcd: self.initial_cluster.is_some(),
        })
    }
}

impl Target {
    /// The members of the cluster that is restored from `backup`, and the ID from which that
    /// cluster's is derived.
    ///
    /// # Errors
    /// The source's members are wanted, but it has none that fit the node's settings, or this node
    /// is not a voter.
    pub(super) fn members(&self, backup: &Backup) -> Result<(Vec<Member>, ClusterId), ExitError> {
        let listed = ClusterId::with_token(&self.addresses, self.token.as_ref());
        if !self.keeps_members {
            return Ok((numbered_members(&self.addresses), listed));
        }
        let voters = backup.voters();
        let fits = self.addresses.is_empty() || listed.has_same_addresses(backup.cluster);
        if voters.is_empty() || !fits {
            return Err(ExitError::usage(
                "the source is in etcd's format, or from a cluster with other initial members than \
                 --cluster; leave out --keep-members, and give every node the same --cluster, with \
                 the new members"
                    .to_owned(),
            ));
        }
        if voters.iter().all(|voter| voter.id.0 != self.id) {
            let ids = Vec::from_iter(voters.iter().map(|voter| voter.id.to_string()));
            return Err(ExitError::usage(format!(
                "node {} was not among the source's voters ({}), so nothing was changed; check \
                 --id, or empty this node with raft-kv set-aside, and add it after the restore",
                self.id,
                ids.join(", ")
            )));
        }
        Ok((voters, backup.cluster))
    }

    /// A warning if the source's cluster has changed its members since it began with these.
    pub(super) fn membership_warning(&self, backup: &Backup) -> Option<String> {
        let (members, base) = self.members(backup).ok()?;
        let voters = backup.voters();
        let has_changed = base.has_same_addresses(backup.cluster) && voters != members;
        let addresses = voters.iter().map(|voter| voter.address.escape_debug().to_string());
        has_changed.then(|| {
            format!(
                "the source had the voters {}, and the new cluster has those of --cluster; to keep \
                 the former, restore every node with --keep-members",
                Vec::from_iter(addresses).join(",")
            )
        })
    }
}
