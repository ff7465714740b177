//! `raft-cli events`: observes nodes and prints their Raft events as they happen.

use super::error::CliError;
use super::output::{Output, print};
use futures_util::SinkExt;
use raft_kv_client::{ClientError, ConnectOptions, Connection};
use raft_kv_net::websocket::{self, ConnectionError, Encoding, next_frame};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::raft::{DiskHealth, Event, RoleName};
use raft_kv_protocol::request::Status;
use raft_kv_protocol::telemetry::StatusReport;
use raft_kv_protocol::time;
use raft_kv_protocol::wire::Frame;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli events
  raft-cli events --all              # include commits
  raft-cli --json events | jq '.status.term // empty'
Runs until Ctrl-C and also follows members that are added later. Each line shows the seconds since
the start, the node, the event, and the relevant section of the Raft paper or thesis. Keys and
values are never shown.
With --json, \"at\" is the time since the start in microseconds. While no node reports, lines
contain only \"at\". The web page can open this output as a recording of up to 16 MiB (a few
minutes of a busy cluster); shorten longer files with tail.";

/// Timeout for connecting and completing the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Seconds without a report until a node counts as unreachable. Nodes report at least 4 times per
/// second, so a silent node is paused or partitioned.
const SILENT_SECONDS_MAX: u32 = 3;

/// Maximum interval between JSON lines. The web page treats a gap of 500 ms in a recording as a
/// pause of the recorder rather than an outage of the cluster.
const LINE_INTERVAL_MAX: Duration = Duration::from_millis(350);

/// Delay before reconnecting to a node.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// Maximum number of addresses to learn from nodes: four times the largest cluster.
const ADDRESSES_MAX: usize = 64;

/// A message from the task that observes one address.
enum Update {
    Report(Box<StatusReport>),
    /// The connection was lost or could not be established.
    Disconnected(ClientError),
}

pub(super) async fn run(
    addresses: &[String],
    options: &ConnectOptions,
    all: bool,
    output: &Output,
) -> Result<(), CliError> {
    let start = Instant::now();
    let (sender, mut updates) = mpsc::channel(64);
    for address in addresses {
        tokio::spawn(observe_forever(address.clone(), options.clone(), sender.clone()));
    }
    let mut members = KnownMembers::default();
    let mut views: BTreeMap<String, NodeView> = BTreeMap::new();
    let mut last_line_at = start;
    loop {
        let (address, update) = tokio::select! {
            biased;
            () = sleep_until(last_line_at + LINE_INTERVAL_MAX), if output.json => {
                last_line_at = Instant::now();
                output.json(&json!({ "at": time::micros(last_line_at - start) }))?;
                continue;
            }
            Some(update) = updates.recv() => update,
        };
        if let Update::Report(report) = &update {
            let is_wanted = |new: &String| options.may_dial_members() && !addresses.contains(new);
            for new in members.added(&report.status).filter(is_wanted) {
                tokio::spawn(observe_forever(new, options.clone(), sender.clone()));
            }
        }
        let view = views.entry(address.clone()).or_default();
        match update {
            Update::Report(report) if output.json => {
                view.state.set(ConnectionState::Connected);
                // Use our clock: a node's clock restarts with the node, which would hide downtime.
                last_line_at = Instant::now();
                let at = time::Instant(time::micros(last_line_at - start));
                output.json(&StatusReport { at, ..*report })?;
            }
            Update::Report(report) => {
                let node = report.status.node;
                let lines = view.lines(&report, all);
                print_lines(start, &format!("node {node}"), &lines)?;
                view.node = Some(node);
            }
            // After a log-in has ended, the next connection logs in again.
            Update::Disconnected(ClientError::Api(Error::Auth { reason }))
                if options.login.is_none() || !reason.needs_login() =>
            {
                return Err(ClientError::Api(reason.into()).into());
            }
            Update::Disconnected(failure) if view.state.set(ConnectionState::Disconnected) => {
                let (code, message) = match failure {
                    ClientError::Unreachable { reason, .. } => {
                        ("unreachable", format!("unreachable: {reason}"))
                    }
                    error => (error.code(), format!("rejected the connection: {error}")),
                };
                if output.json {
                    let _ = output.error(code, &format!("{address} {message}"), 0);
                } else {
                    let name = view.node.map_or(address, |node| format!("node {node}"));
                    print_lines(start, &name, &[message])?;
                }
            }
            Update::Disconnected(_) => {}
        }
    }
}

/// The member addresses seen so far.
#[derive(Default)]
struct KnownMembers(BTreeSet<String>);

