//! From writes to disk operations.

use crate::checksum::crc32;
use crate::id::{ClusterId, EntryId, Incarnation, Index, NodeId};
use crate::injected::{Bug, injected};
use crate::raft::HardState;
use crate::raft::message::SnapshotMeta;
use crate::wal::record::{self, Body};
use crate::wal::{Op, Replayed, Tail, Write};

/// The usual length of a segment, in bytes: long enough that opening one is rare, short enough that
/// recycling keeps the disk small.
pub const SEGMENT_BYTES: u64 = 16 << 20;

/// Bytes before the first record of a segment.
pub const SEGMENT_HEADER_BYTES: u64 = 64;

const MAGIC: &[u8; 8] = b"RAFTKVWL";

/// Whose log it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The life of the node's data directory.
    pub incarnation: Incarnation,
}

/// The first bytes of a segment: whose log it is, and where it stands in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// Whose log it is.
    pub owner: Owner,
    /// The segment's number.
    pub number: u64,
    /// The position of its first record in the whole log, in bytes.
    pub position: u64,
    /// The checksum of the last record before it.
    pub link: u32,
}

impl SegmentHeader {
    /// The header as bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SEGMENT_HEADER_BYTES as usize);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&[record::VERSION, 0, 0, 0, 0, 0, 0, 0]);
        let Owner { cluster, node, incarnation } = self.owner;
        let numbers = [cluster.0, node.0, incarnation.0, self.number, self.position];
        numbers.iter().for_each(|number| bytes.extend_from_slice(&number.to_le_bytes()));
        bytes.extend_from_slice(&self.link.to_le_bytes());
        bytes.extend_from_slice(&crc32(0, &bytes).to_le_bytes());
        bytes
    }

    /// The header at the start of a segment; `None` if there is none.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.get(..SEGMENT_HEADER_BYTES as usize)?;
        let (content, crc) = bytes.split_at(SEGMENT_HEADER_BYTES as usize - 4);
        let number =
            |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let valid = content.starts_with(MAGIC)
            && content[8] == record::VERSION
            && crc == crc32(0, content).to_le_bytes();
        valid.then(|| Self {
            owner: Owner {
                cluster: ClusterId(number(16)),
                node: NodeId(number(24)),
                incarnation: Incarnation(number(32)),
            },
            number: number(40),
            position: number(48),
            link: u32::from_le_bytes(bytes[56..60].try_into().expect("four bytes")),
        })
    }
}

/// The writing end of the log: knows where the next record goes and what older segments still hold.
#[derive(Clone, Debug)]
pub struct Wal {
    owner: Owner,
    salt: u32,
    segment_bytes: u64,
    /// Segments that are needed, oldest first, each with the last index it holds an entry for. The last
    /// is being written to.
    segments: Vec<(u64, Index)>,
    /// Where the next record goes in the last segment, and how long that segment is.
    offset: u64,
    length: u64,
    position: u64,
    synced: u64,
    link: u32,
    hard_state: HardState,
    snapshot: Option<SnapshotMeta>,
    /// The index that comes after the last entry.
    end: Index,
    /// Entries up to here are known to be committed.
    commit: Index,
    /// The newest record is a mark.
    is_marked: bool,
}

impl Wal {
    /// The writing end of a log that was replayed with the same `salt`, or of a new one if nothing was there. New
    /// segments are `segment_bytes` long.
    pub fn resume(owner: Owner, salt: u32, segment_bytes: u64, replayed: &Replayed) -> Self {
        let Tail { segments, offset, length, position, link, end, .. } = replayed.tail.clone();
        Self {
            owner,
            salt,
            segment_bytes,
            segments,
            offset,
            length,
            position,
            synced: position,
            link,
            hard_state: replayed.hard_state,
            snapshot: replayed.snapshot.clone(),
            end,
            commit: replayed.commit,
            is_marked: false,
        }
    }

    /// The operations that make `write` durable, once they are carried out and synced.
    pub fn append(&mut self, write: &Write) -> Vec<Op> {
        let mut ops = Vec::new();
        ops.extend(write.snapshot.clone().map(Op::StoreSnapshot));
        self.append_record(
            Body {
                hard_state: write.hard_state,
                snapshot: write.snapshot.as_ref().map(|snapshot| snapshot.meta.clone()),
                replaces_log: write.replaces_log,
                first: write.first,
                entries: write.entries[..].into(),
                commit: write.commit,
            },
            &mut ops,
        );
        ops
    }

