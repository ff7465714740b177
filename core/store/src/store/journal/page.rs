//! A page of the undo history, as one member sends it to another for its
//! [backfill](super::backfill).
//!
//! A page has the records of consecutive changes, newest first. Their values are in the records,
//! because a handle means nothing outside its node.

use crate::blocks::Corrupt;
use crate::checksum::crc32;
use crate::store::Store;
use crate::store::budget::{ReadError, WorkBudget};
use crate::store::capacity::write_bytes_max;
use crate::store::journal::cursor::Cursor;
use crate::store::journal::format::{Record, RecordedChange, append_record, encode_record};
use crate::store::journal::span::Start;
use crate::store::version::{Position, VersionData};
use crate::values::ValueReader;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Index, Revision};
use serde::{Deserialize, Serialize};

/// A page may exceed the largest write by this much, and still fits into a message. Only a change
/// between two huge values does not, and is never sent.
const EXCESS_BYTES_MAX: usize = 4 << 20;

/// The changes that a node lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRequest {
    /// It must not get any change up to this revision.
    pub(super) after: Revision,
    /// It has the changes from this position on.
    pub(super) end: Position,
    /// It must not get any value that the purge in this entry has erased.
    pub(super) purge: Index,
}

/// Whether a node can answer a [`PageRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// Its files have the newest of the changes.
    Present,
    /// They will have them after a checkpoint, or it has yet to apply a purge.
    Later,
    /// Its history does not reach further back than the other node's.
    Absent,
}

/// The newest of the changes that a node has asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub(super) start: Start,
    /// That of the request.
    pub(super) end: Position,
    /// The latest purge that the sender has applied.
    pub(super) purge: Index,
    records: Bytes,
    /// The CRC-32 of `records`.
    checksum: u32,
}

impl Page {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// The records, newest first.
    pub(super) fn records(&self) -> Result<Vec<Record<'_>>, Corrupt> {
        let records = Record::all_in(&self.records)?;
        let positions = records.iter().map(|record| record.mark.position);
        let is_valid = crc32(0, &self.records) == self.checksum
            && [self.end].into_iter().chain(positions).is_sorted_by(|later, next| later > next)
            && records.last().is_some_and(|first| first.mark.position >= self.start.position);
        if is_valid { Ok(records) } else { Err(Corrupt) }
    }
}

impl Store {
    /// Whether this store can answer `request`. Reads no file.
    pub fn coverage(&self, request: PageRequest) -> Coverage {
        let journaled = self.journal.files.progress.revision.max(self.own_oldest_revision());
        if self.journal.undo.is_none() || self.page_start(request) >= request.end {
            Coverage::Absent
        } else if request.end > Position::after(journaled) || request.purge > self.last_purge.index
        {
            Coverage::Later
        } else {
            Coverage::Present
        }
    }

    /// Reads a page of about `bytes_max`, for a request that is [covered](Coverage::Present).
    /// Blocks. Returns `None` if a value of the newest change is lost or too large.
    ///
    /// # Errors
    ///
    /// A journal file is corrupt.
    pub fn read_page(
        &self,
        request: PageRequest,
        bytes_max: usize,
    ) -> Result<Option<Page>, ReadError> {
        let budget = &mut WorkBudget::new(usize::MAX);
        let (mut cursor, mut successors) = (Cursor::new(self), Cursor::new(self));
        let mut values = ValueReader::default();
        let (mut records, mut encoded) = (Vec::new(), Vec::new());
        let oldest = self.reach();
        let limit = self.page_start(request);
        let mut position = request.end;

        let start = 'page: loop {
            if position <= Position::after(oldest.revision)
                || !cursor.seek_before(position, budget)?
            {
                break Start { position, time: oldest.time, made_at: oldest.made_at };
            }
            let block = cursor.records()?;
            let first = block[0].mark.position.max(cursor.source().start);
            cursor.check_progress(first < position)?;
            let unsent = first..position;
            for record in block.into_iter().rev().filter(|it| unsent.contains(&it.mark.position)) {
                let RecordedChange { mut new, time, mut replaced, .. } =
                    cursor.change(record, &mut successors, budget)?;
                let start = Start { position, time: record.mark.time, made_at: time };
                let is_lost =
                    |it: &mut VersionData| it.inline_value(&self.values, &mut values).is_err();
                if record.mark.position < limit
                    || records.len() >= bytes_max.max(1)
                    || replaced.iter_mut().chain([&mut new]).any(is_lost)
                {
                    break 'page start;
                }
                encoded.clear();
                let replaced = replaced.as_ref().map(|old| record.with_key(old));
                encode_record(record.with_key(&new), time, replaced, &mut encoded);
                if records.len() + encoded.len()
                    > write_bytes_max(self.memory_limit()) + EXCESS_BYTES_MAX
                {
                    break 'page start;
                }
                append_record(&encoded, &mut records);
                position = record.mark.position;
            }
            position = first;
        };
        let checksum = crc32(0, &records);
        let purge = self.last_purge.index;
        let page = Page { start, end: request.end, purge, records: records.into(), checksum };
        Ok(Some(page).filter(|page| page.len() > 0))
    }

    /// The position of the oldest change that this store would send for `request`.
    fn page_start(&self, request: PageRequest) -> Position {
        Position::after(self.reach().revision.max(request.after).max(Revision(1)))
    }
}
