//! The format of an undo file, which `docs/formats.md` specifies.
//!
//! A file has the changes of consecutive revisions, in *groups*. A group has some blocks of
//! records, and then a block with their keys, so a search reads no value that it does not return.
//! The last block is the table of the groups.
//!
//! A record has the replaced version right before the new one. LZ4 then stores only what differs
//! between them, which is a small part of a Kubernetes object.

use crate::api::{Key, Stamp};
use crate::binary;
use crate::blocks::{Block, Corrupt, ReadAt, read_summary};
use crate::id::Revision;
use crate::store::version::{Change, Position, Version};
use crate::time::UnixTime;
use crate::values::{CorruptFile, ValueReader, Values};
use serde::{Deserialize, Serialize};

/// The last byte is the version of the format.
pub(super) const MAGIC: &[u8; 8] = b"RAFTKVU\x01";

/// What a node keeps in memory about an undo file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndoFile {
    pub(super) summary: Summary,
    pub(super) bytes: u64,
}

/// The content of the trailer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Summary {
    /// The revision before the first change, and its time.
    pub(super) after: (Revision, UnixTime),
    pub(super) last: Mark,
    /// Holds a list of [`Group`]s.
    pub(super) table: Block,
}

/// Identifies a change. Both fields ascend in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub(super) position: Position,
    pub(super) time: UnixTime,
}

/// An entry of the table.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Group {
    pub(super) first: Position,
    pub(super) last: Mark,
    /// Holds [`Keys`].
    pub(super) keys: Block,
    /// How many bytes later the group's blocks are than in the file that first had them.
    pub(super) shift: u64,
}

/// The index of a group.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Keys {
    /// The blocks with the records.
    pub(super) blocks: Vec<Block>,
    pub(super) rows: Vec<Row>,
}

/// The key of a change, and where its record is.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Row {
    pub(super) key: Key,
    pub(super) mark: Mark,
    /// An index into [`Keys::blocks`], and an offset into that block after decompression.
    pub(super) block: usize,
    pub(super) offset: usize,
}

/// A change in a file.
pub(super) struct Record {
    /// The version that it has replaced, if the key existed.
    pub(super) previous: Option<Version>,
    pub(super) new: Version,
}

impl Record {
    /// Appends the record of `change`. Blocks if it has cold values.
    pub(super) fn append(
        change: &Change,
        values: &Values,
        reader: &mut ValueReader,
        block: &mut Vec<u8>,
    ) -> Result<(), CorruptFile> {
        let mut new = change.new.clone();
        let mut previous = change.previous.clone().filter(|old| old.is_live());
        previous
            .iter_mut()
            .chain([&mut new])
            .try_for_each(|version| version.inline_value(values, reader))?;
        let previous = previous.as_ref().map(|old| (old, &old.stamp));
        binary::append(&(previous, (&new, &new.stamp)), block);
        Ok(())
    }

    /// Decodes the record at the start of `bytes`.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Corrupt> {
        let stamped = |(version, stamp): (Version, Stamp)| Version { stamp, ..version };
        let (previous, new): (Option<_>, _) = postcard::from_bytes(bytes).map_err(|_| Corrupt)?;
        Ok(Self { previous: previous.map(stamped), new: stamped(new) })
    }
}

impl UndoFile {
    pub(super) fn read(file: &dyn ReadAt, salt: u32) -> Result<Self, Corrupt> {
        Ok(Self { summary: read_summary(file, MAGIC, salt)?, bytes: file.length() })
    }

    /// The revision before its first change.
    pub fn after(&self) -> Revision {
        self.summary.after.0
    }

    /// Its last revision, which is its name.
    pub fn last(&self) -> Revision {
        self.summary.last.position.revision
    }

    /// The time of its last revision.
    pub fn last_time(&self) -> UnixTime {
        self.summary.last.time
    }

    /// Its length in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}
