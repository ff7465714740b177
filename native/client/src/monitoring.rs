//! Asks one node about itself, without retries. None of this needs a quorum.

use crate::connection::Connection;
use crate::download::Download;
use crate::error::{ClientError, unreachable};
use crate::options::ConnectOptions;
use futures_util::SinkExt as _;
use raft_kv_net::clock::wall_time;
use raft_kv_net::websocket::{self, Encoding, next_frame};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId};
use raft_kv_protocol::recovery::{Report, Step};
use raft_kv_protocol::request::{ClusterIdentity, Reply, Request, Status};
use raft_kv_protocol::telemetry::bundle::{ClockOffset, Diagnostics};
use raft_kv_protocol::telemetry::node_history::{Cursor, NodeHistory};
use raft_kv_protocol::telemetry::{ClientUsage, Load};
use raft_kv_protocol::wire::{Frame, RECOVERY_VERSION, RestoreRefusal, RestoreStep, Welcome};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// A connection to one particular node, for questions about that node.
///
/// Every method fails if the node refuses, or does not respond within [`Monitor::timeout`]. After
/// a method has failed or was cancelled, the connection may be closed.
#[derive(Debug)]
pub struct Monitor {
    /// The node's half of the handshake.
    pub welcome: Welcome,
    /// How long each question may take.
    pub timeout: Duration,
    address: String,
    /// `None` once a response has been missed, because the next would be mistaken for it.
    connection: Option<Connection>,
}

impl Monitor {
    /// Connects to the node at `address` or, through that node, to the member `relay_to`.
    ///
    /// # Errors
    /// A node refuses the connection, or it is not open within `timeout`.
    pub async fn open(
        address: &str,
        relay_to: Option<NodeId>,
        options: &ConnectOptions,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let deadline = Instant::now() + timeout;
        let mut connection =
            Connection::open(address, options, None, Encoding::Binary, deadline, timeout).await?;
        if let Some(to) = relay_to {
            let relayed = timeout_at(deadline, connection.relay(address, to)).await;
            connection = relayed.map_err(|_| unreachable(address, "timed out"))??;
        }
        let (welcome, address) = (connection.welcome.clone(), address.to_owned());
        Ok(Self { welcome, timeout, address, connection: Some(connection) })
    }

    /// Fetches the node's status.
    pub async fn status(&mut self) -> Result<Status, ClientError> {
        self.call(Request::Status).await
    }

    /// Sends a request once, and returns the type of reply that it yields.
    pub async fn call<T: TryFrom<Reply, Error = Error>>(
        &mut self,
        request: impl Into<Request>,
    ) -> Result<T, ClientError> {
        match self.ask(&Frame::Request { id: 0, request: request.into() }).await? {
            Frame::Response { response, .. } => Ok(response?.try_into()?),
            _ => Err(self.unexpected()),
        }
    }

    /// Fetches the node's settings and measurements, and compares its clock with ours.
    pub async fn diagnostics(&mut self) -> Result<(Diagnostics, ClockOffset), ClientError> {
        let sent_at = wall_time();
        let Frame::Diagnostics(diagnostics) = self.ask(&Frame::GetDiagnostics).await? else {
            return Err(self.unexpected());
        };
        let clock = ClockOffset::measure(diagnostics.now, sent_at..wall_time());
        Ok((*diagnostics, clock))
    }

    /// Fetches all of the node's history, or what has changed `since` an earlier response.
    pub async fn history(&mut self, since: Option<Cursor>) -> Result<NodeHistory, ClientError> {
        match self.ask(&Frame::GetHistory { since }).await? {
            Frame::History(history) => Ok(*history),
            _ => Err(self.unexpected()),
        }
    }

    /// Fetches the node's metrics, in Prometheus's text format.
    pub async fn metrics(&mut self) -> Result<String, ClientError> {
        match self.ask(&Frame::GetMetrics).await? {
            Frame::Metrics(metrics) => Ok(metrics),
            _ => Err(self.unexpected()),
        }
    }

    /// Fetches what the node's heaviest clients use. It needs the role `root`.
    pub async fn clients(&mut self) -> Result<Vec<ClientUsage>, ClientError> {
        match self.ask(&Frame::GetClients).await? {
            Frame::Clients(clients) => Ok(clients?),
            _ => Err(self.unexpected()),
        }
    }

    /// Fetches the node's load by client and by prefix. It needs the role `root`.
    pub async fn load(&mut self) -> Result<Load, ClientError> {
        match self.ask(&Frame::GetLoad).await? {
            Frame::Load(load) => Ok(load?),
            _ => Err(self.unexpected()),
        }
    }

    /// Fetches the paths of the old copies of the node's data, unless its release cannot tell.
    pub async fn old_copies(&mut self) -> Result<Option<Vec<String>>, ClientError> {
        if self.welcome.version < RECOVERY_VERSION {
            return Ok(None);
        }
        match self.ask(&Frame::GetOldCopies).await? {
            Frame::OldCopies(paths) => Ok(Some(paths?)),
            _ => Err(self.unexpected()),
        }
    }

