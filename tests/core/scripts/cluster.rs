//! An in-memory cluster that advances only when a script command drives it. Operations record
//! their results in a trace, which becomes the script's output.

use crate::disk::{Disk, SALT};
use crate::scripts::show;
use raft_kv_consensus::{Durable, Entry, Extensions};
use raft_kv_log::wal::{DiskWrite, LogIndex, LogRange, Op, Replay, Run, Snapshot, Wal};
use raft_kv_protocol::api::{CLUSTER_VERSION_MAX, Caller, WatchRequest};
use raft_kv_protocol::config::{Limits, Timing};
use raft_kv_protocol::id::{EntryId, Incarnation, NodeId, Ticket};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::in_memory::Storage;
use raft_kv_replica::{
    Config, Dropped, Effects, Envelope, Fetch, Fetched, Input, LogRead, Recall, Replica,
};
use raft_kv_store::Accounts;
use raft_kv_store::fair::{Demand, Flow, Holder};
use raft_kv_testbed::{Durability, Node, Testbed, config};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The WAL segment size. It is small so that scripts cross segment boundaries.
const SEGMENT_BYTES: u64 = 1024;

/// `stabilize` fails if messages are still in flight after this many delivery rounds.
const ROUNDS_MAX: usize = 100;

pub(crate) struct Cluster {
    pub(crate) testbed: Testbed<Host>,
    /// Messages delayed by `hold`, until `release`.
    pub(crate) held: Vec<Envelope>,
    /// Nodes that have received input and whose effects have not been collected yet.
    stepped: BTreeSet<NodeId>,
    /// Each client request, for printing with its response.
    requests: BTreeMap<Ticket, Request>,
    /// The settings that all nodes share.
    template: Config,
    /// If the nodes compare their histories, the versions that `supports` has announced.
    versions: Option<BTreeMap<NodeId, u32>>,
    trace: Vec<String>,
    pub(crate) memory: Memory,
}

/// The clients' memory, which a script can limit.
#[derive(Default)]
pub(crate) struct Memory {
    /// The largest reservation that is granted.
    pub(crate) bytes_max: Option<usize>,
    pub(crate) waiting: Vec<Holder>,
}

impl Accounts for Memory {
    fn reserve(&mut self, demand: Demand) -> bool {
        let fits = self.bytes_max.is_none_or(|max| demand.bytes + demand.revision_bytes <= max);
        self.waiting.extend((!fits && demand.may_wait).then_some(demand.holder));
        fits
    }
}

/// A node's disk, and what its driver holds.
#[derive(Default)]
pub(crate) struct Host {
    disk: Disk,
    /// What `backup` has saved.
    backup: Option<(Disk, Recall, Incarnation)>,
    wal: Option<Wal>,
    /// Whether the node serves entries from its disk, since a `keep` command.
    keeps_log: bool,
    index: LogIndex,
    /// The segments that were retired since then.
    retired: BTreeMap<u64, Vec<u8>>,
    /// The reads of the log that wait for a `read` command, oldest first.
    reads: VecDeque<LogRead>,
    /// Whether writes wait until the script syncs them.
    pub(crate) manual: bool,
    /// The number of entries that the replica has given its driver to free.
    pub(crate) freed: usize,
    /// The bytes of each watch stream that are not yet acknowledged.
    unacknowledged: BTreeMap<Ticket, usize>,
}

impl Host {
    fn read(&self) -> (Durable, Option<Snapshot>) {
        let (durable, snapshot) = self.disk.recover().expect("script disks are never corrupt");
        let earlier_terms = if self.keeps_log { self.scan().1 } else { Vec::new() };
        (Durable { earlier_terms, ..durable }, snapshot)
    }

    /// The index and the terms that a start finds.
    fn scan(&self) -> (LogIndex, Vec<EntryId>) {
        let mut replay = Replay::new(SALT);
        self.retired.iter().for_each(|(number, bytes)| replay.push_retired(*number, bytes));
        for (number, bytes) in &self.disk.segments {
            replay.push(*number, bytes).expect("script disks are never corrupt");
        }
        replay.take_index()
    }
}

impl Durability for Host {
    fn open(&mut self, config: &Config) {
        self.index = self.scan().0;
        self.wal = self.disk.wal(config.id, config.incarnation, SEGMENT_BYTES).ok();
    }

    fn recover(&self) -> Durable {
        self.read().0
    }
}

