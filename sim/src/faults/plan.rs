//! Generates a run's fault schedule from its seed.

use crate::faults::{Command, CorruptionKind};
use crate::options::{Fault, Options};
use crate::random::{Purpose, Random};
use raft_kv_consensus::Goal;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum number of rounds in a restart storm.
const STORM_ROUNDS_MAX: u64 = 8;

/// Returns the run's commands, unsorted: each fault, the command that heals it, and `EndFaults`.
pub(crate) fn plan(options: &Options) -> Vec<(Instant, Command)> {
    let Some(faults) = &options.faults else { return Vec::new() };
    let random = &mut Random::new(options.seed, Purpose::Faults);
    let end = Instant(0) + faults.phase_duration;
    let mut plan = Vec::new();
    if random.chance(faults.abandon_ppm) {
        plan.push((end, Command::Abandon(pick_abandoned(options, random))));
    }
    plan.push((end, Command::EndFaults));
    let weights = faults.weights.map(u64::from);
    let weight = weights.iter().sum();
    let mut begin = Instant(0);
    loop {
        let pause_max = if random.chance(faults.burst_ppm) {
            options.timing.heartbeat_interval
        } else {
            faults.interval_max
        };
        begin = begin + random.duration(Duration::from_millis(1), pause_max);
        if weight == 0 || begin >= end {
            return plan;
        }
        let kind = weighted_choice(&weights, random.below(weight));
        let ends_at = begin + random.duration(Duration::ZERO, faults.duration_max);
        if let Fault::Storm = kind {
            storm(options, random, begin, ends_at.min(end), &mut plan);
            continue;
        }
        let (inject, heal) = fault(options, random, kind);
        plan.push((begin, inject));
        plan.push((ends_at, heal));
    }
}

/// Returns all node IDs, including spares.
fn nodes(options: &Options) -> impl Iterator<Item = NodeId> {
    (1..=options.nodes + options.spares).map(NodeId)
}

/// Weighted choice: maps `number`, which is below the sum of the weights, to a fault.
fn weighted_choice(weights: &[u64], mut number: u64) -> Fault {
    for (weight, kind) in weights.iter().zip(Fault::ALL) {
        match number.checked_sub(*weight) {
            Some(rest) => number = rest,
            None => return kind,
        }
    }
    unreachable!("the number is below the sum of the weights")
}

/// Picks nodes to fail permanently: a minority of the initial members, and any number of spares.
fn pick_abandoned(options: &Options, random: &mut Random) -> BTreeSet<NodeId> {
    let spares = nodes(options).filter(|node| node.0 > options.nodes);
    let mut abandoned: BTreeSet<NodeId> = spares.filter(|_| random.chance(300_000)).collect();
    for _ in 0..random.between(0, options.nodes.div_ceil(2) - 1) {
        abandoned.insert(NodeId(random.between(1, options.nodes)));
    }
    abandoned
}

