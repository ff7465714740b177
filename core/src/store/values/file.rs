//! The format of a value file, which `docs/formats.md` specifies.
//!
//! A file has the values of a range of numbers, in [blocks](crate::blocks). The last block is the
//! table of the others. The snapshot has that block's checksum, and the table has the others, so a
//! file of another node or of another time is corruption too.

use super::CorruptFile;
use crate::binary;
use crate::blocks::{Block, BlockWriter, Corrupt, NoSpace, ReadAt, Sink};
use crate::bytes::Bytes;
use crate::id::Index;
use crate::store::value::{Handle, ValueId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The most values in a block. Reading one decompresses them all.
const BLOCK_VALUES_MAX: usize = 32;

/// How many blocks a reader keeps. Writing undo files alternates between two places.
const KEPT_BLOCKS: usize = 2;

/// The content of a value file. Reading it must keep working for as long as this exists.
pub type SharedFile = Arc<dyn ReadAt + Send + Sync>;

/// Where a node keeps its value files. The methods block.
pub trait ValueDirectory {
    /// The file with this number. If it is missing, then reading it fails.
    fn open(&self, number: u64) -> SharedFile;

    /// Durably creates a file with the bytes that `write` passes to its sink, and returns it with
    /// its number. No file that is still in use has had that number.
    ///
    /// # Errors
    ///
    /// `write` has failed, or the file cannot be written.
    fn create(
        &mut self,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace>;

    /// Reports that this many `bytes` have been passed to the compressor for a new file.
    fn on_compressed(&self, _bytes: u64) {}
}

/// Value files in memory, by number.
pub type MemoryValues = BTreeMap<u64, Bytes>;

impl ValueDirectory for MemoryValues {
    fn open(&self, number: u64) -> SharedFile {
        Arc::new(self.get(&number).cloned().unwrap_or_default())
    }

    fn create(
        &mut self,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        let (number, mut bytes) = (self.last_key_value().map_or(1, |it| it.0 + 1), Vec::new());
        write(&mut |block| {
            bytes.extend_from_slice(block);
            Ok(())
        })?;
        self.insert(number, bytes.into());
        Ok((number, self.open(number)))
    }
}

/// What a snapshot says about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileEntry {
    pub(super) number: u64,
    /// The number of its first value.
    pub(super) first: ValueId,
    /// The length of the file in bytes.
    pub(super) length: u64,
    /// The total length of its values before compression.
    pub(super) value_bytes: u64,
    /// The latest purge after which the file is known to have no value from before that is dead.
    pub(super) purged: Index,
    /// Holds the other blocks, each with the number of its first value.
    table: Block,
}

/// An open value file.
#[derive(Clone)]
pub(super) struct ValueFile {
    pub(super) entry: FileEntry,
    pub(super) content: SharedFile,
    /// Empty if the table is unreadable.
    pub(super) blocks: Arc<[(ValueId, Block)]>,
}

impl ValueFile {
    pub(super) fn open(entry: FileEntry, directory: &dyn ValueDirectory) -> Self {
        let content = directory.open(entry.number);
        let blocks: Vec<_> = entry.table.decode(&*content).unwrap_or_default();
        Self { entry, content, blocks: blocks.into() }
    }

    /// Writes a file with the values of `handles`, which ascend. `read` supplies their bytes.
    pub(super) fn write(
        handles: &[Handle],
        block_bytes: usize,
        directory: &mut dyn ValueDirectory,
        mut read: impl FnMut(Handle) -> Result<Bytes, CorruptFile>,
    ) -> Result<Result<Self, CorruptFile>, NoSpace> {
        let (mut blocks, mut end, mut corruption) = (Vec::new(), None, None);
        let mut compressed_bytes = 0;
        let created = directory.create(&mut |sink| {
            let (mut writer, mut raw) = (BlockWriter::new(sink, u64::MAX), Vec::new());
            for group in split(handles, block_bytes as u64, BLOCK_VALUES_MAX) {
                raw.clear();
                for handle in group {
                    let Ok(bytes) = read(*handle).inspect_err(|it| corruption = Some(*it)) else {
                        return Err(NoSpace);
                    };
                    binary::append(&(handle.id - group[0].id, bytes), &mut raw);
                }
                blocks.push((group[0].id, writer.write(&raw)?));
            }
            end = Some((writer.write(&binary::encode(&[], &blocks))?, writer.length()));
            compressed_bytes = writer.compressed_bytes();
            Ok(())
        });
        directory.on_compressed(compressed_bytes);
        if let Some(corruption) = corruption {
            return Ok(Err(corruption));
        }
        let ((number, content), (table, length)) = (created?, end.ok_or(NoSpace)?);
        let (first, value_bytes) = (handles[0].id, total_bytes(handles));
        let entry = FileEntry { number, first, length, value_bytes, purged: Index(0), table };
        Ok(Ok(Self { entry, content, blocks: blocks.into() }))
    }

    pub(super) fn is_open(&self) -> bool {
        !self.blocks.is_empty()
    }

    pub(super) fn corruption(&self) -> CorruptFile {
        CorruptFile { file: self.entry.number }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (size_of::<Self>() + size_of_val(&*self.blocks)) as u64
    }

    /// All blocks in the order of their offsets, including the table.
    pub(super) fn all_blocks(&self) -> impl Iterator<Item = Block> {
        self.blocks.iter().map(|(_, block)| *block).chain([self.entry.table])
    }
}

impl PartialEq for ValueFile {
    fn eq(&self, other: &Self) -> bool {
        self.entry == other.entry
    }
}

impl Eq for ValueFile {}

impl fmt::Debug for ValueFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entry.fmt(f)
    }
}

