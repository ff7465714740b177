//! The startup probe: a node sends its hello to its peers before it writes anything to disk.
//!
//! A peer rejects the hello if another process with the same id is running, if the data directory
//! is a stale copy, or if the peer belongs to another cluster.

use crate::transport::dial::open_at;
use futures_util::SinkExt as _;
use futures_util::future::join_all;
use raft_kv_client::ConnectOptions;
use raft_kv_net::address::host_and_port;
use raft_kv_net::websocket::{self, ConnectionError, Encoding};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::wire::{Frame, Hello, PeerId};
use raft_kv_replica::link::Failure;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// How long a peer has to respond. Running peers need milliseconds, and startup must not wait
/// long for those that are down.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends `hello` concurrently to every resolved address of every peer.
///
/// Returns one item per response: `Ok` for a welcome, or the rejection. Unreachable addresses are
/// left out. A probe replaces no link.
pub(crate) async fn probe_peers(
    hello: &Hello,
    peers: &[(NodeId, String)],
    options: &ConnectOptions,
) -> Vec<Result<(), Error>> {
    let per_peer = peers.iter().map(|(to, address)| async move {
        let peer = hello.peer.clone().map(|peer| PeerId { to: *to, ..peer });
        let hello = Hello { peer, ..hello.clone() };
        let resolved = timeout(PROBE_TIMEOUT, lookup_host(address)).await;
        let resolved = resolved.into_iter().flatten().flatten();
        let probes = resolved.map(|target| probe(target, address, options, hello.clone()));
        join_all(probes.map(|probe| timeout(PROBE_TIMEOUT, probe))).await
    });
    join_all(per_peer).await.into_iter().flatten().filter_map(|response| response.ok()?).collect()
}

/// Probes one socket address. Returns `None` if there is no response.
async fn probe(
    target: SocketAddr,
    address: &str,
    options: &ConnectOptions,
    hello: Hello,
) -> Option<Result<(), Error>> {
    let mut socket = match open_at(target, address, options).await {
        Ok(socket) => socket,
        Err(Failure::Rejected(error)) => return Some(Err(error)),
        Err(Failure::Refused | Failure::Network(_)) => return None,
    };
    socket.send(websocket::encode(&Frame::Hello(hello), Encoding::Binary)).await.ok()?;
    match websocket::receive_hello_response(&mut socket).await {
        Ok(Frame::Goodbye(error)) | Err(ConnectionError::Protocol(error)) => Some(Err(error)),
        Ok(_) => Some(Ok(())),
        Err(ConnectionError::Closed(_)) => None,
    }
}

/// The first of `candidates` that leads to the same IP address and port as `address`.
pub(crate) async fn same_endpoint<'a>(
    address: &str,
    candidates: &'a [String],
) -> Option<&'a String> {
    let resolve = async |address: &str| match timeout(PROBE_TIMEOUT, lookup_host(address)).await {
        Ok(Ok(found)) => found.collect(),
        _ => Vec::new(),
    };
    let has_port = |it: &&String| host_and_port(it).1 == host_and_port(address).1;
    let candidates = candidates.iter().filter(has_port);
    let resolved = join_all(candidates.map(async |it| (it, resolve(it).await))).await;
    let own = if resolved.is_empty() { Vec::new() } else { resolve(address).await };
    resolved.into_iter().find(|(_, all)| all.iter().any(|it| own.contains(it))).map(|(it, _)| it)
}
