//! A small in-memory cluster driven by a [`Tape`] of random choices: messages are delivered,
//! duplicated or dropped, disks lag, nodes crash and clients send requests. It checks nothing
//! itself. Its purpose is to give other tests nodes in realistic, reachable states.

use crate::tape::Tape;
use raft_kv_consensus::{Change, Durable, Entry, Goal, HardState, Member};
use raft_kv_log::wal::{DiskWrite, Snapshot, snapshot};
use raft_kv_protocol::api::{self, Condition, Read};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::in_memory::Storage;
use raft_kv_replica::{Config, Envelope, Input, Replica};
use raft_kv_testbed::{Durability, Testbed, config, member};
use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum number of messages in flight. Beyond it, the oldest are dropped.
const IN_FLIGHT_MAX: usize = 256;

/// The maximum number of recently sent messages to keep.
const RECENT_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) testbed: Testbed<Recorder>,
    /// The most recently sent messages, whether or not they were delivered.
    pub(crate) recently_sent: Vec<Envelope>,
    /// The only node that may lose its disk, chosen at the first loss.
    lossy_node: Option<NodeId>,
}

/// A disk that remembers its writes.
#[derive(Default)]
pub(crate) struct Recorder {
    /// The chunks of a leader's snapshot.
    received: Vec<u8>,
    state: DurableState,
    pub(crate) written: Vec<DiskWrite>,
}

impl Storage for Recorder {
    fn write(&mut self, write: DiskWrite) {
        let write = join_chunks(&mut self.received, write);
        apply(&mut self.state, &write);
        self.written.push(write);
    }

    fn load(&self) -> Option<Snapshot> {
        self.state.snapshot.clone()
    }
}

impl Durability for Recorder {
    fn recover(&self) -> Durable {
        let DurableState { hard_state, snapshot, entries, commit } = self.state.clone();
        let snapshot = snapshot.map(|snapshot| snapshot.meta);
        Durable { hard_state, snapshot, entries, commit, ..Durable::default() }
    }
}

impl Cluster {
    /// Creates `size` initial members, plus one node that waits to be added. The limits are small
    /// enough for a short run to reach all of them.
    pub(crate) fn new(size: u64) -> Self {
        let mut cluster = Self::default();
        for id in (1..=size + 1).map(NodeId) {
            let limits = Limits {
                snapshot_log_entries: 8,
                log_keep_entries: 3,
                snapshot_chunk_bytes: 64,
                append_entries_max: 3,
                sessions_max: 4,
                ..Limits::default()
            };
            cluster.testbed.add(Config { no_duplicates: false, limits, ..config(id, size, false) });
        }
        cluster
    }

    /// The node that `tape` chooses.
    pub(crate) fn pick(&self, tape: &mut Tape) -> &Replica {
        self.testbed.replicas().nth(tape.below(self.testbed.nodes.len())).expect("all nodes run")
    }

    /// Performs one action, chosen by `tape`.
    pub(crate) fn random_step(&mut self, tape: &mut Tape) {
        let (kind, count, now) = (tape.below(32), self.testbed.nodes.len(), self.testbed.now);
        // Pick the leader half of the time, if there is one, and otherwise any node.
        let any = tape.below(2 * count);
        let leader = self.testbed.leaders().next().filter(|_| any >= count);
        let id = leader.unwrap_or(NodeId((any % count + 1) as u64));
        let node = self.testbed.nodes.get_mut(&id).expect("the node exists");
        match kind {
            0..=10 => self.settle(),
            11..=13 => {
                let in_flight = &mut self.testbed.in_flight;
                let index = tape.below(in_flight.len());
                let envelope = (index < in_flight.len()).then(|| in_flight.remove(index));
                let (is_duplicated, is_lost) = (kind == 12, kind == 13);
                in_flight.extend(envelope.clone().filter(|_| is_duplicated));
                if let Some(envelope) = envelope.filter(|_| !is_lost) {
                    self.deliver(envelope);
                }
            }
            14..=16 => {
                self.wake(self.testbed.replicas().map(Replica::deadline).min().unwrap_or(now));
            }
            17 => {
                let deadline = node.running().deadline();
                self.wake(deadline);
            }
            18..=23 => self.testbed.request(id, random_request(tape)),
            24 => _ = node.persist(now),
            25 | 26 => self.testbed.isolate(&[id]),
            27 => self.testbed.cut.clear(),
            28 => {
                let change = self.random_change(tape);
                self.testbed.request(id, Request::Change { change, dry_run: tape.below(8) == 1 });
            }
            29 => {
                let to = Some(NodeId(tape.below(count + 1) as u64)).filter(|to| to.0 > 0);
                self.testbed.request(id, Request::Transfer { to });
            }
            30 => node.running().step(now, Input::DiskFull(tape.below(4) == 1)),
            _ => {
                // One crash in eight loses the disk, and the node restarts as a new incarnation.
                // Only one node ever loses its disk, because a wiped majority would halt the
                // cluster.
                if tape.below(8) == 1 && *self.lossy_node.get_or_insert(id) == id {
                    node.config.incarnation.0 += 100;
                    node.config.initial_members.clear();
                    node.driver.storage = Recorder::default();
                }
                node.config.seed += 100;
                node.start(now);
                node.load(now);
            }
        }
        self.take_effects();
    }

