//! Writes an undo file.

use crate::binary;
use crate::blocks::{BlockWriter, NoSpace, Sink};
use crate::collections::cow_map::CowMap;
use crate::id::Revision;
use crate::store::undo::directory::{UndoDirectory, UndoSettings};
use crate::store::undo::format::{Group, Keys, MAGIC, Mark, Record, Row, Summary, UndoFile};
use crate::store::version::{Change, Position};
use crate::time::UnixTime;
use crate::values::{CorruptFile, ValueReader, Values};
use std::fmt;

/// About how many bytes a row takes apart from its key.
const ROW_BYTES: usize = 20;

/// An undo file that is yet to be written. It holds a clone of the history in memory.
#[derive(Clone)]
pub struct UndoWrite {
    pub(super) changes: CowMap<Position, Change>,
    pub(super) values: Values,
    /// The revision before the first new change, and its time.
    pub(super) after: (Revision, UnixTime),
    pub(super) last: Revision,
    /// The files before it that it takes over.
    pub(super) merged: Vec<UndoFile>,
    pub(super) bytes_max: u64,
    pub(super) settings: UndoSettings,
}

/// Why an undo file was not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UndoFailure {
    /// The disk is full, or the file is larger than all undo files may be together.
    NoSpace,
    /// A value of a change cannot be read.
    CorruptValue(CorruptFile),
}

impl From<NoSpace> for UndoFailure {
    fn from(_: NoSpace) -> Self {
        Self::NoSpace
    }
}

impl UndoWrite {
    /// The last revision of the file, which is its name.
    pub fn last(&self) -> Revision {
        self.last
    }

    /// Passes the bytes of the file to `sink`, one block at a time. Reads the files that it takes
    /// over from `directory`.
    ///
    /// # Errors
    ///
    /// `sink` has failed, the file is too large, or a value is corrupt.
    pub fn run(
        self,
        directory: &dyn UndoDirectory,
        sink: Sink<'_>,
    ) -> Result<UndoFile, UndoFailure> {
        let mut writer = BlockWriter::new(sink, self.bytes_max);
        let mut table = Vec::new();
        let mut after = None;
        for file in &self.merged {
            if let Some(groups) = copy(file, directory, &mut writer)? {
                table.extend(groups);
                after.get_or_insert(file.summary.after);
            } else {
                // The corrupt file stays in the run, until a read finds that out.
                (table, after) = (Vec::new(), None);
            }
        }
        self.write_changes(&mut writer, &mut table)?;
        let last = table.last().expect("every revision has a change").last;
        assert_eq!(last.position.revision, self.last, "the store has every change of the file");
        let table = writer.write(&binary::encode(&[], &table))?;
        directory.on_compressed(writer.compressed_bytes());
        let summary = Summary { after: after.unwrap_or(self.after), last, table };
        Ok(UndoFile { summary, bytes: writer.finish(MAGIC, self.settings.salt(), &summary)? })
    }

    fn write_changes(
        &self,
        writer: &mut BlockWriter<'_>,
        table: &mut Vec<Group>,
    ) -> Result<(), UndoFailure> {
        let reader = &mut ValueReader::default();
        let changes = self.changes.iter_from(&Position::after(self.after.0));
        let mut changes = changes.take_while(|change| change.0.revision <= self.last).peekable();
        let mut keys = Keys::default();
        let mut key_bytes = 0;
        let mut records = Vec::new();
        while let Some((&position, change)) = changes.next() {
            let key = &change.new.key;
            let mark = Mark { position, time: change.new.stamp.time };
            let block = keys.blocks.len();
            let offset = records.len();
            keys.rows.push(Row { key: key.clone(), mark, block, offset });
            key_bytes += ROW_BYTES + key.as_bytes().len();
            Record::append(change, &self.values, reader, &mut records)
                .map_err(UndoFailure::CorruptValue)?;
            let ends_group = key_bytes >= self.settings.block_bytes / 2 || changes.peek().is_none();
            if ends_group || records.len() >= self.settings.block_bytes {
                keys.blocks.push(writer.write(&records)?);
                records.clear();
            }
            if ends_group {
                let block = writer.write(&binary::encode(&[], &keys))?;
                let first = keys.rows[0].mark.position;
                table.push(Group { first, last: mark, keys: block, shift: 0 });
                (keys, key_bytes) = (Keys::default(), 0);
            }
        }
        Ok(())
    }
}

/// Copies the groups of `file`, and returns their new entries unless the file is unreadable.
fn copy(
    file: &UndoFile,
    directory: &dyn UndoDirectory,
    writer: &mut BlockWriter<'_>,
) -> Result<Option<Vec<Group>>, NoSpace> {
    let table = file.summary.table;
    let shift = writer.length();
    let Some(source) = directory.open(file.last()) else { return Ok(None) };
    let Ok(mut groups) = table.decode::<Vec<Group>>(&*source) else { return Ok(None) };
    groups.iter_mut().for_each(|group| group.shift += shift);
    Ok(writer.copy(&*source, table.offset)?.ok().map(|()| groups))
}

/// The revisions identify the changes.
impl PartialEq for UndoWrite {
    fn eq(&self, other: &Self) -> bool {
        (self.after, self.last, &self.merged) == (other.after, other.last, &other.merged)
    }
}

impl Eq for UndoWrite {}

impl fmt::Debug for UndoWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the changes after revision {} up to {}", self.after.0, self.last)
    }
}
