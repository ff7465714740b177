//! Writes the files of a checkpoint. The driver does that on another thread, with the clone of the
//! store that it was given, so it never changes the replica's own store.

use crate::blocks::{Corrupt, NoSpace};
use crate::files::{Directory, File, FileKind};
use crate::store::Store;
use crate::store::journal::files::{JournalFiles, Progress};
use crate::store::journal::format::{
    ChangeFile, Lifetime, ListWriter, RecordWriter, Span, Table, read_list,
};
use crate::store::journal::span::SPAN_DIVISOR;
use crate::store::journal::tables::{Row, Tables};
use crate::store::version::Position;
use crate::values::{Collection, Handle, Reference};
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::micros;
use std::sync::Arc;

/// Opening a file at a restart takes about as long as replaying this many bytes.
const FILE_BYTES: u64 = 4 << 10;

/// Each file makes every manifest longer, so a new base replaces this many however small they are.
const OBSOLETE_FILES_MAX: usize = 4_096;

/// Finding the needed values of a rewrite reads the deaths in the undo history. That takes about as
/// long as rewriting this fraction of the journal files.
const DEATHS_DIVISOR: u64 = 2;

impl Store {
    /// The first step of preparing a checkpoint: writes what has changed since the previous one to
    /// new files in `directory`, on a disk that has `free_bytes`. Blocks.
    ///
    /// The store then has the new files, and a local
    /// snapshot of it lists them.
    ///
    /// # Errors
    ///
    /// A file cannot be written. The store is unchanged, and does not use the files so far.
    pub fn write_files(
        &mut self,
        directory: &mut dyn Directory,
        free_bytes: u64,
    ) -> Result<(), NoSpace> {
        // Neither a rewrite nor an early base may take the space that the rest needs.
        let room_bytes = free_bytes.saturating_sub(self.checkpoint_bytes()) / 8 * 7;
        let mut store = self.clone();
        store.values.flush(directory)?;
        store.count_deaths();
        store.erase_in_files(directory)?;
        // A base goes first, because a short disk may always have something to rewrite.
        let base_bytes = store.base_file_bytes(self.compression());
        let wants_base = store.wants_base() && base_bytes <= room_bytes;
        store.collect_values(room_bytes - if wants_base { base_bytes } else { 0 }, directory)?;
        if wants_base {
            store.values.postpone_if_short();
        }
        store.extend_journal(wants_base || store.needs_base(), directory)?;
        let written_bytes = store.file_bytes().saturating_sub(self.file_bytes());
        store.write_backfill(free_bytes.saturating_sub(written_bytes) / 2, directory)?;
        store.erasures.finish(store.last_purge.index);
        *self = store;
        Ok(())
    }

    /// Whether the next checkpoint should write a new base, if the disk has room for it.
    fn wants_base(&self) -> bool {
        let files = &self.journal.files;
        let compacted = self.compact_revision();
        let obsolete = files.replayed().partition_point(|file| file.last() <= compacted);
        obsolete.max(files.rows.len()) > OBSOLETE_FILES_MAX || self.obsolete_journal_bytes() > 0
    }

    /// By how many bytes a new base would shrink what a restart needs, or 0 unless that is more
    /// than half.
    fn obsolete_journal_bytes(&self) -> u64 {
        let replayed_bytes = self.journal.files.progress.replayed_bytes + self.unjournaled_bytes();
        let longest_bytes = self.spent_files().map(|changes| changes.file.entry.length).max();
        let needed_bytes = replayed_bytes.max(longest_bytes.unwrap_or(0));
        let base_bytes = self.base_bytes();
        if needed_bytes / 2 > base_bytes { needed_bytes - base_bytes } else { 0 }
    }

    /// The files that a restart reads, and whose compacted changes the undo history does not need.
    ///
    /// A single later change keeps such a file on the disk. The earlier ones may be a mass delete
    /// that is far larger than the store.
    fn spent_files(&self) -> impl Iterator<Item = &ChangeFile> {
        let (compacted, oldest) = (self.compact_revision(), self.own_oldest_revision());
        self.journal.files.replayed().iter().take_while(move |changes| {
            changes.span.after < compacted && changes.last().min(compacted) <= oldest
        })
    }

    /// Whether one of those is worth replacing, but also has changes that are not compacted.
    fn should_rewrite_history(&self) -> bool {
        self.spent_files().any(|changes| {
            changes.last() > self.compact_revision()
                && changes.file.entry.length / 2 > self.base_bytes()
        })
    }

    /// About how many bytes of the disk a checkpoint would free by rewriting files. Visits each
    /// file, but reads none.
    pub fn collectable_bytes(&self) -> u64 {
        // After a gap, only a checkpoint can tell how much has died.
        if self.mvcc.floor() > self.journal.files.progress.revision {
            return self.values.files().file_bytes();
        }
        self.values.collectable_bytes(self.collection(u64::MAX)) + self.obsolete_journal_bytes()
    }

