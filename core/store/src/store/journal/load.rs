//! Reads the keys, the history and the tables of a checkpoint from its journal. Reads no value.

use crate::blocks::Corrupt;
use crate::files::{Directory, File, FileEntry, FileId, FileKind};
use crate::store::Store;
use crate::store::journal::backfill::Backfill;
use crate::store::journal::files::JournalFiles;
use crate::store::journal::format::{ChangeFile, Record, Table, read_list};
use crate::store::journal::manifest::{Manifest, Supplement};
use crate::store::journal::span::{BackfilledFile, Reach};
use crate::store::journal::tables::{Row, Tables};
use crate::store::journal::undo::Undo;
use crate::store::version::Position;
use std::sync::Arc;
use std::time::Duration;

/// Why a checkpoint was not loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadError {
    /// The manifest contradicts itself or its snapshot.
    Invalid,
    /// This journal file is corrupt or cannot be read.
    File(FileId),
    /// The caller has asked to stop.
    Interrupted,
}

impl Store {
    /// Fills a store that has only its revisions and settings from the files of `manifest`. Blocks.
    /// Calls `proceed` before each block, and stops if that returns `false`.
    pub fn load_files(
        &mut self,
        manifest: &Manifest,
        directory: &dyn Directory,
        proceed: &dyn Fn() -> bool,
    ) -> Result<(), LoadError> {
        if !manifest.is_valid(self.compact_revision(), self.revision())
            || !self.values.open_files(&manifest.listing.values, directory)
        {
            return Err(LoadError::Invalid);
        }
        let open = |entry: &FileEntry| File::open(FileKind::Journal, *entry, directory);
        let Supplement { lifetimes, oldest_made_at, is_cut, backfilled } =
            manifest.supplement(self);
        let manifest = &manifest.listing;
        let changes = manifest.changes.iter().zip(lifetimes);
        let base = open(&manifest.base);
        let mut files = JournalFiles {
            base: Some(base.clone()),
            changes: changes
                .map(|((file, span), lifetime)| ChangeFile {
                    file: open(file),
                    span: *span,
                    lifetime,
                })
                .collect(),
            rows: manifest.rows.iter().map(open).collect(),
            tables: Tables::default(),
            progress: manifest.progress,
        };

        self.replay_file(&base, Position::default(), proceed)?;
        let first = Position::after(files.progress.base_revision);
        files
            .replayed()
            .iter()
            .try_for_each(|changes| self.replay_file(&changes.file, first, proceed))?;
        for file in [&base].into_iter().chain(&files.rows) {
            let table = file.table::<Table>();
            let applied =
                table.and_then(|table| read_list(file, &table.rows, |row: Row| row.apply(self)));
            applied.map_err(|Corrupt| LoadError::File(file.id()))?;
        }
        files.tables = Tables::of(self);

        // The undo history's files are deleted without a checkpoint, and in any order.
        let missing = files.changes.iter().rfind(|changes| changes.file.is_missing());
        let missing_value = self.values.files().last_missing_death(self.compact_revision());
        let lost = missing.map(ChangeFile::last).max(missing_value);
        self.journal.files = Arc::new(files);
        self.journal.undo = manifest.oldest.map(|(revision, time)| Undo {
            retention: Duration::MAX,
            bytes_max: None,
            oldest: Reach { revision, time, made_at: oldest_made_at },
            // If the files have expired, this has no effect, because the rest spans the retention.
            is_cut: is_cut || lost > Some(revision),
        });
        let backfilled = backfilled.iter().filter(|_| manifest.oldest.is_some());
        let backfilled =
            backfilled.map(|(file, span)| BackfilledFile { file: open(file), span: *span });
        self.journal.backfill = Backfill::of(backfilled.collect());
        self.journal.backfill.drop_lost(File::is_missing);
        self.raise_oldest(lost.unwrap_or_default());
        self.drop_unneeded_files();
        Ok(())
    }

    /// Restores the versions in `file` from position `first` on.
    fn replay_file(
        &mut self,
        file: &File,
        first: Position,
        proceed: &dyn Fn() -> bool,
    ) -> Result<(), LoadError> {
        let corrupt = |Corrupt| LoadError::File(file.id());
        let mut content = Vec::new();
        let mut compressed = Vec::new();
        let blocks = file.table::<Table>().map_err(corrupt)?.records;
        for block in blocks.iter().filter(|block| block.last.position >= first) {
            if !proceed() {
                return Err(LoadError::Interrupted);
            }
            block.block.read(&*file.content, &mut content, &mut compressed).map_err(corrupt)?;
            let records = Record::all_in(&content).map_err(corrupt)?;
            for record in records.into_iter().filter(|record| record.mark.position >= first) {
                self.restore_record(record).map_err(corrupt)?;
            }
        }
        Ok(())
    }

    fn restore_record(&mut self, record: Record<'_>) -> Result<(), Corrupt> {
        let (version, time) = record.version(|author| self.stamps.share(author))?;
        if version.handle().is_some_and(|handle| !self.values.files().covers(handle)) {
            return Err(Corrupt);
        }
        let lease = version.lease;
        let written = self.mvcc.replay(record.key, version, time).ok_or(Corrupt)?;
        self.leases.move_key(record.key, &written, lease);
        Ok(())
    }
}
