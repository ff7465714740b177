//! One node: everything in its place, in the order in which a start may still be refused. One task owns the replica, one thread
//! the files; the rest is sockets.
//!
//! In the order in which things pass through it: [`start`] settles who it is, [`listener`] accepts, [`http`] answers or hands a
//! connection on to [`peers`] or [`clients`], [`server`] is the loop around the core, [`disk`] makes its writes durable,
//! [`loading`] brings it its state, [`console`] says what happened. [`args`], [`datadir`], [`identity`] and [`names`] are what
//! it checks before.

pub mod bootstrap;
pub mod clock;
pub mod driver;
pub mod loader;
pub mod options;

use crate::api::hosts::Names;
use crate::api::observers::Watchers;
use crate::console::{Console, Transcript, last_word};
use crate::error::Refusal;
use crate::net::address::{host_and_port, is_loopback};
use crate::net::listener::{Budget, Port};
use crate::node::bootstrap::{Settled, random, settle};
use crate::node::clock::Clock;
use crate::node::driver::{Inbox, Server};
use crate::node::loader::Loading;
use crate::node::options::{Asked, Orders};
use crate::storage::datadir::Opened;
use crate::storage::identity::Identity;
use crate::storage::writer::{Disk, DiskState};
use crate::transport::registry::Seats;
use raft_core::config::{Config, Limits, Timing};
use raft_core::id::{Incarnation, NodeId, Start};
use raft_core::raft::membership::Member;
use raft_core::replica::Replica;
use raft_core::request::Request;
use raft_core::wal::{SEGMENT_BYTES, Wal};
use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread::JoinHandle;
use tokio::runtime::{self, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{SetOnce, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// What all connections of a node share.
#[derive(Debug)]
pub struct Node {
    /// Who the node is.
    pub identity: Identity,
    /// This process, among the starts of its directory.
    pub start: Start,
    /// Where it can be dialled.
    pub address: String,
    /// The names it is known by, and the pages it answers.
    pub names: Names,
    /// The way to its replica.
    pub inbox: Inbox,
    /// Which other nodes are connected to it.
    pub seats: Seats,
    /// How many connections it may have.
    pub budget: Budget,
    /// Where its lines are printed.
    pub console: Console,
    /// Who watches it.
    pub watchers: Watchers,
    /// The last entry that is known to be committed, though the log may not reach it: sessions begin there.
    pub known_commit: AtomicU64,
    /// Why the data directory cannot be relied on, if that turns out: another life has to begin.
    pub lost: SetOnce<String>,
}

/// How the life of a node ended in this process.
enum End {
    /// It was told to stop.
    Told,
    /// It was told so twice: whoever does that does not want to wait.
    ToldTwice,
    /// Its data directory cannot be relied on, and this is why: another life has to begin.
    Lost(String),
}

/// Runs `raft-kv` with the arguments of the process.
pub fn main() -> ExitCode {
    let result = match options::parse(std::env::args_os()) {
        Ok(Asked::Print(text)) => {
            // Whoever reads it may have closed the pipe.
            let _ = text.print();
            Ok(())
        }
        Ok(Asked::Node(orders)) => run(&orders),
        Err(refusal) => Err(refusal),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(refusal) => {
            last_word(format!("error: {refusal}"));
            ExitCode::from(refusal.exit)
        }
    }
}

/// Runs a node until it is told to stop. It has the port before it looks at the disk, and has checked
/// everything before it changes anything.
fn run(orders: &Orders) -> Result<(), Refusal> {
    let clock = Clock::start();
    let mut port = Port::take(&orders.bind)?;
    let console = Console::start().map_err(cannot_start)?;
    let mut begin_anew = None;
    loop {
        let runtime = new_runtime()?;
        let mut disk = None;
        let life = live(orders, &mut port, clock, &console, begin_anew.as_deref(), &mut disk);
        let ended = runtime.block_on(life);
        // That drops the server and with it the queue to the disk, which is then emptied; and waits for no name that is
        // still being looked up.
        runtime.shutdown_background();
        let is_told =
            matches!(ended, Ok(End::ToldTwice)) || disk.is_some_and(is_told_to_stop_before_end_of);
        console.flush();
        match ended? {
            End::Lost(why) if !is_told => begin_anew = Some(why),
            _ => return Ok(()),
        }
    }
}

/// One life of the node, from its start on. Leaves the disk thread in `disk`, to be waited for.
async fn live(
    orders: &Orders,
    port: &mut Port,
    clock: Clock,
    console: &Console,
    begin_anew: Option<&str>,
    disk: &mut Option<JoinHandle<()>>,
) -> Result<End, Refusal> {
    let mut signals = Signals::new().map_err(cannot_start)?;
    let settled = tokio::select! {
        () = signals.received() => return Ok(End::Told),
        settled = settle(orders, begin_anew) => settled?,
    };
    let Settled { mut opened, start, addresses, notice } = settled;
    let (inbox, arrivals) = Inbox::new();
    let node = Arc::new(Node {
        identity: opened.identity.clone(),
        start,
        address: orders.address.clone(),
        names: Names::of(&orders.address, &addresses),
        inbox,
        seats: Seats::default(),
        budget: Budget::default(),
        console: console.clone(),
        watchers: Watchers::default(),
        known_commit: AtomicU64::new(0),
        lost: SetOnce::new(),
    });
    let has_set_aside = opened.has_set_aside;
    let snapshot = opened.snapshot.take();
    let (replica, queue, state, thread) = restore(orders, opened, clock)?;
    *disk = Some(thread);
    let transcript = Transcript::begin(&node.identity, replica.raft().configuration());
    if begin_anew.is_none() {
        Transcript::greeting(node.identity.node, &addresses)
            .into_iter()
            .for_each(|line| console.say(line));
    }
    if let Some(notice) = notice {
        console.diagnostic(notice);
    }
    let (host, number) = host_and_port(&orders.bind);
    if begin_anew.is_none() && port.is_local() && !is_loopback(host) {
        console.diagnostic(format!(
            "{host} leads to this machine alone, as /etc/hosts may say; for other machines to reach this node, \
             add --bind 0.0.0.0:{number}"
        ));
    }
    let known = replica.raft().configuration().members.get(&node.identity.node);
    if let Some(known) = known.filter(|known| known.address != node.address) {
        console.diagnostic(format!(
            "when this node last heard, the cluster knew node {} at {}, not at {}, and clients are sent there; listen \
             there, or, if it was removed since, add it at the new address",
            known.id, known.address, node.address
        ));
    }
    let load = |snapshot| Loading::start(snapshot, node.inbox.clone(), console.clone());
    let loading = snapshot.map(load).transpose().map_err(cannot_start)?;
    port.serve(&node)?;
    // Whoever reads this may dial.
    console.say(transcript.waiting());
    let server = Server::new(&node, replica, clock, queue, transcript, has_set_aside, random()?);
    let server = server.awaiting(loading);
    // A task like all others: it gets its turn after those that read what has arrived.
    let server = tokio::spawn(server.run(arrivals, state));
    tokio::select! {
        () = signals.received() => {}
        why = node.lost.wait() => return Ok(End::Lost(why.clone())),
        // The thread that ended, or the assertion that failed, has said why.
        _ = server => return Err(Refusal::other("the node has stopped; see the lines above".to_owned())),
    }
    let depart = async {
        hand_over(&node).await;
        port.close(&node).await;
    };
    tokio::select! {
        () = depart => Ok(End::Told),
        () = signals.received() => Ok(End::ToldTwice),
    }
}

/// Waits until a node's disk thread has ended, which may have a large snapshot to store. A signal ends that, too:
/// what was promised is durable.
fn is_told_to_stop_before_end_of(disk: JoinHandle<()>) -> bool {
    let Ok(runtime) = new_runtime() else { return disk.join().is_err() };
    let is_told = runtime.block_on(async {
        let Ok(mut signals) = Signals::new() else { return false };
        tokio::select! {
            _ = spawn_blocking(|| disk.join()) => false,
            () = signals.received() => true,
        }
    });
    runtime.shutdown_background();
    is_told
}

/// A leader hands over before it goes, so that the others need not first miss it.
async fn hand_over(node: &Node) {
    let transfer = node.inbox.ask(Request::Transfer { to: None });
    let _ = timeout(Timing::default().election_timeout_max, transfer).await;
}

/// In how many different moments the nodes of a cluster take snapshots. Of five nodes, numbered as usual, two
/// share one; more turns would leave less time between two of them.
const SNAPSHOT_TURNS: u64 = 4;

/// The usual limits, but for when snapshots are taken. All nodes apply the same log, and with the same limits
/// all would take them in the same moment; so they take turns, all in the second half of the usual stretch: none
/// takes twice as many as another.
fn limits(node: NodeId) -> Limits {
    let Limits { snapshot_log_bytes: bytes, snapshot_log_entries: entries, .. } = Limits::default();
    let (turn, turns) = (node.0 % SNAPSHOT_TURNS, 2 * SNAPSHOT_TURNS);
    Limits {
        snapshot_log_bytes: bytes - bytes / turns as usize * turn as usize,
        snapshot_log_entries: entries - entries / turns * turn,
        ..Limits::default()
    }
}

/// The replica as the disk remembers it, and the thread that will write for it.
#[allow(clippy::type_complexity)]
fn restore(
    orders: &Orders,
    opened: Opened,
    clock: Clock,
) -> Result<(Replica, Disk, watch::Receiver<DiskState>, JoinHandle<()>), Refusal> {
    let Opened { dir, identity, durable, replayed, spares, .. } = opened;
    let Identity { node, incarnation, .. } = identity;
    let limits = limits(node);
    let wal = Wal::resume(identity.owner(), identity.salt, SEGMENT_BYTES, &replayed);
    let current = replayed.tail.segments.last().map(|(number, _)| *number);
    let (disk, state, thread) =
        crate::storage::writer::start(dir, wal, current, spares, limits.writes_max)
            .map_err(cannot_start)?;
    let founders = identity.founders().map(|(id, address)| Member {
        id,
        address: address.to_owned(),
        incarnation: Incarnation::UNKNOWN,
    });
    let timing = Timing { lease_drift_percent: orders.lease_drift_percent, ..Timing::default() };
    let config = Config {
        id: node,
        incarnation,
        members: founders.collect(),
        carries_once: true,
        seed: random()?,
        timing,
        limits,
    };
    let silent_since = config.timing.silent_since(durable.hard_state.term, clock.now());
    Ok((Replica::restore(config, durable, silent_since), disk, state, thread))
}

fn new_runtime() -> Result<Runtime, Refusal> {
    runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_start)
}

/// SIGINT and SIGTERM.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    async fn received(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

fn cannot_start(error: io::Error) -> Refusal {
    Refusal::other(format!("cannot start threads and timers ({error}); free some resources"))
}
