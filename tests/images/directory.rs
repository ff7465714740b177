//! An in-memory model of a data directory, and of the file operations on it.

use crate::cluster::DurableState;
use raft_kv_consensus::SnapshotMeta;
use raft_kv_log::wal::snapshot::Decoder;
use raft_kv_log::wal::{Replayed, Snapshot, Tail, replay};
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::EntryId;
use raft_kv_store::files::MemoryDirectory;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The salt of the WAL checksums.
pub(crate) const SALT: u32 = 0x5a17;

/// A file name in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Name {
    Segment(u64),
    /// A retired segment that waits to be recycled.
    Spare(u64),
    Snapshot(EntryId),
    Values(u64),
    Journal(u64),
    /// A snapshot that is still being written.
    Temporary(EntryId),
}

/// Identifies a file independently of its name, like an inode number.
pub(crate) type FileId = usize;

/// A file operation that affects what a crash can leave behind.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// Creates a zero-filled file. Its content is durable, but its name is not yet.
    Create {
        name: Name,
        file: FileId,
        length: usize,
    },
    Rename {
        from: Name,
        to: Name,
    },
    Remove {
        name: Name,
    },
    Write {
        file: FileId,
        offset: usize,
        bytes: Vec<u8>,
    },
    /// An fsync of a file, which makes its content durable.
    SyncFile {
        file: FileId,
    },
    /// An fsync of the directory, which makes all name changes durable.
    SyncDirectory,
}

/// The names and file contents of a directory. Clones share the contents until they are written.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directory {
    pub(crate) names: BTreeMap<Name, FileId>,
    pub(crate) files: Vec<Arc<Vec<u8>>>,
}

impl Directory {
    /// Executes a step completely, without any fault.
    pub(crate) fn execute(&mut self, step: &Step) {
        match step {
            Step::Create { name, file, length } => {
                if *file == self.files.len() {
                    self.files.push(Arc::new(vec![0; *length]));
                }
                self.names.insert(*name, *file);
            }
            Step::Rename { from, to } => {
                if let Some(file) = self.names.remove(from) {
                    self.names.insert(*to, file);
                }
            }
            Step::Remove { name } => drop(self.names.remove(name)),
            Step::Write { file, offset, bytes } => self.write(*file, *offset, bytes),
            Step::SyncFile { .. } | Step::SyncDirectory => {}
        }
    }

    pub(crate) fn write(&mut self, file: FileId, offset: usize, bytes: &[u8]) {
        let content = Arc::make_mut(&mut self.files[file]);
        content.resize(content.len().max(offset + bytes.len()), 0);
        content[offset..offset + bytes.len()].copy_from_slice(bytes);
    }

    pub(crate) fn flip(&mut self, file: FileId, byte: usize, bit: u32) {
        Arc::make_mut(&mut self.files[file])[byte] ^= 1 << bit;
    }

    /// Returns the content of the file called `name`.
    pub(crate) fn bytes(&self, name: Name) -> Option<&[u8]> {
        self.names.get(&name).map(|file| self.files[*file].as_slice())
    }

    /// Returns the WAL segments in ascending order.
    pub(crate) fn segments(&self) -> Vec<(u64, &[u8])> {
        let segment = |(name, file): (&Name, &FileId)| match name {
            Name::Segment(number) => Some((*number, self.files[*file].as_slice())),
            _ => None,
        };
        self.names.iter().filter_map(segment).collect()
    }

    /// Returns the value files and the journal files by number.
    pub(crate) fn values(&self) -> MemoryDirectory {
        let values = |(name, file): (&Name, &FileId)| match name {
            Name::Values(number) | Name::Journal(number) => {
                Some((*number, self.files[*file].to_vec().into()))
            }
            _ => None,
        };
        self.names.iter().filter_map(values).collect()
    }

    /// Decodes a snapshot, and reads all its values.
    fn load(&self, bytes: &[u8]) -> Result<Snapshot, String> {
        let mut decoder = Decoder::for_node(ValueLimits::default());
        let decoded =
            decoder.push(bytes).and_then(|()| decoder.finish_in(&self.values(), &|| true));
        let snapshot = decoded.map_err(|error| error.to_string())?;
        snapshot.store.verify_values().map_err(|error| error.to_string())?;
        Ok(snapshot)
    }

    /// Recovers the durable state and the WAL's tail, as a node does at startup. An error describes
    /// the corruption that was found.
    pub(crate) fn recover(&self) -> Result<(DurableState, Replayed), String> {
        let mut replayed = replay(SALT, &self.segments()).map_err(|error| error.to_string())?;
        let snapshot = match &replayed.snapshot {
            None => None,
            Some(SnapshotMeta { last, .. }) => {
                let bytes = self.bytes(Name::Snapshot(*last));
                let bytes = bytes.ok_or_else(|| format!("snapshot {last} is missing"))?;
                Some(self.load(bytes)?)
            }
        };
        let entries = std::mem::take(&mut replayed.entries);
        Ok((
            DurableState {
                hard_state: replayed.hard_state,
                snapshot,
                entries,
                commit: replayed.commit,
            },
            replayed,
        ))
    }

    /// Returns the steps with which a node erases a torn tail before it appends to the WAL.
    pub(crate) fn repair(&self, tail: &Tail) -> Vec<Step> {
        let mut steps = Vec::new();
        if !tail.torn {
            return steps;
        }
        let last = tail.segments.last().map_or(0, |(number, _)| *number);
        if let Some(file) = self.names.get(&Name::Segment(last)).copied() {
            let offset = tail.offset as usize;
            let bytes = vec![0; self.files[file].len().saturating_sub(offset)];
            steps.push(Step::Write { file, offset, bytes });
            steps.push(Step::SyncFile { file });
        }
        let later = self.segments().into_iter().map(|(number, _)| number).filter(|n| *n > last);
        let later: Vec<u64> = later.collect();
        steps.extend(later.into_iter().rev().map(|n| Step::Remove { name: Name::Segment(n) }));
        steps.push(Step::SyncDirectory);
        steps
    }
}
