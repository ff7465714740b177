//! What a life remembers: read from its files, and cleared of what a crash left.

use super::listing::Listing;
use super::{DataDir, fill_with_zeros};
use crate::storage::identity::Identity;
use raft_core::raft::disk::Durable;
use raft_core::raft::membership::Configuration;
use raft_core::raft::message::{Payload, SnapshotMeta};
use raft_core::wal::snapshot::{Decoder, SnapshotError};
use raft_core::wal::{
    Damage, Replay, Replayed, SEGMENT_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader, Snapshot, Tail,
};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// How much of a snapshot is read at once, in bytes.
const READ_BYTES: usize = 64 << 10;

/// What a life remembers, whole.
#[derive(Debug)]
pub struct Memory {
    /// Whose life it is.
    pub identity: Identity,
    /// What the node remembers.
    pub durable: Durable,
    /// The snapshot, whose state is still to be read.
    pub snapshot: Option<StoredSnapshot>,
    /// Where the log goes on; the entries are in `durable`.
    pub replayed: Replayed,
}

/// A snapshot on the disk, which was not read yet.
#[derive(Debug)]
pub struct StoredSnapshot {
    path: PathBuf,
    file: File,
    /// What the log says of it.
    meta: SnapshotMeta,
}

/// Why files are no memory.
#[derive(Debug)]
pub enum Unfit {
    /// A file cannot be read now, and may be another time.
    Unreadable(PathBuf, io::Error),
    /// Something that was written is gone.
    Damaged(String),
}

impl Memory {
    pub(super) fn read(
        dir: &DataDir,
        listing: &Listing,
        identity: Identity,
    ) -> Result<Self, Unfit> {
        let damaged = |damage: Damage| Unfit::Damaged(damage.to_string());
        // A log that is gone must not pass for one that was never begun.
        let last = listing.segments.last().map_or(0, |(number, _)| *number);
        if last < identity.segment {
            return Err(Unfit::Damaged(format!("log segment {} is missing", last + 1)));
        }
        // One at a time, into the same memory.
        let (mut replay, mut bytes) = (Replay::new(identity.salt), Vec::new());
        for (number, file) in &listing.segments {
            bytes.clear();
            let read = File::open(file).and_then(|mut file| file.read_to_end(&mut bytes));
            let length = read.map_err(|error| unfit(file, error))?;
            // Filled and synced before it got its name: no crash makes it shorter, and what is cut off
            // could be the end of the log.
            if (length as u64) < SEGMENT_BYTES {
                return Err(Unfit::Damaged(format!("{} has been cut short", file.display())));
            }
            replay.push(*number, &bytes).map_err(damaged)?;
        }
        let mut replayed = replay.finish().map_err(damaged)?;
        let meta = replayed.snapshot.clone();
        let snapshot = meta.as_ref().map(|meta| StoredSnapshot::open(dir, meta)).transpose()?;
        let entries = std::mem::take(&mut replayed.entries);
        let Replayed { hard_state, commit, .. } = replayed;
        let durable = Durable { hard_state, snapshot: meta, entries, commit };
        Ok(Self { identity, durable, snapshot, replayed })
    }

    /// The number of the segment in which the log ends; 0 if it has none.
    pub(super) fn last_segment(&self) -> u64 {
        self.replayed.tail.segments.last().map_or(0, |(number, _)| *number)
    }

    /// The last configuration it holds, if any: where the others were.
    pub fn configuration(&self) -> Option<&Configuration> {
        let newest = self.durable.entries.iter().rev().find_map(|entry| match &entry.payload {
            Payload::Configuration(configuration) => Some(&**configuration),
            Payload::Noop | Payload::Command(_) => None,
        });
        newest.or_else(|| self.durable.snapshot.as_ref().map(|meta| &meta.configuration))
    }

    /// A process that was killed may have left what it wrote in the system's cache only. The node will
    /// vouch for all that was read, and older snapshots go, so it must be on the disk first.
    pub(super) fn sync(&self, dir: &DataDir, listing: &Listing) -> io::Result<()> {
        for (_, file) in &listing.segments {
            let file = File::options().read(true).write(true).open(file)?;
            write_again(&file, &self.replayed.tail)?;
            file.sync_all()?;
        }
        self.snapshot.iter().try_for_each(|snapshot| snapshot.file.sync_all())?;
        dir.sync()
    }

