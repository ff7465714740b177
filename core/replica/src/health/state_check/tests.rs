use super::*;
use crate::Config;
use crate::Envelope;
use crate::Input;
use crate::PeerBody;
use crate::Replica;
use crate::in_memory::{Driver, Storage};
use StateCheckResult::{Diverged, NoMajority, Unverified, Verified};
use raft_kv_consensus::{Durable, Member};
use raft_kv_log::wal::{DiskWrite, Snapshot, snapshot};
use raft_kv_protocol::api::{CLUSTER_VERSION_MAX, Caller, Command, Condition, Read, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::{Limits, Timing};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Ticket;
use raft_kv_protocol::request::{Consistency, Request, Response};
use std::time::Duration;

const STEP: Duration = Duration::from_millis(10);
const INTERVAL: Duration = Duration::from_secs(10);

/// Nodes whose disks, jobs and links all take one step.
#[derive(Default)]
struct Cluster {
    nodes: Vec<Replica>,
    inputs: Vec<(usize, Input)>,
    now: Instant,
    jobs: usize,
    /// The nodes that neither run nor get messages.
    down: Vec<usize>,
    /// The nodes whose jobs wait.
    slow: Vec<usize>,
    drivers: BTreeMap<usize, Driver<Received>>,
}

/// The latest snapshot that a node has received.
#[derive(Default)]
struct Received(Bytes);

impl Storage for Received {
    fn write(&mut self, mut write: DiskWrite) {
        if let Some((_, whole)) = write.received.pop() {
            self.0 = whole;
        }
    }

    fn load(&self) -> Option<Snapshot> {
        Some(snapshot::decode(&self.0).unwrap())
    }
}

fn start(id: u64, incarnation: u64, size: u64, now: Instant) -> Replica {
    let member =
        |id| Member { id: NodeId(id), address: format!("a:{id}"), incarnation: Incarnation(id) };
    let members = (1..=size).map(member).collect();
    let config = Config {
        timing: Timing { state_check_interval: Some(INTERVAL), ..Timing::default() },
        limits: Limits { snapshot_log_entries: 8, log_keep_entries: 0, ..Limits::default() },
        recall: Some(Default::default()),
        ..Config::new(NodeId(id), Incarnation(incarnation), members, incarnation)
    };
    let mut node = Replica::restore(config, Durable::default(), now).unwrap();
    for id in 1..=size {
        node.step(now, Input::SupportedVersion(NodeId(id), CLUSTER_VERSION_MAX));
    }
    node
}

impl Cluster {
    /// Returns a cluster that has passed its first check.
    fn new(size: u64) -> Self {
        let nodes = (1..=size).map(|id| start(id, id, size, Instant(0))).collect();
        let mut cluster = Self { nodes, ..Self::default() };
        cluster.run(INTERVAL / 2);
        assert!(cluster.nodes.iter().all(|node| node.state_checks.result == Verified));
        cluster
    }

    fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now = self.now + STEP;
            for (node, input) in std::mem::take(&mut self.inputs) {
                if !self.down.contains(&node) {
                    self.nodes[node].step(self.now, input);
                }
            }
            for index in 0..self.nodes.len() {
                if !self.down.contains(&index) {
                    self.take_effects(index);
                }
            }
            for (node, driver) in &mut self.drivers {
                let is_slow = self.slow.contains(node);
                driver.run_jobs(|_| !is_slow, |result| self.inputs.push((*node, result)));
            }
        }
    }

    fn take_effects(&mut self, index: usize) {
        self.nodes[index].step(self.now, Input::Wake);
        let (mut effects, driver) =
            (self.nodes[index].effects(), self.drivers.entry(index).or_default());
        self.jobs += effects.jobs.len();
        driver.accept(&mut effects);
        let mut report = |result| self.inputs.push((index, result));
        let synced = driver.sync(1);
        driver.finish_checkpoints(&mut report);
        synced.map(Input::Persisted).into_iter().for_each(&mut report);
        driver.finish_reads(usize::MAX, report);
        let send = effects.send;
        self.inputs.extend(
            send.into_iter().map(|envelope| (envelope.to.0 as usize - 1, Input::Peer(envelope))),
        );
    }

    fn leader(&self) -> usize {
        let leads = |node: &usize| self.nodes[*node].state.is_leader() && !self.down.contains(node);
        (0..self.nodes.len()).find(leads).expect("there is a leader")
    }

    /// Returns the leader, and then the others.
    fn roles<const N: usize>(&self) -> [usize; N] {
        std::array::from_fn(|offset| (self.leader() + offset) % N)
    }

    /// Stops `nodes`, and writes until they need a snapshot.
    fn leave_behind(&mut self, nodes: &[usize]) {
        self.down = nodes.to_vec();
        for _ in 0..20 {
            self.submit(self.leader(), request(set("v")));
            self.run(STEP * 5);
        }
    }

    fn has_caught_up(&self, node: usize) -> bool {
        let revision = |node: usize| self.nodes[node].state.store.revision();
        revision(node) > Revision(20)
    }

    /// The node whose snapshot `node` has stored as its store's source.
    fn source(&self, node: usize) -> Option<usize> {
        self.drivers[&node].recall.copied_from.map(|source| source.0 as usize - 1)
    }

    /// Changes a node's store behind the log's back.
    fn apply_only_on(&mut self, node: usize, write: Write) {
        let command = Command::new(None, write);
        self.nodes[node].state.store.apply(Index(1), ClusterTime(0), &command).1.unwrap();
    }

    fn submit(&mut self, node: usize, request: Request) {
        self.inputs.push((
            node,
            Input::Client {
                ticket: Ticket(self.now.0),
                flow: Default::default(),
                caller: Caller::Anonymous,
                request: request.into(),
            },
        ));
    }

    fn read_locally(&mut self, node: usize) -> Response {
        let read = Read::get("k".into());
        let request = Request::Read { read, consistency: Consistency::Local };
        self.nodes[node].step(
            self.now,
            Input::Client {
                ticket: Ticket(0),
                flow: Default::default(),
                caller: Caller::Anonymous,
                request: request.into(),
            },
        );
        self.nodes[node].effects().reply.remove(0).1
    }

    fn verdict(&self, node: usize) -> (StateCheckResult, Vec<usize>) {
        let StateCheckStatus { result, suspects, .. } = self.nodes[node].status().state_check;
        (result, suspects.iter().map(|node| node.0 as usize - 1).collect())
    }
}

