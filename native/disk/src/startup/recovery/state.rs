//! Reads an incarnation's durable state from its log and snapshot, and clears a torn tail.

use super::format::unsupported_snapshot;
use super::listing::Listing;
use crate::files::data::{Explain, Stopped};
use crate::files::datadir::DataDir;
use crate::files::durable::fill_with_zeros;
use crate::files::reads::is_missing;
use crate::identity::Identity;
use crate::log::old_entries::FoundLog;
use raft_kv_consensus::{Configuration, Durable, Payload, SnapshotMeta};
use raft_kv_log::wal::snapshot::{Decoder, SnapshotError};
use raft_kv_log::wal::{
    Replay, ReplayError, Replayed, SEGMENT_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader, Snapshot,
    Tail, Unsupported,
};
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::Incarnation;
use raft_kv_store::values::CorruptFile;
use raft_kv_system::descriptors;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The chunk size for reading a snapshot.
pub(crate) const READ_CHUNK_BYTES: usize = 64 << 10;

/// A start reads at most this many retired segments, which bounds its time. Older ones are deleted.
const RETIRED_SEGMENTS_MAX: usize = 16;

/// The durable state of an intact data directory.
#[derive(Debug)]
pub struct RecoveredState {
    /// The content of the identity file.
    pub identity: Identity,
    /// The Raft state.
    pub durable: Durable,
    /// The snapshot, which has not been loaded yet.
    pub snapshot: Option<StoredSnapshot>,
    /// The position at which the log continues. Its entries have been moved to `durable`.
    pub replayed: Replayed,
    /// Where the entries are on disk.
    pub log: FoundLog,
}

/// An open snapshot file that has not been read yet.
#[derive(Debug)]
pub struct StoredSnapshot {
    path: PathBuf,
    file: File,
    /// The metadata that the log records for it.
    meta: SnapshotMeta,
}

/// The reason why state cannot be recovered.
#[derive(Debug)]
pub enum RecoveryError {
    /// A file cannot be read now, but may be readable later, for example after a permission fix.
    Unreadable(PathBuf, io::Error),
    /// Durable data is lost. Holds a human-readable description.
    Corrupt(String),
    /// Another version of raft-kv wrote this file.
    Unsupported(PathBuf, Unsupported),
    /// The log is intact, but one of its entries compares a value that cannot be read.
    Value(CorruptFile),
}

impl RecoveredState {
    pub(super) fn read(
        dir: &DataDir,
        listing: &Listing,
        identity: Identity,
    ) -> Result<Self, RecoveryError> {
        // A lost log must not be mistaken for an empty one.
        let last = listing.segments.last().map_or(0, |(number, _)| *number);
        if last < identity.segment {
            return Err(RecoveryError::Corrupt(format!("log segment {} is missing", last + 1)));
        }
        // Read one segment at a time, reusing the buffer.
        let mut replay = Replay::new(identity.salt);
        let mut bytes = Vec::new();
        let skipped = listing.retired.len().saturating_sub(RETIRED_SEGMENTS_MAX);
        for (number, file) in &listing.retired[skipped..] {
            bytes.clear();
            // The replay notices what is missing, and forgets the entries before it.
            let _ = File::open(file).and_then(|mut file| file.read_to_end(&mut bytes));
            replay.push_retired(*number, &bytes);
        }
        for (number, file) in &listing.segments {
            bytes.clear();
            let read = File::open(file).and_then(|mut file| file.read_to_end(&mut bytes));
            let length = read.map_err(|error| read_error(file, error))?;
            // A segment is filled and synced before it gets its name, so a crash cannot shorten it.
            // The missing part may have held the end of the log.
            if (length as u64) < SEGMENT_BYTES {
                return Err(RecoveryError::Corrupt(format!("{} is truncated", file.display())));
            }
            replay.push(*number, &bytes).map_err(|error| replay_error(file, error))?;
        }
        let (index, earlier_terms) = replay.take_index();
        let mut replayed = replay.finish().map_err(|error| replay_error(dir.path(), error))?;
        let first = |segments: &[(u64, PathBuf)]| segments.first().map(|(number, _)| *number);
        let first_listed = first(&listing.segments).unwrap_or(0);
        let first_live = replayed.tail.segments.first().map_or(first_listed, |(number, _)| *number);
        // No retired segment leads up to the log if outdated ones lie between them.
        let first_kept =
            first(&listing.retired).filter(|_| first_listed == first_live).unwrap_or(first_live);
        let log = FoundLog { index, salt: identity.salt, first_kept, first_live };
        let meta = replayed.snapshot.clone();
        let snapshot = meta
            .as_ref()
            .map(|meta| StoredSnapshot::open(dir.snapshot(meta.last), meta))
            .transpose()?;
        let entries = std::mem::take(&mut replayed.entries);
        let Replayed { hard_state, commit, .. } = replayed;
        let durable = Durable { hard_state, snapshot: meta, entries, commit, earlier_terms };
        Ok(Self { identity, durable, snapshot, replayed, log })
    }

