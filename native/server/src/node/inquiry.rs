//! Gathers the answers on which a node decides, before it has written anything.

use crate::node::discovery::KnownCluster;
use crate::options::NodeOptions;
use crate::settings::Tls;
use crate::transport::announce::exchange;
use crate::transport::handshake::introduction;
use crate::transport::probe::{PROBE_TIMEOUT, probe_peers};
use futures_util::future::join_all;
use raft_kv_disk::identity::Identity;
use raft_kv_protocol::id::StartId;
use raft_kv_protocol::wire::{Hello, VERSION};
use raft_kv_replica::lifecycle::{Answer, Start};
use std::io::ErrorKind;
use tokio::time::timeout;

/// Sends the hello of this process to the `known` members, and its announcement to all nodes
/// that may have a say. Those that are silent give no answer.
pub(super) async fn ask(
    options: &NodeOptions,
    tls: &Tls,
    (identity, id): (&Identity, StartId),
    start: &Start,
    known: &KnownCluster,
) -> Vec<Answer> {
    let peer = Some(introduction(identity, id, &options.address, options.cluster_version_max));
    let hello = Hello { version: VERSION, cluster: Some(identity.cluster), peer };
    let (own, mut addresses) = (&start.announcement(), start.addresses());
    addresses.extend(known.addresses.iter().chain(options.join_addresses()).cloned());
    addresses.remove(&options.address);
    let exchanges = addresses.iter().map(async |address| {
        let response = timeout(PROBE_TIMEOUT, exchange(address, tls, own)).await.ok()??;
        let announcement = Box::new(response.announcement);
        let called = Some(address.clone());
        response.is_from_peer.then_some(Answer::Announced { called, announcement })
    });
    let connect = tls.connect_options();
    let (probes, announcements) =
        tokio::join!(probe_peers(&hello, &known.members, &connect), join_all(exchanges));
    let refusals = probes.into_iter().filter_map(Result::err).map(Answer::Refused);
    refusals.chain(announcements.into_iter().flatten()).chain(missing_siblings(options)).collect()
}

/// The answers for initial members that would have their default data directory beside this
/// node's, and have none.
pub(super) fn missing_siblings(options: &NodeOptions) -> Vec<Answer> {
    if !options.has_default_data_dir || !options.is_local() {
        return Vec::new();
    }
    let is_missing = |(id, _): &(u64, &String)| {
        let found = NodeOptions::default_data_dir(*id).symlink_metadata();
        found.is_err_and(|error| error.kind() == ErrorKind::NotFound)
    };
    let missing = (1..).zip(options.initial_members()).filter(is_missing);
    missing.map(|(_, address)| Answer::NoDirectory(address.clone())).collect()
}
