//! What a link must know about its node.

use crate::cluster::{MeasuredCluster, Programs, System};
use raft_kv_net::tls::Connector;
use std::path::PathBuf;
use tonic::transport::Channel;

/// A node, and a client's credentials for it.
pub(in crate::matrix) struct Target {
    pub(super) system: System,
    pub(super) programs: Programs,
    /// The cluster's directory.
    pub(super) dir: PathBuf,
    pub(super) address: String,
    pub(super) url: String,
    pub(super) http_address: String,
    pub(super) channel: Channel,
    pub(super) tls: Option<Connector>,
    /// A user and its token.
    pub(in crate::matrix) login: Option<(&'static str, String)>,
}

impl Target {
    pub(in crate::matrix) fn new(
        programs: &Programs,
        cluster: &MeasuredCluster,
        node: usize,
    ) -> Self {
        Self {
            system: cluster.system(),
            programs: programs.clone(),
            dir: cluster.dir().to_owned(),
            address: cluster.address(node).to_owned(),
            url: cluster.url(cluster.address(node)),
            http_address: cluster.http_address(node),
            channel: cluster.channel(node),
            tls: cluster.tls(),
            login: None,
        }
    }

    pub(super) fn token(&self) -> Option<&str> {
        self.login.as_ref().map(|(_, token)| token.as_str())
    }
}
