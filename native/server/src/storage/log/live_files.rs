//! Detects that files which recovery needs were removed or replaced while the node runs.
//!
//! Writes and fsyncs succeed on an open file that has lost its name, but a restart would not find
//! the data. The writer therefore checks the names before it reports a write as durable.

use crate::descriptors;
use crate::storage::files::datadir::DataDir;
use crate::storage::files::name::{Name, own_files};
use raft_kv_core::id::EntryId;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// How many bytes identify a record: its length, checksum and position.
const FINGERPRINT_BYTES: usize = 16;

/// The identity file, the snapshot and the segments that are not retired.
pub(super) struct LiveFiles {
    files: Vec<LiveFile>,
}

struct LiveFile {
    name: Name,
    path: PathBuf,
    /// Kept open, so that a replacement cannot get the same inode number.
    file: File,
    metadata: Metadata,
}

/// The start of a record in a segment. If it is gone, the segment was overwritten in place, as
/// `cp` does when it restores a backup.
#[derive(Clone, Copy)]
pub(super) struct Fingerprint {
    segment: u64,
    offset: u64,
    bytes: [u8; FINGERPRINT_BYTES],
}

impl Fingerprint {
    pub(super) fn of(segment: u64, offset: u64, record: &[u8]) -> Option<Self> {
        Some(Self { segment, offset, bytes: *record.first_chunk()? })
    }
}

impl LiveFiles {
    /// Tracks the files of a directory that has just been recovered.
    pub(super) fn new(dir: &DataDir) -> io::Result<Self> {
        let mut live = Self { files: Vec::new() };
        for (name, path) in own_files(dir.path())? {
            if matches!(name, Name::Identity | Name::Segment(_) | Name::Snapshot(_)) {
                live.track(name, path)?;
            }
        }
        Ok(live)
    }

    /// Tracks a file that the node has just created or replaced.
    pub(super) fn track(&mut self, name: Name, path: PathBuf) -> io::Result<()> {
        let file = descriptors::retry(|| File::open(&path))?;
        self.files.retain(|live| live.name != name);
        self.files.push(LiveFile { name, path, metadata: file.metadata()?, file });
        Ok(())
    }

    /// Stops tracking the segments before `first_needed`, and all snapshots except `snapshot`.
    pub(super) fn retire(&mut self, first_needed: u64, snapshot: Option<EntryId>) {
        self.files.retain(|live| match live.name {
            Name::Segment(number) => number >= first_needed,
            Name::Snapshot(last) => Some(last) == snapshot,
            _ => true,
        });
    }

    /// Returns the first path that no longer leads to the node's data. Costs one `stat` per file,
    /// and a read of `record` from the page cache.
    pub(super) fn find_lost<'a>(
        &'a self,
        dir: &'a DataDir,
        record: Option<Fingerprint>,
    ) -> Option<&'a Path> {
        if dir.check_in_place().is_err() {
            return Some(dir.log_path());
        }
        self.files.iter().find(|live| !live.is_intact(record)).map(|live| &*live.path)
    }
}

impl LiveFile {
    fn is_intact(&self, record: Option<Fingerprint>) -> bool {
        let key = |metadata: &Metadata| (metadata.dev(), metadata.ino(), metadata.len());
        let is_in_place =
            fs::metadata(&self.path).is_ok_and(|now| key(&now) == key(&self.metadata));
        let record = record.filter(|record| self.name == Name::Segment(record.segment));
        is_in_place
            && record.is_none_or(|record| {
                let mut bytes = [0; FINGERPRINT_BYTES];
                self.file.read_exact_at(&mut bytes, record.offset).is_ok() && bytes == record.bytes
            })
    }
}
