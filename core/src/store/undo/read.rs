//! Reads changes from the undo files.
//!
//! A search for rare keys may have to scan a whole day. A read therefore *pauses* after a bounded
//! number of blocks: its page ends early, and the client continues with the next one.

use crate::api::KeyRange;
use crate::blocks::{Block, ReadAt};
use crate::id::Revision;
use crate::store::Store;
use crate::store::budget::{BYTES_PER_UNIT, ReadError, WorkBudget};
use crate::store::undo::directory::UndoDirectory;
use crate::store::undo::format::{Group, Keys, Mark, Record, UndoFile};
use crate::store::undo::history::UndoHistory;
use crate::store::version::{Position, Version};
use crate::time::UnixTime;
use std::fmt;

/// A visitor's answer: whether the read goes on.
type Continues = Result<bool, ReadError>;

/// What a read may use of a node's undo history. By default that is nothing.
#[derive(Clone, Copy, Default)]
pub struct UndoSource<'a> {
    /// The node's undo history, if it keeps one.
    pub history: Option<&'a UndoHistory>,
    /// Its files. Without them, a read that needs a file is [over budget](ReadError::OverBudget).
    pub directory: Option<&'a dyn UndoDirectory>,
}

impl fmt::Debug for UndoSource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.history.fmt(f)
    }
}

impl<'a> UndoSource<'a> {
    /// The oldest revision after which the node has every change, and its time if that is known.
    pub fn oldest(self, store: &Store) -> (Revision, UnixTime) {
        self.reader(store).oldest
    }

    /// `store` must be from the same moment as the history.
    pub(in crate::store) fn reader(self, store: &Store) -> Reader<'a> {
        let compacted = store.compact_revision();
        let history = self.history.filter(|history| history.written >= store.mvcc.floor());
        let boundary = history.map_or(compacted, |history| history.written.min(compacted));
        let files = history.map_or(&[][..], UndoHistory::files);
        let oldest =
            files.first().map(|file| file.summary.after).filter(|after| after.0 < boundary);
        Reader {
            oldest: oldest.unwrap_or_else(|| (boundary, store.time_of(boundary))),
            boundary,
            files,
            directory: self.directory,
            blocks_left: history.map_or(0, |history| history.settings.scanned_blocks_max),
            file: None,
            group: None,
            records: None,
        }
    }
}

/// The state of one read. It holds one open file, and one block of each kind.
pub(in crate::store) struct Reader<'a> {
    /// See [`UndoSource::oldest`].
    pub(in crate::store) oldest: (Revision, UnixTime),
    /// The changes up to this revision come from the files, and the later ones from memory.
    pub(in crate::store) boundary: Revision,
    files: &'a [UndoFile],
    directory: Option<&'a dyn UndoDirectory>,
    blocks_left: usize,
    file: Option<OpenFile>,
    /// The index of a group of that file in its table, and its keys.
    group: Option<(usize, Keys)>,
    /// A block of records of that group, by its index, after decompression.
    records: Option<(usize, Vec<u8>)>,
}

struct OpenFile {
    last: Revision,
    content: Box<dyn ReadAt>,
    table: Vec<Group>,
}

