//! Finds the file and the block that have a compacted change, among a node's own journal files and
//! its [backfill](super::backfill).

use crate::blocks::Corrupt;
use crate::files::File;
use crate::store::Store;
use crate::store::budget::{BYTES_PER_UNIT, ReadError, WorkBudget};
use crate::store::erasure::Erasures;
use crate::store::journal::format::{ChangeFile, Mark, Record, RecordBlock, RecordedChange, Table};
use crate::store::journal::key_index;
use crate::store::journal::span::BackfilledFile;
use crate::store::version::Position;

/// A file of the undo history.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    file: &'a File,
    /// Its records before this position must not be used. Their values may be gone.
    pub(super) start: Position,
    last: Mark,
}

/// The result of [`Cursor::seek_key_before`].
pub(super) enum Sought {
    /// A block that may have the key is loaded.
    Block,
    /// The open file has no such change.
    NotInFile,
}

/// A place in the undo history. It holds the table of one file, and one block.
pub(super) struct Cursor<'a> {
    backfilled: &'a [BackfilledFile],
    own: &'a [ChangeFile],
    /// What the files have yet to lose.
    erasures: &'a Erasures,
    /// Where the backfill ends, and the node's own history begins.
    own_start: Position,
    /// How many tables and blocks were read.
    pub(super) reads: usize,
    /// The index of the open file, and its table.
    file: Option<(usize, Table)>,
    /// The blocks of that file which may have the key that is sought, once they are known.
    candidates: Option<Vec<usize>>,
    /// The index of the block of that file which is in `content`.
    block: Option<usize>,
    content: Vec<u8>,
    compressed: Vec<u8>,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(store: &'a Store) -> Self {
        let oldest = store.own_oldest_revision();
        let own = &store.journal.files.changes;
        Self {
            backfilled: &store.journal.backfill.files,
            own: &own[own.partition_point(|file| file.last() <= oldest)..],
            erasures: &store.erasures,
            own_start: Position::after(oldest),
            reads: 0,
            file: None,
            candidates: None,
            block: None,
            content: Vec::new(),
            compressed: Vec::new(),
        }
    }

    /// Loads the block with the first change that `is_reached`. Returns whether there is one in a
    /// file that starts before `end`.
    pub(super) fn seek(
        &mut self,
        is_reached: impl Fn(Mark) -> bool,
        end: Position,
        budget: &mut WorkBudget,
    ) -> Result<bool, ReadError> {
        let index = self.count_while(|source| !is_reached(source.last));
        if index == self.backfilled.len() + self.own.len() || self.source_at(index).start >= end {
            return Ok(false);
        }
        let block = self.open(index, budget)?.partition_point(|block| !is_reached(block.last));
        self.load(block, budget).map(|()| true)
    }

    /// Loads the block with the last change before `position`. Returns whether there is one.
    pub(super) fn seek_before(
        &mut self,
        position: Position,
        budget: &mut WorkBudget,
    ) -> Result<bool, ReadError> {
        let Some(block) = self.open_before(position, budget)? else { return Ok(false) };
        self.load(block, budget).map(|()| true)
    }

    /// Like [`Cursor::seek_before`], but skips the blocks of the file that have no change to `key`,
    /// as far as its index tells. All calls must be for the same key.
    pub(super) fn seek_key_before(
        &mut self,
        key: &[u8],
        position: Position,
        budget: &mut WorkBudget,
    ) -> Result<Option<Sought>, ReadError> {
        let Some(last) = self.open_before(position, budget)? else { return Ok(None) };
        if self.candidates.is_none() && !self.table().index.is_empty() {
            let found = key_index::find(self.source().file, &self.table().index, key);
            self.candidates = Some(found.map_err(|Corrupt| self.corruption())?);
            self.reads += 1;
            budget.spend(1)?;
        }
        let block = self.candidates.as_ref().map_or(Some(last), |candidates| {
            candidates.iter().copied().filter(|block| *block <= last).max()
        });
        let Some(block) = block else { return Ok(Some(Sought::NotInFile)) };
        self.load(block, budget).map(|()| Some(Sought::Block))
    }

    /// Opens the file with the last change before `position`, and returns the index of its block.
    fn open_before(
        &mut self,
        position: Position,
        budget: &mut WorkBudget,
    ) -> Result<Option<usize>, ReadError> {
        let count = self.count_while(|source| source.start < position);
        let Some(index) = count.checked_sub(1) else { return Ok(None) };
        let count = self.open(index, budget)?.partition_point(|block| block.first < position);
        count.checked_sub(1).ok_or_else(|| self.corruption()).map(Some)
    }

    /// The records of the loaded block.
    pub(super) fn records(&self) -> Result<Vec<Record<'_>>, ReadError> {
        Record::all_in(&self.content).map_err(|Corrupt| self.corruption())
    }

    /// The open file.
    pub(super) fn source(&self) -> Source<'a> {
        self.source_at(self.file.as_ref().expect("a file is open").0)
    }

    /// A search would never end in a file whose records contradict its table, or whose versions
    /// form a cycle, although its checksums are valid. Fuzzing found that.
    pub(super) fn check_progress(&self, has_moved: bool) -> Result<(), ReadError> {
        if has_moved { Ok(()) } else { Err(self.corruption()) }
    }

    /// The error for the open file.
    pub(super) fn corruption(&self) -> ReadError {
        ReadError::CorruptJournal(self.source().file.entry.number)
    }

    fn source_at(&self, index: usize) -> Source<'a> {
        match self.backfilled.get(index) {
            Some(backfilled) => Self::backfilled_source(backfilled),
            None => self.own_source(&self.own[index - self.backfilled.len()]),
        }
    }

    fn backfilled_source(BackfilledFile { file, span }: &BackfilledFile) -> Source<'_> {
        Source { file, start: span.start.position, last: span.last }
    }

    fn own_source<'b>(&self, ChangeFile { file, span, .. }: &'b ChangeFile) -> Source<'b> {
        Source { file, start: Position::after(span.after).max(self.own_start), last: span.last }
    }

    /// The number of files for which `holds` is true. Those must come first.
    fn count_while(&self, holds: impl Fn(Source<'_>) -> bool) -> usize {
        self.backfilled.partition_point(|file| holds(Self::backfilled_source(file)))
            + self.own.partition_point(|file| holds(self.own_source(file)))
    }

    /// Makes the file with this `index` the open one, and returns its blocks.
    fn open(&mut self, index: usize, budget: &mut WorkBudget) -> Result<&[RecordBlock], ReadError> {
        if self.file.as_ref().is_none_or(|(open, _)| *open != index) {
            if !budget.may_block() {
                return Err(ReadError::OverBudget);
            }
            let file = self.source_at(index).file;
            let table = Table::with_index(file)
                .map_err(|Corrupt| ReadError::CorruptJournal(file.entry.number))?;
            self.reads += 1;
            budget.spend(1 + size_of_val(&table.records[..]) / BYTES_PER_UNIT)?;
            (self.file, self.block, self.candidates) = (Some((index, table)), None, None);
        }
        Ok(&self.table().records)
    }

    /// Loads the block of the open file with this `index`.
    fn load(&mut self, index: usize, budget: &mut WorkBudget) -> Result<(), ReadError> {
        if self.block == Some(index) {
            return Ok(());
        }
        let block = self.table().records.get(index).ok_or_else(|| self.corruption())?.block;
        self.block = None;
        block
            .read(&*self.source().file.content, &mut self.content, &mut self.compressed)
            .map_err(|Corrupt| self.corruption())?;
        self.block = Some(index);
        self.reads += 1;
        budget.spend(1 + self.content.len() / BYTES_PER_UNIT)
    }

    fn table(&self) -> &Table {
        &self.file.as_ref().expect("a file is open").1
    }

    /// Decodes a `record` of the loaded block, and gets its new value from its successor if it has
    /// one. `successors` is another cursor, which does that.
    pub(super) fn change(
        &self,
        record: Record<'_>,
        successors: &mut Self,
        budget: &mut WorkBudget,
    ) -> Result<RecordedChange, ReadError> {
        let mut change = record.change().map_err(|Corrupt| self.corruption())?;
        self.erasures.apply(record, &mut change);
        if let Some(position) = change.successor {
            let is_reached = |mark: Mark| mark.position >= position;
            self.check_progress(successors.seek(is_reached, self.own_start, budget)?)?;
            let found = successors.records()?.into_iter().find(|it| it.mark.position == position);
            let replaced = found.and_then(|successor| successor.change().ok()?.replaced);
            let same = replaced.filter(|replaced| replaced.position == change.new.position);
            change.new.value = same.ok_or_else(|| self.corruption())?.value;
        }
        Ok(change)
    }
}
