//! Removes every byte from before a [purge](raft_kv_core::api::Write::Purge) from the
//! node's files.
//!
//! The core drops the undo files, and rewrites the value files. What is left is the log:
//!
//! 1. The log continues in a new segment, and no older one is recycled any more. A recycled segment
//!    keeps its old records until they are overwritten.
//! 2. Saves follow until one has only purged value files, and has retired the older segments.
//! 3. Once all other files from before are gone, the file `purged` records that.
//!
//! After a crash, the node applies the purge again, finds no such record, and starts over.

use super::{Failure, Writer};
use crate::storage::datadir::DataDir;
use crate::storage::name::{Name, hex, own_files};
use raft_kv_core::id::{EntryId, Index};
use raft_kv_core::replica::ValueInput;
use raft_kv_core::values::FileSet;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tracing::info;

/// The file that has the salt of the log, and the index of the last purge that is complete.
const RECORD: &str = "purged";

/// The pause between two requests for a save doubles from the first of these to the second.
const SAVE_PAUSE_MIN: Duration = Duration::from_millis(250);
const SAVE_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The progress of the purges.
pub(super) struct Purges {
    /// The index of the latest purge that the node has applied and logged, or 0.
    wanted: Arc<AtomicU64>,
    /// The latest one that this process has found or made complete.
    done: Index,
    running: Option<Purge>,
    /// Tells the record of this log from that of an earlier incarnation.
    salt: u32,
}

struct Purge {
    index: Index,
    /// The first segment that has nothing from before.
    first_clean: u64,
    /// When to ask for another save, and how long to wait after that.
    next_save: (Instant, Duration),
    /// In the last step, the [stems](stem) of the files that must go.
    remaining: Option<BTreeSet<String>>,
}

impl Purges {
    pub(super) fn new(wanted: Arc<AtomicU64>, salt: u32) -> Self {
        Self { wanted, done: Index(0), running: None, salt }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.wanted.load(Ordering::Relaxed) != self.done.0
    }

    /// Whether a retired segment may have something that must go.
    pub(super) fn forbids(&self, segment: u64) -> bool {
        self.running.as_ref().is_some_and(|purge| segment < purge.first_clean)
    }

    fn record_of(&self, index: Index) -> String {
        format!("{:08x} {index}\n", self.salt)
    }
}

impl Writer {
    /// Takes the next step of a purge, if one is pending.
    pub(super) fn poll_purge(&mut self) -> Result<(), Failure> {
        let index = Index(self.purges.wanted.load(Ordering::Relaxed));
        let (path, record) = (self.dir.path().join(RECORD), self.purges.record_of(index));
        let failed = |error| Failure::new(&path, error);
        let Some(purge) = self.purges.running.as_mut().filter(|purge| purge.index == index) else {
            if fs::read_to_string(&path).is_ok_and(|found| found == record) {
                self.end_purge(index);
            } else if !self.preallocator.is_full() {
                self.begin_purge(index)?;
            }
            return Ok(());
        };
        let Some(remaining) = &purge.remaining else {
            let (at, pause) = purge.next_save;
            if self.saves.is_idle() && Instant::now() >= at {
                purge.next_save = (Instant::now() + pause, SAVE_PAUSE_MAX.min(2 * pause));
                self.report_values(ValueInput::CheckpointNeeded);
            }
            return Ok(());
        };
        // A file that is being renamed may be missing from a listing.
        let is_retiring = self.preallocator.is_retiring();
        let is_left = own_files(self.dir.path())
            .map_err(failed)?
            .any(|(_, file)| remaining.contains(&stem(&file)));
        if !is_retiring && !is_left {
            let write = |file: &mut fs::File| file.write_all(record.as_bytes());
            match self.dir.sync().and_then(|()| self.dir.store(&path, write)) {
                Ok(()) => self.end_purge(index),
                Err(error) => return failed(error).ignore_if_full(),
            }
            info!("the purge of entry {index} is complete on this node");
        }
        Ok(())
    }

    fn begin_purge(&mut self, index: Index) -> Result<(), Failure> {
        let first_clean = self.segments.last_key_value().map_or(1, |(number, _)| number + 1);
        let next_save = (Instant::now(), SAVE_PAUSE_MIN);
        self.purges.running = Some(Purge { index, first_clean, next_save, remaining: None });
        self.preallocator.recycle_only_from(first_clean);
        let ops = self.wal.append_new_segment();
        self.execute(ops)?;
        self.sync()
    }

    fn end_purge(&mut self, index: Index) {
        (self.purges.done, self.purges.running) = (index, None);
        self.report_values(ValueInput::Purged(index));
    }

    /// Begins the last step, if the snapshot that has just been logged allows that.
    pub(super) fn on_save_logged(&mut self, last: EntryId, files: &FileSet) -> io::Result<()> {
        let is_ready = |it: &&mut Purge| {
            it.remaining.is_none()
                && files.purged() == it.index
                && self.retired.end >= it.first_clean
        };
        if let Some(purge) = self.purges.running.as_mut().filter(is_ready) {
            purge.remaining = Some(old_files(&self.dir, purge.first_clean, last, files)?);
        }
        Ok(())
    }
}

/// The stems of the files that may have something from before the purge.
fn old_files(
    dir: &DataDir,
    first_clean: u64,
    last: EntryId,
    listed: &FileSet,
) -> io::Result<BTreeSet<String>> {
    let is_old = |(name, stem): &(Name, String)| match *name {
        Name::Snapshot(id) => id != last,
        Name::Values(number) => listed.iter().all(|(it, _)| it != number),
        // An old snapshot that is being deleted, or one that is being sent or received.
        Name::Temporary if stem.ends_with(".snap") => true,
        _ => {
            stem.strip_suffix(".wal").and_then(hex).is_some_and(|it| (1..first_clean).contains(&it))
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
