//! Bootstrap races: wiped initial members restart with their original settings while the rest of
//! their cluster is unreachable for a random time.
//!
//! The main simulator checks one cluster's log, so it cannot run two clusters side by side. This
//! one has instant disks and no crashes, and checks only which cluster stops.

use raft_kv_core::config::{Config, Extensions, Limits, Timing};
use raft_kv_core::fair::Flow;
use raft_kv_core::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId, Term, Ticket};
use raft_kv_core::raft::{
    self, Body, Change, Durable, Entry, Goal, Member, Message, Payload, Raft, RoleName,
};
use raft_kv_core::replica::{Envelope, Input, Replica};
use raft_kv_core::request::Request;
use raft_kv_core::store::auth::Caller;
use raft_kv_core::time::{ClusterTime, Instant};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SEEDS: u64 = 300;
const TICK_MS: u64 = 10;

/// How long peers take to reconnect to a restarted node.
const REDIAL_DELAY_MS: u64 = 300;

struct World {
    seed: u64,
    rng: Pcg32,
    now: Instant,
    nodes: BTreeMap<NodeId, (Incarnation, Replica)>,
    in_flight: Vec<Envelope>,
    /// These nodes reach each other, but not the rest.
    isolated: BTreeSet<NodeId>,
    /// The incarnations that started empty with the initial members after the first bootstrap. No
    /// others may ever stop.
    wiped: BTreeSet<Incarnation>,
}

fn member(id: NodeId, incarnation: Incarnation) -> Member {
    Member { id, address: format!("n{id}:8000"), incarnation }
}

impl World {
    fn below(&mut self, bound: u64) -> u64 {
        self.rng.next_u64() % bound
    }

    /// Starts an empty node. It waits to be admitted if there are no `initial_members`.
    fn start(&mut self, id: NodeId, initial_members: u64) -> Incarnation {
        let incarnation = Incarnation(self.rng.next_u64());
        let unknown = |id| member(NodeId(id), Incarnation::UNKNOWN);
        let config = Config {
            id,
            incarnation,
            initial_members: (1..=initial_members).map(unknown).collect(),
            bootstrap_delay: Some(Duration::from_millis(REDIAL_DELAY_MS)),
            no_duplicates: true,
            seed: self.rng.next_u64(),
            extensions: Extensions::default(),
            timing: Timing::default(),
            limits: Limits::default(),
        };
        let replica = Replica::restore(config, Durable::default(), self.now);
        self.nodes.insert(id, (incarnation, replica));
        incarnation
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.now = self.now + Duration::from_millis(TICK_MS);
            for envelope in std::mem::take(&mut self.in_flight) {
                if self.below(4) == 0 {
                    self.in_flight.push(envelope);
                } else if self.isolated.contains(&envelope.from)
                    == self.isolated.contains(&envelope.to)
                    && let Some((_, replica)) = self.nodes.get_mut(&envelope.to)
                {
                    replica.step(self.now, Input::Peer(envelope));
                }
            }
            for (id, (incarnation, replica)) in &mut self.nodes {
                replica.step(self.now, Input::Wake);
                let effects = replica.effects();
                self.in_flight.extend(effects.send);
                if let Some(write) = effects.write {
                    replica.step(self.now, Input::Persisted(write.seq));
                }
                let may_stop = self.wiped.contains(incarnation);
                let seed = self.seed;
                assert!(
                    may_stop || !replica.raft().inspect().is_superseded(),
                    "seed {seed}: {id} stopped"
                );
            }
        }
    }

    fn leaders(&self) -> Vec<NodeId> {
        let nodes = self.nodes.iter();
        let leaders = nodes.filter(|(_, (_, node))| node.raft().role_name() == RoleName::Leader);
        leaders.map(|(id, _)| *id).collect()
    }

    fn run_until_ready(&mut self) {
        let is_ready = |(_, node): &(_, Replica)| node.status().not_ready.is_empty();
        for _ in 0..1_000 {
            self.run(TICK_MS);
            if self.nodes.values().all(is_ready) {
                return;
            }
        }
        panic!("seed {}: the nodes do not become ready", self.seed);
    }

    fn add(&mut self, id: NodeId) {
        let member = member(id, self.start(id, 0));
        let change = Change::Add { member, goal: Goal::Vote };
        let request = Request::Change { change, dry_run: false };
        let leader = self.leaders()[0];
        let (_, leader) = self.nodes.get_mut(&leader).unwrap();
        leader.step(
            self.now,
            Input::Client {
                ticket: Ticket(id.0),
                flow: Flow::default(),
                caller: Caller::Anonymous,
                request,
            },
        );
        self.run_until_ready();
    }

    fn cluster_of(&self, id: NodeId) -> Incarnation {
        self.nodes[&id].1.raft().configuration().cluster_incarnation
    }
}

