//! The format of a journal file, which `docs/design/formats.md` specifies.
//!
//! A file has three lists, each in as many blocks as it needs: the *records* of versions, the
//! *rows* of the [tables](super::tables), and the *deaths* of large values. A search of the undo
//! history reads only the first, and the rewrite of a value file only the last. A file of changes
//! also has an [index](super::key_index) of its records.

use crate::blocks::{Block, BlockWriter, Corrupt, NoSpace};
use crate::collections::key::KeyRef;
use crate::files::File;
use crate::store::journal::key_index::IndexWriter;
use crate::store::version::{Position, Version, VersionData};
use raft_kv_protocol::api::{Author, Stamp};
use raft_kv_protocol::binary;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A file that has the changes of consecutive revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ChangeFile {
    pub(super) file: File,
    pub(super) span: Span,
    pub(super) lifetime: Lifetime,
}

/// What decides for how long the undo history keeps a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lifetime {
    /// When its last change was proposed.
    pub(super) ended_at: ClusterTime,
    /// About how many bytes of files the keys took before its deletes.
    pub(super) peak_bytes: u64,
}

/// What a manifest says about the changes in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Span {
    /// The revision before the first change.
    pub(super) after: Revision,
    pub(super) last: Mark,
    /// About how many bytes of the value files the replaced values take.
    pub(super) replaced_bytes: u64,
}

impl ChangeFile {
    pub(super) fn last(&self) -> Revision {
        self.span.last.position.revision
    }
}

/// Identifies a change. Both fields ascend in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub(super) position: Position,
    pub(super) time: UnixTime,
}

/// The last block of a file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Table {
    pub(super) records: Vec<RecordBlock>,
    pub(super) rows: Vec<Block>,
    /// Each death is a revision and a handle.
    pub(super) deaths: Vec<Block>,
    /// The buckets of the [index](super::key_index), if the file has one. Release 0.4 writes none,
    /// and ignores what follows the other fields. Only [`Table::with_index`] decodes them.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    pub(super) index: Vec<Block>,
}

impl Table {
    /// Reads the whole table of `file`. Blocks.
    pub(super) fn with_index(file: &File) -> Result<Self, Corrupt> {
        let encoded = file.encoded_table()?;
        let (table, rest): (Self, _) = binary::take(&encoded).ok_or(Corrupt)?;
        let index = if rest.is_empty() { Vec::new() } else { binary::take(rest).ok_or(Corrupt)?.0 };
        Ok(Self { index, ..table })
    }
}

/// A block of records, with its first and its last one.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct RecordBlock {
    pub(super) first: Position,
    pub(super) last: Mark,
    pub(super) block: Block,
}

/// Collects the elements of a list, and writes them in blocks of about `block_bytes`.
pub(super) struct ListWriter {
    block_bytes: usize,
    buffer: Vec<u8>,
    blocks: Vec<Block>,
}

impl ListWriter {
    pub(super) fn new(block_bytes: usize) -> Self {
        Self { block_bytes, buffer: Vec::new(), blocks: Vec::new() }
    }

    pub(super) fn push(
        &mut self,
        element: &impl Serialize,
        writer: &mut BlockWriter<'_>,
    ) -> Result<(), NoSpace> {
        binary::append(element, &mut self.buffer);
        if self.buffer.len() >= self.block_bytes {
            self.blocks.push(writer.write(&self.buffer)?);
            self.buffer.clear();
        }
        Ok(())
    }

    pub(super) fn finish(mut self, writer: &mut BlockWriter<'_>) -> Result<Vec<Block>, NoSpace> {
        if !self.buffer.is_empty() {
            self.blocks.push(writer.write(&self.buffer)?);
        }
        Ok(self.blocks)
    }
}

/// Passes each element of the list in these `blocks` of `file` to `visit`. Blocks.
pub(super) fn read_list<Element: DeserializeOwned>(
    file: &File,
    blocks: &[Block],
    mut visit: impl FnMut(Element),
) -> Result<(), Corrupt> {
    let mut content = Vec::new();
    let mut compressed = Vec::new();
    for block in blocks {
        block.read(&*file.content, &mut content, &mut compressed)?;
        let mut rest = &content[..];
        while !rest.is_empty() {
            let (element, later) = binary::take(rest).ok_or(Corrupt)?;
            visit(element);
            rest = later;
        }
    }
    Ok(())
}

