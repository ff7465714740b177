//! What a node does before it begins: it greets its peers, so that they can refuse it while nothing is
//! written yet. Another process with its id may be alive, its directory may be an older copy, or who
//! answers may be of another cluster.

use crate::net::websocket::Fault;
use crate::transport::dial::introduce;
use futures_util::future::join_all;
use raft_core::error::Error;
use raft_core::id::NodeId;
use raft_core::wire::{Frame, Hello, PeerId};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// How long peers have to answer. Those that are up need milliseconds, and a start must not wait for
/// those that are down.
pub const GREETING_TIMEOUT: Duration = Duration::from_secs(1);

/// Says `hello` to every peer at once, at all addresses of its name, and returns what each that answers has against it; `None`
/// is a welcome. A peer forgets who only looked in.
pub async fn greet(hello: &Hello, peers: &[(NodeId, String)]) -> Vec<Option<Error>> {
    let answers = peers.iter().map(|(to, address)| async move {
        let peer = hello.peer.clone().map(|peer| PeerId { to: *to, ..peer });
        let hello = Hello { peer, ..hello.clone() };
        let found = timeout(GREETING_TIMEOUT, lookup_host(address)).await;
        let found = found.into_iter().flatten().flatten();
        let greetings = found.map(|at| greet_at(at, address, hello.clone()));
        join_all(greetings.map(|greeting| timeout(GREETING_TIMEOUT, greeting))).await
    });
    join_all(answers).await.into_iter().flatten().filter_map(|answer| answer.ok()?).collect()
}

/// What is said there, if anything is.
async fn greet_at(at: SocketAddr, address: &str, hello: Hello) -> Option<Option<Error>> {
    let stream = TcpStream::connect(at).await.ok()?;
    match introduce(hello, address, stream).await {
        Ok((_, Frame::Goodbye(error))) | Err(Fault::Foul(error)) => Some(Some(error)),
        Ok(_) => Some(None),
        Err(Fault::Gone(_)) => None,
    }
}
