//! Detects that files which recovery needs were removed or replaced while the node runs.
//!
//! Writes and fsyncs succeed on an open file that has lost its name, but a restart would not find
//! the data. The writer therefore checks the names before it reports a write as durable. That
//! usually takes one `stat`, because no name has changed if the directory has not. It also reads
//! the start of the record back, which shows whether another program has written to its segment.
//!
//! Corruption of the other files can happen at any moment after a write, so no such check could
//! exclude it. One of them that has been truncated in place is noticed within a second.

use crate::files::datadir::DataDir;
use crate::files::name::{Name, own_files};
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::id::EntryId;
use raft_kv_protocol::time::UnixTime;
use raft_kv_system::descriptors;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How many bytes identify a record: its length, checksum and position.
const FINGERPRINT_BYTES: usize = 16;

/// Two changes to a directory within this time can get the same timestamp on ext4, XFS or Btrfs.
const TIMESTAMP_TICK: Duration = Duration::from_millis(20);

/// How often each file is checked in any case. That finds one that has been truncated, and any
/// change on a file system with coarser timestamps.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The identity file, the snapshot and the segments that are not retired.
pub(super) struct LiveFiles {
    files: Vec<LiveFile>,
    /// The directory's timestamp when each file was last found in place, and when that was.
    checked: Option<(UnixTime, Instant)>,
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
        let mut live = Self { files: Vec::new(), checked: None };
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

    /// Returns the first path that no longer leads to the node's data, which includes `record`.
    pub(super) fn find_lost<'a>(
        &'a mut self,
        dir: &'a DataDir,
        record: Option<Fingerprint>,
    ) -> Option<&'a Path> {
        let Ok(changed_at) = dir.last_change() else { return Some(dir.log_path()) };
        // A node that has yet to write anything is checked rarely, and always in full.
        let is_unchanged = record.is_some()
            && self.checked.is_some_and(|(known_change, checked_at)| {
                known_change == changed_at && checked_at.elapsed() < FULL_CHECK_INTERVAL
            });
        if !is_unchanged {
            let is_settled = changed_at <= wall_time() - TIMESTAMP_TICK;
            self.checked = is_settled.then(|| (changed_at, Instant::now()));
        }
        let is_intact = |live: &LiveFile| (is_unchanged || live.is_in_place()) && live.has(record);
        self.files.iter().find(|live| !is_intact(live)).map(|live| &*live.path)
    }
}

impl LiveFile {
    fn is_in_place(&self) -> bool {
        let key = |metadata: &Metadata| (metadata.dev(), metadata.ino(), metadata.len());
        fs::metadata(&self.path).is_ok_and(|now| key(&now) == key(&self.metadata))
    }

    /// Whether the file has `record`, if that belongs in it. Reads from the page cache.
    fn has(&self, record: Option<Fingerprint>) -> bool {
        let record = record.filter(|record| self.name == Name::Segment(record.segment));
        record.is_none_or(|record| {
            let mut bytes = [0; FINGERPRINT_BYTES];
            self.file.read_exact_at(&mut bytes, record.offset).is_ok() && bytes == record.bytes
        })
    }
}