impl Reader<'_> {
    /// The first change whose mark satisfies `is_reached`, which must be monotonic.
    pub(in crate::store) fn first_where(
        &mut self,
        is_reached: impl Fn(Revision, UnixTime) -> bool,
        budget: &mut WorkBudget,
    ) -> Result<Option<(Revision, UnixTime)>, ReadError> {
        let row = self.seek(|mark| is_reached(mark.position.revision, mark.time), budget)?;
        let mark = row.map(|row| self.keys().rows[row].mark);
        Ok(mark.map(|mark| (mark.position.revision, mark.time)))
    }

    /// Passes the changes to `keys` from `from` up to revision `until` to `visit`, as the new and
    /// the replaced version. Returns where to continue, if `visit` has returned `false` for that
    /// change or the read has paused.
    pub(in crate::store) fn changes(
        &mut self,
        keys: &KeyRange,
        (mut from, until): (Position, Revision),
        budget: &mut WorkBudget,
        mut visit: impl FnMut(&Version, Option<&Version>, &mut WorkBudget) -> Continues,
    ) -> Result<Option<Position>, ReadError> {
        let until = until.min(self.boundary);
        if from.revision > until || keys.is_empty() {
            return Ok(None);
        }
        while let Some(first) = self.seek(|mark| mark.position >= from, budget)? {
            for index in first..self.keys().rows.len() {
                let row = &self.keys().rows[index];
                let position = row.mark.position;
                if position.revision > until {
                    return Ok(None);
                }
                if keys.contains(row.key.as_bytes()) {
                    let Record { previous, new } = self.record(index, budget)?;
                    if !visit(&new, previous.as_ref(), budget)? {
                        return Ok(Some(position));
                    }
                }
                from = position.next();
            }
            if self.blocks_left == 0 {
                return Ok(Some(from));
            }
        }
        Ok(None)
    }

    /// Passes the versions of `key` before revision `end` to `visit`, newest first, until that
    /// returns `false`. Returns the `end` with which to continue, if the read has paused.
    ///
    /// A change names the version that it has replaced, so only the times in which the key did not
    /// exist are scanned. The search includes revision `end` for the sake of that link.
    pub(in crate::store) fn versions(
        &mut self,
        key: &[u8],
        mut end: Revision,
        budget: &mut WorkBudget,
        mut visit: impl FnMut(&Version, &mut WorkBudget) -> Continues,
    ) -> Result<Option<Revision>, ReadError> {
        let start = Position::after(self.oldest.0);
        let mut before = Position::after(end.min(self.boundary));
        while before > start && self.seek_before(before, budget)? {
            let rows = &self.keys().rows;
            let found = rows
                .iter()
                .rposition(|row| row.mark.position < before && row.key.as_bytes() == key);
            let Some(index) = found else {
                before = rows[0].mark.position;
                // The group may have only a part of its first revision.
                if self.blocks_left == 0 && before.revision.next() < end {
                    return Ok(Some(before.revision.next()));
                }
                continue;
            };
            let Record { previous, new } = self.record(index, budget)?;
            before = previous.as_ref().map_or(new.position, |old| old.position.next());
            let first = previous.filter(|old| old.position < start);
            for version in [Some(new), first].into_iter().flatten() {
                if version.position.revision < end && !visit(&version, budget)? {
                    return Ok(None);
                }
                end = end.min(version.position.revision);
            }
        }
        Ok(None)
    }

    /// Loads the group with the first change that `is_reached`, and returns its row.
    fn seek(
        &mut self,
        is_reached: impl Fn(Mark) -> bool,
        budget: &mut WorkBudget,
    ) -> Result<Option<usize>, ReadError> {
        let index = self.files.partition_point(|file| !is_reached(file.summary.last));
        let Some(file) = self.files.get(index) else { return Ok(None) };
        let group = self.open(file, budget)?.partition_point(|group| !is_reached(group.last));
        self.load_group(group, budget)?;
        let row = self.keys().rows.iter().position(|row| is_reached(row.mark));
        row.map(Some).ok_or(ReadError::CorruptUndo(file.last()))
    }

    /// Loads the group with the last change before `position`. Returns whether there is one.
    fn seek_before(
        &mut self,
        position: Position,
        budget: &mut WorkBudget,
    ) -> Result<bool, ReadError> {
        let count = self.files.partition_point(|file| Position::after(file.after()) < position);
        let Some(file) = self.files[..count].last() else { return Ok(false) };
        let count = self.open(file, budget)?.partition_point(|group| group.first < position);
        self.load_group(count.checked_sub(1).ok_or(ReadError::CorruptUndo(file.last()))?, budget)?;
        Ok(true)
    }

    /// Makes `file` the open one, and returns its table.
    fn open(&mut self, file: &UndoFile, budget: &mut WorkBudget) -> Result<&[Group], ReadError> {
        let last = file.last();
        if self.file.as_ref().is_none_or(|open| open.last != last) {
            let directory = self.directory.ok_or(ReadError::OverBudget)?;
            let content = directory.open(last).ok_or(ReadError::CorruptUndo(last))?;
            (self.file, self.group) = (Some(OpenFile { last, content, table: Vec::new() }), None);
            let table = self.read(file.summary.table, budget)?;
            let table = postcard::from_bytes(&table).map_err(|_| ReadError::CorruptUndo(last))?;
            self.file.as_mut().expect("a file is open").table = table;
        }
        Ok(&self.file().table)
    }

    fn load_group(&mut self, index: usize, budget: &mut WorkBudget) -> Result<(), ReadError> {
        if self.group.as_ref().is_some_and(|(loaded, _)| *loaded == index) {
            return Ok(());
        }
        let corrupt = ReadError::CorruptUndo(self.file().last);
        let Some(&group) = self.file().table.get(index) else { return Err(corrupt) };
        let keys = self.read(group.keys.shifted(group.shift), budget)?;
        let starts_right =
            |keys: &Keys| keys.rows.first().is_some_and(|row| row.mark.position == group.first);
        let keys = postcard::from_bytes(&keys).ok().filter(starts_right).ok_or(corrupt)?;
        (self.group, self.records) = (Some((index, keys)), None);
        Ok(())
    }

    /// Reads the record of a row of the loaded group.
    fn record(&mut self, row: usize, budget: &mut WorkBudget) -> Result<Record, ReadError> {
        let corrupt = ReadError::CorruptUndo(self.file().last);
        let (group, Keys { blocks, rows }) = self.group.as_ref().expect("a group is loaded");
        let index = rows[row].block;
        let offset = rows[row].offset;
        if self.records.as_ref().is_none_or(|(loaded, _)| *loaded != index) {
            let Some(block) = blocks.get(index) else { return Err(corrupt) };
            let block = block.shifted(self.file().table[*group].shift);
            self.records = Some((index, self.read(block, budget)?));
        }
        let bytes = self.records.as_ref().and_then(|(_, records)| records.get(offset..));
        bytes.and_then(|bytes| Record::decode(bytes).ok()).ok_or(corrupt)
    }

    fn read(&mut self, block: Block, budget: &mut WorkBudget) -> Result<Vec<u8>, ReadError> {
        self.blocks_left = self.blocks_left.saturating_sub(1);
        let file = self.file();
        let bytes = block.read(&*file.content).map_err(|_| ReadError::CorruptUndo(file.last))?;
        budget.spend(1 + bytes.len() / BYTES_PER_UNIT)?;
        Ok(bytes)
    }

    fn file(&self) -> &OpenFile {
        self.file.as_ref().expect("a file is open")
    }

    fn keys(&self) -> &Keys {
        &self.group.as_ref().expect("a group is loaded").1
    }
}