    /// The number of the last log segment, or 0 if there is none.
    pub(super) fn last_segment(&self) -> u64 {
        self.replayed.tail.segments.last().map_or(0, |(number, _)| *number)
    }

    /// The latest configuration in the log or the snapshot, if any.
    pub fn configuration(&self) -> Option<&Configuration> {
        let newest = self.durable.entries.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Configuration(configuration) => Some(&**configuration),
            Payload::Noop | Payload::Command(_) => None,
        });
        newest.or_else(|| self.durable.snapshot.as_ref().map(|meta| &meta.configuration))
    }

    /// Whether a configuration that names the cluster's incarnation is known to be committed.
    pub fn has_formed(&self) -> bool {
        let Durable { snapshot, entries, commit, .. } = &self.durable;
        let base = snapshot.as_ref().map_or(0, |meta| meta.last.index.0);
        let committed = entries.iter().take(commit.0.saturating_sub(base) as usize);
        let logged = committed.filter_map(|entry| match &entry.payload {
            Payload::Configuration(configuration) => Some(&**configuration),
            Payload::Noop | Payload::Command(_) => None,
        });
        let mut all = snapshot.iter().map(|meta| &meta.configuration).chain(logged);
        all.any(|configuration| configuration.cluster_incarnation != Incarnation::UNKNOWN)
    }

    /// Fsyncs everything that was recovered. A killed process may have left writes in the page
    /// cache only, and the node is about to treat them as durable and delete older snapshots.
    pub(super) fn sync(&self, dir: &DataDir, listing: &Listing) -> io::Result<()> {
        for (_, file) in &listing.segments {
            let file = File::options().read(true).write(true).open(file)?;
            rewrite_unconfirmed_tail(&file, &self.replayed.tail)?;
            file.sync_all()?;
        }
        self.snapshot.iter().try_for_each(|snapshot| snapshot.file.sync_all())?;
        dir.sync()
    }

    /// Removes what a crash or a copy in two passes left behind: snapshots that the log does not
    /// refer to, segments before its beginning, and a torn tail. Returns a message for the operator
    /// if there was a torn tail.
    pub(super) fn repair(&self, dir: &DataDir, listing: &Listing) -> io::Result<Option<String>> {
        let kept = self.snapshot.as_ref().map(|snapshot| &snapshot.path);
        for file in listing.snapshots.iter().filter(|file| Some(*file) != kept) {
            fs::remove_file(file)?;
        }
        for (number, file) in listing.retired.iter().chain(&listing.segments) {
            if *number < self.log.first_kept {
                fs::remove_file(file)?;
            }
        }
        let tail = &self.replayed.tail;
        if !tail.torn {
            return Ok(None);
        }
        let last = tail.segments.last().map(|(number, _)| *number);
        if let Some(number) = last {
            let mut file = File::options().write(true).open(dir.segment(number))?;
            fill_with_zeros(&mut file, tail.offset, tail.length)?;
            file.sync_all()?;
        }
        // Delete from last to first, so that a crash in between leaves no gap.
        let mut later = listing.segments.iter().filter(|(number, _)| Some(*number) > last).rev();
        later.try_for_each(|(_, file)| fs::remove_file(file))?;
        dir.sync()?;
        Ok(Some(format!(
            "cleared {} the end of the log, at byte {} of segment {}",
            if tail.is_last_record_corrupt { "a corrupt record at" } else { "a torn write after" },
            tail.offset,
            last.unwrap_or_default()
        )))
    }
}

