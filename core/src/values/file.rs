//! One value file: writing it, and reading a value from it. `docs/formats.md` specifies the bytes.

use crate::binary;
use crate::blocks::{Block, BlockWriter, Corrupt, NoSpace};
use crate::bytes::Bytes;
use crate::id::Index;
use crate::values::directory::{SharedFile, ValueDirectory};
use crate::values::value::{Handle, ValueId, total_bytes};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The most values in a block. Reading one decompresses them all.
const BLOCK_VALUES_MAX: usize = 32;

/// How many blocks a reader keeps. Writing undo files alternates between two places.
const KEPT_BLOCKS: usize = 2;

/// A value cannot be read, because its file does not have what was written to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptFile {
    /// The number of the file.
    pub file: u64,
}

impl fmt::Display for CorruptFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "value file {:016x} is corrupt or missing", self.file)
    }
}

impl std::error::Error for CorruptFile {}

/// Why a file was not written.
#[derive(Clone, Copy, Debug)]
pub(super) enum WriteError {
    /// The directory could not store it.
    NoSpace,
    /// One of its values could not be read from its old file.
    Corrupt(CorruptFile),
}

impl From<NoSpace> for WriteError {
    fn from(_: NoSpace) -> Self {
        Self::NoSpace
    }
}

/// What a manifest says about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileEntry {
    pub(super) number: u64,
    /// The number of its first value.
    pub(super) first: ValueId,
    /// The length of the file in bytes.
    pub(super) length: u64,
    /// The total length of its values before compression.
    pub(super) value_bytes: u64,
    /// The latest purge after which the file is known to have no value from before that is dead.
    pub(super) purged: Index,
    /// The block that holds the [`Table`].
    table: Block,
}

/// The blocks of a file, each with the number of its first value.
type Table = [(ValueId, Block)];

/// An open value file.
#[derive(Clone)]
pub(super) struct ValueFile {
    pub(super) entry: FileEntry,
    pub(super) content: SharedFile,
    /// Empty if the table is unreadable.
    blocks: Arc<Table>,
}

impl ValueFile {
    pub(super) fn open(entry: FileEntry, directory: &dyn ValueDirectory) -> Self {
        let content = directory.open(entry.number);
        let blocks: Vec<_> = entry.table.decode(&*content).unwrap_or_default();
        Self { entry, content, blocks: blocks.into() }
    }

    /// Writes a file with the values of `handles`, which ascend. `read` supplies their bytes, and a
    /// block takes values of up to `block_bytes`.
    pub(super) fn write(
        handles: &[Handle],
        block_bytes: usize,
        directory: &mut dyn ValueDirectory,
        mut read: impl FnMut(Handle) -> Result<Bytes, CorruptFile>,
    ) -> Result<Self, WriteError> {
        let mut layout = Err(WriteError::NoSpace);
        let mut compressed_bytes = 0;
        let created = directory.create(&mut |sink| {
            let mut writer = BlockWriter::new(sink, u64::MAX);
            layout = Layout::write(handles, block_bytes, &mut writer, &mut read);
            compressed_bytes = writer.compressed_bytes();
            // Any error makes the directory discard the file, and `layout` has the real one.
            if layout.is_ok() { Ok(()) } else { Err(NoSpace) }
        });
        directory.on_compressed(compressed_bytes);
        let Layout { blocks, table, length } = layout?;
        let (number, content) = created?;
        let entry = FileEntry {
            number,
            first: handles[0].id,
            length,
            value_bytes: total_bytes(handles),
            purged: Index(0),
            table,
        };
        Ok(Self { entry, content, blocks: blocks.into() })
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

/// Where the blocks of a new file are.
struct Layout {
    blocks: Vec<(ValueId, Block)>,
    table: Block,
    /// The length of the file in bytes.
    length: u64,
}

impl Layout {
    /// Writes the blocks of values, and then their table. In a block, each value follows the
    /// distance of its number from that of the first.
    fn write(
        handles: &[Handle],
        block_bytes: usize,
        writer: &mut BlockWriter<'_>,
        mut read: impl FnMut(Handle) -> Result<Bytes, CorruptFile>,
    ) -> Result<Self, WriteError> {
        let mut blocks = Vec::new();
        let mut raw = Vec::new();
        for group in split(handles, block_bytes as u64, BLOCK_VALUES_MAX) {
            let first = group[0].id;
            raw.clear();
            for handle in group {
                let bytes = read(*handle).map_err(WriteError::Corrupt)?;
                binary::append(&(handle.id - first, bytes), &mut raw);
            }
            blocks.push((first, writer.write(&raw)?));
        }
        let table = writer.write(&binary::encode(&[], &blocks))?;
        Ok(Self { blocks, table, length: writer.length() })
    }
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
        let (first, block) = file.blocks[index];
        let name = (file.entry.number, index);
        let raw = match self.blocks.iter().position(|(kept, _)| *kept == name) {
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
