use super::*;
use crate::api::{CLUSTER_VERSION_MAX, Caller, Command, Condition, Read, Write};
use crate::config::{Config, Timing};
use crate::error::Error;
use crate::id::Ticket;
use crate::raft::{Durable, Member};
use crate::replica::{Effects, Envelope, Input, PeerBody, Replica};
use crate::request::{Consistency, Request, Response};
use StateCheckResult::{Diverged, NoMajority, Verified};
use std::time::Duration;

const STEP: Duration = Duration::from_millis(10);
const INTERVAL: Duration = Duration::from_secs(10);

/// Nodes whose disks, jobs and links all take one step.
struct Cluster {
    nodes: Vec<Replica>,
    inputs: Vec<(usize, Input)>,
    now: Instant,
    jobs: usize,
}

impl Cluster {
    /// Returns a cluster that has passed its first check.
    fn new(size: u64) -> Self {
        let member = |id| Member {
            id: NodeId(id),
            address: format!("a:{id}"),
            incarnation: Incarnation(id),
        };
        let node = |id| {
            let config = Config {
                timing: Timing { state_check_interval: Some(INTERVAL), ..Timing::default() },
                ..Config::new(NodeId(id), Incarnation(id), (1..=size).map(member).collect(), id)
            };
            let mut node = Replica::restore(config, Durable::default(), Instant(0)).unwrap();
            (1..=size).for_each(|id| {
                node.step(Instant(0), Input::SupportedVersion(NodeId(id), CLUSTER_VERSION_MAX));
            });
            node
        };
        let nodes = (1..=size).map(node).collect();
        let mut cluster = Self { nodes, inputs: Vec::new(), now: Instant(0), jobs: 0 };
        cluster.run(INTERVAL / 2);
        assert!(cluster.nodes.iter().all(|node| node.state_checks.result == Verified));
        cluster
    }

    fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now = self.now + STEP;
            for (node, input) in std::mem::take(&mut self.inputs) {
                self.nodes[node].step(self.now, input);
            }
            for (index, node) in self.nodes.iter_mut().enumerate() {
                node.step(self.now, Input::Wake);
                let Effects { write, send, jobs, .. } = node.effects();
                self.jobs += jobs.len();
                self.inputs.extend(write.map(|write| (index, Input::Persisted(write.seq))));
                self.inputs.extend(jobs.into_iter().map(|job| (index, Input::JobDone(job.run()))));
                self.inputs.extend(
                    send.into_iter()
                        .map(|envelope| (envelope.to.0 as usize - 1, Input::Peer(envelope))),
                );
            }
        }
    }

    fn leader(&self) -> usize {
        let leads = |node: &Replica| node.state.raft.leader() == Some(node.state.config.id);
        self.nodes.iter().position(leads).expect("there is a leader")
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
                request,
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
                request,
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
        assert_eq!(cluster.read_locally(bad), Err(Error::Diverged));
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
    cluster.nodes[bad].state_checks.on_store_replaced(NodeId(bad as u64 + 1));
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
