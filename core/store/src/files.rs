//! The immutable files that a checkpoint lists, and what a driver provides for them.
//!
//! [Value files](crate::values) and [journal files](crate::store::journal) have the same frame:
//! some [blocks](crate::blocks), of which the last is a *table* that refers to the others. The
//! checkpoint's manifest refers to the table, and has a checksum of the whole file for scrubbing.
//!
//! A store holds each of its files as a [`SharedFile`], and so does each clone of it. The driver
//! deletes a file once nothing holds it any more.

use crate::blocks::{Block, BlockWriter, Corrupt, NoSpace, ReadAt, ReadFault, Sink, Totals};
use crate::checksum::crc32;
use raft_kv_protocol::binary;
use raft_kv_protocol::bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A scrub reads this many bytes at a time.
const SCRUB_CHUNK_BYTES: u64 = 256 << 10;

/// What a file is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    /// It has [large values](crate::values).
    Values,
    /// It is a part of the [journal](crate::store::journal).
    Journal,
}

/// Names a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId {
    /// No other file of either kind has this number. A later file has a higher one.
    pub number: u64,
    /// What the file is for.
    pub kind: FileKind,
}

/// The content of a file. Reading it must keep working for as long as this exists.
pub type SharedFile = Arc<dyn ReadAt + Send + Sync>;

/// Where a node keeps its files. The methods block.
pub trait Directory {
    /// The file with this name. If it is missing, then its length is 0.
    fn open(&self, id: FileId) -> SharedFile;

    /// Durably creates a file with the bytes that `write` passes to its sink, and returns it with
    /// its [number](FileId::number).
    ///
    /// # Errors
    ///
    /// `write` has failed, or the file cannot be written.
    fn create(
        &mut self,
        kind: FileKind,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace>;

    /// Reports that this many `bytes` have been passed to the compressor for a new file.
    fn on_compressed(&self, _bytes: u64) {}
}

/// Files in memory, by number.
pub type MemoryDirectory = BTreeMap<u64, Bytes>;

impl Directory for MemoryDirectory {
    fn open(&self, id: FileId) -> SharedFile {
        Arc::new(self.get(&id.number).cloned().unwrap_or_default())
    }

    fn create(
        &mut self,
        kind: FileKind,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        let number = self.last_key_value().map_or(1, |(last, _)| last + 1);
        let mut bytes = Vec::new();
        write(&mut |block| {
            bytes.extend_from_slice(block);
            Ok(())
        })?;
        self.insert(number, bytes.into());
        Ok((number, self.open(FileId { number, kind })))
    }
}

/// What a manifest says about any file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileEntry {
    pub(crate) number: u64,
    /// The length of the file in bytes.
    pub(crate) length: u64,
    /// The CRC-32 of the whole file.
    checksum: u32,
    table: Block,
}

/// An open file.
#[derive(Clone)]
pub(crate) struct File {
    kind: FileKind,
    pub(crate) entry: FileEntry,
    pub(crate) content: SharedFile,
}

impl File {
    pub(crate) fn open(kind: FileKind, entry: FileEntry, directory: &dyn Directory) -> Self {
        Self { kind, entry, content: directory.open(FileId { number: entry.number, kind }) }
    }

