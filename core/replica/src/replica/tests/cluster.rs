//! A cluster whose jobs and checkpoints a test can hold up, and whose files it can corrupt.

#![allow(clippy::disallowed_types, reason = "a test corrupts the files that a store shares")]

use super::*;
use crate::in_memory::{self, Driver};
use raft_kv_protocol::api::{Compare, KeyRange, Op, Put, Relation, Target, Txn, Watch, WatchEvent};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::request::Consistency;
use raft_kv_protocol::time::micros;
use raft_kv_store::blocks::{Corrupt, NoSpace, ReadAt, Sink};
use raft_kv_store::files::{Directory, FileId, FileKind, MemoryDirectory, SharedFile};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

pub(super) const STEP: Duration = Duration::from_millis(10);
pub(super) const SECOND: Duration = Duration::from_secs(1);

/// Value files, of which those in `corrupted` are missing.
#[derive(Default)]
pub(super) struct Disk {
    files: MemoryDirectory,
    corrupted: Arc<Mutex<BTreeSet<u64>>>,
    /// The total length of the reads so far.
    read_bytes: Arc<Mutex<usize>>,
    /// Whether a checkpoint has no room for a rewrite.
    pub(super) lacks_room: bool,
    /// Whether each checkpoint is given up.
    pub(super) skips_checkpoints: bool,
}

struct File {
    number: u64,
    content: SharedFile,
    corrupted: Arc<Mutex<BTreeSet<u64>>>,
    read_bytes: Arc<Mutex<usize>>,
}

impl ReadAt for File {
    fn length(&self) -> u64 {
        self.content.length()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Corrupt> {
        *self.read_bytes.lock().unwrap() += buffer.len();
        if self.corrupted.lock().unwrap().contains(&self.number) {
            Err(Corrupt)
        } else {
            self.content.read(offset, buffer)
        }
    }
}

impl Directory for Disk {
    fn open(&self, id: FileId) -> SharedFile {
        Arc::new(File {
            number: id.number,
            content: self.files.open(id),
            corrupted: self.corrupted.clone(),
            read_bytes: self.read_bytes.clone(),
        })
    }

