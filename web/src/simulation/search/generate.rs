//! Generates a recipe from a seed: the simulator's fault plan at the pace of a playground, and a
//! client that sends requests throughout.

use crate::simulation::recipe::{Cluster, Recipe};
use crate::simulation::search::target::Target;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::options::{Fault, FaultOptions, PLAYGROUND_NODES_MAX, TargetedFaults};
use raft_kv_sim::scenario::Scenario;
use raft_kv_sim::{Command, Options};
use std::time::Duration;

/// The end of a generated recipe, which leaves time for about 10 elections.
pub(super) const RUN_END: Instant = Instant(60_000_000);

/// The time between client requests: about the latency of a healthy playground.
const REQUEST_INTERVAL: Duration = Duration::from_millis(400);

/// When every node takes a snapshot: late enough to compact the log, and early enough that a
/// follower may still need the compacted entries.
const SNAPSHOT_AT: Instant = Instant(35_000_000);

/// The clock rate of the node that serves reads, per million. When it is partitioned, it remains
/// leader for longer than the others need for an election.
const SLOW_CLOCK_PPM: u32 = 250_000;

/// Generates a recipe with random faults.
///
/// Some bugs show only with reads or membership changes. If the target is a failed check, the
/// seed's lowest bits enable each of these, because omitting one feature exercises the others more
/// (Groce et al., “Swarm Testing”, 2012). The other targets need neither.
pub fn random_recipe(seed: u64, nodes: u64, target: &Target) -> Recipe {
    let [has_reads, changes_members] = [1, 2].map(|bit| target.is_violation() && seed & bit != 0);
    let spares = u64::from(changes_members && nodes < PLAYGROUND_NODES_MAX);
    let faults = Some(fault_options(changes_members));
    let mut scenario =
        Scenario::from_options(Options { spares, faults, ..Options::playground(seed, nodes) });
    let commands = &mut scenario.commands;
    commands.retain(|(at, command)| *at < RUN_END && !matches!(command, Command::EndFaults));
    let mut add = |at, command| commands.push((at, command));
    if spares > 0 {
        add(Instant(0), Command::Restart(NodeId(nodes + 1)));
    }
    if has_reads {
        // Provoke stale reads: node 1 becomes the first leader, is slow to notice a partition, and
        // keeps receiving the client's requests.
        let node = NodeId(1);
        add(Instant(0), Command::SetClock { node, rate_ppm: SLOW_CLOCK_PPM });
        add(Instant(0), Command::FireTimer(node));
        add(Instant(0), Command::PreferNode(Some(node)));
    }
    let requests = (1_u32..).map(|number| (Instant(0) + REQUEST_INTERVAL * number, number));
    for (at, number) in requests.take_while(|(at, _)| *at < RUN_END) {
        let key = "x".into();
        if has_reads && number % 2 == 0 {
            add(at, Command::Read { key });
        } else {
            add(at, Command::Write { key, value: number.to_string().into() });
        }
    }
    (1..=nodes).for_each(|node| add(SNAPSHOT_AT, Command::Snapshot(NodeId(node))));
    scenario.sort();
    Recipe { commands: scenario.commands, ..Recipe::new(seed, Cluster::Playground(nodes)) }
}

/// The faults that the stage can show and a link can encode.
fn fault_options(changes_members: bool) -> FaultOptions {
    let weights = Fault::ALL.map(|fault| match fault {
        Fault::Crash | Fault::CrashLeader | Fault::Split | Fault::IsolateLeader => 3,
        Fault::Cut | Fault::Loss | Fault::PauseLeader | Fault::Transfer => 2,
        Fault::CrashAll | Fault::DeafenLeader | Fault::Pause | Fault::SlowDisk | Fault::Wipe => 1,
        Fault::Members if changes_members => 8,
        _ => 0,
    });
    FaultOptions {
        sickness: None,
        phase_duration: RUN_END - Instant(0),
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
