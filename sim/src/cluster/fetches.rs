//! Serves lagging followers and archivers from a node's disk, with late reads and corrupt files.

use crate::checker::{Check, Property, ensure};
use crate::cluster::state::Cluster;
use crate::disk::with_bad_bytes;
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_consensus::ChunkRequest;
use raft_kv_log::wal::snapshot::Encoder;
use raft_kv_log::wal::{LogRange, LogRetention};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_replica::storage::{CloneHolder, StorageInput};
use raft_kv_replica::{Fetch, Fetched, Input, LogRead};
use std::time::Duration;

/// While there are faults, one read in 16 takes up to this many election timeouts.
const LATE_READ_TIMEOUTS: u32 = 2;

/// How many entries an audit of the log reads.
const AUDITED_ENTRIES: u64 = 32;

impl Cluster {
    /// Whether nodes serve all that their disks have; see
    /// [`DiskOptions::old_entries`](crate::options::DiskOptions::old_entries).
    pub(super) fn serves_old_entries(&self) -> bool {
        self.options.disk.old_entries.is_some() || self.is_recovering
    }

    /// Draws whether a file turns out to be corrupt.
    pub(super) fn is_file_corrupt(&mut self) -> bool {
        let old_entries = self.options.disk.old_entries.filter(|_| !self.is_recovering);
        old_entries.is_some_and(|it| self.fetch_random.chance(it.corruption_ppm))
    }

    /// Recycles the retired segments that a node does not keep, and tells it where its log starts.
    pub(super) fn retain_log(&mut self, index: usize) {
        let (serves_all, node) = (self.serves_old_entries(), &mut self.nodes[index]);
        let now = node.time(self.now);
        let Some(replica) = &mut node.replica else { return };
        let mut retention = node.upkeep.map_or(LogRetention::ALL, |upkeep| upkeep.retention);
        if node.spools.is_empty() && retention.after >= replica.raft().log().base().index {
            node.spooled_at = None;
        }
        let lowest = if serves_all { Index(0) } else { node.spooled_at.unwrap_or(Index(u64::MAX)) };
        retention.after = retention.after.max(lowest);
        if let Some(old_entries) = self.options.disk.old_entries.filter(|_| !self.is_recovering) {
            let space = u64::from(old_entries.segments_max) * self.options.disk.segment_bytes;
            retention.bytes_max = retention.bytes_max.min(space);
        }
        let start = node.disk.retain(retention, &mut self.coverage.sometimes);
        replica.step(now, Input::Fetched(Fetched::LogStart(start.max(lowest))));
    }

    /// Writes or deletes a snapshot's file at once, or schedules the end of a read.
    pub(super) fn begin_fetch(&mut self, index: usize, fetch: Fetch) {
        let (bad_bytes, node) = (self.bad_bytes_of(index), &mut self.nodes[index]);
        match fetch {
            Fetch::Spool(snapshot) => {
                let (last, mut encoder) = (snapshot.meta.last, Encoder::new(*snapshot, usize::MAX));
                match with_bad_bytes(bad_bytes, || encoder.chunk(0)) {
                    Ok(chunk) => {
                        node.spools.insert(last, chunk.expect("offset 0 needs no seek").0.into());
                        node.spooled_at.get_or_insert(last.index);
                    }
                    Err(corruption) => {
                        node.receive(Input::Storage(StorageInput::Corruption(corruption)));
                        node.receive(Input::Fetched(Fetched::SpoolLost(last)));
                        self.schedule_run(index);
                    }
                }
                self.hold_clone(index, CloneHolder::Transfer(last));
            }
            Fetch::Discard(last) => drop(node.spools.remove(&last)),
            Fetch::Entries(_) | Fetch::Chunk(_) => {
                let longest = match self.options.disk.old_entries {
                    None => Duration::ZERO,
                    Some(it) if self.is_recovering => it.read_max / 16,
                    Some(_) if self.fetch_random.below(16) == 0 => {
                        self.options.timing.election_timeout_max * LATE_READ_TIMEOUTS
                    }
                    Some(it) => it.read_max,
                };
                let at = self.now + self.fetch_random.duration(Duration::ZERO, longest);
                self.queue.at(at, Event::Fetched(node.id, node.starts, Box::new(fetch)));
            }
        }
    }

    /// Reads the disk as it is now, for the process that `start` numbers.
    pub(crate) fn finish_fetch(&mut self, id: NodeId, start: u64, fetch: Fetch) -> Check {
        let index = self.index_of(id);
        if !self.nodes[index].is_up() || self.nodes[index].starts != start {
            return Ok(());
        }
        let fetched = match fetch {
            Fetch::Entries(read) => Some(self.read_entries(index, read)),
            Fetch::Chunk(request) => self.read_chunk(index, request),
            Fetch::Spool(_) | Fetch::Discard(_) => None,
        };
        fetched.map_or(Ok(()), |fetched| self.deliver(id, Input::Fetched(fetched)))
    }

    /// Reads the latest committed entries from a node's disk, and compares them with the committed
    /// log. Followers and archivers read too little of it to find an entry that should be gone.
    pub(super) fn audit_log(&self, index: usize) -> Check {
        let node = &self.nodes[index];
        let Some(replica) = node.replica() else { return Ok(()) };
        let last = replica.raft().inspect().durable_commit();
        let oldest = Index(last.0.saturating_sub(AUDITED_ENTRIES));
        let first = oldest.max(node.disk.log_start()).next();
        let entries = node.disk.peek_log(LogRange { first, last, bytes_max: usize::MAX });
        (first.0..).map(Index).zip(entries).try_for_each(|(at, entry)| {
            let committed = self.checker.committed_term(at);
            ensure(committed.is_none_or(|term| term == entry.term), Property::LogMatching, || {
                format!(
                    "node {} reads {at}@t{} from its disk, not the committed entry",
                    node.id, entry.term
                )
            })
        })
    }

    fn read_entries(&mut self, index: usize, read: LogRead) -> Fetched {
        let corruption = self.is_file_corrupt().then_some(&mut self.fetch_random);
        let (node, sometimes) = (&mut self.nodes[index], &mut self.coverage.sometimes);
        let entries = node.disk.read_log(read.range, corruption, sometimes);
        match read.follower {
            Some(_) if !node.is_leader() => sometimes.hit(Point::DeposedDuringLogRead),
            Some(_) if entries.is_empty() => sometimes.hit(Point::LogReadFailed),
            Some(_) => sometimes.hit(Point::FollowerServedFromDisk),
            None => sometimes.hit_if(!entries.is_empty(), Point::ArchiverServedFromDisk),
        }
        Fetched::Entries(read, entries)
    }

    fn read_chunk(&mut self, index: usize, request: ChunkRequest) -> Option<Fetched> {
        // A snapshot has many chunks, so one is corrupt less often than other files.
        let is_lost = self.is_file_corrupt() && self.fetch_random.below(8) == 0;
        let node = &self.nodes[index];
        let rest =
            node.spools.get(&request.last)?.get(request.offset as usize..).unwrap_or_default();
        if is_lost {
            self.coverage.sometimes.hit(Point::SpoolLost);
            return Some(Fetched::SpoolLost(request.last));
        }
        let data = &rest[..rest.len().min(node.replica()?.limits().snapshot_chunk_bytes)];
        Some(Fetched::Chunk {
            request,
            data: Bytes::copy_from_slice(data),
            done: data.len() == rest.len(),
        })
    }
}