    /// Creates a file with the blocks of `write`, and with the table that it returns.
    pub(crate) fn create<Table: Serialize, Error: From<NoSpace>>(
        kind: FileKind,
        directory: &mut dyn Directory,
        mut write: impl FnMut(&mut BlockWriter<'_>) -> Result<Table, Error>,
    ) -> Result<(Self, Table), Error> {
        let mut written = Err(NoSpace.into());
        let mut totals = Totals::default();
        let created = directory.create(kind, &mut |sink| {
            let mut writer = BlockWriter::new(sink);
            written = write(&mut writer)
                .and_then(|table| Ok((writer.write(&binary::encode(&[], &table))?, table)));
            totals = writer.totals;
            // Any error makes the directory discard the file, and `written` has the real one.
            if written.is_ok() { Ok(()) } else { Err(NoSpace) }
        });
        directory.on_compressed(totals.compressed_bytes);
        let (block, table) = written?;
        let (number, content) = created?;
        let Totals { length, checksum, .. } = totals;
        let entry = FileEntry { number, length, checksum, table: block };
        Ok((Self { kind, entry, content }, table))
    }

    pub(crate) fn id(&self) -> FileId {
        FileId { number: self.entry.number, kind: self.kind }
    }

    /// Whether the file was missing or had another length when it was opened.
    pub(crate) fn is_missing(&self) -> bool {
        self.content.length() != self.entry.length
    }

    /// Reads the whole file from the device, and compares its checksum. Blocks.
    pub(crate) fn is_intact(&self) -> bool {
        let start = ScrubPosition::default();
        Scrub { file: self.clone(), start, bytes: self.entry.length }.run().fault.is_none()
    }

    /// Reads the table. Blocks.
    pub(crate) fn table<Table: DeserializeOwned>(&self) -> Result<Table, Corrupt> {
        self.entry.table.decode(&*self.content)
    }

    /// Reads the table without decoding it. Blocks.
    pub(crate) fn encoded_table(&self) -> Result<Vec<u8>, Corrupt> {
        let mut content = Vec::new();
        self.entry.table.read(&*self.content, &mut content, &mut Vec::new()).map(|()| content)
    }
}

impl PartialEq for File {
    fn eq(&self, other: &Self) -> bool {
        self.entry == other.entry
    }
}

impl Eq for File {}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id().fmt(f)
    }
}

/// A place in a pass over all files, which takes them in the order of their numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubPosition {
    file: u64,
    offset: u64,
    /// The CRC-32 of the bytes before `offset`.
    checksum: u32,
}

/// A part of a file to verify.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scrub {
    file: File,
    start: ScrubPosition,
    bytes: u64,
}

/// The result of a [`Scrub`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scrubbed {
    /// Where the next part begins. After a fault, that is in the next file.
    pub next: ScrubPosition,
    /// The file whose read has failed, and how.
    pub fault: Option<(FileId, ReadFault)>,
}

impl Scrub {
    /// Up to `bytes` of one of the `files`, from `position` on. Returns `None` after the last file.
    pub(crate) fn next<'a>(
        files: impl Iterator<Item = &'a File>,
        position: ScrubPosition,
        bytes: u64,
    ) -> Option<Self> {
        let later = files.filter(|file| file.entry.number >= position.file);
        let file = later.min_by_key(|file| file.entry.number)?.clone();
        let start = if file.entry.number == position.file {
            position
        } else {
            ScrubPosition { file: file.entry.number, ..ScrubPosition::default() }
        };
        Some(Self { file, start, bytes })
    }

    /// Reads the part from the device. A wrong byte shows only at the end of its file.
    pub fn run(&self) -> Scrubbed {
        let FileEntry { number, length, checksum: expected, .. } = self.file.entry;
        let end = length.min(self.start.offset + self.bytes);
        let end_of_file = |fault: Option<ReadFault>| Scrubbed {
            next: ScrubPosition { file: number.saturating_add(1), offset: 0, checksum: 0 },
            fault: fault.map(|fault| (self.file.id(), fault)),
        };

        let mut checksum = self.start.checksum;
        let mut buffer = Vec::new();
        for offset in (self.start.offset..end).step_by(SCRUB_CHUNK_BYTES as usize) {
            buffer.resize(SCRUB_CHUNK_BYTES.min(end - offset) as usize, 0);
            if let Err(fault) = self.file.content.read_uncached(offset, &mut buffer) {
                return end_of_file(Some(fault));
            }
            checksum = crc32(checksum, &buffer);
        }
        if end < length {
            Scrubbed { next: ScrubPosition { file: number, offset: end, checksum }, fault: None }
        } else {
            end_of_file((checksum != expected).then_some(ReadFault::Corrupt))
        }
    }
}