pub(super) fn total_bytes(handles: &[Handle]) -> u64 {
    handles.iter().map(|handle| u64::from(handle.length)).sum()
}

/// Splits `handles` into runs of up to `bytes_max` and `count_max`. A longer value is alone.
pub(super) fn split(
    mut handles: &[Handle],
    bytes_max: u64,
    count_max: usize,
) -> impl Iterator<Item = &[Handle]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = handles.iter().take(count_max).take_while(|handle| {
            bytes += u64::from(handle.length);
            bytes <= bytes_max
        });
        let count = fitting.count().max(1);
        handles.split_off(..count)
    })
}

/// Reads cold values for one operation. It keeps the last blocks, because values that were written
/// together are often read together.
#[derive(Clone, Debug, Default)]
pub(crate) struct ValueReader {
    /// The number of the file, the index of the block, and its content. The latest is last.
    blocks: Vec<((u64, usize), Vec<u8>)>,
    /// How many values were read.
    pub(crate) values: u64,
    /// How many bytes were decompressed for them.
    pub(crate) block_bytes: usize,
}

impl ValueReader {
    pub(super) fn read(&mut self, file: &ValueFile, handle: Handle) -> Result<Bytes, Corrupt> {
        let count = file.blocks.partition_point(|(first, _)| *first <= handle.id);
        let index = count.checked_sub(1).ok_or(Corrupt)?;
        let (name, (first, block)) = ((file.entry.number, index), file.blocks[index]);
        let raw = match self.blocks.iter().position(|(it, _)| *it == name) {
            Some(position) => self.blocks.remove(position).1,
            None => block.read(&*file.content).inspect(|raw| self.block_bytes += raw.len())?,
        };
        let bytes = find(&raw, handle.id - first).filter(|bytes| handle.matches(bytes));
        let bytes = bytes.map(Bytes::copy_from_slice).ok_or(Corrupt)?;
        // A block that has little else is not worth its memory.
        if bytes.len() < raw.len() - raw.len() / 8 {
            self.blocks.drain(..self.blocks.len().saturating_sub(KEPT_BLOCKS - 1));
            self.blocks.push((name, raw));
        }
        self.values += 1;
        Ok(bytes)
    }
}

/// The value in a block whose number exceeds that of the first one by `distance`.
fn find(mut block: &[u8], distance: u64) -> Option<&[u8]> {
    loop {
        let ((found, bytes), rest) = postcard::take_from_bytes::<(u64, &[u8])>(block).ok()?;
        if found == distance {
            return Some(bytes);
        }
        block = rest;
    }
}