impl StoredSnapshot {
    pub(super) fn open(path: PathBuf, meta: &SnapshotMeta) -> Result<Self, RecoveryError> {
        match descriptors::retry(|| File::open(&path)) {
            Ok(file) => Ok(Self { path, file, meta: meta.clone() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(RecoveryError::Corrupt(format!("{} is missing", path.display())))
            }
            Err(error) => Err(read_error(&path, error)),
        }
    }

    /// The snapshot's cluster version, if it is higher than `supported`. Only then is the whole
    /// file read, so that corruption is not mistaken for a newer version.
    pub(super) fn cluster_version_above(&self, dir: &DataDir, supported: u32) -> Option<u32> {
        let mut decoder = Decoder::for_node(ValueLimits::default());
        decoder.push(&super::read_prefix(&self.path, READ_CHUNK_BYTES as u64)).ok()?;
        let version = decoder.cluster_version().filter(|version| *version > supported)?;
        let file = descriptors::retry(|| File::open(dir.snapshot(self.meta.last))).ok()?;
        unsupported_snapshot(&file).ok()?.map(|_| version)
    }

    /// The file size in MiB, rounded down. 0 if the size is unavailable.
    pub fn size_mib(&self) -> u64 {
        self.file.metadata().map_or(0, |metadata| metadata.len() >> 20)
    }

    /// Does as `load`, and leaves the snapshot's directory as it is.
    ///
    /// # Errors
    /// Those of `load`.
    pub fn read(self, proceed: impl Fn() -> bool) -> Result<Snapshot, RecoveryError> {
        let path = raft_kv_backup::file::parent(&self.path).to_owned();
        self.load(ValueLimits::default(), &Stopped::new(&path), proceed)
    }

    /// Reads and decodes the snapshot in chunks, since buffering the whole file would double the
    /// memory use. Calls `proceed` before each read, and fails if that returns `false`. It
    /// lists its other files, which are in `files`.
    ///
    /// # Errors
    /// The file is unreadable, corrupt or of another version, or is not the snapshot that the log
    /// refers to.
    pub(super) fn load(
        self,
        limits: ValueLimits,
        files: &impl Explain,
        proceed: impl Fn() -> bool,
    ) -> Result<Snapshot, RecoveryError> {
        let invalid =
            |reason: &str| RecoveryError::Corrupt(format!("{}: {reason}", self.path.display()));
        let corrupt = |error: SnapshotError| match unsupported_snapshot(&self.file) {
            Ok(Some(format)) => RecoveryError::Unsupported(self.path.clone(), format),
            Ok(None) => invalid(&error.to_string()),
            Err(error) => read_error(&self.path, error),
        };
        let mut decoder = Decoder::for_node(limits);
        let mut chunk = vec![0; READ_CHUNK_BYTES];
        loop {
            if !proceed() {
                return Err(read_error(&self.path, io::ErrorKind::Interrupted.into()));
            }
            let length =
                (&self.file).read(&mut chunk).map_err(|error| read_error(&self.path, error))?;
            if length == 0 {
                break;
            }
            decoder.push(&chunk[..length]).map_err(corrupt)?;
        }
        let snapshot = decoder.finish_in(files, &proceed).map_err(|error| match error {
            SnapshotError::File(id) => match files.explain(id) {
                (path, Some(error)) if !is_missing(&error) => read_error(&path, error),
                (path, _) => {
                    RecoveryError::Corrupt(format!("{} is corrupt or missing", path.display()))
                }
            },
            SnapshotError::Interrupted => read_error(&self.path, io::ErrorKind::Interrupted.into()),
            error => corrupt(error),
        })?;
        let is_expected = snapshot.meta == self.meta;
        is_expected.then_some(snapshot).ok_or_else(|| invalid("snapshot does not match the log"))
    }
}

/// Rewrites this segment's part of the log tail that no record confirms as durable.
///
/// After a failed fsync, the kernel may mark the pages clean anyway, so that another fsync would
/// not write them ("Can Applications Recover from fsync Failures?", USENIX ATC 2020).
fn rewrite_unconfirmed_tail(file: &File, tail: &Tail) -> io::Result<()> {
    let mut header = [0; SEGMENT_HEADER_BYTES as usize];
    file.read_exact_at(&mut header, 0)?;
    let Some(SegmentHeader { position, .. }) = SegmentHeader::decode(&header) else {
        return Ok(());
    };
    // If none of the segment's records is known to be durable, neither is its header.
    let offset = |end: u64| end.checked_sub(position).map_or(0, |at| at + SEGMENT_HEADER_BYTES);
    let from = if tail.synced <= position { 0 } else { offset(tail.synced) };
    let until = offset(tail.position).min(file.metadata()?.len());
    let mut bytes = vec![0; until.saturating_sub(from) as usize];
    file.read_exact_at(&mut bytes, from)?;
    file.write_all_at(&bytes, from)
}

pub(super) fn replay_error(file: &Path, error: ReplayError) -> RecoveryError {
    match error {
        ReplayError::Unsupported(format) => RecoveryError::Unsupported(file.to_owned(), format),
        ReplayError::Value(corruption) => RecoveryError::Value(corruption),
        corruption => RecoveryError::Corrupt(corruption.to_string()),
    }
}

/// An error of the device does not show that anything is lost, so the node stops and keeps its
/// data.
pub(super) fn read_error(file: &Path, error: io::Error) -> RecoveryError {
    RecoveryError::Unreadable(file.to_owned(), error)
}
