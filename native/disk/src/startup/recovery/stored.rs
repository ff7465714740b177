//! Reads a state from the disk: a snapshot, and the part of the log that is not kept in memory.

use super::Opened;
use super::state::{RecoveryError, StoredSnapshot, read_error, replay_error};
use crate::files::DISK_FULL_RETRY;
use crate::files::data::{DataFiles, Running};
use crate::files::datadir::DataDir;
use crate::files::durable::is_full;
use crate::files::name::{Name, own_files};
use raft_kv_consensus::{LogSize, SnapshotMeta};
use raft_kv_log::wal::{Rebuild, Snapshot};
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::EntryId;
use raft_kv_store::Store;
use raft_kv_store::files::{FileId, FileKind};
use raft_kv_store::journal::undo::UndoSettings;
use raft_kv_system::descriptors;
use raft_kv_system::throttle::Throttle;
use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use tracing::warn;

/// The files from which the state at a committed entry follows.
#[derive(Debug, Default)]
pub struct StoredState {
    last: EntryId,
    snapshot: Option<(PathBuf, SnapshotMeta)>,
    /// The entries between the snapshot and `last`.
    pub skipped: LogSize,
    /// The segments to read for them, each with its number and the length that no longer changes.
    segments: Vec<(u64, PathBuf, u64)>,
    salt: u32,
    /// How the node keeps its undo history, if it keeps any.
    pub undo: Option<UndoSettings>,
    /// Whether the latest configuration has no member from which to get a lost value.
    pub is_sole_member: bool,
}

impl Opened {
    /// Drops the committed entries, except for the last `keep_bytes`. Returns what the node has to
    /// load, if anything.
    pub fn take_state(&mut self, keep_bytes: usize) -> Option<StoredState> {
        self.snapshot = None;
        let checkpoint = self.durable.snapshot.clone().map(|meta| StoredState::of(&self.dir, meta));
        let skipped = self.durable.skip_committed(keep_bytes);
        if skipped.entries == 0 {
            return checkpoint;
        }
        let tail = &self.replayed.tail;
        let current = tail.segments.last()?.0;
        let segments = tail.segments.iter().map(|&(number, _)| {
            (
                number,
                self.dir.segment(number),
                if number == current { tail.offset } else { u64::MAX },
            )
        });
        let last = self.durable.snapshot.as_ref()?.last;
        let salt = self.identity.salt;
        Some(StoredState {
            last,
            skipped,
            segments: segments.collect(),
            salt,
            ..checkpoint.unwrap_or_default()
        })
    }
}

impl StoredState {
    /// The state in a snapshot file.
    pub fn of(dir: &DataDir, meta: SnapshotMeta) -> Self {
        Self { last: meta.last, snapshot: Some((dir.snapshot(meta.last), meta)), ..Self::default() }
    }

    /// The last entry that the state includes.
    pub fn last(&self) -> EntryId {
        self.last
    }

    /// At most how many MiB there are to read, rounded down.
    pub fn size_mib(&self) -> u64 {
        let snapshot = self.snapshot.as_ref().map(|(path, _)| path.clone());
        let files = snapshot.as_deref().and_then(Path::parent).and_then(|dir| own_files(dir).ok());
        let journal = files.into_iter().flatten().filter_map(|(name, path)| {
            matches!(name, Name::File(FileId { kind: FileKind::Journal, .. })).then_some(path)
        });
        let length = |path| fs::metadata(path).map_or(0, |file| file.len());
        (journal.chain(snapshot.clone()).map(length).sum::<u64>() + self.skipped.bytes as u64) >> 20
    }

    /// Reads the state, and as little as possible of its values.
    ///
    /// # Errors
    /// A file is unreadable, corrupt or of another version, or `proceed` has returned `false`.
    pub fn read(
        self,
        data_files: &DataFiles,
        limits: ValueLimits,
        proceed: impl Fn() -> bool,
    ) -> Result<Snapshot, RecoveryError> {
        let files = &mut data_files.directory(|_| false);
        let is_disk_full = Cell::new(false);
        let checkpoint = self
            .snapshot
            .map(|(path, meta)| StoredSnapshot::open(path, &meta)?.load(limits, files, &proceed));
        let mut checkpoint = checkpoint.transpose()?.unwrap_or_default();
        checkpoint.store.values_mut().set_limits(limits);
        // Other members can send the values of a lost file. A sole one must not seem to be intact.
        let compacted = checkpoint.store.compact_revision();
        if let Some(corruption) = checkpoint.store.values().files().unreadable_after(compacted)
            && self.is_sole_member
        {
            return Err(RecoveryError::Corrupt(corruption.to_string()));
        }
        data_files.on_loaded(checkpoint.store.files());
        let mut rebuild = Rebuild::new(self.salt, checkpoint, self.last.index, self.undo);
        let mut bytes = Vec::new();
        for (number, path, length) in self.segments.iter().take_while(|_| proceed()) {
            let read = descriptors::retry(|| File::open(path)).and_then(|mut file| {
                bytes.resize(file.metadata()?.len().min(*length) as usize, 0);
                file.read_exact(&mut bytes)
            });
            read.map_err(|error| read_error(path, error))?;
            rebuild.push(*number, &bytes).map_err(|error| replay_error(path, error))?;
            spill(rebuild.store_mut(), files, &is_disk_full, &proceed)
                .map_err(|error| RecoveryError::Unreadable(path.clone(), error))?;
        }
        rebuild.finish().map_err(|error| RecoveryError::Corrupt(error.to_string()))
    }
}

/// Moves the large values of a store that is being loaded into files. On a full disk they stay in
/// memory as far as the store's limit allows, so that the node can still serve. Then it waits.
fn spill(
    store: &mut Store,
    files: &mut Running<'_, impl FnMut(usize) -> bool>,
    is_disk_full: &Cell<bool>,
    proceed: impl Fn() -> bool,
) -> io::Result<()> {
    static THROTTLE: Throttle = Throttle::new();
    let fits = |store: &Store| {
        store.footprint().index_bytes() + store.values().dirty_bytes()
            < store.memory_limit().unwrap_or(u64::MAX)
    };
    while !(is_disk_full.get() && fits(store)) && proceed() {
        is_disk_full.set(store.values_mut().spill(files).is_err());
        if !is_disk_full.get() {
            break;
        }
        let error = files.take_failure();
        if !is_full(&error) {
            return Err(io::Error::other(format!(
                "its values cannot be written to files: {error}"
            )));
        }
        if !fits(store) {
            if THROTTLE.allows() {
                warn!("the disk has no room for the values of the state; free some space");
            }
            sleep(DISK_FULL_RETRY);
        }
    }
    Ok(())
}