    /// Delivers a message, which need not have been sent by a node of this cluster.
    pub(crate) fn deliver(&mut self, envelope: Envelope) {
        self.testbed.deliver(envelope);
        self.take_effects();
    }

    /// Delivers all messages in flight and syncs all writes.
    fn settle(&mut self) {
        self.testbed.now = self.testbed.now + Duration::from_millis(1);
        for envelope in std::mem::take(&mut self.testbed.in_flight) {
            self.testbed.deliver(envelope);
        }
        self.take_effects();
        self.testbed.nodes.values_mut().for_each(|node| _ = node.persist(self.testbed.now));
    }

    fn wake(&mut self, at: Instant) {
        let Testbed { now, nodes, .. } = &mut self.testbed;
        *now = at.max(*now);
        nodes.values_mut().for_each(|node| node.running().step(*now, Input::Wake));
    }

    fn random_change(&self, tape: &mut Tape) -> Change {
        let [target, other] = [(); 2].map(|()| {
            let config = self.pick(tape).raft().config();
            Member { incarnation: config.incarnation, ..member(config.id) }
        });
        match tape.below(5) {
            0 | 1 => Change::Add { member: target, goal: *tape.pick(&[Goal::Vote, Goal::Stay]) },
            2 => Change::Promote(target.id),
            3 => Change::Remove(target.id),
            _ => Change::Replace { node: target.id, by: other },
        }
    }

    fn take_effects(&mut self) {
        let Testbed { now, nodes, in_flight, .. } = &mut self.testbed;
        for node in nodes.values_mut() {
            for take in [Replica::urgent_effects, Replica::effects] {
                let mut effects = take(node.running());
                node.driver.accept(&mut effects);
                let (replica, chunk_bytes) =
                    (&mut node.replica, node.config.limits.snapshot_chunk_bytes);
                let replica = replica.as_mut().expect("all nodes run");
                node.driver.finish_reads(chunk_bytes, |result| replica.step(*now, result));
                let send = effects.send;
                self.recently_sent.extend(send.iter().cloned());
                in_flight.extend(send);
            }
        }
        in_flight.drain(..in_flight.len().saturating_sub(IN_FLIGHT_MAX));
        self.recently_sent.drain(..self.recently_sent.len().saturating_sub(RECENT_MAX));
    }
}

/// Moves all chunks of a snapshot into the write that installs it, so that each write stands alone.
fn join_chunks(received: &mut Vec<u8>, mut write: DiskWrite) -> DiskWrite {
    for (offset, bytes) in write.received.drain(..) {
        received.truncate(offset as usize);
        received.extend_from_slice(&bytes);
    }
    write.received.extend(write.installed.is_some().then(|| (0, std::mem::take(received).into())));
    write
}

/// Generates a get, delete or set of one of four keys.
fn random_request(tape: &mut Tape) -> Request {
    let key = vec![b'a' + tape.below(4) as u8];
    let value = vec![b'v'; tape.below(32)];
    let condition = Condition::Any;
    let set = api::Write::set(key.clone().into(), value.into(), condition.clone());
    let delete = api::Write::delete(key.clone().into(), condition);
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
        let Durable { hard_state, snapshot: meta, entries, commit, .. } = durable;
        assert_eq!(meta.as_ref(), snapshot.as_ref().map(|snapshot| &snapshot.meta));
        Self { hard_state, snapshot, entries, commit }
    }
}

/// The reference model of a disk write: applies `write` to `state` as simply as possible.
pub(crate) fn apply(state: &mut DurableState, write: &DiskWrite) {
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