    /// Tells the value files which values have died since the previous checkpoint.
    fn count_deaths(&mut self) {
        let counted = self.journal.files.progress.revision;
        if self.has_gap() {
            let floor = self.mvcc.floor();
            self.values.reset_counts(self.mvcc.references(), counted.next().min(floor));
            self.values.count_deaths(self.mvcc.retained_deaths());
        } else {
            self.values.count_deaths(self.mvcc.deaths_after(counted));
        }
        self.drop_unneeded_files();
    }

    fn collection(&self, room_bytes: u64) -> Collection {
        let limits = self.values.limits();
        let versions = (self.mvcc.index_len() + self.mvcc.history().len()) as u64;
        let undo =
            self.journal.files.undo_changes(self.values.files().horizon(), self.mvcc.floor());
        let search_bytes = versions * limits.collected_bytes_per_key
            + undo.map(|file| file.file.entry.length).sum::<u64>() / DEATHS_DIVISOR;
        // A rewrite usually frees more than it writes, so this keeps up with any rate of writes.
        let usual_bytes = (2 * limits.file_bytes).max(2 * search_bytes);
        Collection { purge: self.last_purge.revision, search_bytes, room_bytes, usual_bytes }
    }

    /// Rewrites the value files that are due.
    fn collect_values(
        &mut self,
        room_bytes: u64,
        directory: &mut dyn Directory,
    ) -> Result<(), NoSpace> {
        let collection = self.collection(room_bytes);
        let horizon = self.values.files().horizon();
        let floor = self.mvcc.floor();
        let mut corrupt = Vec::new();
        let find = |is_selected: &dyn Fn(Handle) -> bool, found: &mut dyn FnMut(Reference)| {
            let in_memory = self.mvcc.references();
            in_memory.filter(|reference| is_selected(reference.handle)).for_each(&mut *found);
            for changes in self.journal.files.undo_changes(horizon, floor) {
                let result = read_deaths(&changes.file, |(death, handle)| {
                    if horizon < death && death <= floor && is_selected(handle) {
                        found(Reference { handle, death: Some(death) });
                    }
                });
                corrupt.extend(result.is_err().then_some(changes.file.entry.number));
            }
        };
        self.values.collect(collection, floor, find, directory)?;
        corrupt.into_iter().for_each(|number| _ = self.mark_corrupt_journal(number));
        Ok(())
    }

    /// Adds the changes and the rows that the journal lacks, and perhaps a new base.
    fn extend_journal(
        &mut self,
        writes_base: bool,
        directory: &mut dyn Directory,
    ) -> Result<(), NoSpace> {
        let mut files = JournalFiles::clone(&self.journal.files);
        let is_corrupt = |file: &File| self.journal.corrupt.contains(&file.entry.number);
        let oldest = self.own_oldest_revision();

        // The changes of a corrupt file are written again, as far as they are still in memory.
        let lost = |changes: &ChangeFile| changes.last() > oldest && is_corrupt(&changes.file);
        let mut after = files.progress.revision;
        if let Some(index) = files.changes.iter().position(lost) {
            after = files.changes[index].span.after;
            files.changes.truncate(index);
        }
        // After a new base, only the undo history needs any compacted change.
        if writes_base && (self.has_gap() || after <= oldest || self.should_rewrite_history()) {
            after = oldest;
            files.changes.clear();
        }

        let tables = Tables::of(self);
        let older_tables = std::mem::replace(&mut files.tables, tables.clone());
        let mut rows = tables.rows_since(&older_tables).take_while(|_| !writes_base).peekable();
        after = after.max(Revision(1));
        let first_new = files.changes.len();
        while after < self.revision() || rows.peek().is_some() {
            let last = self.end_of_file(after);
            let has_rows = rows.peek().is_some();
            let written = self.write_changes(after, last, &mut rows, directory)?;
            files.progress.replayed_bytes += FILE_BYTES + written.replayed_bytes;
            files.rows.extend(has_rows.then(|| written.file.clone()));
            let Written { file, span, lifetime, .. } = written;
            files.changes.extend(span.map(|span| ChangeFile { file, span, lifetime }));
            after = last;
        }

        if writes_base {
            files.base = Some(self.write_base(&tables, directory)?);
            files.rows.clear();
            files.progress = Progress {
                base_revision: self.compact_revision(),
                replayed_bytes: self.base_bytes(),
                purge: self.last_purge.index,
                ..files.progress
            };
        }
        files.progress.compacted = self.compact_revision();
        files.progress.revision = self.revision();
        self.journal.files = Arc::new(files);
        // Only the new files tell how well the keys compress.
        let mut peak_bytes = self.stored_bytes(self.compression());
        for changes in Arc::make_mut(&mut self.journal.files).changes[first_new..].iter_mut().rev()
        {
            peak_bytes += changes.lifetime.peak_bytes;
            changes.lifetime.peak_bytes = peak_bytes;
        }
        self.drop_unneeded_files();
        Ok(())
    }