impl Storage for Host {
    fn write(&mut self, write: DiskWrite) {
        let wal = self.wal.as_mut().expect("script disks are never corrupt");
        let ops = wal.append(&write);
        self.index.add_write(&write, &ops);
        for op in ops {
            if let Op::Retire { segment, .. } = op
                && self.keeps_log
            {
                let retired = self.disk.segments.range(..segment);
                self.retired.extend(retired.map(|(number, bytes)| (*number, bytes.clone())));
            }
            self.disk.execute(vec![op]);
        }
        wal.on_synced();
    }

    fn load(&self) -> Option<Snapshot> {
        self.read().1
    }

    fn read_log(&mut self, range: LogRange) -> Vec<Entry> {
        let read = |run: &Run| {
            let segment =
                self.disk.segments.get(&run.segment).or(self.retired.get(&run.segment))?;
            Some(segment[run.offset as usize..][..run.bytes as usize].to_vec())
        };
        range.read(SALT, |index| self.index.locate(index), read).0
    }
}

impl Cluster {
    /// Creates a cluster of `size` voters. Unless `knows_incarnations` is set, the nodes start
    /// without knowing each other's incarnations, as in a real bootstrap.
    pub(crate) fn new(
        size: u64,
        knows_incarnations: bool,
        no_duplicates: bool,
        extensions: Extensions,
        timing: Timing,
        limits: Limits,
    ) -> Self {
        let template =
            Config { no_duplicates, extensions, timing, limits, ..config(NodeId(1), 0, false) };
        let (testbed, held, stepped, requests, trace, memory) = Default::default();
        let mut cluster =
            Self { testbed, held, stepped, requests, template, versions: None, trace, memory };
        (1..=size).for_each(|id| cluster.start(config(NodeId(id), size, knows_incarnations)));
        cluster
    }

    /// Makes the nodes compare their histories, as real nodes do.
    pub(crate) fn enable_testimonies(&mut self) -> Result<(), String> {
        self.versions = Some(BTreeMap::new());
        self.template.recall = Some(Default::default());
        for node in self.testbed.nodes.values_mut() {
            node.config.recall = Some(Default::default());
            node.start(self.testbed.now);
        }
        let ids = Vec::from_iter(self.testbed.nodes.keys().copied());
        ids.into_iter().try_for_each(|id| self.introduce(id))
    }

    /// Gives a new process a link to each running node that it can reach.
    fn introduce(&mut self, id: NodeId) -> Result<(), String> {
        let Some(versions) = self.versions.clone() else { return Ok(()) };
        let version_of = |node| {
            Input::SupportedVersion(node, *versions.get(&node).unwrap_or(&CLUSTER_VERSION_MAX))
        };
        self.step(id, version_of(id))?;
        let running = self.testbed.replicas().map(|replica| replica.raft().id());
        for peer in Vec::from_iter(running.filter(|peer| *peer != id)) {
            for (node, other) in [(id, peer), (peer, id)] {
                self.step(node, version_of(other))?;
                if !self.testbed.cut.contains(&(other, node)) {
                    self.step(node, Input::PeerLinked(other))?;
                }
            }
        }
        Ok(())
    }

    /// Starts a node that is not an initial member. It waits to be added.
    pub(crate) fn join(&mut self, id: NodeId) -> Result<(), String> {
        self.start(config(id, 0, false));
        self.introduce(id)
    }

    fn start(&mut self, Config { id, incarnation, initial_members, seed, .. }: Config) {
        self.testbed.add(Config {
            id,
            incarnation,
            initial_members,
            seed,
            ..self.template.clone()
        });
    }

    /// Takes the trace lines recorded since the last call.
    pub(crate) fn take_trace(&mut self) -> Vec<String> {
        std::mem::take(&mut self.trace)
    }

    pub(crate) fn record(&mut self, line: String) {
        self.trace.push(line);
    }

    pub(crate) fn node(&mut self, id: NodeId) -> Result<&mut Node<Host>, String> {
        self.testbed.nodes.get_mut(&id).ok_or_else(|| format!("there is no node {id}"))
    }

    pub(crate) fn replica(&mut self, id: NodeId) -> Result<&mut Replica, String> {
        self.node(id)?.replica.as_mut().ok_or_else(|| format!("node {id} is down"))
    }