/// Appends the content of a record to `bytes`, and returns its mark.
pub(super) fn encode_record(
    new: Version<'_>,
    time: ClusterTime,
    replaced: Option<Version<'_>>,
    bytes: &mut Vec<u8>,
) -> Mark {
    let mark = Mark { position: new.position, time: new.stamp.time };
    let replaced = replaced.map(|old| (old, &old.data.stamp));
    binary::append(&(mark, new, &new.stamp.author, time, replaced), bytes);
    mark
}

/// Appends a `record` to a list of them.
pub(super) fn append_record(record: &[u8], list: &mut Vec<u8>) {
    binary::append(&record.len(), list);
    list.extend_from_slice(record);
}

/// Like a [`ListWriter`], for records.
pub(super) struct RecordWriter {
    block_bytes: usize,
    buffer: Vec<u8>,
    /// The first and the last record in `buffer`.
    marks: Option<(Position, Mark)>,
    /// The record that is being encoded.
    record: Vec<u8>,
    blocks: Vec<RecordBlock>,
    index: Option<IndexWriter>,
}

impl RecordWriter {
    /// A writer for a file of changes.
    pub(super) fn new(block_bytes: usize) -> Self {
        Self { index: Some(IndexWriter::default()), ..Self::without_index(block_bytes) }
    }

    /// A writer for a base, which nothing searches.
    pub(super) fn without_index(block_bytes: usize) -> Self {
        Self {
            block_bytes,
            buffer: Vec::new(),
            marks: None,
            record: Vec::new(),
            blocks: Vec::new(),
            index: None,
        }
    }

    /// Adds the record of a version that was proposed at `time`. It has the version that this has
    /// replaced too, so that the undo history can show a change without a search.
    pub(super) fn push(
        &mut self,
        new: Version<'_>,
        time: ClusterTime,
        replaced: Option<Version<'_>>,
        writer: &mut BlockWriter<'_>,
    ) -> Result<(), NoSpace> {
        let mut record = std::mem::take(&mut self.record);
        record.clear();
        let mark = encode_record(new, time, replaced, &mut record);
        let result = self.push_encoded(mark, &new.key, &record, writer);
        self.record = record;
        result
    }

    /// Adds a `record` of `key` that is [encoded](encode_record) already.
    pub(super) fn push_encoded(
        &mut self,
        mark: Mark,
        key: &[u8],
        record: &[u8],
        writer: &mut BlockWriter<'_>,
    ) -> Result<(), NoSpace> {
        self.index.iter_mut().for_each(|index| index.add(key, self.blocks.len()));
        append_record(record, &mut self.buffer);
        self.marks.get_or_insert((mark.position, mark)).1 = mark;
        if self.buffer.len() >= self.block_bytes { self.end_block(writer) } else { Ok(()) }
    }

    fn end_block(&mut self, writer: &mut BlockWriter<'_>) -> Result<(), NoSpace> {
        if let Some((first, last)) = self.marks.take() {
            self.blocks.push(RecordBlock { first, last, block: writer.write(&self.buffer)? });
            self.buffer.clear();
        }
        Ok(())
    }

    /// Returns a table that has the records and their index, but no other list.
    pub(super) fn finish(mut self, writer: &mut BlockWriter<'_>) -> Result<Table, NoSpace> {
        self.end_block(writer)?;
        let index = self.index.unwrap_or_default().finish(self.block_bytes, writer)?;
        Ok(Table { records: self.blocks, index, ..Table::default() })
    }
}

/// A whole record, without its key.
#[derive(Debug)]
pub(super) struct RecordedChange {
    pub(super) new: VersionData,
    pub(super) time: ClusterTime,
    /// The version that it has replaced, if the key existed.
    pub(super) replaced: Option<VersionData>,
    /// Set in a [backfilled](super::backfill) record whose new value is empty, because the record
    /// at this later position has that value as its replaced one.
    pub(super) successor: Option<Position>,
}

