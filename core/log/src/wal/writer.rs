//! Turns writes into disk operations: appends records, and opens and retires segments.

use crate::wal::record::{self, Body};
use crate::wal::replay::Replayed;
use crate::wal::segment::{Owner, SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::wal::tail::Tail;
use crate::wal::{DiskWrite, Op};
use raft_kv_consensus::internal::injected::{Bug, injected};
use raft_kv_consensus::{HardState, SnapshotMeta};
use raft_kv_protocol::id::{EntryId, Index};

/// The WAL writer. Tracks where the next record goes and which segments are still needed.
#[derive(Clone, Debug)]
pub struct Wal {
    owner: Owner,
    salt: u32,
    segment_bytes: u64,
    /// The live segments, oldest first: each one's number and the highest entry index it holds. The
    /// last is being written.
    segments: Vec<(u64, Index)>,
    /// The byte offset of the next record in the last segment.
    offset: u64,
    /// The length of the last segment in bytes.
    length: u64,
    /// The byte position of the next record in the whole log.
    position: u64,
    /// The position up to which the log is durable.
    synced: u64,
    /// The last record's checksum.
    prev_crc: u32,
    hard_state: HardState,
    snapshot: Option<SnapshotMeta>,
    /// The index after the last entry.
    next_index: Index,
    /// Entries up to this index are known to be committed.
    commit: Index,
    /// Whether the last record is a sync marker.
    ends_in_marker: bool,
}

impl Wal {
    /// Creates a writer that continues a replayed (possibly empty) WAL. `salt` must be the one used
    /// for the replay. New segments are `segment_bytes` long.
    pub fn resume(owner: Owner, salt: u32, segment_bytes: u64, replayed: &Replayed) -> Self {
        let Tail { segments, offset, length, position, prev_crc, next_index, .. } =
            replayed.tail.clone();
        Self {
            owner,
            salt,
            segment_bytes,
            segments,
            offset,
            length,
            position,
            synced: position,
            prev_crc,
            hard_state: replayed.hard_state,
            snapshot: replayed.snapshot.clone(),
            next_index,
            commit: replayed.commit,
            ends_in_marker: false,
        }
    }

    /// Returns the operations that make `write` durable, once they are executed and synced.
    pub fn append(&mut self, write: &DiskWrite) -> Vec<Op> {
        let mut ops = Vec::new();
        ops.extend(
            write.received.iter().cloned().map(|(offset, bytes)| Op::Receive { offset, bytes }),
        );
        ops.extend(write.installed.as_ref().map(|meta| Op::StoreReceived(meta.last)));
        ops.extend(write.snapshot.clone().map(Op::StoreSnapshot));
        self.append_record(
            Body {
                hard_state: write.hard_state,
                snapshot: write.snapshot_meta().cloned(),
                replaces_log: write.installed.is_some(),
                first: write.first,
                entries: write.entries[..].into(),
                commit: write.commit,
            },
            &mut ops,
        );
        ops
    }

    /// Returns the operations that record a local snapshot as the latest. The driver has already
    /// stored its file in the background, so that log writes did not have to wait for it.
    pub fn append_stored_snapshot(&mut self, snapshot: SnapshotMeta) -> Vec<Op> {
        let mut ops = Vec::new();
        self.append_record(Body { snapshot: Some(snapshot), ..Body::default() }, &mut ops);
        ops
    }

    /// Returns the operations that append a *sync marker*: a record that states only that
    /// everything before it is durable, plus the current commit index.
    ///
    /// Without a marker, corruption of the last record would look like a torn write. Corruption of
    /// the marker itself loses nothing. The driver appends one after a short idle period, and no
    /// request waits for it.
    ///
    /// Returns `None` if the log is empty, has unsynced records, or ends in an up-to-date marker.
    pub fn append_sync_marker(&mut self, commit: Index) -> Option<Vec<Op>> {
        let is_redundant = self.ends_in_marker && commit <= self.commit;
        if is_redundant || self.segments.is_empty() || self.synced != self.position {
            return None;
        }
        let mut ops = Vec::new();
        self.append_record(Body { commit, ..Body::default() }, &mut ops);
        self.ends_in_marker = true;
        Some(ops)
    }

    /// Returns the operations that end the current segment early, and open the next with a record
    /// that changes nothing. A later snapshot can then retire all that the log has so far.
    pub fn append_new_segment(&mut self) -> Vec<Op> {
        let mut ops = Vec::new();
        self.length = 0;
        self.append_record(Body::default(), &mut ops);
        ops
    }

    /// Whether the recorded commit index covers every entry in the log.
    pub fn is_fully_committed(&self) -> bool {
        self.commit.next() >= self.next_index
    }

    fn append_record(&mut self, mut body: Body<'_>, ops: &mut Vec<Op>) {
        self.ends_in_marker = false;
        let has_snapshot = body.snapshot.is_some();
        self.hard_state = body.hard_state.unwrap_or(self.hard_state);
        if has_snapshot {
            self.snapshot.clone_from(&body.snapshot);
        }
        if let Some(meta) = &body.snapshot
            && body.replaces_log
        {
            self.next_index = meta.last.index.next();
        }
        if !body.entries.is_empty() {
            self.next_index = Index(body.first.0 + body.entries.len() as u64);
        }
        self.commit = self.commit.max(body.commit);
        body.commit = self.commit;
        let mut bytes = Vec::new();
        let mut crc = 0;
        if !self.is_first_in_segment() {
            (bytes, crc) = self.encode(&body);
        }
        if self.is_first_in_segment() || !self.fits(&bytes) {
            // A segment's first record repeats the hard state and the snapshot metadata, so that
            // older segments can be retired.
            if !injected(Bug::SegmentWithoutVote) {
                body.hard_state = Some(self.hard_state);
            }
            body.snapshot.clone_from(&self.snapshot);
            // It also gives the next index, so that replay notices if needed segments are missing.
            if body.entries.is_empty() && self.next_index > Index(1) {
                body.first = self.next_index;
            }
            (bytes, crc) = self.encode(&body);
            if !self.fits(&bytes) {
                ops.push(self.open_segment(bytes.len() as u64));
            }
        }
        let (number, last) = self.segments.last_mut().expect("a segment is open");
        if !body.entries.is_empty() {
            *last = (*last).max(Index(body.first.0 + body.entries.len() as u64 - 1));
        }
        let number = *number;
        let offset = self.offset;
        self.offset += bytes.len() as u64;
        self.position += bytes.len() as u64;
        self.prev_crc = crc;
        ops.push(Op::Write { number, offset, bytes });
        if has_snapshot {
            ops.push(self.retire());
        }
    }

    /// Reports that all operations so far are durable. Later records carry this position.
    pub fn on_synced(&mut self) {
        self.synced = self.position;
    }

    fn encode(&self, body: &Body<'_>) -> (Vec<u8>, u32) {
        record::encode(body, self.salt, self.position, self.synced, self.prev_crc)
    }

    fn is_first_in_segment(&self) -> bool {
        self.segments.is_empty() || self.offset == SEGMENT_HEADER_BYTES
    }

    fn fits(&self, record: &[u8]) -> bool {
        !self.segments.is_empty() && self.offset + record.len() as u64 <= self.length
    }

    fn open_segment(&mut self, record_bytes: u64) -> Op {
        let number = self.segments.last().map_or(1, |(number, _)| number + 1);
        let length = self.segment_bytes.max(SEGMENT_HEADER_BYTES + record_bytes);
        let header = SegmentHeader {
            owner: self.owner,
            number,
            position: self.position,
            prev_crc: self.prev_crc,
        };
        self.segments.push((number, Index(0)));
        self.offset = SEGMENT_HEADER_BYTES;
        self.length = length;
        Op::OpenSegment { number, bytes: length, header: header.encode() }
    }

    /// Retires the oldest segments, as long as the snapshot covers all their entries.
    fn retire(&mut self) -> Op {
        let last: Option<EntryId> = self.snapshot.as_ref().map(|snapshot| snapshot.last);
        let covered = last.unwrap_or_default().index;
        // A segment may have had entries beyond the end of the log, which a new leader has removed.
        // An idle log would never pass them, and so the segment would hold up a purge for good.
        let covers_log = self.next_index <= covered.next();
        while self.segments.len() > 1 && (covers_log || self.segments[0].1 <= covered) {
            self.segments.remove(0);
        }
        Op::Retire { segment: self.segments[0].0, snapshot: last }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_consensus::{Entry, Payload};
    use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId, Term};
    use raft_kv_protocol::time::ClusterTime;

    #[test]
    fn snapshot_of_the_whole_log_retires_a_segment_with_removed_entries() {
        let owner = Owner { cluster: ClusterId(1), node: NodeId(1), incarnation: Incarnation(1) };
        let mut wal = Wal::resume(owner, 7, 4_096, &Replayed::default());
        let write = |term, first, count| {
            let entry = Entry { term: Term(term), time: ClusterTime(0), payload: Payload::Noop };
            DiskWrite { first: Index(first), entries: vec![entry; count], ..DiskWrite::default() }
        };
        wal.append(&write(1, 1, 9));
        wal.append(&write(2, 3, 2));
        wal.append_new_segment();
        let mut first_live_segment = |last| {
            let ops = wal.append_stored_snapshot(SnapshotMeta { last, ..SnapshotMeta::default() });
            let Some(Op::Retire { segment, .. }) = ops.last() else { panic!("{ops:?}") };
            *segment
        };
        assert_eq!(first_live_segment(EntryId::new(2, 3)), 1);
        assert_eq!(first_live_segment(EntryId::new(2, 4)), 2);
    }
}