    fn create(
        &mut self,
        kind: FileKind,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        self.files
            .create(kind, write)
            .map(|(number, _)| (number, self.open(FileId { number, kind })))
    }
}

impl in_memory::Storage for Disk {
    fn checkpoint(&mut self, mut snapshot: Snapshot) -> StorageInput {
        if self.skips_checkpoints {
            return StorageInput::CheckpointSkipped;
        }
        let free_bytes = if self.lacks_room { 0 } else { u64::MAX };
        snapshot.store.write_files(self, free_bytes).unwrap();
        StorageInput::CheckpointCommitted { files: snapshot.store.files(), first_segment: 1 }
    }
}

/// Nodes without a cache. Each value has a file of its own. Node 0 leads.
#[derive(Default)]
pub(super) struct Cluster {
    pub(super) nodes: Vec<(Replica, Driver<Disk>)>,
    pub(super) inputs: Vec<(usize, Input)>,
    pub(super) now: Instant,
    /// The kind of job that does not run.
    pub(super) held_kind: Option<JobKind>,
    pub(super) holds_checkpoints: bool,
    /// The nodes on which no job ends, and those on which no checkpoint does.
    pub(super) hung_reads: Vec<usize>,
    pub(super) hung_checkpoints: Vec<usize>,
    /// Whether such a job begins a new read in each step, instead of waiting for its first one.
    pub(super) counts_reads: bool,
    pub(super) down: Option<usize>,
    /// Who sends the next requests.
    pub(super) flow: Flow,
    /// The requests whose jobs the nodes have cancelled.
    pub(super) cancelled: Vec<Ticket>,
    pub(super) replies: Vec<(Ticket, Response)>,
    pub(super) events: Vec<WatchEvent>,
    pub(super) last_ticket: Ticket,
}

pub(super) fn large(text: &str) -> Bytes {
    text.repeat(200).into()
}

pub(super) fn put(key: &str, text: &str) -> Write {
    Write::set(key.into(), large(text), Condition::Any)
}

/// Sets `done` if `key` has the large value of `text`.
pub(super) fn compare(key: &str, text: &str) -> Write {
    let keys = KeyRange::Key(key.into());
    let target = Target::Value(large(text));
    let success = vec![Op::Put(Put::new("done".into(), "yes".into()))];
    let compare = vec![Compare { keys, relation: Relation::Equal, target }];
    Write::Txn(Txn { compare, success, failure: Vec::new() })
}

impl Cluster {
    /// Returns a cluster in which the keys `a` and `b` are cold, in the files 1 and 2.
    pub(super) fn new(size: u64) -> Self {
        let member = |id| Member {
            id: NodeId(id),
            address: format!("a:{id}"),
            incarnation: Incarnation(id),
        };
        let node = |id| {
            let mut config =
                Config::new(NodeId(id), Incarnation(id), (1..=size).map(member).collect(), id);
            config.limits.values = ValueLimits {
                cache_bytes: 0,
                dirty_bytes_max: 2_000,
                file_bytes: 1,
                ..ValueLimits::default()
            };
            let start = Instant(if id == 1 { 0 } else { 1_000_000 });
            (Replica::restore(config, Durable::default(), start).unwrap(), Driver::default())
        };
        let mut cluster = Self {
            nodes: (1..=size).map(node).collect(),
            now: Instant(1_000_000),
            ..Self::default()
        };
        cluster.run(SECOND);
        assert!(cluster.nodes[0].0.state.is_leader());
        ["a", "b"].into_iter().for_each(|key| _ = cluster.call(0, put(key, key)).unwrap());
        cluster.run(SECOND);
        cluster.inputs.extend((0..cluster.nodes.len()).map(|node| (node, Input::Snapshot)));
        cluster.run(SECOND);
        assert!(cluster.nodes.iter().all(|(node, _)| node.store().values().cached_bytes() == 0));
        cluster
    }

    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now = self.now + STEP;
            for (node, input) in std::mem::take(&mut self.inputs) {
                if Some(node) != self.down {
                    self.nodes[node].0.step(self.now, input);
                }
            }
            let down = self.down;
            (0..self.nodes.len())
                .filter(|node| Some(*node) != down)
                .for_each(|node| self.take_effects(node));
            for (node, (_, driver)) in self.nodes.iter_mut().enumerate() {
                let mut report = |input| self.inputs.push((node, input));
                let is_hung = self.hung_reads.contains(&node);
                driver.run_jobs(|job| Some(job.kind()) != self.held_kind && !is_hung, &mut report);
                let number = if self.counts_reads { self.now.0 / micros(STEP) } else { 1 };
                let is_reading = is_hung && !driver.jobs.is_empty();
                report(StorageInput::OldestRead(is_reading.then_some(number)).into());
                if !self.holds_checkpoints && !self.hung_checkpoints.contains(&node) {
                    driver.finish_checkpoints(report);
                }
            }
        }
    }

    fn take_effects(&mut self, index: usize) {
        let (node, driver) = &mut self.nodes[index];
        node.step(self.now, Input::Wake);
        let mut effects = node.effects();
        driver.accept(&mut effects);
        let Effects { send, cancelled, reply, watch, .. } = effects;
        self.cancelled.extend(cancelled);
        self.inputs.extend(driver.sync(1).map(|seq| (index, Input::Persisted(seq))));
        self.inputs.extend(
            send.into_iter().map(|envelope| (envelope.to.0 as usize - 1, Input::Peer(envelope))),
        );
        self.replies.extend(reply);
        self.events.extend(watch.into_iter().map(|(_, response)| response.event));
    }

    /// The driver of node 0.
    pub(super) fn driver(&mut self) -> &mut Driver<Disk> {
        &mut self.nodes[0].1
    }

    pub(super) fn submit(&mut self, node: usize, request: impl Into<Request>) -> Ticket {
        self.last_ticket = self.last_ticket.next();
        let ticket = self.last_ticket;
        let flow = self.flow;
        let caller = Caller::Anonymous;
        self.inputs
            .push((node, Input::Call { ticket, flow, caller, request: request.into().into() }));
        ticket
    }

    pub(super) fn reply(&self, ticket: Ticket) -> Option<Response> {
        self.replies.iter().find(|reply| reply.0 == ticket).map(|reply| reply.1.clone())
    }

    /// Returns the response, which must take at most a few steps.
    pub(super) fn call(&mut self, node: usize, request: impl Into<Request>) -> Response {
        let ticket = self.submit(node, request);
        self.run(STEP * 8);
        self.reply(ticket).expect("the node responds")
    }

    pub(super) fn get(&mut self, node: usize, key: &str) -> Result<Option<Bytes>, Error> {
        let request =
            Request::Read { read: Read::get(key.into()), consistency: Consistency::Local };
        let Reply::Range(mut range) = self.call(node, request)? else { panic!("not a range") };
        Ok(range.items.pop().and_then(|item| item.value))
    }

    pub(super) fn watch(&mut self, request: WatchRequest) {
        let stream = Ticket(1_000);
        let flow = Flow::default();
        let caller = Caller::Anonymous;
        self.inputs.push((0, Input::Watch { stream, flow, caller, request }));
        self.run(STEP * 4);
    }

    /// Watches all keys with their previous values, and takes the confirmation.
    pub(super) fn watch_all(&mut self) {
        let watch = Watch { previous: true, ..Watch::new(KeyRange::Prefix(Bytes::new())) };
        self.watch(WatchRequest::Create { id: 1, watch });
        assert_eq!(std::mem::take(&mut self.events), [WatchEvent::Created { id: 1 }]);
    }

    pub(super) fn corrupt(&mut self, node: usize, file: u64) {
        self.nodes[node].1.storage.corrupted.lock().unwrap().insert(file);
    }

    /// How many bytes node 0 has read from its files since the last call.
    pub(super) fn take_read_bytes(&mut self) -> usize {
        std::mem::take(&mut self.nodes[0].1.storage.read_bytes.lock().unwrap())
    }

    /// The position of the node that leads.
    pub(super) fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|(node, _)| node.state.is_leader())
    }

    pub(super) fn corrupt_files(&self, node: usize) -> u64 {
        self.nodes[node].0.store_status().values.corrupt_files
    }
}