    /// Clears what crashes left: snapshots that no record names, and bytes behind the end of the log.
    /// Says what was cleared, if a person wants to know.
    pub(super) fn repair(&self, dir: &DataDir, listing: &Listing) -> io::Result<Option<String>> {
        let kept = self.snapshot.as_ref().map(|snapshot| &snapshot.path);
        for file in listing.snapshots.iter().filter(|file| Some(*file) != kept) {
            fs::remove_file(file)?;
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
        // From the last to the first, so that a crash in between leaves no gap.
        let mut later = listing.segments.iter().filter(|(number, _)| Some(*number) > last).rev();
        later.try_for_each(|(_, file)| fs::remove_file(file))?;
        dir.sync()?;
        Ok(Some(format!(
            "cleared what stood behind the end of the log, at byte {} of segment {}",
            tail.offset,
            last.unwrap_or_default()
        )))
    }
}

impl StoredSnapshot {
    fn open(dir: &DataDir, meta: &SnapshotMeta) -> Result<Self, Unfit> {
        let path = dir.snapshot(meta.last);
        match File::open(&path) {
            Ok(file) => Ok(Self { path, file, meta: meta.clone() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(Unfit::Damaged(format!("{} is missing", path.display())))
            }
            Err(error) => Err(unfit(&path, error)),
        }
    }

    /// How long it is, in whole MiB; 0 also if the disk does not say.
    pub fn mib(&self) -> u64 {
        self.file.metadata().map_or(0, |metadata| metadata.len() >> 20)
    }

    /// Reads it a piece at a time: all of its bytes at once would be as much memory again as what they stand for.
    /// `between` is called before each piece.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(mut self, between: impl Fn()) -> Result<Snapshot, Unfit> {
        let wrong = |why: &str| Unfit::Damaged(format!("{} is {why}", self.path.display()));
        let damaged = |error: SnapshotError| wrong(&error.to_string());
        let (mut decoder, mut piece) = (Decoder::default(), vec![0; READ_BYTES]);
        loop {
            between();
            let length = self.file.read(&mut piece).map_err(|error| unfit(&self.path, error))?;
            if length == 0 {
                break;
            }
            decoder.push(&piece[..length]).map_err(damaged)?;
        }
        let snapshot = decoder.finish().map_err(damaged)?;
        let is_named = snapshot.meta == self.meta;
        is_named.then_some(snapshot).ok_or_else(|| wrong("the snapshot of another entry"))
    }
}

/// Writes what a segment holds of the log's end once more, as far as no record says that it was durable. If a sync of it
/// has failed, the system may take it for written nevertheless, and the next sync would do nothing ("Can Applications Recover
/// from fsync Failures?", USENIX ATC 2020).
fn write_again(file: &File, tail: &Tail) -> io::Result<()> {
    let mut header = [0; SEGMENT_HEADER_BYTES as usize];
    file.read_exact_at(&mut header, 0)?;
    let Some(SegmentHeader { position, .. }) = SegmentHeader::decode(&header) else {
        return Ok(());
    };
    // If none of its records is known to be durable, neither is its header.
    let offset = |end: u64| end.checked_sub(position).map_or(0, |at| at + SEGMENT_HEADER_BYTES);
    let from = if tail.synced <= position { 0 } else { offset(tail.synced) };
    let until = offset(tail.position).min(file.metadata()?.len());
    let mut bytes = vec![0; until.saturating_sub(from) as usize];
    file.read_exact_at(&mut bytes, from)?;
    file.write_all_at(&bytes, from)
}

fn unfit(file: &Path, error: io::Error) -> Unfit {
    if is_lost(&error) {
        Unfit::Damaged(format!("{} cannot be read any more ({error})", file.display()))
    } else {
        Unfit::Unreadable(file.to_owned(), error)
    }
}

/// Whether a disk cannot read a place any more: it has lost it as one that reads it wrong.
pub(super) fn is_lost(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}
