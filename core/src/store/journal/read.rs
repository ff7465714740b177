//! Reads compacted changes from the journal, for the [undo history](super::undo).
//!
//! A search for rare keys may have to scan a whole day. A read therefore *pauses* after a bounded
//! number of blocks: its page ends early, and the client continues with the next one.

use crate::api::KeyRange;
use crate::blocks::Corrupt;
use crate::config::Limits;
use crate::error::Error;
use crate::id::Revision;
use crate::store::Store;
use crate::store::budget::{BYTES_PER_UNIT, ReadError, WorkBudget};
use crate::store::journal::format::{ChangeFile, Mark, Record, RecordBlock, Table};
use crate::store::version::{Position, Version};
use crate::time::UnixTime;

/// A visitor's answer: whether the read goes on.
type Continues = Result<bool, ReadError>;

/// The state of one read. It holds the table of one file, and one block.
pub(in crate::store) struct Reader<'a> {
    /// See [`Store::oldest`].
    pub(in crate::store) oldest: (Revision, UnixTime),
    /// The changes up to this revision come from the files, and the later ones from memory.
    pub(in crate::store) boundary: Revision,
    files: &'a [ChangeFile],
    blocks_left: usize,
    /// The index of the open file, and its blocks.
    file: Option<(usize, Vec<RecordBlock>)>,
    /// The index of the block of that file which is in `content`.
    block: Option<usize>,
    content: Vec<u8>,
    compressed: Vec<u8>,
}

impl<'a> Reader<'a> {
    pub(in crate::store) fn new(store: &'a Store, limits: &Limits) -> Self {
        let oldest = store.oldest();
        Self {
            oldest,
            boundary: oldest.0.max(store.mvcc.floor()),
            files: &store.journal.files.changes,
            blocks_left: limits.scanned_blocks_max,
            file: None,
            block: None,
            content: Vec::new(),
            compressed: Vec::new(),
        }
    }

    /// The first change whose mark satisfies `is_reached`, which must be monotonic.
    pub(in crate::store) fn first_where(
        &mut self,
        is_reached: impl Fn(Revision, UnixTime) -> bool,
        budget: &mut WorkBudget,
    ) -> Result<Option<(Revision, UnixTime)>, ReadError> {
        let is_reached = |mark: Mark| is_reached(mark.position.revision, mark.time);
        if !self.seek(is_reached, budget)? {
            return Ok(None);
        }
        let mut marks = self.records()?.into_iter().map(|record| record.mark);
        Ok(marks.find(|mark| is_reached(*mark)).map(|mark| (mark.position.revision, mark.time)))
    }

    /// Passes the changes to `keys` from `from` up to revision `until` to `visit`, as the new and
    /// the replaced version. Returns where to continue, if `visit` has returned `false` for that
    /// change or the read has paused.
    pub(in crate::store) fn changes(
        &mut self,
        keys: &KeyRange,
        (mut from, until): (Position, Revision),
        budget: &mut WorkBudget,
        mut visit: impl FnMut(Version<'_>, Option<Version<'_>>, &mut WorkBudget) -> Continues,
    ) -> Result<Option<Position>, ReadError> {
        let until = until.min(self.boundary);
        let mut has_visited = false;
        while from.revision <= until
            && !keys.is_empty()
            && self.seek(|mark| mark.position >= from, budget)?
        {
            let first = from;
            for record in self.records()?.into_iter().filter(|found| found.mark.position >= first) {
                let position = record.mark.position;
                if position.revision > until {
                    return Ok(None);
                }
                if keys.contains(record.key) {
                    let (new, replaced) = record.change().map_err(|Corrupt| self.corruption())?;
                    let replaced = replaced.as_ref().map(|old| record.with_key(old));
                    let answer = visit(record.with_key(&new), replaced, budget);
                    if !continues(answer, position.revision, has_visited)? {
                        return Ok(Some(position));
                    }
                    has_visited = true;
                }
                from = position.next();
            }
            self.check_progress(from > first)?;
            if self.blocks_left == 0 {
                return Ok(Some(from));
            }
        }
        Ok(None)
    }

