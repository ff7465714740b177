//! `raft-cli watch`: what happens in the nodes, while it happens, and why.

use super::Stop;
use super::output::{Output, print};
use crate::client::{Connection, Failure};
use crate::net::websocket::{self, Fault, Form, next_frame};
use futures_util::SinkExt;
use raft_core::id::NodeId;
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::event::{Event, RoleName};
use raft_core::request::Status;
use raft_core::telemetry::StatusReport;
use raft_core::time;
use raft_core::wire::Frame;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli watch
  raft-cli watch --all                commits, too
  raft-cli --json watch | jq '.status.term // empty'
It goes on until Ctrl-C, and watches members that are added meanwhile, too. A line is the time
since the start, the node, and what happened there, with the section of the Raft paper or thesis
that has the rule. With --json, \"at\" is that time in microseconds; while no node is heard from,
lines have nothing else. Keys and values are never shown. The page opens such a file of up
to 16 MiB, some minutes of a busy cluster; of a longer one, take the end with tail.";

/// How long a node may take to accept a watcher.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// For how many seconds a node may say nothing: it shows something four times a second at least, or is paused, or cut off.
const SILENT_SECONDS_MAX: u32 = 3;

/// The longest time between two lines of JSON. Who reads them takes half a second without one for a stop of ours.
const LINE_INTERVAL_MAX: Duration = Duration::from_millis(350);

/// How long to wait before a node is dialled again.
const DIAL_INTERVAL: Duration = Duration::from_millis(200);

/// The most addresses that are learnt from nodes: those of four full clusters.
const ADDRESSES_MAX: usize = 64;

/// Something about the node at an address.
enum News {
    Seen(Box<StatusReport>),
    /// It does not answer any more, or not yet.
    Gone(Failure),
}

pub(super) async fn run(addresses: &[String], all: bool, output: &Output) -> Result<(), Stop> {
    let start = Instant::now();
    let (tell, mut news) = mpsc::channel(64);
    for address in addresses {
        tokio::spawn(keep_watching(address.clone(), tell.clone()));
    }
    let mut members = Members::default();
    let mut known: BTreeMap<String, Known> = BTreeMap::new();
    let mut written = start;
    loop {
        let (address, news) = tokio::select! {
            biased;
            () = sleep_until(written + LINE_INTERVAL_MAX), if output.json => {
                written = Instant::now();
                output.json(&json!({ "at": time::micros(written - start) }))?;
                continue;
            }
            Some(news) = news.recv() => news,
        };
        if let News::Seen(sighting) = &news {
            for new in members.added(&sighting.status).filter(|new| !addresses.contains(new)) {
                tokio::spawn(keep_watching(new, tell.clone()));
            }
        }
        let known = known.entry(address.clone()).or_default();
        match news {
            News::Seen(sighting) if output.json => {
                known.state.set(State::Answers);
                // Of a node that starts again nobody could tell later how long it was gone.
                written = Instant::now();
                let at = time::Instant(time::micros(written - start));
                output.json(&StatusReport { at, ..*sighting })?;
            }
            News::Seen(sighting) => {
                let node = sighting.status.node;
                let lines = known.lines(&sighting, all);
                say(start, &format!("node {node}"), &lines)?;
                known.node = Some(node);
            }
            News::Gone(failure) if known.state.set(State::Gone) => {
                let (code, words) = match failure {
                    Failure::Unreachable { reason, .. } => {
                        ("unreachable", format!("does not answer: {reason}"))
                    }
                    Failure::Refused(error) => (error.code(), format!("answers: {error}")),
                };
                if output.json {
                    output.error(code, &format!("{address} {words}"), 0);
                } else {
                    let name = known.node.map_or(address, |node| format!("node {node}"));
                    say(start, &name, &[words])?;
                }
            }
            News::Gone(_) => {}
        }
    }
}

/// The addresses of the members that were seen so far.
#[derive(Default)]
struct Members(BTreeSet<String>);

