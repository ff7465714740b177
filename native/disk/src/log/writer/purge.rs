//! Executes the steps of a [purge](raft_kv_protocol::api::Write::Purge) that concern the log, and
//! keeps the record of the last complete one. The replica's storage decides when each step is due.

use super::{Failure, Writer};
use crate::files::datadir::DataDir;
use crate::files::name::{Name, hex, own_files};
use raft_kv_protocol::id::{EntryId, Index};
use raft_kv_replica::storage::StorageInput;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use tracing::info;

/// The file that has the salt of the log, and the index of the last purge that is complete. The
/// salt tells the record of this log from that of an earlier incarnation.
const RECORD: &str = "purged";

/// A purge that only waits for files to be deleted.
pub(super) struct FinishingPurge {
    index: Index,
    /// The [stems](stem) of those files.
    remaining: BTreeSet<String>,
}

/// The last purge that is complete for the log with this `salt`. Without a readable record, the
/// purge is simply repeated.
pub(super) fn read_record(dir: &DataDir, salt: u32) -> Option<Index> {
    let record = fs::read_to_string(dir.path().join(RECORD)).ok()?;
    let index = record.strip_prefix(&format!("{salt:08x} "))?.strip_suffix('\n')?;
    index.parse().ok().map(Index)
}

impl Writer {
    /// Executes [`StartSegment`](raft_kv_replica::storage::StorageTask::StartSegment).
    pub(super) fn start_segment(&mut self, purge: Index) -> Result<(), Failure> {
        let segment = self.segments.last_key_value().map_or(1, |(number, _)| number + 1);
        self.preallocator.recycle_only_from(segment);
        let ops = self.wal.append_new_segment();
        self.execute(ops)?;
        self.sync()?;
        self.reports.send(StorageInput::SegmentStarted { purge, segment });
        Ok(())
    }

    /// Begins [`FinishPurge`](raft_kv_replica::storage::StorageTask::FinishPurge).
    pub(super) fn finish_purge(&mut self, index: Index, first_segment: u64) -> Result<(), Failure> {
        let listed = self.data_files.committed();
        let remaining = old_files(&self.dir, first_segment, self.retired.snapshot, &listed);
        let remaining = remaining.map_err(|error| Failure::new(self.dir.path(), error))?;
        self.purge = Some(FinishingPurge { index, remaining });
        Ok(())
    }

    /// Records that the purge is complete, if its last file has been deleted.
    pub(super) fn poll_purge(&mut self) -> Result<(), Failure> {
        // A file that is being renamed may be missing from a listing.
        let Some(purge) = self.purge.as_ref().filter(|_| !self.preallocator.is_retiring()) else {
            return Ok(());
        };
        let path = self.dir.path().join(RECORD);
        let failed = |error| Failure::new(&path, error);
        let mut files = own_files(self.dir.path()).map_err(failed)?;
        if files.any(|(_, file)| purge.remaining.contains(&stem(&file))) {
            return Ok(());
        }
        let index = purge.index;
        let record = format!("{:08x} {index}\n", self.old_entries.salt());
        let write = |file: &mut fs::File| file.write_all(record.as_bytes());
        if let Err(error) = self.dir.sync().and_then(|()| self.dir.store(&path, write)) {
            return failed(error).ignore_if_full();
        }
        self.purge = None;
        self.reports.send(StorageInput::PurgeComplete(index));
        info!("the purge of entry {index} is complete on this node");
        Ok(())
    }
}

/// The stems of the files that may have something from before the purge. The latest checkpoint ends
/// with entry `last`, and has the files with the `listed` numbers.
fn old_files(
    dir: &DataDir,
    first_clean: u64,
    last: Option<EntryId>,
    listed: &BTreeSet<u64>,
) -> io::Result<BTreeSet<String>> {
    let is_old = |(name, stem): &(Name, String)| match *name {
        Name::Snapshot(id) => Some(id) != last,
        Name::File(id) => !listed.contains(&id.number),
        // An old snapshot that is being deleted, or one that is being sent or received.
        Name::Temporary if stem.ends_with(".snap") => true,
        _ => {
            let segment = stem.strip_suffix(".wal").and_then(hex);
            segment.is_some_and(|number| (1..first_clean).contains(&number))
        }
    };
    let files = own_files(dir.path())?.map(|(name, file)| (name, stem(&file)));
    Ok(files.filter(is_old).map(|(_, stem)| stem).collect())
}

/// The part of a file's name that stays the same while the file is retired and deleted.
fn stem(file: &Path) -> String {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let name = name.trim_end_matches(".tmp");
    let numbered = ["segment-", "retired-", "spare-"].map(|prefix| name.strip_prefix(prefix));
    numbered.into_iter().flatten().next().unwrap_or(name).to_owned()
}
