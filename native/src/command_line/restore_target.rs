//! The flags of `raft-kv restore` that describe the new node: our own, or those of `etcdutl`.

use super::etcd::members::{DEFAULT_TOKEN, Members, PeerUrl};
use crate::error::ExitError;
use raft_kv_net::address::Addresses;
use std::path::PathBuf;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct TargetArgs {
    /// This node's id: its 1-based position in --cluster
    #[arg(long, value_name = "N", required_unless_present = "initial_cluster")]
    id: Option<u64>,
    /// The members of the new cluster, the same list on every node
    #[arg(long, value_name = "HOST:PORT,...", required_unless_present = "initial_cluster")]
    cluster: Option<Addresses>,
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
    /// read. With an --id beyond --cluster, do only that, so that the node can be added again
    #[arg(long)]
    pub(super) replace: bool,
}

/// The node that a restore creates.
pub(super) struct Target {
    pub(super) id: u64,
    /// The members, ordered by id.
    pub(super) addresses: Vec<String>,
    pub(super) token: Option<String>,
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
            (None, Some(id), Some(cluster)) => (id, cluster.0, format!("raft-data/node-{id}")),
            (None, ..) => unreachable!("clap requires --id and --cluster"),
        };
        let nodes = addresses.len() as u64;
        if id == 0 || (id > nodes && !self.replace) {
            return Err(ExitError::usage(format!(
                "--id {id} is outside the list of {nodes} addresses; give a number from 1 to \
                 {nodes}"
            )));
        }
        Ok(Target {
            id,
            addresses,
            token: self.initial_cluster_token.filter(|token| token != DEFAULT_TOKEN),
            data_dir: self.data_dir.unwrap_or_else(|| default_dir.into()),
            runs_as_etcd: self.initial_cluster.is_some(),
        })
    }
}
