//! Reads compacted changes from the journal, for the [undo history](super::undo).
//!
//! A search for a range of keys may have to scan a whole day. A read therefore *pauses* after a
//! bounded number of blocks: its page ends early, and the client continues with the next one.

use crate::store::Store;
use crate::store::budget::{ReadError, WorkBudget};
use crate::store::journal::cursor::{Cursor, Sought};
use crate::store::journal::format::{Mark, RecordedChange};
use crate::store::version::{Position, Version};
use raft_kv_protocol::api::KeyRange;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::UnixTime;

/// A visitor's answer: whether the read goes on.
type Continues = Result<bool, ReadError>;

/// The state of one read.
pub(in crate::store) struct Reader<'a> {
    /// See [`Store::oldest`].
    pub(in crate::store) oldest: (Revision, UnixTime),
    /// The changes up to this revision come from the files, and the later ones from memory.
    pub(in crate::store) boundary: Revision,
    blocks_max: usize,
    cursor: Cursor<'a>,
    successors: Cursor<'a>,
}

impl<'a> Reader<'a> {
    pub(in crate::store) fn new(store: &'a Store, limits: &Limits) -> Self {
        Self {
            oldest: store.oldest(),
            boundary: store.own_oldest_revision().max(store.mvcc.floor()),
            blocks_max: limits.scanned_blocks_max,
            cursor: Cursor::new(store),
            successors: Cursor::new(store),
        }
    }

    /// A reader that uses no file, and reaches back to `revision`. That must be in memory.
    pub(in crate::store) fn without_files(store: &'a Store, revision: Revision) -> Self {
        let oldest = (revision, store.time_of(revision));
        Self { oldest, boundary: revision, ..Self::new(store, &Limits::default()) }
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
        let mut marks = self.cursor.records()?.into_iter().map(|record| record.mark);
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
            for record in
                self.cursor.records()?.into_iter().filter(|found| found.mark.position >= first)
            {
                let position = record.mark.position;
                if position.revision > until {
                    return Ok(None);
                }
                if keys.contains(record.key) {
                    let RecordedChange { new, replaced, .. } =
                        self.cursor.change(record, &mut self.successors, budget)?;
                    let replaced = replaced.as_ref().map(|old| record.with_key(old));
                    let answer = visit(record.with_key(&new), replaced, budget);
                    if !continues(answer, position.revision, has_visited)? {
                        return Ok(Some(position));
                    }
                    has_visited = true;
                }
                from = position.next();
            }
            self.cursor.check_progress(from > first)?;
            if self.cursor.reads >= self.blocks_max {
                return Ok(Some(from));
            }
        }
        Ok(None)
    }

    /// Passes the versions of `key` before revision `end` to `visit`, newest first, until that
    /// returns `false`. Returns the `end` with which to continue, if the read has paused. It also
    /// pauses before a lost value, if the page [has an item](continues) already.
    ///
    /// A change names the version that it has replaced, and the search includes revision `end` for
    /// the sake of that link. For the times in which the key did not exist, it asks the
    /// [index](super::key_index) of each file, and scans only a file that has none.
    pub(in crate::store) fn versions(
        &mut self,
        key: &[u8],
        (mut end, mut has_item): (Revision, bool),
        budget: &mut WorkBudget,
        mut visit: impl FnMut(Version<'_>, &mut WorkBudget) -> Continues,
    ) -> Result<Option<Revision>, ReadError> {
        let start = Position::after(self.oldest.0);
        let mut before = Position::after(end.min(self.boundary));
        while before > start
            && let Some(sought) = self.cursor.seek_key_before(key, before, budget)?
        {
            let records = match sought {
                Sought::Block => self.cursor.records()?,
                Sought::NotInFile => Vec::new(),
            };
            let first = records.first().map(|record| record.mark.position).unwrap_or_default();
            let first = first.max(self.cursor.source().start);
            let found = records.iter().copied().rfind(|record| {
                (start.max(first)..before).contains(&record.mark.position) && record.key == key
            });
            let Some(record) = found else {
                self.cursor.check_progress(first < before)?;
                before = first;
                // The block may have only a part of its first revision.
                if self.cursor.reads >= self.blocks_max
                    && before > start
                    && before.revision.next() < end
                {
                    return Ok(Some(before.revision.next()));
                }
                continue;
            };
            let RecordedChange { new, replaced, .. } =
                self.cursor.change(record, &mut self.successors, budget)?;
            let earlier = replaced.as_ref().map_or(new.position, |old| old.position.next());
            self.cursor.check_progress(earlier < before)?;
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
        self.cursor.seek(is_reached, Position::after(self.boundary), budget)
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
