//! A small in-memory cluster driven by a [`Tape`] of random choices: messages are delivered,
//! duplicated or dropped, disks lag, nodes crash and clients send requests. It checks nothing
//! itself. Its purpose is to give other tests nodes in realistic, reachable states.

use crate::tape::Tape;
use raft_kv_core::config::{Config, Extensions, Limits, Timing};
use raft_kv_core::fair::Flow;
use raft_kv_core::id::{Incarnation, Index, NodeId, Ticket};
use raft_kv_core::raft::{Change, Durable, Entry, Goal, HardState, Member};
use raft_kv_core::replica::{Effects, Envelope, Input, Replica};
use raft_kv_core::request::{Consistency, Request};
use raft_kv_core::store::auth::Caller;
use raft_kv_core::store::command::{self, Condition, Read};
use raft_kv_core::time::Instant;
use raft_kv_core::wal::{Snapshot, Write, snapshot};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The maximum number of messages in flight. Beyond it, the oldest are dropped.
const IN_FLIGHT_MAX: usize = 256;

/// The maximum number of recently sent messages to keep.
const RECENT_MAX: usize = 64;

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    in_flight: VecDeque<Envelope>,
    /// The most recently sent messages, whether or not they were delivered.
    pub(crate) recently_sent: VecDeque<Envelope>,
    /// Nodes that are partitioned from all others.
    cut: Vec<NodeId>,
    /// The index of the only node that may lose its disk, chosen at the first loss.
    lossy_node: Option<usize>,
    now: Instant,
    /// A counter for unique tickets, seeds and incarnations.
    next: u64,
}

pub(crate) struct Node {
    pub(crate) replica: Replica,
    config: Config,
    /// The chunks of a leader's snapshot.
    received: Vec<u8>,
    /// Writes that are not yet durable.
    unsynced: VecDeque<Write>,
    /// The state that survives a crash.
    disk: DurableState,
    /// Every write that became durable, in order.
    pub(crate) written: Vec<Write>,
}

impl Cluster {
    /// Creates `initial_members` initial members, plus one node that waits to be added. The limits
    /// are small enough for a short run to reach all of them.
    pub(crate) fn new(initial_members: u64) -> Self {
        let members: Vec<Member> =
            (1..=initial_members).map(|id| member(id, Incarnation::UNKNOWN)).collect();
        let config = |id| Config {
            id: NodeId(id),
            incarnation: Incarnation(id),
            initial_members: if id > initial_members { Vec::new() } else { members.clone() },
            bootstrap_delay: None,
            no_duplicates: false,
            seed: id,
            extensions: Extensions::default(),
            timing: Timing::default(),
            limits: Limits {
                snapshot_log_entries: 8,
                log_keep_entries: 3,
                snapshot_chunk_bytes: 64,
                append_entries_max: 3,
                sessions_max: 4,
                ..Limits::default()
            },
        };
        Self {
            nodes: (1..=initial_members + 1).map(|id| Node::new(config(id))).collect(),
            in_flight: VecDeque::new(),
            recently_sent: VecDeque::new(),
            cut: Vec::new(),
            lossy_node: None,
            now: Instant(1),
            next: 1,
        }
    }

    /// Performs one action, chosen by `tape`.
    pub(crate) fn random_step(&mut self, tape: &mut Tape) {
        let kind = tape.below(32);
        let leader =
            self.nodes.iter().position(|node| node.replica.raft().leader() == Some(node.config.id));
        let any = tape.below(2 * self.nodes.len());
        // Pick the leader half of the time, if there is one, and otherwise any node.
        let node = leader.filter(|_| any >= self.nodes.len()).unwrap_or(any % self.nodes.len());
        match kind {
            0..=10 => self.settle(),
            11 => self.deliver_one(tape, false),
            12 => self.deliver_one(tape, true),
            13 => {
                let index = tape.below(self.in_flight.len());
                self.in_flight.remove(index);
            }
            14..=16 => {
                let due = self.nodes.iter().map(|node| node.replica.deadline()).min();
                self.now = self.now.max(due.unwrap_or(self.now));
                self.wake();
            }
            17 => {
                self.now = self.now.max(self.nodes[node].replica.deadline());
                self.wake();
            }
            18..=23 => {
                let request = random_request(tape);
                self.request(node, request);
            }
            24 => self.persist(node),
            25 | 26 => self.cut = vec![self.nodes[node].config.id],
            27 => self.cut.clear(),
            28 => {
                let (target, other) = (tape.below(self.nodes.len()), tape.below(self.nodes.len()));
                let change = self.change(target, other, tape);
                self.request(node, Request::Change { change, dry_run: tape.below(8) == 1 });
            }
            29 => {
                let to =
                    Some(NodeId(tape.below(self.nodes.len() + 1) as u64)).filter(|to| to.0 > 0);
                self.request(node, Request::Transfer { to });
            }
            30 => self.step(node, [Input::DiskFull(tape.below(4) == 1)]),
            _ => {
                // One crash in eight loses the disk, and the node restarts as a new incarnation.
                // Only one node ever loses its disk, because a wiped majority would halt the
                // cluster.
                let loses_disk = tape.below(8) == 1 && *self.lossy_node.get_or_insert(node) == node;
                let new_incarnation = loses_disk.then_some(Incarnation(self.next << 8));
                self.crash(node, new_incarnation);
            }
        }
        while self.in_flight.len() > IN_FLIGHT_MAX {
            self.in_flight.pop_front();
        }
    }