    /// Passes the versions of `key` before revision `end` to `visit`, newest first, until that
    /// returns `false`. Returns the `end` with which to continue, if the read has paused. It also
    /// pauses before a lost value, if the page [has an item](continues) already.
    ///
    /// A change names the version that it has replaced, so only the times in which the key did not
    /// exist are scanned. The search includes revision `end` for the sake of that link.
    pub(in crate::store) fn versions(
        &mut self,
        key: &[u8],
        (mut end, mut has_item): (Revision, bool),
        budget: &mut WorkBudget,
        mut visit: impl FnMut(Version<'_>, &mut WorkBudget) -> Continues,
    ) -> Result<Option<Revision>, ReadError> {
        let start = Position::after(self.oldest.0);
        let mut before = Position::after(end.min(self.boundary));
        while before > start && self.seek_before(before, budget)? {
            let records = self.records()?;
            let found = records.iter().rfind(|record| {
                (start..before).contains(&record.mark.position) && record.key == key
            });
            let Some(record) = found else {
                self.check_progress(records[0].mark.position < before)?;
                before = records[0].mark.position;
                // The block may have only a part of its first revision.
                if self.blocks_left == 0 && before > start && before.revision.next() < end {
                    return Ok(Some(before.revision.next()));
                }
                continue;
            };
            let (new, replaced) = record.change().map_err(|Corrupt| self.corruption())?;
            let earlier = replaced.as_ref().map_or(new.position, |old| old.position.next());
            self.check_progress(earlier < before)?;
            before = earlier;
            let first = replaced.filter(|old| old.position < start);
            for version in [Some(new), first].into_iter().flatten() {
                let revision = version.position.revision;
                if revision < end {
                    let answer = visit(record.with_key(&version), budget);
                    let is_lost = matches!(answer, Err(ReadError::CorruptValue(_)));
                    if !continues(answer, revision, has_item)? {
                        return Ok(is_lost.then_some(end));
                    }
                    has_item = true;
                }
                end = end.min(revision);
            }
        }
        Ok(None)
    }

    /// Loads the block with the first change that `is_reached`. Returns whether there is one.
    fn seek(
        &mut self,
        is_reached: impl Fn(Mark) -> bool,
        budget: &mut WorkBudget,
    ) -> Result<bool, ReadError> {
        let index = self.files.partition_point(|file| !is_reached(file.span.last));
        if self.files.get(index).is_none_or(|file| file.span.after >= self.boundary) {
            return Ok(false);
        }
        let block = self.open(index, budget)?.partition_point(|block| !is_reached(block.last));
        self.load(block, budget).map(|()| true)
    }

    /// Loads the block with the last change before `position`. Returns whether there is one.
    fn seek_before(
        &mut self,
        position: Position,
        budget: &mut WorkBudget,
    ) -> Result<bool, ReadError> {
        let count = self.files.partition_point(|file| Position::after(file.span.after) < position);
        let Some(index) = count.checked_sub(1) else { return Ok(false) };
        let count = self.open(index, budget)?.partition_point(|block| block.first < position);
        self.load(count.checked_sub(1).ok_or_else(|| self.corruption())?, budget).map(|()| true)
    }

    /// Makes the file with this `index` the open one, and returns its blocks.
    fn open(&mut self, index: usize, budget: &mut WorkBudget) -> Result<&[RecordBlock], ReadError> {
        if self.file.as_ref().is_none_or(|(open, _)| *open != index) {
            if !budget.may_block() {
                return Err(ReadError::OverBudget);
            }
            let file = &self.files[index].file;
            let table: Table =
                file.table().map_err(|Corrupt| ReadError::CorruptJournal(file.entry.number))?;
            self.blocks_left = self.blocks_left.saturating_sub(1);
            budget.spend(1 + size_of_val(&table.records[..]) / BYTES_PER_UNIT)?;
            self.file = Some((index, table.records));
            self.block = None;
        }
        Ok(self.open_file().1)
    }

    /// Loads the block of the open file with this `index`.
    fn load(&mut self, index: usize, budget: &mut WorkBudget) -> Result<(), ReadError> {
        if self.block == Some(index) {
            return Ok(());
        }
        let (changes, blocks) = self.open_file();
        let block = blocks.get(index).ok_or_else(|| self.corruption())?.block;
        self.block = None;
        block
            .read(&*changes.file.content, &mut self.content, &mut self.compressed)
            .map_err(|Corrupt| self.corruption())?;
        self.block = Some(index);
        self.blocks_left = self.blocks_left.saturating_sub(1);
        budget.spend(1 + self.content.len() / BYTES_PER_UNIT)
    }

    /// The records of the loaded block.
    fn records(&self) -> Result<Vec<Record<'_>>, ReadError> {
        Record::all_in(&self.content).map_err(|Corrupt| self.corruption())
    }

    fn open_file(&self) -> (&'a ChangeFile, &[RecordBlock]) {
        let (index, blocks) = self.file.as_ref().expect("a file is open");
        (&self.files[*index], blocks)
    }

    /// A search would never end in a file whose records contradict its table, or whose versions
    /// form a cycle, although its checksums are valid. Fuzzing found that.
    fn check_progress(&self, has_moved: bool) -> Result<(), ReadError> {
        if has_moved { Ok(()) } else { Err(self.corruption()) }
    }

    fn corruption(&self) -> ReadError {
        ReadError::CorruptJournal(self.open_file().0.file.entry.number)
    }
}

/// Interprets a visitor's `answer` for a change at `revision`.
///
/// No other node can name a value that only the undo history needs, so one that is lost cannot be
/// repaired. It costs only that change: a page that `has_item` already ends before it, and the next
/// one fails with an error that names it.
fn continues(answer: Continues, revision: Revision, has_item: bool) -> Continues {
    match answer {
        Err(ReadError::CorruptValue(_)) if has_item => Ok(false),
        Err(ReadError::CorruptValue(_)) => Err(Error::LostChange { revision }.into()),
        answer => answer,
    }
}
