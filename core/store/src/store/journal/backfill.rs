//! The *backfill*: the part of the undo history that a node has got from other members.
//!
//! A new member has the changes only from its admission on, and one that has received a snapshot
//! only those in it. It asks for the earlier ones [page](super::page) by page, newest first, so
//! its history never has a hole. The pages wait in memory until a checkpoint has written them.
//!
//! ```text
//!   pages in memory | backfilled files | the node's own journal | log only
//!                   ^                  ^
//!            Store::oldest     Store::own_oldest_revision
//! ```
//!
//! A backfilled file is a journal file that has its values in its records. Neither a restart nor
//! the value files depend on it. Most values would be there twice, as the new one of a change and
//! as the replaced one of the key's next change. So the earlier record refers to that *successor*
//! instead. The history is always given up from its oldest end, so a successor is never gone.

use crate::blocks::{Corrupt, NoSpace};
use crate::collections::cow_map::CowMap;
use crate::files::{Directory, File, FileKind};
use crate::store::Store;
use crate::store::journal::format::{Mark, RecordWriter, RecordedChange};
use crate::store::journal::page::{Page, PageRequest};
use crate::store::journal::span::{BackfilledFile, BackfilledSpan, Reach, SPAN_DIVISOR, Start};
use crate::store::version::{Position, VersionData};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::{ClusterTime, micros};
use std::ops::Range;
use std::sync::Arc;

/// About how many bytes of memory an element of [`Backfill::successors`] takes.
const SUCCESSOR_BYTES: u64 = 64;

/// A store's backfill. Cloning takes constant time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Backfill {
    /// The oldest first. The last ends where the node's own undo history begins.
    pub(super) files: Arc<Vec<BackfilledFile>>,
    /// What precedes the files, newest first.
    pages: Arc<Vec<Page>>,
    page_bytes: u64,
    /// For each large value that the files have only as a replaced one, the position of its version
    /// and that of its successor. Without an element, a value is merely stored twice.
    successors: CowMap<Position, Position>,
    /// In the result of a checkpoint, where the pages began that it has taken.
    taken_from: Option<Position>,
}

impl Eq for Backfill {}

/// A record for a new file.
struct Encoded<'a> {
    mark: Mark,
    key: &'a [u8],
    made_at: ClusterTime,
    /// Where it is in the buffer of all records.
    bytes: Range<usize>,
}

impl Backfill {
    pub(super) fn of(files: Vec<BackfilledFile>) -> Self {
        Self { files: Arc::new(files), ..Self::default() }
    }

    /// How far back the files reach, if there are any.
    pub(super) fn reach(&self) -> Option<Reach> {
        let Start { position, time, made_at } = self.files.first()?.span.start;
        Some(Reach { revision: position.last_revision(), time, made_at })
    }

    pub(super) fn file_bytes(&self) -> u64 {
        self.files.iter().map(|backfilled| backfilled.file.entry.length).sum()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        size_of_val(&self.files[..]) as u64
            + self.page_bytes
            + self.successors.len() as u64 * SUCCESSOR_BYTES
    }

    /// Drops the oldest `count` files, and with them the pages that precede those.
    pub(super) fn drop_oldest(&mut self, count: usize) {
        if count > 0 {
            *self = Self::of(self.files[count..].to_vec());
        }
    }

    /// Drops the files that have only changes up to `revision`, and the pages if they have any.
    pub(super) fn drop_until(&mut self, revision: Revision) {
        let end = Position::after(revision);
        self.drop_oldest(self.files.partition_point(|file| file.span.end <= end));
        if self.pages.last().is_some_and(|page| page.start.position < end) {
            self.drop_pages();
        }
    }

    /// Drops the newest file for which `is_lost` holds, and all older ones.
    pub(super) fn drop_lost(&mut self, is_lost: impl Fn(&File) -> bool) {
        let last = self.files.iter().rposition(|backfilled| is_lost(&backfilled.file));
        self.drop_oldest(last.map_or(0, |index| index + 1));
    }

    fn drop_pages(&mut self) {
        *self = Self { files: self.files.clone(), ..Self::default() };
    }

    /// Replaces the files with those that a checkpoint has `written` in their place, for a purge.
    pub(super) fn adopt_rewritten(&mut self, written: &Self) {
        let Some(first) = self.files.first().map(|file| file.span.start.position) else { return };
        let kept = written.files.iter().filter(|file| file.span.start.position >= first);
        let kept = Vec::from_iter(kept.cloned());
        if kept.len() < self.files.len() {
            self.drop_pages();
        }
        self.files = Arc::new(kept);
    }

    /// Replaces the pages that a checkpoint has `written` with its files. It does nothing if those
    /// pages were dropped meanwhile.
    pub(super) fn adopt(&mut self, written: &Self) {
        let is_last = |page: &Page| Some(page.start.position) == written.taken_from;
        let Some(last) = self.pages.iter().position(is_last) else { return };
        let end = self.pages[0].end;
        let new = &written.files[..written.files.partition_point(|file| file.span.end <= end)];
        if new.last().is_none_or(|file| file.span.end != end)
            || new[0].span.start != self.pages[last].start
        {
            return self.drop_pages();
        }
        let pages = self.pages[last + 1..].to_vec();
        *self = Self {
            files: Arc::new([new, &self.files].concat()),
            page_bytes: pages.iter().map(|page| page.len() as u64).sum(),
            pages: Arc::new(pages),
            successors: written.successors.clone(),
            taken_from: None,
        };
    }