    /// Replaces a freshly created node with one that starts with `write` on its disk.
    pub(crate) fn set_initial_state(
        &mut self,
        id: NodeId,
        write: &DiskWrite,
    ) -> Result<(), String> {
        let node = self.node(id)?;
        node.driver.storage.write(write.clone());
        node.start(Instant(0));
        Ok(())
    }

    /// Tells all running nodes the capacity of node `id`, as its hello would.
    pub(crate) fn set_capacity(&mut self, id: NodeId, bytes: u64) -> Result<(), String> {
        let incarnation = self.node(id)?.config.incarnation;
        for replica in self.testbed.nodes.values_mut().filter_map(|node| node.replica.as_mut()) {
            replica.step(self.testbed.now, Input::Capacity(id, incarnation, bytes));
        }
        Ok(())
    }

    /// Tells every running node the highest cluster version that node `id` supports.
    pub(crate) fn set_supported_version(&mut self, id: NodeId, version: u32) {
        if let Some(versions) = &mut self.versions {
            versions.insert(id, version);
        }
        for replica in self.testbed.nodes.values_mut().filter_map(|node| node.replica.as_mut()) {
            replica.step(self.testbed.now, Input::SupportedVersion(id, version));
        }
    }

    /// Passes an input to a node. [`Cluster::settle`] collects the effects.
    pub(crate) fn step(&mut self, id: NodeId, input: Input) -> Result<(), String> {
        let now = self.testbed.now;
        self.replica(id)?.step(now, input);
        self.stepped.insert(id);
        Ok(())
    }

    /// Sends a client request to a node, which retries it if it `is_call`.
    pub(crate) fn request(
        &mut self,
        id: NodeId,
        request: Request,
        is_call: bool,
        flow: Flow,
    ) -> Result<(), String> {
        let ticket = Ticket(self.requests.len() as u64 + 1);
        self.requests.insert(ticket, request.clone());
        // A transfer is sent as at shutdown, when it must work even while the snapshot is loading.
        let is_transfer = matches!(request, Request::Transfer { .. });
        let caller = if is_transfer { Caller::Node } else { Caller::Anonymous };
        if is_call {
            return self.step(id, Input::Call { ticket, flow, caller, request: request.into() });
        }
        self.step(id, Input::Client { ticket, flow, caller, request: request.into() })
    }

    /// Acknowledges everything that a node has sent on a watch stream.
    pub(crate) fn acknowledge(&mut self, id: NodeId, stream: Ticket) -> Result<(), String> {
        let bytes = self
            .node(id)?
            .driver
            .storage
            .unacknowledged
            .remove(&stream)
            .ok_or("nothing to acknowledge")?;
        self.step(
            id,
            Input::Watch {
                stream,
                flow: Flow::default(),
                caller: Caller::Anonymous,
                request: WatchRequest::Acknowledge { bytes },
            },
        )
    }

    /// Runs a node's oldest job, and reports the result to the node.
    pub(crate) fn finish_job(&mut self, id: NodeId) -> Result<(), String> {
        let job = self
            .node(id)?
            .driver
            .jobs
            .pop_front()
            .ok_or_else(|| format!("node {id} has no job"))?;
        self.step(id, Input::JobDone(job.run()))
    }