impl RecordedChange {
    /// The content of a record that has this change, with the key of `record`.
    pub(super) fn encode(&self, record: Record<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.append_to(&mut bytes, record);
        bytes
    }

    /// Appends that content to `bytes`.
    pub(super) fn append_to(&self, bytes: &mut Vec<u8>, record: Record<'_>) {
        let replaced = self.replaced.as_ref().map(|old| record.with_key(old));
        encode_record(record.with_key(&self.new), self.time, replaced, bytes);
        if self.successor.is_some() {
            binary::append(&self.successor, bytes);
        }
    }
}

/// A record of which only the start is decoded. A search needs no more to skip it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    pub(super) mark: Mark,
    pub(super) key: &'a [u8],
    /// The whole record.
    pub(super) bytes: &'a [u8],
    /// What follows the key.
    encoded: &'a [u8],
}

impl<'a> Record<'a> {
    /// The records in the content of a block, of which there is at least one.
    pub(super) fn all_in(mut content: &'a [u8]) -> Result<Vec<Self>, Corrupt> {
        let mut records = Vec::new();
        while records.is_empty() || !content.is_empty() {
            let (record, rest): (&[u8], _) = binary::take(content).ok_or(Corrupt)?;
            let (mark, encoded) = binary::take(record).ok_or(Corrupt)?;
            // A version starts with its key.
            let (key, encoded) = binary::take(encoded).ok_or(Corrupt)?;
            records.push(Self { mark, key, bytes: record, encoded });
            content = rest;
        }
        Ok(records)
    }

    /// The version, and when it was proposed. `share` returns the copy of its author to use.
    pub(super) fn version(
        self,
        share: impl FnOnce(Author) -> Arc<Author>,
    ) -> Result<(VersionData, ClusterTime), Corrupt> {
        self.decode(share).map(|(version, time, _)| (version, time))
    }

    /// Decodes the rest of the record.
    pub(super) fn change(self) -> Result<RecordedChange, Corrupt> {
        let (new, time, rest) = self.decode(Arc::new)?;
        let (replaced, rest): (Option<(&[u8], VersionData, Stamp)>, _) =
            binary::take(rest).ok_or(Corrupt)?;
        let replaced = replaced.map(|(_, old, stamp)| VersionData { stamp, ..old });
        let successor = if rest.is_empty() { None } else { binary::take(rest).ok_or(Corrupt)?.0 };
        Ok(RecordedChange { new, time, replaced, successor })
    }

    /// One of its versions, with the record's key.
    pub(super) fn with_key<'b>(self, data: &'b VersionData) -> Version<'b>
    where
        'a: 'b,
    {
        Version { key: KeyRef::Borrowed(self.key), data }
    }

    fn decode(
        self,
        share: impl FnOnce(Author) -> Arc<Author>,
    ) -> Result<(VersionData, ClusterTime, &'a [u8]), Corrupt> {
        let ((version, author, time), rest): ((VersionData, Option<Author>, _), _) =
            binary::take(self.encoded).ok_or(Corrupt)?;
        let stamp = Stamp { time: self.mark.time, author: author.map(share) };
        Ok((VersionData { stamp, ..version }, time, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::{FileKind, MemoryDirectory};

    /// Release 0.4 decodes three lists, and ignores the rest of the block.
    #[test]
    fn index_only_follows_the_table_of_release_0_4() {
        let mark = Mark { position: Position::default(), time: UnixTime(0) };
        let created = File::create(FileKind::Journal, &mut MemoryDirectory::new(), |writer| {
            let mut records = RecordWriter::new(1);
            [b"a", b"b"]
                .iter()
                .try_for_each(|key| records.push_encoded(mark, *key, &[], writer))?;
            records.finish(writer)
        });
        let (file, table) = created.unwrap();
        let old = binary::encode(&[], &(&table.records, &table.rows, &table.deaths));
        assert_eq!(file.encoded_table().unwrap(), binary::encode(&old, &table.index));
        assert_eq!(Table::with_index(&file).unwrap().index.len(), 2);
        assert_eq!(file.table::<Table>().unwrap().records.len(), 2);
    }
}
