//! A cluster in trouble, drawn from a seed: the simulator's own plan of faults, at the pace of a
//! playground, and a client that writes all the while, or writes and reads. What comes out is a
//! session like any other.

use crate::simulation::search::Wanted;
use crate::simulation::session::{Cluster, Session};
use raft_core::id::NodeId;
use raft_core::time::Instant;
use raft_sim::options::{Fault, FaultOptions, PLAYGROUND_NODES_MAX, TargetedFaults};
use raft_sim::replay::Replay;
use raft_sim::{Command, Options};
use std::time::Duration;

/// How long a run lasts at most: some ten elections, and what a visitor waits for.
pub const LASTING: Instant = Instant(60_000_000);

/// How often the client asks: as soon as it has its answer, if all is well.
const ASK_INTERVAL: Duration = Duration::from_millis(400);

/// When every node takes a snapshot: late enough that the log is longer than what is kept of it,
/// early enough that someone may need what is gone.
const SNAPSHOT_AT: Instant = Instant(35_000_000);

/// The pace of the reader's node's clock, in millionths: cut off, it leads on for longer than an
/// election takes.
const SLOW_PPM: u32 = 250_000;

/// The session of a cluster that troubles of all kinds befall.
///
/// Some mistakes show only if the client reads, or the members change. Where a check is to fail,
/// the seed's last bits say whether they do: what is left out of a run leaves more room for the
/// rest (Groce et al., “Swarm Testing”, 2012). Nothing else that is wanted needs either, and its
/// run is plainer without them.
pub fn in_trouble(seed: u64, nodes: u64, wanted: &Wanted) -> Session {
    let [reads, changes] = [1, 2].map(|bit| wanted.is_failure() && seed & bit != 0);
    let spares = u64::from(changes && nodes < PLAYGROUND_NODES_MAX);
    let faults = Some(faults(changes));
    let mut replay =
        Replay::from_options(Options { spares, faults, ..Options::playground(seed, nodes) });
    let commands = &mut replay.commands;
    commands.retain(|(at, command)| *at < LASTING && !matches!(command, Command::EndFaults));
    let mut add = |at, command| commands.push((at, command));
    if spares > 0 {
        add(Instant(0), Command::Restart(NodeId(nodes + 1)));
    }
    if reads {
        // A first leader that, once it is cut off, leads on beside its successor, and is still
        // asked.
        let node = NodeId(1);
        add(Instant(0), Command::SetClock { node, rate_ppm: SLOW_PPM });
        add(Instant(0), Command::FireTimer(node));
        add(Instant(0), Command::PreferNode(Some(node)));
    }
    let turns = (1_u32..).map(|number| (Instant(0) + ASK_INTERVAL * number, number));
    for (at, number) in turns.take_while(|(at, _)| *at < LASTING) {
        let key = "x".into();
        if reads && number % 2 == 0 {
            add(at, Command::Read { key });
        } else {
            add(at, Command::Write { key, value: number.to_string().into() });
        }
    }
    (1..=nodes).for_each(|node| add(SNAPSHOT_AT, Command::Snapshot(NodeId(node))));
    replay.sort();
    Session { commands: replay.commands, ..Session::new(seed, Cluster::Playground(nodes)) }
}

/// Troubles that can be seen on the stage and told in a link.
fn faults(changes: bool) -> FaultOptions {
    let weights = Fault::ALL.map(|fault| match fault {
        Fault::Crash | Fault::CrashLeader | Fault::Split | Fault::IsolateLeader => 3,
        Fault::Cut | Fault::Loss | Fault::PauseLeader | Fault::Transfer => 2,
        Fault::CrashAll | Fault::DeafenLeader | Fault::Pause | Fault::SlowDisk | Fault::Wipe => 1,
        Fault::Members if changes => 8,
        _ => 0,
    });
    FaultOptions {
        phase_duration: LASTING - Instant(0),
        recovery_timeout: Duration::ZERO,
        interval_max: Duration::from_secs(5),
        burst_ppm: 200_000,
        duration_max: Duration::from_secs(12),
        weights,
        abandon_ppm: 0,
        allow_quorum_loss: false,
        targeted: TargetedFaults::default(),
    }
}