    /// Encodes the records of `pages` for a file, newest first, into `buffer`.
    fn encode<'a>(
        &mut self,
        pages: &'a [Page],
        inline_bytes_max: usize,
        buffer: &mut Vec<u8>,
    ) -> Result<Vec<Encoded<'a>>, Corrupt> {
        let mut encoded = Vec::new();
        let is_large = |version: &VersionData| {
            version.value_bytes() > inline_bytes_max && version.erased_at().is_none()
        };
        for page in pages {
            for record in page.records()? {
                let RecordedChange { mut new, time, replaced, successor } = record.change()?;
                let has_handle = replaced.iter().chain([&new]).any(|it| it.handle().is_some());
                if has_handle || successor.is_some() || new.position != record.mark.position {
                    return Err(Corrupt);
                }
                let successor = is_large(&new).then(|| self.successors.remove(&new.position));
                let successor = successor.flatten();
                if successor.is_some() {
                    new.value = Some(Bytes::new().into());
                }
                if let Some(old) = replaced.as_ref().filter(|old| is_large(old)) {
                    self.successors.insert(old.position, new.position);
                }
                let start = buffer.len();
                RecordedChange { new, time, replaced, successor }.append_to(buffer, record);
                let (mark, key) = (record.mark, record.key);
                encoded.push(Encoded { mark, key, made_at: time, bytes: start..buffer.len() });
            }
        }
        Ok(encoded)
    }
}

impl Store {
    /// What the undo history lacks of its retention at `now`, including the pages in memory.
    pub fn missing_undo(&self, now: ClusterTime) -> Option<PageRequest> {
        let backfill = &self.journal.backfill;
        let first_file = || backfill.files.first().map(|file| file.span.start);
        let start = backfill.pages.last().map(|page| page.start).or_else(first_file);
        let own = self.own_reach();
        let (end, made_at) = start
            .map_or((Position::after(own.revision), own.made_at), |it| (it.position, it.made_at));
        let after = self.erased_revision();
        let is_retained = now.0.saturating_sub(made_at.0) < micros(self.journal.undo?.retention);
        let request = PageRequest { after, end, purge: self.last_purge.index };
        (is_retained && end > Position::after(after)).then_some(request)
    }

    /// Keeps `page` for the next checkpoint. Returns `false` if it is not what the store lacks.
    pub fn add_page(&mut self, page: Page, now: ClusterTime) -> bool {
        let fits = self.missing_undo(now).is_some_and(|PageRequest { after, end, .. }| {
            page.end == end && (Position::after(after)..end).contains(&page.start.position)
        });
        if fits {
            let backfill = &mut self.journal.backfill;
            backfill.page_bytes += page.len() as u64;
            Arc::make_mut(&mut backfill.pages).push(page);
        }
        fits
    }

    /// The size of the pages that wait for a checkpoint, in bytes.
    pub fn page_bytes(&self) -> u64 {
        self.journal.backfill.page_bytes
    }

    /// Frees the memory that only a backfill in progress needs.
    pub fn end_backfill(&mut self) {
        self.journal.backfill.drop_pages();
    }

    /// Writes the pages to files, if they fit into `room_bytes`. Invalid ones are dropped, and so
    /// are those whose sender had not applied the same purges.
    pub(super) fn write_backfill(
        &mut self,
        room_bytes: u64,
        directory: &mut dyn Directory,
    ) -> Result<(), NoSpace> {
        let limits = *self.values.limits();
        let span_us = self.journal.undo.map_or(0, |undo| micros(undo.retention / SPAN_DIVISOR));
        let backfill = &mut self.journal.backfill;
        let pages = backfill.pages.clone();
        backfill.taken_from = None;
        let Some(oldest) = pages.last().filter(|_| backfill.page_bytes <= room_bytes) else {
            return Ok(());
        };
        (backfill.pages, backfill.page_bytes) = Default::default();
        backfill.taken_from = Some(oldest.start.position);
        if pages.iter().any(|page| page.purge != self.last_purge.index) {
            return Ok(());
        }
        let mut buffer = Vec::new();
        let Ok(mut records) = backfill.encode(&pages, limits.inline_bytes_max, &mut buffer) else {
            return Ok(());
        };
        records.reverse();

        let mut files = Vec::new();
        let mut start = oldest.start;
        let mut rest = &records[..];
        while let Some(first) = rest.first() {
            // A file expires as a whole, so it must not span much time.
            let is_near =
                |it: &&Encoded<'_>| it.made_at.0.saturating_sub(first.made_at.0) <= span_us;
            let (own, later) = rest.split_at(rest.iter().take_while(is_near).count());
            let (file, _) = File::create(FileKind::Journal, directory, |writer| {
                let mut list = RecordWriter::new(limits.block_bytes);
                for Encoded { mark, key, bytes, .. } in own {
                    list.push_encoded(*mark, key, &buffer[bytes.clone()], writer)?;
                }
                list.finish(writer)
            })?;
            let &Encoded { mark: last, made_at, .. } = &own[own.len() - 1];
            let end = later.first().map_or(pages[0].end, |next| next.mark.position);
            let span = BackfilledSpan { start, last, ended_at: made_at, end };
            files.push(BackfilledFile { file, span });
            start = Start { position: end, time: last.time, made_at };
            rest = later;
        }
        files.extend(backfill.files.iter().cloned());
        backfill.files = Arc::new(files);
        Ok(())
    }
}