    /// Delivers a message, which need not have been sent by a node of this cluster.
    pub(crate) fn deliver(&mut self, envelope: Envelope) {
        if let Some(node) = self.nodes.iter().position(|node| node.config.id == envelope.to) {
            self.step(node, [Input::Peer(envelope)]);
        }
    }

    /// Delivers all messages in flight and syncs all writes.
    fn settle(&mut self) {
        self.now = self.now + Duration::from_millis(1);
        let in_flight = std::mem::take(&mut self.in_flight);
        let (cut, arriving): (Vec<_>, Vec<_>) = in_flight.into_iter().partition(|envelope| {
            self.cut.contains(&envelope.from) || self.cut.contains(&envelope.to)
        });
        drop(cut);
        for node in 0..self.nodes.len() {
            let id = self.nodes[node].config.id;
            let own = arriving.iter().filter(|envelope| envelope.to == id);
            self.step(node, own.cloned().map(Input::Peer));
            self.persist(node);
        }
    }

    fn deliver_one(&mut self, tape: &mut Tape, duplicate: bool) {
        let index = tape.below(self.in_flight.len());
        let Some(envelope) = self.in_flight.remove(index) else { return };
        if duplicate {
            self.in_flight.push_back(envelope.clone());
        }
        self.deliver(envelope);
    }

    fn wake(&mut self) {
        for node in 0..self.nodes.len() {
            if self.nodes[node].replica.deadline() <= self.now {
                self.step(node, [Input::Wake]);
            }
        }
    }

    fn change(&self, target: usize, other: usize, tape: &mut Tape) -> Change {
        let config = |index: usize| &self.nodes[index].config;
        let add = |index| member(config(index).id.0, config(index).incarnation);
        match tape.below(5) {
            0 | 1 => {
                Change::Add { member: add(target), goal: *tape.pick(&[Goal::Vote, Goal::Stay]) }
            }
            2 => Change::Promote(config(target).id),
            3 => Change::Remove(config(target).id),
            _ => Change::Replace { node: config(target).id, by: add(other) },
        }
    }

    fn request(&mut self, node: usize, request: Request) {
        let ticket = Ticket(self.next);
        self.next += 1;
        self.step(
            node,
            [Input::Client { ticket, flow: Flow::default(), caller: Caller::Anonymous, request }],
        );
    }

    fn persist(&mut self, node: usize) {
        let Node { unsynced, disk, written, .. } = &mut self.nodes[node];
        let Some(last) = unsynced.back().map(|write| write.seq) else { return };
        for write in unsynced.drain(..) {
            apply(disk, &write);
            written.push(write);
        }
        self.step(node, [Input::Persisted(last)]);
    }

    /// Restarts a node from its durable state or, given a new incarnation, with an empty disk.
    fn crash(&mut self, node: usize, new_incarnation: Option<Incarnation>) {
        self.next += 1;
        let (seed, now) = (self.next << 8, self.now);
        let node = &mut self.nodes[node];
        node.unsynced.clear();
        node.config.seed = seed;
        if let Some(incarnation) = new_incarnation {
            node.config.incarnation = incarnation;
            node.config.initial_members.clear();
            node.disk = DurableState::default();
            node.written.clear();
        }
        node.replica = node.disk.restore(node.config.clone(), now);
    }