    /// The last revision of a file that starts after revision `after`.
    ///
    /// A file is given up as a whole, so it must neither span much time, nor take much of a limit
    /// on the history's size. The changes that have expired already share one.
    fn end_of_file(&self, after: Revision) -> Revision {
        let Some(undo) = self.journal.undo.filter(|_| after < self.revision()) else {
            return self.revision();
        };
        let replaced_at = |revision| self.mvcc.replaced_at(revision).unwrap_or_default().0;
        let first_time = replaced_at(after);
        let expired_before = self.last_command_time().0.saturating_sub(micros(undo.retention));
        let span = micros(undo.retention / SPAN_DIVISOR);
        let bytes_max = undo.bytes_max.or(self.quota).unwrap_or(u64::MAX) / u64::from(SPAN_DIVISOR);
        let bytes_from = |revision| self.mvcc.history_bytes_from(revision);
        self.first_revision(after.next(), |last| {
            let next_time = replaced_at(last);
            let is_full = bytes_from(after) - bytes_from(last.next()) > bytes_max;
            next_time >= expired_before && (is_full || next_time.saturating_sub(first_time) > span)
        })
    }

    /// Writes a file with the changes after revision `after` up to `last`, and with all `rows`.
    fn write_changes(
        &self,
        after: Revision,
        last: Revision,
        rows: &mut impl Iterator<Item = Row>,
        directory: &mut dyn Directory,
    ) -> Result<Written, NoSpace> {
        let block_bytes = self.values.limits().block_bytes;
        let mut replayed_bytes = 0;
        let mut replaced_bytes = 0;
        let mut lifetime = Lifetime::default();
        // The number of changes and of the deletes among them, and the bytes of the deleted values.
        let (mut count, mut deletes, mut deleted_bytes) = (0_u64, 0_u64, 0);
        let (file, table) = File::create(FileKind::Journal, directory, |writer| {
            let mut records = RecordWriter::new(block_bytes);
            let mut deaths = ListWriter::new(block_bytes);
            let changes = self.mvcc.history().iter_from(Position::after(after));
            for change in changes.take_while(|change| change.position().revision <= last) {
                records.push(change.new, change.time, change.replaced(), writer)?;
                replayed_bytes += change.added_bytes() as u64;
                lifetime.ended_at = change.time;
                count += 1;
                deletes += u64::from(!change.new.is_live());
                if let Some(death @ (_, handle)) = change.death() {
                    deaths.push(&death, writer)?;
                    let bytes = self.values.files().stored_bytes(handle);
                    replaced_bytes += bytes;
                    deleted_bytes += if change.new.is_live() { 0 } else { bytes };
                }
            }
            let mut row_list = ListWriter::new(block_bytes);
            for row in &mut *rows {
                row_list.push(&row, writer)?;
                replayed_bytes += row.bytes();
            }
            let table = records.finish(writer)?;
            Ok(Table { rows: row_list.finish(writer)?, deaths: deaths.finish(writer)?, ..table })
        })?;
        let span =
            table.records.last().map(|block| Span { after, last: block.last, replaced_bytes });
        deleted_bytes += file.entry.length.div_ceil(count.max(1)) * deletes;
        lifetime.peak_bytes = deleted_bytes;
        Ok(Written { file, span, lifetime, replayed_bytes })
    }

    /// Writes a file with the keys as of the compacted revision, and with all rows of `tables`.
    fn write_base(&self, tables: &Tables, directory: &mut dyn Directory) -> Result<File, NoSpace> {
        let block_bytes = self.values.limits().block_bytes;
        let created = File::create(FileKind::Journal, directory, |writer| {
            let mut records = RecordWriter::without_index(block_bytes);
            for (version, time) in self.mvcc.compacted_state() {
                records.push(version, time, None, writer)?;
            }
            let mut rows = ListWriter::new(block_bytes);
            tables.rows_since(&Tables::default()).try_for_each(|row| rows.push(&row, writer))?;
            let table = records.finish(writer)?;
            Ok(Table { rows: rows.finish(writer)?, ..table })
        });
        created.map(|(file, _)| file)
    }
}

/// A new file that is not a base.
struct Written {
    file: File,
    /// `None` if it has only rows.
    span: Option<Span>,
    /// Its peak has only what the file has deleted.
    lifetime: Lifetime,
    /// What it adds to [`Progress::replayed_bytes`].
    replayed_bytes: u64,
}

fn read_deaths(file: &File, visit: impl FnMut((Revision, Handle))) -> Result<(), Corrupt> {
    read_list(file, &file.table::<Table>()?.deaths, visit)
}
