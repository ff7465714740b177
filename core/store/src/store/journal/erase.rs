//! Rewrites the journal files that have a value which a purge has [erased](super::super::erasure).
//!
//! One checkpoint does that for all files, so that a restart never loads such a value again.

use crate::blocks::{Corrupt, NoSpace};
use crate::files::{Directory, File, FileKind};
use crate::store::Store;
use crate::store::erasure::Erasures;
use crate::store::journal::format::{
    ListWriter, Record, RecordWriter, RecordedChange, Table, read_list,
};
use crate::values::Handle;
use raft_kv_protocol::id::Revision;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why a file was not rewritten.
enum Obstacle {
    Corrupt,
    NoSpace,
}

impl From<Corrupt> for Obstacle {
    fn from(Corrupt: Corrupt) -> Self {
        Self::Corrupt
    }
}

impl From<NoSpace> for Obstacle {
    fn from(NoSpace: NoSpace) -> Self {
        Self::NoSpace
    }
}

impl Erasures {
    /// Erases the values of `change`, which is that of `record`. Returns whether there were any.
    pub(super) fn apply(&self, record: Record<'_>, change: &mut RecordedChange) -> bool {
        let mut has_erased = false;
        for version in change.replaced.iter_mut().chain([&mut change.new]) {
            if let Some(erased) = self.erase(record.with_key(version)) {
                (*version, has_erased) = (erased, true);
            }
        }
        change.successor.take_if(|_| change.new.erased_at().is_some());
        has_erased
    }
}

impl Store {
    /// Erases what the latest purges have left in the journal, and condemns the value files that
    /// may have the rest. Gives up the history in a file that is corrupt. Blocks.
    pub(super) fn erase_in_files(&mut self, directory: &mut dyn Directory) -> Result<(), NoSpace> {
        if self.erasures.is_empty() {
            return Ok(());
        }
        let mut eraser = Eraser {
            erasures: &self.erasures,
            block_bytes: self.values.limits().block_bytes,
            handles: BTreeSet::from_iter(self.erasures.handles()),
        };
        let own = Arc::make_mut(&mut self.journal.files).changes.iter_mut().map(|it| &mut it.file);
        let backfilled = Arc::make_mut(&mut self.journal.backfill.files).iter_mut();
        let mut corrupt = Vec::new();
        for file in own.chain(backfilled.map(|it| &mut it.file)) {
            match eraser.rewrite(file, directory) {
                Ok(()) => {}
                Err(Obstacle::Corrupt) => corrupt.push(file.entry.number),
                Err(Obstacle::NoSpace) => return Err(NoSpace),
            }
        }
        let handles = eraser.handles;
        corrupt.into_iter().for_each(|number| _ = self.mark_corrupt_journal(number));
        self.values.condemn(handles.into_iter());
        Ok(())
    }
}

struct Eraser<'a> {
    erasures: &'a Erasures,
    block_bytes: usize,
    /// The large values that only erased versions had.
    handles: BTreeSet<Handle>,
}

impl Eraser<'_> {
    /// Replaces `file` if it has anything to erase. The new one has no rows, because the same
    /// checkpoint writes a base.
    fn rewrite(&mut self, file: &mut File, directory: &mut dyn Directory) -> Result<(), Obstacle> {
        let table: Table = file.table()?;
        let mut has_erased = false;
        self.for_each_record(file, &table, |_, erased| {
            has_erased |= erased.is_some();
            Ok(())
        })?;
        if !has_erased {
            return Ok(());
        }
        let (rewritten, _) = File::create(FileKind::Journal, directory, |writer| {
            let mut records = RecordWriter::new(self.block_bytes);
            self.for_each_record(file, &table, |record, erased| {
                let erased = erased.map(|change| change.encode(record));
                let bytes = erased.as_deref().unwrap_or(record.bytes);
                records.push_encoded(record.mark, record.key, bytes, writer)
            })?;
            let mut deaths = ListWriter::new(self.block_bytes);
            let mut pushed = Ok(());
            read_list(file, &table.deaths, |death @ (_, handle): (Revision, Handle)| {
                if pushed.is_ok() && !self.handles.contains(&handle) {
                    pushed = deaths.push(&death, writer);
                }
            })?;
            pushed?;
            let table = records.finish(writer)?;
            Ok::<_, Obstacle>(Table { deaths: deaths.finish(writer)?, ..table })
        })?;
        *file = rewritten;
        Ok(())
    }

    /// Passes each record of `file` to `visit`, with what is left of it if it has anything to
    /// erase.
    fn for_each_record(
        &mut self,
        file: &File,
        table: &Table,
        mut visit: impl FnMut(Record<'_>, Option<RecordedChange>) -> Result<(), NoSpace>,
    ) -> Result<(), Obstacle> {
        let (mut content, mut compressed) = (Vec::new(), Vec::new());
        for block in &table.records {
            block.block.read(&*file.content, &mut content, &mut compressed)?;
            for record in Record::all_in(&content)? {
                let mut erased = None;
                if self.erasures.concerns(record.key) {
                    let mut change = record.change()?;
                    let replaced = change.replaced.as_ref().and_then(|old| old.handle());
                    let dead = replaced.filter(|_| replaced != change.new.handle());
                    if self.erasures.apply(record, &mut change) {
                        self.handles.extend(dead);
                        erased = Some(change);
                    }
                }
                visit(record, erased)?;
            }
        }
        Ok(())
    }
}