    fn step(&mut self, node: usize, inputs: impl IntoIterator<Item = Input>) {
        let node = &mut self.nodes[node];
        for input in inputs {
            node.replica.step(self.now, input);
        }
        for take in [Replica::urgent_effects, Replica::effects] {
            let Effects { write, load, send, .. } = take(&mut node.replica);
            node.unsynced.extend(write.map(|write| join_chunks(&mut node.received, write)));
            if let Some(snapshot) = load.and_then(|_| node.disk.snapshot.clone()) {
                node.replica.step(self.now, Input::SnapshotLoaded(Box::new(snapshot)));
            }
            self.recently_sent.extend(send.iter().cloned());
            self.in_flight.extend(send);
        }
        while self.recently_sent.len() > RECENT_MAX {
            self.recently_sent.pop_front();
        }
    }
}

impl Node {
    fn new(config: Config) -> Self {
        Self {
            replica: DurableState::default().restore(config.clone(), Instant(0)),
            config,
            received: Vec::new(),
            unsynced: VecDeque::new(),
            disk: DurableState::default(),
            written: Vec::new(),
        }
    }
}

/// Moves all chunks of a snapshot into the write that installs it, so that each write stands alone.
fn join_chunks(received: &mut Vec<u8>, mut write: Write) -> Write {
    for (offset, bytes) in write.received.drain(..) {
        received.truncate(offset as usize);
        received.extend_from_slice(&bytes);
    }
    write.received.extend(write.installed.is_some().then(|| (0, std::mem::take(received).into())));
    write
}

fn member(id: u64, incarnation: Incarnation) -> Member {
    Member { id: NodeId(id), address: format!("h{id}:1"), incarnation }
}

/// Generates a get, delete or set of one of four keys.
fn random_request(tape: &mut Tape) -> Request {
    let key = vec![b'a' + tape.below(4) as u8];
    let value = vec![b'v'; tape.below(32)];
    let condition = Condition::Any;
    let set = command::Write::set(key.clone().into(), value.into(), condition.clone());
    let delete = command::Write::delete(key.clone().into(), condition);
    let write = |write| Request::Write { session: None, write, count_replicas: false };
    let read = Read::get(key.into());
    match tape.below(8) {
        0 => Request::Read { read, consistency: Consistency::Linearizable },
        1 => write(delete),
        _ => write(set),
    }
}

/// A node's durable state, including the contents of its snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct DurableState {
    pub(crate) hard_state: HardState,
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) commit: Index,
}

impl DurableState {
    pub(crate) fn new(durable: Durable, snapshot: Option<Snapshot>) -> Self {
        let Durable { hard_state, snapshot: meta, entries, commit } = durable;
        assert_eq!(meta.as_ref(), snapshot.as_ref().map(|snapshot| &snapshot.meta));
        Self { hard_state, snapshot, entries, commit }
    }

    /// Starts a replica from this state.
    fn restore(&self, config: Config, now: Instant) -> Replica {
        let Self { hard_state, snapshot, entries, commit } = self.clone();
        let meta = snapshot.as_ref().map(|snapshot| snapshot.meta.clone());
        let durable = Durable { hard_state, snapshot: meta, entries, commit };
        let mut replica = Replica::restore(config, durable, now);
        snapshot
            .into_iter()
            .for_each(|snapshot| replica.step(now, Input::SnapshotLoaded(Box::new(snapshot))));
        replica
    }
}

/// The reference model of a disk write: applies `write` to `state` as simply as possible.
pub(crate) fn apply(state: &mut DurableState, write: &Write) {
    state.hard_state = write.hard_state.unwrap_or(state.hard_state);
    let mut log: BTreeMap<u64, Entry> = (base(state) + 1..).zip(state.entries.drain(..)).collect();
    if let [(0, file)] = &write.received[..] {
        state.snapshot = Some(snapshot::decode(file).expect("a received snapshot is valid"));
        log.clear();
    }
    if !write.entries.is_empty() {
        log.split_off(&write.first.0);
        log.extend((write.first.0..).zip(write.entries.iter().cloned()));
    }
    state.snapshot = write.snapshot.as_deref().cloned().or(state.snapshot.take());
    state.entries = log.split_off(&(base(state) + 1)).into_values().collect();
    state.commit = state.commit.max(write.commit);
}

fn base(state: &DurableState) -> u64 {
    state.snapshot.as_ref().map_or(0, |snapshot| snapshot.meta.last.index.0)
}
