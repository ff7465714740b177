//! The streaming snapshot encoder, which can produce a chunk at any offset.

use crate::wal::Snapshot;
use crate::wal::snapshot::{FirstPart, LENGTH_BYTES, LOCAL_VERSION, MAGIC, NO_MORE_PARTS, VERSION};
use postcard::ser_flavors::Flavor;
use raft_kv_protocol::binary;
use raft_kv_store::checksum::crc32;
use raft_kv_store::state::{Cursor, Stored};
use raft_kv_store::values::{CorruptFile, ValueReader};
use serde::Serialize;
use std::convert::Infallible;
use std::ops::Range;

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
    is_local: bool,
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
    /// Creates an encoder for a whole snapshot in chunks of at most `limit` bytes. Encodes nothing
    /// yet.
    pub fn new(snapshot: Snapshot, limit: usize) -> Self {
        let checkpoints = vec![Checkpoint::default()];
        Self { snapshot, limit: limit.max(1), checkpoints, is_local: false }
    }

    /// Like [`Encoder::new`], for a local snapshot. It reads no file. The store must have
    /// [written its files](raft_kv_store::Store::write_files), or encoding panics.
    pub fn local(snapshot: Snapshot, limit: usize) -> Self {
        Self { is_local: true, ..Self::new(snapshot, limit) }
    }

    /// Returns the chunk at `offset` and whether it is the last. Past the end, the chunk is empty.
    ///
    /// A call encodes a bounded number of blocks, so a chunk of many small keys may be shorter than
    /// the limit. If those blocks do not reach `offset`, it returns `None` and the caller should
    /// call again. That happens when a leader resumes a transfer begun by another leader, or when
    /// many keys in a row have no part, and never at offset 0.
    ///
    /// # Errors
    ///
    /// A cold value cannot be read. Reading them blocks.
    pub fn chunk(&mut self, offset: u64) -> Result<Option<(Vec<u8>, bool)>, CorruptFile> {
        let mut block =
            self.checkpoints.partition_point(|checkpoint| checkpoint.offset <= offset) - 1;
        // A snapshot that has filled one chunk will probably fill the next, so preallocate.
        let capacity = if offset < self.limit as u64 { 0 } else { self.limit };
        let mut window = Window {
            range: offset..offset.saturating_add(self.limit as u64),
            position: self.checkpoints[block].offset,
            crc: None,
            bytes: Vec::with_capacity(capacity),
        };
        let mut buffer = Vec::new();
        let reader = &mut ValueReader::default();
        for _ in 0..(self.limit / self.block_bytes()).saturating_add(2) {
            let checkpoint = &self.checkpoints[block];
            block += 1;
            // Checksumming a large value again for each of its chunks would take quadratic time.
            window.crc = (block == self.checkpoints.len()).then_some(checkpoint.crc);
            let Some(cursor) = self.write_block(checkpoint, &mut buffer, reader, &mut window)?
            else {
                window.write(&window.crc.expect("no checkpoint follows the end").to_le_bytes());
                return Ok(Some((window.bytes, window.position <= window.range.end)));
            };
            let offset = window.position;
            self.checkpoints.extend(window.crc.map(|crc| Checkpoint { offset, crc, cursor }));
            if window.position >= window.range.end {
                break;
            }
        }
        Ok((!window.bytes.is_empty()).then_some((window.bytes, false)))
    }

    fn block_bytes(&self) -> usize {
        self.limit.min(BLOCK_BYTES)
    }

    /// Encodes the block at `checkpoint`. Returns where the next begins, or `None` after the last.
    /// Small parts are collected in `buffer`, because short inputs would make the CRC slow.
    fn write_block(
        &self,
        checkpoint: &Checkpoint,
        buffer: &mut Vec<u8>,
        reader: &mut ValueReader,
        window: &mut Window,
    ) -> Result<Option<Cursor>, CorruptFile> {
        let Snapshot { meta, store } = &self.snapshot;
        buffer.clear();
        if checkpoint.offset == 0 {
            buffer.extend_from_slice(MAGIC);
            buffer.push(if self.is_local { LOCAL_VERSION } else { VERSION });
            append_part(&FirstPart { meta: meta.clone(), header: store.header() }, buffer);
            if self.is_local {
                append_part(&store.manifest(), buffer);
            }
        }
        let parts = store.parts_after(&checkpoint.cursor);
        let parts = parts.take_while(|(cursor, _)| !self.is_local || cursor.precedes_keys());
        for (count, (cursor, mut part)) in (1..).zip(parts) {
            if let Some(part) = &mut part {
                part.inline_values(store.values(), reader)?;
            }
            match part.map(Stored) {
                Some(part) if part.0.data_bytes() >= self.block_bytes() => {
                    buffer.extend((binary::length(&part) as u32).to_le_bytes());
                    window.write(buffer);
                    postcard::serialize_with_flavor(&part, window).expect("encoding is infallible");
                    return Ok(Some(cursor));
                }
                Some(part) => append_part(&part, buffer),
                None => {}
            }
            if buffer.len() >= self.block_bytes() || count == BLOCK_PARTS {
                window.write(buffer);
                return Ok(Some(cursor));
            }
        }
        buffer.extend_from_slice(&NO_MORE_PARTS);
        window.write(buffer);
        Ok(None)
    }
}

/// An output that keeps only one range of the snapshot, so that a large value is never copied
/// whole.
struct Window {
    range: Range<u64>,
    /// The offset of the next byte in the snapshot.
    position: u64,
    /// The checksum of all bytes before `position`, if it is needed.
    crc: Option<u32>,
    bytes: Vec<u8>,
}

impl Window {
    fn write(&mut self, bytes: &[u8]) {
        let index = |at: u64| at.saturating_sub(self.position).min(bytes.len() as u64) as usize;
        self.bytes.extend_from_slice(&bytes[index(self.range.start)..index(self.range.end)]);
        self.crc = self.crc.map(|crc| crc32(crc, bytes));
        self.position += bytes.len() as u64;
    }
}

impl Flavor for Window {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.try_extend(&[byte])
    }

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.write(bytes);
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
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
