//! What goes wrong in a run, drawn from its seed.

use crate::faults::{Command, Damage};
use crate::options::{Fault, Options};
use crate::random::{Purpose, Random};
use raft_core::id::NodeId;
use raft_core::raft::membership::Goal;
use raft_core::time::Instant;
use std::collections::BTreeSet;
use std::time::Duration;

/// Most rounds of a restart storm.
const STORM_ROUNDS_MAX: u64 = 8;

/// What goes wrong in a run, from beginning to end: each fault with what ends it, and the end of all.
pub(crate) fn plan(options: &Options) -> Vec<(Instant, Command)> {
    let Some(faults) = &options.faults else { return Vec::new() };
    let random = &mut Random::new(options.seed, Purpose::Faults);
    let end = Instant(0) + faults.lasting;
    let mut plan = Vec::new();
    if random.chance(faults.abandon_ppm) {
        plan.push((end, Command::Abandon(some_minority(options, random))));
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
        let kind = draw(&weights, random.below(weight));
        let ends_at = begin + random.duration(Duration::ZERO, faults.duration_max);
        if let Fault::Storm = kind {
            storm(options, random, begin, ends_at.min(end), &mut plan);
            continue;
        }
        let (first, last) = fault(options, random, kind);
        plan.push((begin, first));
        plan.push((ends_at, last));
    }
}

/// Every node, also those that wait to be added.
fn nodes(options: &Options) -> impl Iterator<Item = NodeId> {
    (1..=options.nodes + options.spares).map(NodeId)
}

/// The fault that the `number`-th unit of weight falls on.
fn draw(weights: &[u64], mut number: u64) -> Fault {
    for (weight, kind) in weights.iter().zip(Fault::ALL) {
        match number.checked_sub(*weight) {
            Some(rest) => number = rest,
            None => return kind,
        }
    }
    unreachable!("the number is below the sum of the weights")
}

/// Nodes that can stay down for ever: fewer than half of the founders, and any of those that wait.
fn some_minority(options: &Options, random: &mut Random) -> BTreeSet<NodeId> {
    let spares = nodes(options).filter(|node| node.0 > options.nodes);
    let mut some: BTreeSet<NodeId> = spares.filter(|_| random.chance(300_000)).collect();
    for _ in 0..random.between(0, options.nodes.div_ceil(2) - 1) {
        some.insert(NodeId(random.between(1, options.nodes)));
    }
    some
}

/// A fault and what ends it.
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
        Fault::Damage => {
            let kinds = [
                Damage::FlipBit,
                Damage::ZeroSector,
                Damage::StaleSector,
                Damage::Truncate,
                Damage::Vanish,
            ];
            let place = random.below(1 << 32) as u32;
            let damage = Command::Damage { node, damage: random.pick(&kinds), place };
            (damage, Command::Restart(node))
        }
        Fault::PutBack if random.chance(500_000) => (Command::Copy(node), Command::PutBack(node)),
        Fault::PutBack => (Command::PutBack(node), Command::Copy(node)),
        Fault::Members if random.chance(500_000) => change(random, node, other),
        // Founders are members at first, and the others are not.
        Fault::Members => {
            let founder = NodeId(random.between(1, options.nodes));
            let other = NodeId(random.between(options.nodes + u64::from(options.spares > 0), all));
            change(random, founder, other)
        }
        Fault::Transfer => (Command::Transfer(Some(node)), Command::Transfer(None)),
    }
}

/// Nodes crash and start, again and again: all at once, or one after the other.
fn storm(
    options: &Options,
    random: &mut Random,
    begin: Instant,
    end: Instant,
    plan: &mut Vec<(Instant, Command)>,
) {
    let in_phase = random.chance(500_000);
    let rounds = random.between(2, STORM_ROUNDS_MAX);
    let step = (end - begin) / (2 * rounds as u32);
    let mut at = begin;
    for _ in 0..rounds {
        let node = NodeId(random.between(1, options.nodes + options.spares));
        plan.push((at, if in_phase { Command::CrashAll } else { Command::Crash(node) }));
        plan.push((at + step, Command::RestartAll));
        at = at + step * 2;
    }
}

/// Links that are cut so that nodes see different parts of the cluster.
fn mesh(options: &Options, random: &mut Random, hub: NodeId) -> BTreeSet<(NodeId, NodeId)> {
    let all: Vec<NodeId> = nodes(options).collect();
    let shape = random.below(4);
    let sides: Vec<bool> = all.iter().map(|_| random.chance(500_000)).collect();
    let dense = random.pick(&[200_000, 500_000, 800_000]);
    let mut links = BTreeSet::new();
    for (place, one) in all.iter().enumerate() {
        for (other_place, other) in all.iter().enumerate().skip(place + 1) {
            let is_cut = match shape {
                // Two sides, and one node that both see.
                0 => *one != hub && *other != hub && sides[place] != sides[other_place],
                // One node that all see, and nobody sees another.
                1 => *one != hub && *other != hub,
                // A ring: each sees its two neighbours.
                2 => other_place - place != 1 && other_place - place != all.len() - 1,
                // Anything.
                _ => random.chance(dense),
            };
            if is_cut {
                links.insert((*one, *other));
            }
        }
    }
    links
}

/// A change of the members, and what may undo it.
fn change(random: &mut Random, node: NodeId, other: NodeId) -> (Command, Command) {
    let goal = random.pick(&[Goal::Vote, Goal::Vote, Goal::Stay]);
    match random.below(4) {
        0 => (Command::Add { node, goal }, Command::Remove(node)),
        1 => (Command::Remove(node), Command::Add { node, goal }),
        2 => (Command::Add { node, goal }, Command::Promote(node)),
        _ => (Command::Replace { node, by: other }, Command::Remove(other)),
    }
}