/// Runs one race. Returns whether a second cluster was bootstrapped.
fn race(seed: u64) -> bool {
    let mut world = World {
        seed,
        rng: Pcg32::seed_from_u64(seed),
        now: Instant(0),
        nodes: BTreeMap::new(),
        in_flight: Vec::new(),
        isolated: BTreeSet::new(),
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
        world.isolated.insert(id);
    }
    world.in_flight.clear();
    let is_brief = world.below(4) == 0;
    let outage_ms = if is_brief { REDIAL_DELAY_MS / 2 } else { world.below(3_500) };
    world.run(outage_ms);
    world.isolated.clear();
    world.run(3_000);

    for leader in world.leaders() {
        assert_eq!(world.cluster_of(leader), older, "seed {seed}: the younger cluster still leads");
    }
    let nodes = world.nodes.iter();
    let stopped: Vec<NodeId> = nodes
        .filter(|(_, (_, node))| node.raft().inspect().is_superseded())
        .map(|(id, _)| *id)
        .collect();
    assert!(!is_brief || stopped.is_empty(), "seed {seed}: bootstrapped within the redial delay");

    // The operator replaces the stopped nodes one by one, and a cluster with a quorum refills them.
    for id in &stopped {
        world.start(*id, 0);
        world.run(300);
    }
    if size > 2 * wiped {
        world.run_until_ready();
        assert!(world.nodes.keys().all(|id| world.cluster_of(*id) == older), "seed {seed}");
    }
    !stopped.is_empty()
}

#[test]
fn younger_cluster_stops_and_older_cluster_never_does() {
    let second_clusters = (0..SEEDS).filter(|seed| race(*seed)).count() as u64;
    assert!(second_clusters > SEEDS / 5, "only {second_clusters} races had a second cluster");
}

/// A leader can lack a committed entry if its directory was restored from a backup.
#[test]
#[should_panic(expected = "holds committed writes that the other nodes lack")]
fn node_with_the_only_copy_of_a_write_says_so_when_it_stops() {
    let entry = |term| Entry { term: Term(term), time: ClusterTime(0), payload: Payload::Noop };
    let members = (1..=3).map(|id| member(NodeId(id), Incarnation(id))).collect();
    let config = raft::Config::new(NodeId(1), Incarnation(1), members, 1);
    let durable = Durable { entries: vec![entry(1)], commit: Index(1), ..Durable::default() };
    let body = Body::AppendEntries {
        stream: StreamId(1),
        round: Round(1),
        prev: EntryId::default(),
        commit: Index(0),
        entries: vec![entry(2)],
    };
    let unknown = Incarnation::UNKNOWN;
    let message = Message { term: Term(2), cluster_incarnation: unknown, recipient: unknown, body };
    let envelope =
        raft::Envelope { from: NodeId(2), incarnation: Incarnation(2), to: NodeId(1), message };
    Raft::restore(config, durable, Instant(0)).step(Instant(0), raft::Input::Message(envelope));
}