fn set(value: &str) -> Write {
    Write::set("k".into(), value.into(), Condition::Any)
}

fn request(write: Write) -> Request {
    Request::Write { session: None, write, count_replicas: false }
}

#[test]
fn follower_or_leader_that_differs_from_the_majority_stops_and_the_others_continue() {
    for (offset, write) in
        [(0, set("bad")), (1, set("bad")), (1, Write::Grant { id: None, ttl: 99 })]
    {
        let mut cluster = Cluster::new(3);
        let bad = (cluster.leader() + offset) % 3;
        cluster.apply_only_on(bad, write);
        cluster.run(INTERVAL * 3);
        let leader = cluster.leader();
        assert_ne!(leader, bad);
        assert_eq!(cluster.verdict(bad), (Diverged, vec![bad]));
        assert_eq!(cluster.verdict(leader), (Verified, vec![bad]));
        assert_eq!(cluster.nodes[bad].status().not_ready, [NotReady::Diverged]);
        assert_eq!(cluster.read_locally(bad), Err(Error::Held));
        assert!(!cluster.nodes[bad].state.raft.inspect().can_campaign());
        cluster.submit(leader, request(set("good")));
        cluster.run(INTERVAL);
        assert!(cluster.read_locally(leader).is_ok());
    }
}

#[test]
fn difference_without_a_majority_is_reported_and_stops_no_node() {
    for size in [2, 3] {
        let mut cluster = Cluster::new(size as u64);
        (1..size).for_each(|node| cluster.apply_only_on(node, set(&node.to_string())));
        cluster.run(INTERVAL * 2);
        for node in 0..size {
            assert_eq!(cluster.verdict(node), (NoMajority, (0..size).collect()));
            assert_eq!(cluster.nodes[node].status().not_ready, []);
        }
    }
}

#[test]
fn idle_cluster_is_checked_once_per_interval_without_log_entries() {
    let mut cluster = Cluster::new(3);
    let last = cluster.nodes[0].state.raft.log().last_index();
    let jobs = cluster.jobs;
    cluster.run(INTERVAL * 3);
    assert_eq!(cluster.jobs - jobs, 3 * 3);
    let status = cluster.nodes[0].status();
    assert_eq!((status.last_index, status.state_check.verified_index), (last, last));
}

#[test]
fn check_completes_under_constant_writes() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.leader();
    let before = cluster.nodes[0].state_checks.verified_index;
    for _ in 0..INTERVAL.div_duration_f64(STEP) as usize {
        cluster.submit(leader, request(set("v")));
        cluster.run(STEP);
    }
    assert!(cluster.nodes.iter().all(|node| node.state_checks.verified_index > before));
}

#[test]
fn replaced_store_is_checked_before_the_interval_ends() {
    let mut cluster = Cluster::new(3);
    let bad = (cluster.leader() + 1) % 3;
    cluster.apply_only_on(bad, set("bad"));
    let Replica { state, state_checks, .. } = &mut cluster.nodes[bad];
    state_checks.on_store_replaced(state);
    cluster.run(INTERVAL / 4);
    assert_eq!(cluster.verdict(bad).0, Diverged);
}