impl Members {
    /// Those that were added since watching began. Of those that were there the user has chosen.
    fn added(&mut self, status: &Status) -> impl Iterator<Item = String> {
        let is_first = self.0.is_empty();
        let all = status.configuration.members.values().map(|member| member.address.clone());
        all.filter(move |new| {
            self.0.len() < ADDRESSES_MAX && self.0.insert(new.clone()) && !is_first
        })
    }
}

/// What was said of a node.
#[derive(Default)]
struct Known {
    node: Option<NodeId>,
    state: State,
    disk: DiskHealth,
}

#[derive(Default, PartialEq, Eq)]
enum State {
    /// Nothing was said of it yet.
    #[default]
    New,
    Answers,
    Gone,
}

impl State {
    /// Whether that is new.
    fn set(&mut self, state: Self) -> bool {
        let is_new = *self != state;
        *self = state;
        is_new
    }
}

impl Known {
    /// What to say of a sighting.
    fn lines(&mut self, sighting: &StatusReport, all: bool) -> Vec<String> {
        let mut lines = Vec::new();
        if self.state.set(State::Answers) {
            lines.push(describe(&sighting.status));
        }
        if sighting.missed > 0 {
            lines.push(format!("({} moments were missed here)", sighting.missed));
        }
        // By the status and not by events, for who comes later.
        if std::mem::replace(&mut self.disk, sighting.status.disk) != self.disk {
            lines.push(self.disk.news().to_owned());
        }
        let is_shown = |event: &&Event| match event {
            Event::Committed { .. } => all,
            Event::DiskFull { .. } => false,
            _ => true,
        };
        lines.extend(sighting.events.iter().filter(is_shown).map(ToString::to_string));
        lines
    }
}

fn describe(status: &Status) -> String {
    let Status { role, term, leader, last_index, commit_index, .. } = status;
    let who = match (role, leader) {
        (RoleName::Leader, _) => format!("leads term {term}"),
        (_, Some(leader)) => format!("follows leader {leader} of term {term}"),
        (_, None) => format!("knows no leader in term {term}"),
    };
    format!("{who}; its log goes to entry {last_index}, {commit_index} of them committed")
}

fn say(start: Instant, who: &str, lines: &[String]) -> io::Result<()> {
    let seconds = start.elapsed().as_secs_f64();
    print(|out| lines.iter().try_for_each(|line| writeln!(out, "{seconds:9.3}  {who}  {line}")))
}

/// Watches the node at `address` for ever: it may come back.
async fn keep_watching(address: String, news: mpsc::Sender<(String, News)>) {
    loop {
        let failure = watch(&address, &news).await;
        if news.send((address.clone(), News::Gone(failure))).await.is_err() {
            return;
        }
        sleep(DIAL_INTERVAL).await;
    }
}

/// Watches until the connection ends, and says why it did.
async fn watch(address: &str, news: &mpsc::Sender<(String, News)>) -> Failure {
    let gone = |reason: String| Failure::Unreachable { address: address.to_owned(), reason };
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    let opened = Connection::open(address, None, Form::Binary, deadline, CONNECT_TIMEOUT).await;
    let mut socket = match opened {
        Ok(connection) => connection.socket,
        Err(failure) => return failure,
    };
    if let Err(error) = socket.send(websocket::encode(&Frame::Observe, Form::Binary)).await {
        return gone(error.to_string());
    }
    // Second by second: when we were held up ourselves, what the node said meanwhile has not been read yet.
    let mut silent_seconds = 0;
    while silent_seconds < SILENT_SECONDS_MAX {
        match timeout(Duration::from_secs(1), next_frame(&mut socket)).await {
            Ok(Ok((Frame::StatusReport(sighting), _))) => {
                silent_seconds = 0;
                // Who takes them ends with the process.
                let _ = news.send((address.to_owned(), News::Seen(sighting))).await;
            }
            Ok(Ok((Frame::Goodbye(error), _))) => return Failure::Refused(error),
            Ok(Ok(_)) => {}
            Ok(Err(Fault::Foul(error))) => return gone(error.to_string()),
            Ok(Err(Fault::Gone(reason))) => return gone(reason),
            Err(_) => silent_seconds += 1,
        }
    }
    gone("it is silent".to_owned())
}