    /// Executes the effects of all steps so far: sends messages and submits writes. Writes to a
    /// disk in automatic mode complete at once.
    pub(crate) fn settle(&mut self) -> Result<(), String> {
        let mut was_polled = false;
        while let Some(id) = self.stepped.pop_first() {
            let (now, mut memory) = (self.testbed.now, std::mem::take(&mut self.memory));
            let Effects {
                write,
                load,
                send,
                reply,
                written: _,
                watch,
                jobs,
                cancelled: _,
                storage: _,
                fetches,
                recall,
                events,
                dropped,
                backups: _,
                upkeep: _,
                availability: _,
                needs_token_key: _,
                views: _,
                stop: _,
            } = self.replica(id)?.effects_within(now, &mut memory).with_all_replies();
            self.memory = memory;
            if let Some(recall) = recall {
                self.node(id)?.driver.recall = *recall;
            }
            for dropped in dropped {
                if let Dropped::Entries(entries) = dropped {
                    self.node(id)?.driver.storage.freed += entries.len();
                }
            }
            for event in events {
                self.record(format!("n{id} {event}"));
            }
            // A replica finds out that a snapshot needs a file only when it takes Raft's output.
            let replica = self.replica(id)?;
            let is_sending =
                replica.raft().inspect().followers().any(|(_, it)| it.is_in_snapshot());
            was_polled = is_sending
                && replica.deadline() <= now
                && (!was_polled || write.is_some() || !send.is_empty());
            if was_polled {
                self.stepped.insert(id);
            }
            for fetch in fetches {
                self.fetch(id, fetch)?;
            }
            self.send(id, send);
            for (ticket, response) in reply {
                let request = &self.requests[&ticket];
                let response = show::response(request, &response);
                let line = format!("n{id} replies to {}: {response}", show::request(request));
                self.record(line);
            }
            for (stream, response) in watch {
                *self.node(id)?.driver.storage.unacknowledged.entry(stream).or_default() +=
                    response.size();
                self.record(format!("n{id} on stream {}: {}", stream.0, show::watched(&response)));
            }
            for job in jobs {
                self.node(id)?.driver.jobs.push_back(job);
                self.record(format!("n{id} starts a job"));
            }
            if load.is_some() {
                self.load(id)?;
                self.stepped.insert(id);
            }
            let Some(write) = write else { continue };
            let (seq, shown) = (write.seq, show::write(&write));
            let node = self.node(id)?;
            node.driver.unsynced.push_back(write);
            if node.driver.storage.manual {
                self.record(format!("n{id} writes #{seq}: {shown}"));
            } else {
                node.sync(1);
                self.step(id, Input::Persisted(seq))?;
            }
        }
        Ok(())
    }

    /// Runs a fetch at once, except that a read of the log waits while the disk is in manual mode.
    fn fetch(&mut self, id: NodeId, fetch: Fetch) -> Result<(), String> {
        if let Fetch::Entries(read) = fetch {
            let LogRange { first, last, .. } = read.range;
            self.record(format!("n{id} reads entries {first} to {last} from its disk"));
            let host = &mut self.node(id)?.driver.storage;
            if host.manual {
                host.reads.push_back(read);
                return Ok(());
            }
        }
        let now = self.testbed.now;
        self.node(id)?.fetch(now, fetch);
        self.stepped.insert(id);
        Ok(())
    }

    /// Completes a node's oldest read of the log.
    pub(crate) fn finish_read(&mut self, id: NodeId) -> Result<(), String> {
        let host = &mut self.node(id)?.driver.storage;
        let read = host.reads.pop_front().ok_or_else(|| format!("node {id} has no read"))?;
        let entries = host.read_log(read.range);
        self.step(id, Input::Fetched(Fetched::Entries(read, entries)))
    }

    /// Makes a node serve the entries that leave its memory from now on from its disk.
    pub(crate) fn keep_log(&mut self, id: NodeId) -> Result<(), String> {
        self.node(id)?.driver.storage.keeps_log = true;
        let (now, replica) = (self.testbed.now, self.replica(id)?);
        replica.step(now, Input::Fetched(Fetched::LogStart(replica.raft().log().base().index)));
        Ok(())
    }

    /// Overwrites a node's oldest retired segment with zeros.
    pub(crate) fn corruption(&mut self, id: NodeId) -> Result<(), String> {
        let oldest = self.node(id)?.driver.storage.retired.values_mut().next();
        oldest.ok_or("there is no retired segment")?.fill(0);
        Ok(())
    }

    /// Puts messages in flight, dropping those on partitioned links. Identical messages to
    /// different receivers share one trace line.
    fn send(&mut self, from: NodeId, envelopes: Vec<Envelope>) {
        let mut lines: Vec<(String, bool, String)> = Vec::new();
        for envelope in envelopes {
            let (to, text) = (envelope.to, show::body(&envelope.body));
            let arrives = !self.testbed.cut.contains(&(from, to));
            if arrives {
                self.testbed.in_flight.push(envelope);
            }
            let to = format!("n{to}");
            match lines.iter_mut().find(|(receivers, line_arrives, line_text)| {
                (*line_arrives, line_text) == (arrives, &text)
                    && !receivers.split(' ').any(|known| known == to)
            }) {
                Some((receivers, ..)) => *receivers += &format!(" {to}"),
                None => lines.push((to, arrives, text)),
            }
        }
        for (receivers, arrives, text) in lines {
            let arrow = if arrives { "->" } else { "-x" };
            self.record(format!("n{from} {arrow} {receivers}: {text}"));
        }
    }

