//! One node: Raft, joined to the storage, the network and the state machine.

use crate::network::{CLIENT, Network, Packet, Reply, Request, address};
use crate::old_entries::OldEntries;
use crate::storage::Storage;
use raft_kv_consensus::{
    Bytes, Change, Config, ConfirmedRead, EntryId, Error, Event, Index, Input, Instant, Member,
    NodeId, Output, Payload, Raft, SnapshotWrite, WriteBatch,
};
use serde::{Deserialize, Serialize};
use std::io::Result;
use std::path::Path;

/// A snapshot is taken after this many entries, and sent in chunks of this many bytes.
const SNAPSHOT_ENTRIES: u64 = 10;
const CHUNK_BYTES: usize = 16;

/// The state machine.
#[derive(Default, Serialize, Deserialize)]
struct Counter {
    total: u64,
    /// The number of the client's last addition. A retry of it must not count again.
    last_request: u64,
}

impl Counter {
    fn apply(&mut self, (request, amount): (u64, u64)) {
        if request > self.last_request {
            (self.total, self.last_request) = (self.total + amount, request);
        }
    }
}

struct Node {
    raft: Raft,
    storage: Storage,
    old_entries: OldEntries,
    network: Network,
    counter: Counter,
    applied: Index,
    /// The latest snapshot, which may not be on disk yet.
    latest: (EntryId, Vec<u8>),
    /// The chunks of a leader's snapshot.
    received: Vec<u8>,
    snapshots_received: u64,
    /// The requests that wait for their entry, with their numbers.
    proposals: Vec<(EntryId, u64)>,
    /// The reads that wait for their index. A token is the number of the request.
    reads: Vec<ConfirmedRead>,
}

/// Runs a node until its disk fails.
pub(crate) fn run(dir: &Path, id: NodeId) -> Result<()> {
    let start = std::time::Instant::now();
    let now = || Instant(0) + start.elapsed();
    let storage = Storage::open(&dir.join(id.to_string()))?;
    let members = crate::NODES.map(|id| Member::new(id, address(id))).into();
    let mut config = Config::new(id, storage.stored.incarnation, members, crate::random());
    // A message must fit into a datagram, and a short outage should already need the disk.
    (config.limits.append_entries_max, config.limits.log_keep_entries) = (2, 0);
    let old_entries = OldEntries(dir.join(id.to_string()).join("old"));
    let mut durable = storage.stored.durable.clone();
    durable.earlier_terms = old_entries.terms(&durable);
    let mut node = Node {
        raft: Raft::restore(config, durable, now()).map_err(std::io::Error::other)?,
        storage,
        old_entries,
        network: Network::bind(dir, id)?,
        counter: Counter::default(),
        applied: Index(0),
        latest: Default::default(),
        received: Vec::new(),
        snapshots_received: 0,
        proposals: Vec::new(),
        reads: Vec::new(),
    };
    node.raft.step(now(), Input::LogStart(node.raft.log().start().index));
    loop {
        while let Some(output) = node.raft.output() {
            node.handle(now, output)?;
        }
        match node.network.receive(node.raft.deadline() - now()) {
            Some(Packet::Raft(envelope)) => node.raft.step(now(), Input::Message(envelope)),
            Some(Packet::Request(number, request)) => node.on_request(now(), number, request)?,
            Some(Packet::Reply(..)) | None => {}
        }
        if now() >= node.raft.deadline() {
            node.raft.step(now(), Input::Wake);
        }
    }
}

impl Node {
    /// A request that Raft refuses gets no reply, and the client repeats it.
    fn on_request(&mut self, now: Instant, number: u64, request: Request) -> Result<()> {
        let proposal = match request {
            Request::Add(amount) => self.raft.propose(now, serde_json::to_vec(&(number, amount))?),
            Request::Remove(node) => self.raft.change(now, &Change::Remove(node)).map(|(id, _)| id),
            Request::Read => {
                let _ = self.raft.read(now, number);
                return Ok(());
            }
        };
        match proposal {
            Ok(id) => self.proposals.push((id, number)),
            // An earlier attempt has removed the node.
            Err(Error::NotAMember(_)) => self.reply(number),
            Err(_) => {}
        }
        Ok(())
    }

    fn handle(&mut self, now: impl Fn() -> Instant, output: Output) -> Result<()> {
        for envelope in output.messages {
            self.network.send(envelope.to, &Packet::Raft(envelope));
        }
        if let Some(mut write) = output.write {
            for (offset, chunk) in write.received.drain(..) {
                self.received.truncate(offset as usize);
                self.received.extend_from_slice(&chunk);
            }
            let snapshot = write.snapshot.as_ref().map(|snapshot| match snapshot {
                SnapshotWrite::Taken(_) => self.latest.1.clone(),
                SnapshotWrite::Received(_) => std::mem::take(&mut self.received),
            });
            if let Some(SnapshotWrite::Taken(meta)) = &write.snapshot {
                // The last entries that the snapshot covers may be in this very write.
                let mut log = self.storage.stored.durable.clone();
                log.apply(&WriteBatch { snapshot: None, ..write.clone() })
                    .map_err(std::io::Error::other)?;
                let start = self.old_entries.keep(&log, meta.last.index)?;
                self.raft.step(now(), Input::LogStart(start));
            }
            self.storage.write(&write, snapshot)?;
            self.raft.step(now(), Input::Persisted(write.seq));
        }
        if let Some(last) = output.load {
            self.latest = (last, self.storage.stored.snapshot.clone());
            (self.counter, self.applied) = (serde_json::from_slice(&self.latest.1)?, last.index);
            self.raft.step(now(), Input::Loaded(last));
        }
        for (id, entry) in output.committed.entries(self.raft.log()) {
            if let Payload::Command(command) = &entry.payload {
                self.counter.apply(serde_json::from_slice(command)?);
            }
            self.applied = id.index;
            self.proposals.iter().filter(|it| it.0 == id).for_each(|it| self.reply(it.1));
        }
        self.proposals.retain(|(id, _)| id.index > self.applied);
        self.reads.extend(output.reads);
        self.reads.iter().filter(|it| it.index <= self.applied).for_each(|it| self.reply(it.token));
        self.reads.retain(|read| read.index > self.applied);
        for request in output.chunks.into_iter().filter(|it| it.last == self.latest.0) {
            let rest = self.latest.1.get(request.offset as usize..).unwrap_or_default();
            let data = Bytes::copy_from_slice(&rest[..rest.len().min(CHUNK_BYTES)]);
            self.raft.step(now(), Input::Chunk { request, done: data.len() == rest.len(), data });
        }
        for request in output.entries {
            let entries = self.old_entries.read(request);
            self.raft.step(now(), Input::Entries { request, entries });
        }
        for event in output.events {
            let is_snapshot = matches!(event, Event::SnapshotInstalled { .. });
            self.snapshots_received += u64::from(is_snapshot);
            if is_snapshot || matches!(event, Event::BecameLeader { .. }) {
                println!("    node {} {event}", self.raft.id());
            }
        }
        if self.applied.0 >= self.latest.0.index.0 + SNAPSHOT_ENTRIES
            && let Some(meta) = self.raft.compact(now(), self.applied)
        {
            self.latest = (meta.last, serde_json::to_vec(&self.counter)?);
        }
        Ok(())
    }

    fn reply(&self, number: u64) {
        let (from, total) = (self.raft.id(), self.counter.total);
        let reply = Reply { from, total, snapshots_received: self.snapshots_received };
        self.network.send(CLIENT, &Packet::Reply(number, reply));
    }
}