impl KnownMembers {
    /// Returns the addresses of newly added members. Members in the first status are skipped,
    /// because the user chose among those with `--cluster`.
    fn added(&mut self, status: &Status) -> impl Iterator<Item = String> {
        let is_first = self.0.is_empty();
        let all = status.configuration.client_addresses().map(|(_, address)| address.to_owned());
        all.filter(move |new| {
            self.0.len() < ADDRESSES_MAX && self.0.insert(new.clone()) && !is_first
        })
    }
}

/// The last printed state of a node, kept so that only changes are printed.
#[derive(Default)]
struct NodeView {
    node: Option<NodeId>,
    state: ConnectionState,
    disk: DiskHealth,
}

#[derive(Default, PartialEq, Eq)]
enum ConnectionState {
    /// Nothing has been printed for this node yet.
    #[default]
    Unknown,
    Connected,
    Disconnected,
}

impl ConnectionState {
    /// Sets the state and returns whether it changed.
    fn set(&mut self, state: Self) -> bool {
        let changed = *self != state;
        *self = state;
        changed
    }
}

impl NodeView {
    /// Returns the lines to print for a report, and updates the view.
    fn lines(&mut self, report: &StatusReport, all: bool) -> Vec<String> {
        let mut lines = Vec::new();
        if self.state.set(ConnectionState::Connected) {
            lines.push(describe(&report.status));
        }
        if report.missed > 0 {
            lines.push(format!("({} reports were dropped)", report.missed));
        }
        // Disk health comes from the status, since its event may predate our connection.
        if std::mem::replace(&mut self.disk, report.status.disk) != self.disk {
            lines.push(self.disk.describe_change().to_owned());
        }
        let is_shown = |event: &&Event| match event {
            Event::Committed { .. } => all,
            Event::DiskFull { .. } => false,
            _ => true,
        };
        lines.extend(report.events.iter().filter(is_shown).map(ToString::to_string));
        lines
    }
}

fn describe(status: &Status) -> String {
    let Status { role, term, leader, last_index, commit_index, .. } = status;
    let label = match (role, leader) {
        (RoleName::Leader, _) => format!("leader in term {term}"),
        (_, Some(leader)) => format!("follower of node {leader} in term {term}"),
        (_, None) => format!("no known leader in term {term}"),
    };
    format!("{label}; last index {last_index}, commit index {commit_index}")
}

fn print_lines(start: Instant, label: &str, lines: &[String]) -> io::Result<()> {
    let seconds = start.elapsed().as_secs_f64();
    print(|out| lines.iter().try_for_each(|line| writeln!(out, "{seconds:9.3}  {label}  {line}")))
}

/// Observes the node at `address`, reconnecting until the receiver is dropped.
async fn observe_forever(
    address: String,
    options: ConnectOptions,
    updates: mpsc::Sender<(String, Update)>,
) {
    loop {
        let failure = observe(&address, &options, &updates).await;
        if updates.send((address.clone(), Update::Disconnected(failure))).await.is_err() {
            return;
        }
        sleep(RECONNECT_DELAY).await;
    }
}

/// Forwards a node's reports until the connection fails, and returns the failure.
async fn observe(
    address: &str,
    options: &ConnectOptions,
    updates: &mpsc::Sender<(String, Update)>,
) -> ClientError {
    let unreachable =
        |reason: String| ClientError::Unreachable { address: address.to_owned(), reason };
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    let opened =
        Connection::open(address, options, None, Encoding::Binary, deadline, CONNECT_TIMEOUT).await;
    let mut socket = match opened {
        Ok(connection) => connection.socket,
        Err(failure) => return failure,
    };
    if let Err(error) = socket.send(websocket::encode(&Frame::Observe, Encoding::Binary)).await {
        return unreachable(error.to_string());
    }
    // Count one-second timeouts instead of using one long one. If this process was suspended, a
    // long timeout could expire while reports are waiting in the socket.
    let mut silent_seconds = 0;
    while silent_seconds < SILENT_SECONDS_MAX {
        match timeout(Duration::from_secs(1), next_frame(&mut socket)).await {
            Ok(Ok((Frame::StatusReport(report), _))) => {
                silent_seconds = 0;
                // The receiver is dropped only when the process exits.
                let _ = updates.send((address.to_owned(), Update::Report(report))).await;
            }
            Ok(Ok((Frame::Goodbye(error), _))) => return ClientError::Api(error),
            Ok(Ok(_)) => {}
            Ok(Err(ConnectionError::Protocol(error))) => return unreachable(error.to_string()),
            Ok(Err(ConnectionError::Closed(reason))) => return unreachable(reason),
            Err(_) => silent_seconds += 1,
        }
    }
    unreachable("timed out".to_owned())
}