    /// The operations that make a snapshot of the node's own the newest, after a driver has stored it
    /// apart from the write it came with, so that the log did not wait for it.
    pub fn append_stored(&mut self, snapshot: SnapshotMeta) -> Vec<Op> {
        let mut ops = Vec::new();
        self.append_record(Body { snapshot: Some(snapshot), ..Body::default() }, &mut ops);
        ops
    }

    /// The operations that mark the end of a log which is durable and at rest; `None` if that is done. A
    /// mark is a record that says only that all before it was durable, and what is known to be committed by now: without
    /// it, damage to the newest record would look like a write that was never confirmed. Damage to the mark itself loses
    /// nothing. A driver appends it when it has been idle for a moment, and nobody waits for it.
    pub fn mark(&mut self, commit: Index) -> Option<Vec<Op>> {
        let says_nothing = self.is_marked && commit <= self.commit;
        if says_nothing || self.segments.is_empty() || self.synced != self.position {
            return None;
        }
        let mut ops = Vec::new();
        self.append_record(Body { commit, ..Body::default() }, &mut ops);
        self.is_marked = true;
        Some(ops)
    }

    /// Whether the log says that all its entries are committed.
    pub fn knows_all_committed(&self) -> bool {
        self.commit.next() >= self.end
    }

    fn append_record(&mut self, mut body: Body<'_>, ops: &mut Vec<Op>) {
        self.is_marked = false;
        let has_snapshot = body.snapshot.is_some();
        self.hard_state = body.hard_state.unwrap_or(self.hard_state);
        if has_snapshot {
            self.snapshot.clone_from(&body.snapshot);
        }
        if let (Some(meta), true) = (&body.snapshot, body.replaces_log) {
            self.end = meta.last.index.next();
        }
        if !body.entries.is_empty() {
            self.end = Index(body.first.0 + body.entries.len() as u64);
        }
        self.commit = self.commit.max(body.commit);
        body.commit = self.commit;
        let (mut bytes, mut crc) = (Vec::new(), 0);
        if !self.is_first_in_segment() {
            (bytes, crc) = self.encode(&body);
        }
        if self.is_first_in_segment() || !self.fits(&bytes) {
            // A segment begins with all that older segments say besides entries, so that they can go.
            if !injected(Bug::SegmentWithoutVote) {
                body.hard_state = Some(self.hard_state);
            }
            body.snapshot.clone_from(&self.snapshot);
            // And where the log goes on, so that it shows if older segments are gone that are needed.
            if body.entries.is_empty() && self.end > Index(1) {
                body.first = self.end;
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
        let (number, offset) = (*number, self.offset);
        self.offset += bytes.len() as u64;
        self.position += bytes.len() as u64;
        self.link = crc;
        ops.push(Op::Write { number, offset, bytes });
        if has_snapshot {
            ops.push(self.retire());
        }
    }

    /// Every operation so far is durable: records to come will say so.
    pub fn synced(&mut self) {
        self.synced = self.position;
    }

    fn encode(&self, body: &Body<'_>) -> (Vec<u8>, u32) {
        record::encode(body, self.salt, self.position, self.synced, self.link)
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
        let header =
            SegmentHeader { owner: self.owner, number, position: self.position, link: self.link };
        self.segments.push((number, Index(0)));
        self.offset = SEGMENT_HEADER_BYTES;
        self.length = length;
        Op::OpenSegment { number, bytes: length, header: header.encode() }
    }

    /// Old segments whose entries the snapshot all includes.
    fn retire(&mut self) -> Op {
        let last: Option<EntryId> = self.snapshot.as_ref().map(|snapshot| snapshot.last);
        let covered = last.unwrap_or_default().index;
        while self.segments.len() > 1 && self.segments[0].1 <= covered {
            self.segments.remove(0);
        }
        Op::Retire { segment: self.segments[0].0, snapshot: last }
    }
}
