//! Connects a client to another member, so that one port is enough to watch a whole cluster.
//!
//! This node dials the member and logs in as its client. From then on it copies bytes. The member
//! checks every frame and permission, and a relay takes the same memory whatever passes through it.

use crate::api::Api;
use crate::transport::authenticate::known_members;
use raft_kv_client::{ClientError, ConnectOptions, Connection, Login};
use raft_kv_net::websocket::{self, Dialect, Socket};
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

/// A relay is charged this fraction of the budget. That also bounds the descriptors of all relays.
pub(super) const BUDGET_DIVISOR: usize = 128;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A relay ends if no byte passes in either direction for this long. The member pings every 15 s.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

const BUFFER_BYTES: usize = 8 << 10;

/// Opens a connection to member `to`, on which that member serves `caller` in `dialect`.
///
/// # Errors
/// [`ClientError::Unreachable`] if there is no such member or it does not respond, or its refusal.
pub(super) async fn open(
    api: &Api,
    caller: &Caller,
    to: NodeId,
    dialect: Dialect,
) -> Result<Connection, ClientError> {
    let unreachable = |reason: &str| ClientError::Unreachable {
        address: String::new(),
        reason: reason.to_owned(),
    };
    let members = known_members(&api.transport).await;
    let address = members.get(&to).ok_or_else(|| unreachable("no such member is known"))?;
    let options = as_caller(api, caller).await?;
    let (cluster, deadline) =
        (Some(api.settings.identity.cluster), Instant::now() + CONNECT_TIMEOUT);
    let connection =
        Connection::open(address, &options, cluster, dialect, deadline, CONNECT_TIMEOUT).await?;
    if connection.welcome.node != to {
        return Err(unreachable("another node has its address"));
    }
    // A relay to itself makes the member refuse all frames that cannot be relayed.
    let relayed = timeout_at(deadline, connection.relay(address, to)).await;
    relayed.map_err(|_| unreachable("timed out"))?
}

/// The options with which this node connects to another on behalf of `caller`.
///
/// # Errors
/// As [`Authenticator::token_for`](crate::api::auth::Authenticator::token_for).
pub(super) async fn as_caller(api: &Api, caller: &Caller) -> Result<ConnectOptions, Error> {
    // Without a log-in, the other node would take this node's certificate for the caller's.
    let login = Some(Login::with_token(api.auth.token_for(caller).await?));
    Ok(ConnectOptions { login, ..api.settings.tls.connect_options() })
}

/// Copies bytes in both directions, until either side closes or both fall silent.
pub(super) async fn join(client: &mut Socket, member: &mut Socket) {
    for socket in [&mut *client, &mut *member] {
        socket.get_mut().gate = None;
        // A connection with a limit yields to other tasks, even if it never reaches the limit.
        websocket::set_read_limit(socket, Some(u64::MAX / 2));
    }
    let (from_client, to_client) = split(client.get_mut());
    let (from_member, to_member) = split(member.get_mut());
    let moved = Notify::new();
    tokio::select! {
        _ = copy(from_client, to_member, &moved) => {}
        _ = copy(from_member, to_client, &moved) => {}
        () = async { while timeout(SILENCE_TIMEOUT, moved.notified()).await.is_ok() {} } => {}
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    moved: &Notify,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return Ok(());
        }
        to.write_all(&buffer[..count]).await?;
        to.flush().await?;
        moved.notify_one();
    }
}