    /// Delivers messages. As the driver contract requires, each node receives all of its messages
    /// before its effects are collected.
    pub(crate) fn deliver(&mut self, envelopes: Vec<Envelope>) -> Result<(), String> {
        for envelope in envelopes {
            let to = envelope.to;
            self.stepped.extend(self.testbed.deliver(envelope).then_some(to));
        }
        self.settle()
    }

    /// Delivers messages until none is in flight.
    pub(crate) fn stabilize(&mut self) -> Result<(), String> {
        for _ in 0..ROUNDS_MAX {
            if self.testbed.in_flight.is_empty() {
                return Ok(());
            }
            let envelopes = std::mem::take(&mut self.testbed.in_flight);
            self.deliver(envelopes)?;
        }
        Err(format!("messages are still in flight after {ROUNDS_MAX} rounds"))
    }

    /// Completes up to `writes` of a node's oldest pending writes. The node is notified only if
    /// `reported` is set.
    pub(crate) fn sync(&mut self, id: NodeId, writes: usize, reported: bool) -> Result<(), String> {
        let Some(seq) = self.node(id)?.sync(writes) else {
            return Err(format!("node {id} has no pending write"));
        };
        self.record(format!("n{id} synced #{seq}"));
        if !reported {
            return Ok(());
        }
        self.step(id, Input::Persisted(seq))
    }

    /// Simulates a power failure: the node stops and loses its unsynced writes.
    pub(crate) fn crash(&mut self, id: NodeId) -> Result<(), String> {
        let node = self.node(id)?;
        let lost: Vec<String> =
            node.driver.unsynced.drain(..).map(|w| format!("#{}", w.seq)).collect();
        node.driver.jobs.clear();
        node.driver.storage.reads.clear();
        node.driver.storage.unacknowledged.clear();
        if node.replica.take().is_none() {
            return Err(format!("node {id} is already down"));
        }
        if !lost.is_empty() {
            self.record(format!("n{id} loses {}", lost.join(" ")));
        }
        Ok(())
    }

    /// Erases a stopped node's disk, so that it restarts as a new incarnation. If the loss is
    /// `detected`, as with corruption, the node does not try to bootstrap and waits to be admitted.
    pub(crate) fn wipe(&mut self, id: NodeId, detected: bool) -> Result<(), String> {
        let node = self.node(id)?;
        if node.replica.is_some() {
            return Err(format!("node {id} is up"));
        }
        (node.driver.storage.disk, node.driver.recall) = Default::default();
        node.driver.storage.retired.clear();
        node.config.incarnation.0 += 100;
        if detected {
            node.config.initial_members.clear();
        }
        Ok(())
    }

    /// Saves a copy of a node's disk.
    pub(crate) fn backup(&mut self, id: NodeId) -> Result<(), String> {
        let node = self.node(id)?;
        let (Host { disk, backup, .. }, recall) = (&mut node.driver.storage, &node.driver.recall);
        *backup = Some((disk.clone(), recall.clone(), node.config.incarnation));
        Ok(())
    }

    /// Replaces a stopped node's disk with its backup.
    pub(crate) fn restore(&mut self, id: NodeId) -> Result<(), String> {
        let node = self.node(id)?;
        if node.replica.is_some() {
            return Err(format!("node {id} is up"));
        }
        (node.driver.storage.disk, node.driver.recall, node.config.incarnation) =
            node.driver.storage.backup.take().ok_or("there is no backup")?;
        Ok(())
    }

    /// Starts a stopped node from its disk. Unless `is_loaded` is set, loading its snapshot is
    /// deferred until [`Cluster::load`].
    pub(crate) fn restart(&mut self, id: NodeId, is_loaded: bool) -> Result<(), String> {
        let now = self.testbed.now;
        let node = self.node(id)?;
        if node.replica.is_some() {
            return Err(format!("node {id} is up"));
        }
        let shown = show::durable(&node.driver.storage.read().0);
        // Give every start of every node a distinct seed.
        node.config.seed += 1_000;
        node.start(now);
        if is_loaded {
            node.load(now);
        }
        self.record(format!("n{id} restarts with {shown}"));
        self.introduce(id)
    }

    /// Loads a node's snapshot into its state machine, if it has one.
    pub(crate) fn load(&mut self, id: NodeId) -> Result<(), String> {
        let now = self.testbed.now;
        if self.node(id)?.load(now) {
            self.record(format!("n{id} loaded its snapshot"));
        }
        Ok(())
    }
}
