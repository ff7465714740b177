//! Asks one node about itself, without retries. None of this needs a quorum.

use crate::connection::Connection;
use crate::error::{ClientError, describe, unreachable};
use crate::options::ConnectOptions;
use futures_util::SinkExt as _;
use raft_core::request::{Request, Status};
use raft_core::telemetry::ClientUsage;
use raft_core::telemetry::bundle::{ClockOffset, Diagnostics};
use raft_core::telemetry::history::{Cursor, NodeHistory};
use raft_core::time::UnixTime;
use raft_core::wire::{Frame, Welcome};
use raft_net::clock::wall_time;
use raft_net::websocket::{self, Encoding, next_frame};
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Fetches the handshake and the status of the node at `address`, without retries.
///
/// # Errors
/// If the node rejects the connection or does not respond within `timeout`.
pub async fn status(
    address: &str,
    options: &ConnectOptions,
    timeout: Duration,
) -> Result<(Welcome, Status), ClientError> {
    match exchange(address, options, &Frame::Request { id: 0, request: Request::Status }, timeout)
        .await?
    {
        (Frame::Response { response, .. }, _, welcome) => Ok((welcome, response?.try_into()?)),
        _ => Err(unreachable(address, "unexpected response type")),
    }
}

/// Identifies the node at `address` by performing a handshake.
///
/// # Errors
/// If the node rejects the connection or does not respond within `timeout`.
pub async fn welcome(
    address: &str,
    options: &ConnectOptions,
    timeout: Duration,
) -> Result<Welcome, ClientError> {
    let deadline = Instant::now() + timeout;
    let options = ConnectOptions { login: None, ..options.clone() };
    Ok(Connection::open(address, &options, None, Encoding::Binary, deadline, timeout)
        .await?
        .welcome)
}

/// Fetches the settings and metrics of the node at `address`, and compares its clock with ours.
///
/// # Errors
/// If the node rejects the request or does not respond within `timeout`.
pub async fn diagnostics(
    address: &str,
    options: &ConnectOptions,
    timeout: Duration,
) -> Result<(Diagnostics, ClockOffset), ClientError> {
    let (Frame::Diagnostics(diagnostics), time, _) =
        exchange(address, options, &Frame::GetDiagnostics, timeout).await?
    else {
        return Err(unreachable(address, "unexpected response type"));
    };
    let error_us = time.end.0.saturating_sub(time.start.0) / 2;
    let ahead_us = diagnostics.now.0.wrapping_sub(time.start.0 + error_us).cast_signed();
    Ok((*diagnostics, ClockOffset { ahead_us, error_us }))
}

/// Fetches the history of the node at `address`: all of it, or what has changed `since` the cursor
/// of an earlier response.
///
/// # Errors
/// If the node rejects the request or does not respond within `timeout`.
pub async fn node_history(
    address: &str,
    options: &ConnectOptions,
    since: Option<Cursor>,
    timeout: Duration,
) -> Result<NodeHistory, ClientError> {
    match exchange(address, options, &Frame::GetHistory { since }, timeout).await? {
        (Frame::History(history), ..) => Ok(*history),
        _ => Err(unreachable(address, "unexpected response type")),
    }
}

/// Fetches what the heaviest clients of the node at `address` use. It needs the role `root`.
///
/// # Errors
/// If the node rejects the request or does not respond within `timeout`.
pub async fn clients(
    address: &str,
    options: &ConnectOptions,
    timeout: Duration,
) -> Result<Vec<ClientUsage>, ClientError> {
    match exchange(address, options, &Frame::GetClients, timeout).await? {
        (Frame::Clients(clients), ..) => Ok(clients),
        _ => Err(unreachable(address, "unexpected response type")),
    }
}

/// Sends `frame` on a new connection. Returns the response, the time from sending to receiving, and
/// the handshake.
async fn exchange(
    address: &str,
    options: &ConnectOptions,
    frame: &Frame,
    timeout: Duration,
) -> Result<(Frame, Range<UnixTime>, Welcome), ClientError> {
    let deadline = Instant::now() + timeout;
    let Connection { mut socket, welcome } =
        Connection::open(address, options, None, Encoding::Binary, deadline, timeout).await?;
    let sent_at = wall_time();
    let exchange = async {
        let sent = socket.send(websocket::encode(frame, Encoding::Binary)).await;
        sent.map_err(|error| error.to_string())?;
        next_frame(&mut socket).await.map_err(describe)
    };
    match timeout_at(deadline, exchange).await {
        Ok(Ok((Frame::Goodbye(error), _))) => Err(ClientError::Api(error)),
        Ok(Ok((response, _))) => Ok((response, sent_at..wall_time(), welcome)),
        Ok(Err(reason)) => Err(unreachable(address, reason)),
        Err(_) => Err(unreachable(address, "timed out")),
    }
}
