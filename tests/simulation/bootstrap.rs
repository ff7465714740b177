//! Bootstrap races: wiped initial members restart with their original settings while the rest of
//! their cluster is unreachable for a random time.
//!
//! The main simulator checks one cluster's log, so it cannot run two clusters side by side. This
//! one has instant disks and no crashes, and checks only which cluster stops.

use raft_kv_core::config::Config;
use raft_kv_core::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId, Term};
use raft_kv_core::raft::{
    self, Body, Change, Durable, Entry, Goal, Member, Message, Payload, Raft,
};
use raft_kv_core::replica::{Input, Replica};
use raft_kv_core::request::Request;
use raft_kv_core::time::{ClusterTime, Instant};
use raft_kv_testbed::{Testbed, config, member, sweep};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::BTreeSet;
use std::time::Duration;

const TICK_MS: u64 = 10;

/// How long peers take to reconnect to a restarted node.
const REDIAL_DELAY_MS: u64 = 300;

struct World {
    seed: u64,
    rng: Pcg32,
    testbed: Testbed<()>,
    /// The incarnations that started empty with the initial members after the first bootstrap. No
    /// others may ever stop.
    wiped: BTreeSet<Incarnation>,
}

impl World {
    fn below(&mut self, bound: u64) -> u64 {
        self.rng.next_u64() % bound
    }

    /// Starts an empty node. It waits to be admitted if there are no `initial_members`.
    fn start(&mut self, id: NodeId, initial_members: u64) -> Incarnation {
        let incarnation = Incarnation(self.rng.next_u64());
        let bootstrap_delay = Some(Duration::from_millis(REDIAL_DELAY_MS));
        let (seed, defaults) = (self.rng.next_u64(), config(id, initial_members, false));
        self.testbed.add(Config { incarnation, seed, bootstrap_delay, ..defaults });
        incarnation
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            let now = self.testbed.now + Duration::from_millis(TICK_MS);
            self.testbed.now = now;
            for envelope in std::mem::take(&mut self.testbed.in_flight) {
                if self.below(4) == 0 {
                    self.testbed.in_flight.push(envelope);
                } else {
                    self.testbed.deliver(envelope);
                }
            }
            for (id, node) in &mut self.testbed.nodes {
                node.running().step(now, Input::Wake);
                let effects = node.running().effects();
                self.testbed.in_flight.extend(effects.send);
                node.unsynced.extend(effects.write);
                node.persist(now);
                let (may_stop, seed) = (self.wiped.contains(&node.config.incarnation), self.seed);
                let has_stopped = node.running().raft().inspect().is_superseded();
                assert!(may_stop || !has_stopped, "seed {seed}: {id} stopped");
            }
        }
    }

    fn run_until_ready(&mut self) {
        for _ in 0..1_000 {
            self.run(TICK_MS);
            if self.testbed.replicas().all(|node| node.status().not_ready.is_empty()) {
                return;
            }
        }
        panic!("seed {}: the nodes do not become ready", self.seed);
    }

    fn add(&mut self, id: NodeId) {
        let member = Member { incarnation: self.start(id, 0), ..member(id) };
        let change = Change::Add { member, goal: Goal::Vote };
        let leader = self.testbed.leaders().next().unwrap();
        self.testbed.request(leader, Request::Change { change, dry_run: false });
        self.run_until_ready();
    }

    fn cluster_of(&self, id: NodeId) -> Incarnation {
        self.testbed.nodes[&id].replica.as_ref().unwrap().raft().configuration().cluster_incarnation
    }
}

/// Runs one race. Returns whether a second cluster was bootstrapped.
fn race(seed: u64) -> bool {
    let mut world = World {
        seed,
        rng: Pcg32::seed_from_u64(seed),
        testbed: Testbed::default(),
        wiped: BTreeSet::new(),
    };
    let initial = [1, 3, 3, 5][world.below(4) as usize];
    let size = (initial + world.below(5)).max(2);
    for id in 1..=initial {
        world.start(NodeId(id), initial);
    }
    world.run_until_ready();
    (initial + 1..=size).for_each(|id| world.add(NodeId(id)));
    world.run(500);
    let older = world.cluster_of(NodeId(1));

    // Wipe a majority of the initial members. The older cluster keeps a witness unless all of them
    // are wiped and it has lost its quorum; that looks like a cluster that was replaced on purpose.
    let may_wipe_all = initial == 1 || size > 2 * initial;
    let wiped = if may_wipe_all && world.below(2) == 0 { initial } else { initial / 2 + 1 };
    for id in (1..=wiped).map(NodeId) {
        let incarnation = world.start(id, initial);
        world.wiped.insert(incarnation);
    }
    world.testbed.isolate(&Vec::from_iter((1..=wiped).map(NodeId)));
    world.testbed.in_flight.clear();
    let is_brief = world.below(4) == 0;
    let outage_ms = if is_brief { REDIAL_DELAY_MS / 2 } else { world.below(3_500) };
    world.run(outage_ms);
    world.testbed.cut.clear();
    world.run(3_000);

    for leader in world.testbed.leaders() {
        assert_eq!(world.cluster_of(leader), older, "seed {seed}: the younger cluster still leads");
    }
    let rafts = world.testbed.replicas().map(Replica::raft);
    let stopped = Vec::from_iter(rafts.filter(|it| it.inspect().is_superseded()).map(Raft::id));
    assert!(!is_brief || stopped.is_empty(), "seed {seed}: bootstrapped within the redial delay");

    // The operator replaces the stopped nodes one by one, and a cluster with a quorum resyncs them.
    for id in &stopped {
        world.start(*id, 0);
        world.run(300);
    }
    if size > 2 * wiped {
        world.run_until_ready();
        assert!(world.testbed.nodes.keys().all(|id| world.cluster_of(*id) == older), "seed {seed}");
    }
    !stopped.is_empty()
}

#[test]
fn younger_cluster_stops_and_older_cluster_never_does() {
    let seeds = sweep::size(50, 300);
    let second_clusters = (0..seeds).filter(|seed| race(*seed)).count() as u64;
    assert!(second_clusters > seeds / 5, "only {second_clusters} races had a second cluster");
}

/// A leader can lack a committed entry if its directory was restored from a backup.
#[test]
#[should_panic(expected = "holds committed writes that the other nodes lack")]
fn node_with_the_only_copy_of_a_write_says_so_when_it_stops() {
    let entry = |term| Entry { term: Term(term), time: ClusterTime(0), payload: Payload::Noop };
    let members = (1..=3).map(NodeId).map(member).collect();
    let config = raft::Config::new(NodeId(1), Incarnation(1), members, 1);
    let durable = Durable {
        hard_state: raft::HardState { term: Term(1), vote: None },
        entries: vec![entry(1)],
        commit: Index(1),
        ..Durable::default()
    };
    let body = Body::AppendEntries {
        stream: StreamId(1),
        round: Round(1),
        prev: EntryId::default(),
        commit: Index(0),
        needed_after: Index(0),
        entries: vec![entry(2)],
    };
    let unknown = Incarnation::UNKNOWN;
    let message = Message { term: Term(2), cluster_incarnation: unknown, recipient: unknown, body };
    let envelope =
        raft::Envelope { from: NodeId(2), incarnation: Incarnation(2), to: NodeId(1), message };
    Raft::restore(config, durable, Instant(0))
        .unwrap()
        .step(Instant(0), raft::Input::Message(envelope));
}