    /// Has the node count this connection as a [console's](Frame::Console).
    pub async fn mark_as_console(&mut self) -> Result<(), ClientError> {
        let Some(Connection { socket, .. }) = &mut self.connection else { return Ok(()) };
        let sent = socket.send(websocket::encode(&Frame::Console, Encoding::Binary)).await;
        sent.map_err(|error| unreachable(&self.address, error.to_string()))
    }

    /// Permits the node to bootstrap a cluster once, if it is an empty initial member. It needs the
    /// client certificate of `root`. The node restarts, and may close the connection first.
    ///
    /// The inner error says why the node has declined, such as another member that is silent.
    pub async fn permit_bootstrap(
        &mut self,
        ignores_archive: bool,
    ) -> Result<Result<(), String>, ClientError> {
        let frame =
            if ignores_archive { Frame::PermitEmptyBootstrap } else { Frame::PermitBootstrap };
        match self.ask(&frame).await? {
            Frame::BootstrapPermitted(result) => Ok(result),
            _ => Err(self.unexpected()),
        }
    }

    /// Takes a step of a restore at an empty node. The inner error says why the node has declined.
    pub async fn restore(
        &mut self,
        step: RestoreStep,
    ) -> Result<Result<(), RestoreRefusal>, ClientError> {
        match self.ask(&Frame::Restore(step)).await? {
            Frame::RestoreAccepted(result) => Ok(result),
            _ => Err(self.unexpected()),
        }
    }

    /// Takes a [`Step`] other than a backup. The inner error says why the node has declined.
    pub async fn recover(&mut self, step: Step) -> Result<Result<Report, String>, ClientError> {
        if self.welcome.version < RECOVERY_VERSION {
            return Ok(Err("it runs a release from before raft-cli recover".to_owned()));
        }
        match self.ask(&Frame::Recover(Box::new(step))).await? {
            Frame::Recovery(result) => Ok(result.map(|report| *report)),
            _ => Err(self.unexpected()),
        }
    }

    /// Requests a backup of the node's own state, even if that is held. It needs the role `root`.
    pub async fn backup(mut self) -> Result<Download, ClientError> {
        let closed = || unreachable(&self.address, "connection closed");
        let connection = self.connection.take().ok_or_else(closed)?;
        let request = Frame::Recover(Box::new(Step::Backup));
        Download::start(connection, self.address, &request, self.timeout).await
    }

    /// Waits, and answers the node's pings meanwhile, so that it keeps the connection.
    pub async fn idle(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        if let Some(Connection { socket, .. }) = &mut self.connection
            && timeout_at(end, next_frame(socket)).await.is_ok()
        {
            self.connection = None;
        }
        sleep_until(end).await;
    }

    async fn ask(&mut self, frame: &Frame) -> Result<Frame, ClientError> {
        let failure = |reason| unreachable(&self.address, reason);
        let mut connection = self.connection.take().ok_or_else(|| failure("connection closed"))?;
        let response = connection.exchange(&self.address, frame, self.timeout).await?;
        self.connection = Some(connection);
        Ok(response)
    }

    fn unexpected(&self) -> ClientError {
        unreachable(&self.address, "unexpected response type")
    }
}

/// Fetches the handshake and the status of the node at `address`, without retries.
///
/// # Errors
/// If the node rejects the connection or does not respond within `timeout`.
pub async fn status(
    address: &str,
    options: &ConnectOptions,
    timeout: Duration,
) -> Result<(Welcome, Status), ClientError> {
    let deadline = Instant::now() + timeout;
    let mut connection =
        Connection::open(address, options, None, Encoding::Binary, deadline, timeout).await?;
    let status = timeout_at(deadline, connection.status(address)).await;
    Ok((connection.welcome, status.map_err(|_| unreachable(address, "timed out"))??))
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
    let options = ConnectOptions { login: None, ..options.clone() };
    Ok(Monitor::open(address, None, &options, timeout).await?.welcome)
}

/// Fetches the handshake and the cluster of the node at `address`. Only a node with the cluster ID
/// `own` gets the log-in, and is asked for the incarnation. That stays unknown if it does not tell.
///
/// # Errors
/// If the node rejects the connection or does not respond within `timeout`.
pub async fn identify(
    address: &str,
    own: ClusterId,
    options: &ConnectOptions,
    timeout: Duration,
) -> Result<(Welcome, ClusterIdentity), ClientError> {
    let welcome = welcome(address, options, timeout).await?;
    let mut cluster = ClusterIdentity { id: welcome.cluster, incarnation: Incarnation::UNKNOWN };
    if cluster.id == own
        && let Ok((_, status)) = status(address, options, timeout).await
    {
        cluster.incarnation = status.configuration.cluster_incarnation;
    }
    Ok((welcome, cluster))
}