/// Returns the commands that start and end a fault of this kind.
fn fault(options: &Options, random: &mut Random, kind: Fault) -> (Command, Command) {
    let all = options.nodes + options.spares;
    let node = NodeId(random.between(1, all));
    let other = NodeId(random.between(1, all));
    match kind {
        Fault::Crash | Fault::Storm => (Command::Crash(node), Command::Restart(node)),
        Fault::CrashLeader => (Command::CrashLeader, Command::RestartAll),
        Fault::CrashAll => (Command::CrashAll, Command::RestartAll),
        Fault::Split => {
            let side = nodes(options).filter(|_| random.chance(500_000));
            (Command::Split(side.collect()), Command::HealAll)
        }
        Fault::IsolateLeader => (Command::IsolateLeader, Command::HealAll),
        Fault::DeafenLeader => (Command::DeafenLeader, Command::HealAll),
        Fault::Cut => {
            (Command::Cut { from: node, to: other }, Command::Heal { from: node, to: other })
        }
        Fault::Mesh => (Command::CutLinks(mesh(options, random, node)), Command::HealAll),
        Fault::Loss => {
            (Command::Lose(Some(random.pick(&[100_000, 300_000, 900_000]))), Command::Lose(None))
        }
        Fault::OldMessages => (Command::ReplayMessages, Command::ReplayMessages),
        Fault::Pause => (Command::Pause(node), Command::Resume(node)),
        Fault::PauseLeader => (Command::PauseLeader, Command::ResumeAll),
        Fault::SlowDisk => {
            let longest = options.timing.election_timeout_max * random.pick(&[1, 20]);
            let sync = random.duration(options.disk.sync_max, longest);
            (Command::SlowDisk { node, sync: Some(sync) }, Command::SlowDisk { node, sync: None })
        }
        Fault::FullDisk => {
            (Command::FullDisk { node, is_full: true }, Command::FullDisk { node, is_full: false })
        }
        Fault::FailSync => (Command::FailSync(node), Command::Restart(node)),
        Fault::Wipe => (Command::Wipe(node), Command::Restart(node)),
        Fault::Corruption => {
            let kinds = [
                CorruptionKind::FlipBit,
                CorruptionKind::ZeroSector,
                CorruptionKind::StaleSector,
                CorruptionKind::Truncate,
                CorruptionKind::DeleteFile,
            ];
            let selector = random.below(1 << 32) as u32;
            let corrupt = Command::Corrupt { node, kind: random.pick(&kinds), selector };
            (corrupt, Command::Restart(node))
        }
        Fault::RestoreBackup if random.chance(500_000) => {
            (Command::BackUp(node), Command::RestoreBackup(node))
        }
        Fault::RestoreBackup => (Command::RestoreBackup(node), Command::BackUp(node)),
        Fault::Members if random.chance(500_000) => membership_change(random, node, other),
        // Pair an initial member with a spare, which makes the change more likely to be valid.
        Fault::Members => {
            let member = NodeId(random.between(1, options.nodes));
            let other = NodeId(random.between(options.nodes + u64::from(options.spares > 0), all));
            membership_change(random, member, other)
        }
        Fault::Transfer => (Command::Transfer(Some(node)), Command::Transfer(None)),
    }
}

/// Plans a restart storm: repeated crashes and restarts, of all nodes at once or one at a time.
fn storm(
    options: &Options,
    random: &mut Random,
    begin: Instant,
    end: Instant,
    plan: &mut Vec<(Instant, Command)>,
) {
    let all_at_once = random.chance(500_000);
    let rounds = random.between(2, STORM_ROUNDS_MAX);
    let step = (end - begin) / (2 * rounds as u32);
    let mut at = begin;
    for _ in 0..rounds {
        let node = NodeId(random.between(1, options.nodes + options.spares));
        plan.push((at, if all_at_once { Command::CrashAll } else { Command::Crash(node) }));
        plan.push((at + step, Command::RestartAll));
        at = at + step * 2;
    }
}

/// Returns the links to cut for a partial partition, in which connectivity is not transitive.
fn mesh(options: &Options, random: &mut Random, hub: NodeId) -> BTreeSet<(NodeId, NodeId)> {
    let all: Vec<NodeId> = nodes(options).collect();
    let shape = random.below(4);
    let sides: Vec<bool> = all.iter().map(|_| random.chance(500_000)).collect();
    let cut_ppm = random.pick(&[200_000, 500_000, 800_000]);
    let mut links = BTreeSet::new();
    for (index, one) in all.iter().enumerate() {
        for (other_index, other) in all.iter().enumerate().skip(index + 1) {
            let is_cut = match shape {
                // Bridge: two sides that are connected only through the hub.
                0 => *one != hub && *other != hub && sides[index] != sides[other_index],
                // Star: nodes are connected only to the hub.
                1 => *one != hub && *other != hub,
                // Ring: nodes are connected only to their two neighbours.
                2 => other_index - index != 1 && other_index - index != all.len() - 1,
                // Random graph.
                _ => random.chance(cut_ppm),
            };
            if is_cut {
                links.insert((*one, *other));
            }
        }
    }
    links
}

/// Returns a membership change and a follow-up change, which usually reverts it.
fn membership_change(random: &mut Random, node: NodeId, other: NodeId) -> (Command, Command) {
    let goal = random.pick(&[Goal::Vote, Goal::Vote, Goal::Stay]);
    match random.below(4) {
        0 => (Command::Add { node, goal }, Command::Remove(node)),
        1 => (Command::Remove(node), Command::Add { node, goal }),
        2 => (Command::Add { node, goal }, Command::Promote(node)),
        _ => (Command::Replace { node, by: other }, Command::Remove(other)),
    }
}
