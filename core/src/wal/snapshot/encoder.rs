//! The streaming snapshot encoder, which can produce a chunk at any offset.

use crate::binary;
use crate::checksum::crc32;
use crate::store::Store;
use crate::store::state::Cursor;
use crate::wal::Snapshot;
use crate::wal::snapshot::{FirstPart, LENGTH_BYTES, MAGIC, NO_MORE_PARTS, VERSION};
use postcard::ser_flavors::Flavor;
use serde::Serialize;

/// The encoder works in blocks, which end after this many bytes or [`BLOCK_PARTS`] parts. A block
/// that spans two chunks is encoded twice, which is cheap at this size. Each block costs one
/// checkpoint.
const BLOCK_BYTES: usize = 64 << 10;
const BLOCK_PARTS: usize = 512;

/// Encodes a snapshot chunk by chunk, in any order, for any number of followers. It caches no
/// bytes, only a checkpoint for each block that it has reached.
#[derive(Clone, Debug)]
pub struct Encoder {
    snapshot: Snapshot,
    /// The maximum chunk size in bytes.
    limit: usize,
    /// The start of each block reached so far. Always includes the first block.
    checkpoints: Vec<Checkpoint>,
}

/// A boundary between two parts, from which encoding can resume.
#[derive(Clone, Debug, Default)]
struct Checkpoint {
    /// The byte offset in the snapshot.
    offset: u64,
    /// The checksum of all preceding bytes.
    crc: u32,
    /// Where the store's parts continue.
    cursor: Cursor,
}

impl Encoder {
    /// Creates an encoder for chunks of at most `limit` bytes. Encodes nothing yet.
    pub fn new(snapshot: Snapshot, limit: usize) -> Self {
        Self { snapshot, limit: limit.max(1), checkpoints: vec![Checkpoint::default()] }
    }

    /// The snapshot being encoded.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Consumes the encoder and returns the snapshot's store.
    pub fn into_store(self) -> Store {
        self.snapshot.store
    }

    /// Returns the chunk at `offset` and whether it is the last. Past the end, the chunk is empty.
    ///
    /// A call encodes a bounded number of blocks, so a chunk of many small keys may be shorter than
    /// the limit. If those blocks do not reach `offset`, it returns `None` and the caller should
    /// call again. That happens when a leader resumes a transfer begun by another leader, or when
    /// many keys in a row have no part, and never at offset 0.
    pub fn chunk(&mut self, offset: u64) -> Option<(Vec<u8>, bool)> {
        let end = offset.saturating_add(self.limit as u64);
        let mut block =
            self.checkpoints.partition_point(|checkpoint| checkpoint.offset <= offset) - 1;
        if self.checkpoints.get(block + 1).is_some_and(|next| end <= next.offset) {
            return Some((self.chunk_within(&self.checkpoints[block], offset), false));
        }
        let start = self.checkpoints[block].offset;
        // A snapshot that has filled one chunk will probably fill the next, so preallocate.
        let capacity =
            if start < self.limit as u64 { 0 } else { self.limit + 2 * self.block_bytes() };
        let (mut bytes, mut reached_end) = (Vec::with_capacity(capacity), false);
        for _ in 0..(self.limit / self.block_bytes()).saturating_add(2) {
            if reached_end || start + bytes.len() as u64 >= end {
                break;
            }
            let next = self.append_block(&self.checkpoints[block], &mut bytes);
            reached_end = next.is_none();
            block += 1;
            if block == self.checkpoints.len() {
                self.checkpoints.extend(next);
            }
        }
        let before = usize::try_from(offset - start).unwrap_or(usize::MAX).min(bytes.len());
        bytes.drain(..before);
        if bytes.is_empty() && !reached_end {
            return None;
        }
        let is_last = reached_end && bytes.len() <= self.limit;
        bytes.truncate(self.limit);
        bytes.shrink_to(self.limit.saturating_mul(2));
        Some((bytes, is_last))
    }

    /// Encodes a chunk that lies within the block at `checkpoint`, and copies nothing else. A large
    /// value spans many chunks, so encoding its whole block for each would take quadratic time.
    fn chunk_within(&self, checkpoint: &Checkpoint, offset: u64) -> Vec<u8> {
        let skip = (offset - checkpoint.offset) as usize;
        let mut window = Window { skip, limit: self.limit, bytes: Vec::with_capacity(self.limit) };
        if checkpoint.offset == 0 {
            window.extend(&self.preamble());
        }
        let mut parts = self.snapshot.store.parts_after(&checkpoint.cursor).filter_map(|it| it.1);
        while window.bytes.len() < self.limit
            && let Some(part) = parts.next()
        {
            window.extend(&(binary::length(&part) as u32).to_le_bytes());
            postcard::serialize_with_flavor(&part, &mut window).expect("encoding is infallible");
        }
        window.bytes
    }

    /// The bytes before the store's parts.
    fn preamble(&self) -> Vec<u8> {
        let Snapshot { meta, store } = &self.snapshot;
        let mut bytes = [&MAGIC[..], &[VERSION]].concat();
        append_part(&FirstPart { meta: meta.clone(), header: store.header() }, &mut bytes);
        bytes
    }

    fn block_bytes(&self) -> usize {
        self.limit.min(BLOCK_BYTES)
    }

    /// Encodes the block at `checkpoint`. Returns the next checkpoint, or `None` after the last
    /// block.
    fn append_block(&self, checkpoint: &Checkpoint, bytes: &mut Vec<u8>) -> Option<Checkpoint> {
        let (start, store) = (bytes.len(), &self.snapshot.store);
        if checkpoint.offset == 0 {
            bytes.extend(self.preamble());
        }
        for (count, (cursor, part)) in (1..).zip(store.parts_after(&checkpoint.cursor)) {
            if let Some(part) = part {
                append_part(&part, bytes);
            }
            let length = bytes.len() - start;
            if length >= self.block_bytes() || count == BLOCK_PARTS {
                let crc = crc32(checkpoint.crc, &bytes[start..]);
                return Some(Checkpoint { offset: checkpoint.offset + length as u64, crc, cursor });
            }
        }
        bytes.extend_from_slice(&NO_MORE_PARTS);
        let crc = crc32(checkpoint.crc, &bytes[start..]);
        bytes.extend_from_slice(&crc.to_le_bytes());
        None
    }
}

/// A postcard output that drops the first `skip` bytes, and keeps at most `limit`.
struct Window {
    skip: usize,
    limit: usize,
    bytes: Vec<u8>,
}

impl Window {
    fn extend(&mut self, bytes: &[u8]) {
        let (skipped, rest) = bytes.split_at(self.skip.min(bytes.len()));
        self.skip -= skipped.len();
        self.bytes.extend_from_slice(&rest[..rest.len().min(self.limit - self.bytes.len())]);
    }
}

impl Flavor for &mut Window {
    type Output = ();

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.try_extend(&[byte])
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.extend(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

fn append_part(part: &impl Serialize, bytes: &mut Vec<u8>) {
    let start = bytes.len();
    bytes.extend_from_slice(&[0; LENGTH_BYTES]);
    binary::append(part, bytes);
    let (length, part) = bytes[start..].split_at_mut(LENGTH_BYTES);
    let part_bytes = u32::try_from(part.len()).expect("keys and values are far below 4 GiB");
    length.copy_from_slice(&part_bytes.to_le_bytes());
}