#[test]
fn hashes_of_other_incarnations_do_not_count() {
    let mut cluster = Cluster::new(3);
    let check = cluster.nodes[0].state_checks.reports[&NodeId(1)].check;
    for from in [NodeId(2), NodeId(3)] {
        let body = PeerBody::StateCheck(StateCheckMessage::Hash { check, hash: 0 });
        let envelope = Envelope { from, incarnation: Incarnation(9), to: NodeId(1), body };
        cluster.inputs.push((0, Input::Peer(envelope)));
    }
    cluster.run(STEP);
    assert_eq!(cluster.verdict(0), (Verified, vec![]));
}

#[test]
fn snapshot_is_held_only_until_another_member_has_vouched_for_it() {
    let mut cluster = Cluster::new(3);
    let [leader, voucher, behind] = cluster.roles();
    cluster.leave_behind(&[behind]);
    (cluster.down, cluster.slow) = (Vec::new(), vec![voucher]);
    cluster.run(INTERVAL / 2);
    assert!(!cluster.has_caught_up(behind));
    assert_eq!(cluster.nodes[behind].status().leader, Some(NodeId(leader as u64 + 1)));
    cluster.slow.clear();
    cluster.run(INTERVAL / 4);
    assert!(cluster.has_caught_up(behind));
    assert_eq!((cluster.verdict(behind).0, cluster.source(behind)), (Verified, None));
}

#[test]
fn held_snapshot_goes_out_when_the_voucher_is_gone() {
    let mut cluster = Cluster::new(3);
    let [leader, voucher, behind] = cluster.roles();
    cluster.leave_behind(&[behind]);
    (cluster.down, cluster.slow) = (Vec::new(), vec![voucher]);
    cluster.run(INTERVAL / 4);
    cluster.down = vec![voucher];
    cluster.run(INTERVAL / 4);
    assert!(cluster.has_caught_up(behind));
    assert_eq!(cluster.source(behind), Some(leader));
}

#[test]
fn diverged_leader_does_not_spread_its_state_and_emptying_it_ends_the_wait() {
    let mut cluster = Cluster::new(3);
    let [bad, good, behind] = cluster.roles();
    cluster.leave_behind(&[behind]);
    cluster.apply_only_on(bad, Write::Grant { id: None, ttl: 9_999 });
    cluster.down.clear();
    cluster.run(INTERVAL * 2);
    assert!(!cluster.has_caught_up(behind));
    assert_eq!([bad, good].map(|node| cluster.verdict(node).0), [NoMajority; 2]);

    cluster.nodes[bad] = start(bad as u64 + 1, 100, 3, cluster.now);
    cluster.run(INTERVAL * 2);
    for node in 0..3 {
        assert_eq!(cluster.verdict(node), (Verified, vec![]));
        assert_eq!(cluster.nodes[node].status().store.leases, 0);
    }
}

#[test]
fn leader_and_its_copy_do_not_outvote_the_member_that_was_away() {
    let mut cluster = Cluster::new(3);
    let [bad, good, behind] = cluster.roles();
    cluster.leave_behind(&[behind]);
    cluster.apply_only_on(bad, Write::Grant { id: None, ttl: 9_999 });
    cluster.down = vec![good];
    cluster.run(INTERVAL);
    assert_eq!((cluster.verdict(behind).0, cluster.source(behind)), (Verified, Some(bad)));
    cluster.down.clear();
    cluster.run(INTERVAL * 2);
    assert_eq!([bad, good, behind].map(|node| cluster.verdict(node).0), [NoMajority; 3]);
}

#[test]
fn copies_count_again_once_all_voters_have_agreed() {
    let mut cluster = Cluster::new(3);
    let [source, first, second] = cluster.roles();
    for node in [first, second] {
        let copied_from = Some(NodeId(source as u64 + 1));
        cluster.nodes[node].state_checks.recall(copied_from);
    }
    cluster.run(INTERVAL);
    cluster.apply_only_on(source, set("bad"));
    cluster.run(INTERVAL * 2);
    assert_eq!(cluster.verdict(source).0, Diverged);
}

#[test]
fn hash_of_a_replaced_store_verifies_nothing() {
    let mut cluster = Cluster::new(3);
    let [leader, node, _] = cluster.roles();
    cluster.slow = vec![node];
    while cluster.nodes[node].state_checks.hashing.is_none() {
        cluster.run(STEP);
    }
    cluster.run(STEP * 5);
    let Replica { state, state_checks, .. } = &mut cluster.nodes[node];
    state_checks.on_store_replaced(state);
    cluster.slow.clear();
    cluster.run(STEP * 2);
    assert_eq!((cluster.verdict(node).0, cluster.source(node)), (Unverified, Some(leader)));
}
