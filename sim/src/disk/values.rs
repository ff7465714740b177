//! The value files of a simulated data directory, and their corruption.
//!
//! A store holds the content of its files, and every earlier state of a run shares that. Corruption
//! is therefore not written into it. It belongs to the [`Disk`](super::Disk), and affects only what
//! the node reads [within](with_bad_bytes) its own work. The checker reads the intact bytes.

use raft_kv_core::blocks::{Corrupt, NoSpace, ReadAt, Sink};
use raft_kv_core::bytes::Bytes;
use raft_kv_core::store::Store;
use raft_kv_core::values::{FileSet, MemoryValues, SharedFile, ValueDirectory};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The bytes that read wrongly, each as the number of its file and its offset.
pub(crate) type BadBytes = BTreeSet<(u64, u64)>;

/// In place of an offset: no byte of the file can be read.
pub(crate) const MISSING: u64 = u64::MAX;

thread_local! {
    static BAD_BYTES: RefCell<BadBytes> = const { RefCell::new(BadBytes::new()) };
}

/// Runs `work` of a node whose disk has this `bad_bytes`.
pub(crate) fn with_bad_bytes<T>(bad_bytes: BadBytes, work: impl FnOnce() -> T) -> T {
    BAD_BYTES.set(bad_bytes);
    let result = work();
    BAD_BYTES.take();
    result
}

/// Whether `store` was loaded without one of its files. The simulator cannot read its values then,
/// not even outside [`with_bad_bytes`], until the node has repaired that file.
pub(crate) fn lacks_a_file(store: &Store) -> bool {
    store.values().files().unreadable().next().is_some()
}

/// The files that are on the disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct ValueFiles {
    files: MemoryValues,
    last_number: u64,
    /// The files that were there when the latest snapshot was stored, and that it does not list.
    obsolete: Vec<u64>,
}

impl ValueFiles {
    /// Notes that a snapshot with these files has been stored.
    pub(crate) fn on_stored(&mut self, listed: &FileSet) {
        let is_listed = |number: &u64| listed.iter().any(|(it, _)| it == *number);
        self.obsolete = self.files.keys().copied().filter(|number| !is_listed(number)).collect();
    }

    /// Deletes the files that this snapshot has made obsolete. Returns whether there were any.
    pub(crate) fn retire(&mut self) -> bool {
        self.obsolete.iter().for_each(|number| _ = self.files.remove(number));
        !std::mem::take(&mut self.obsolete).is_empty()
    }
}

impl ValueDirectory for ValueFiles {
    fn open(&self, number: u64) -> SharedFile {
        Arc::new(File { number, bytes: self.files.get(&number).cloned().unwrap_or_default() })
    }

    fn create(
        &mut self,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        let mut new = MemoryValues::new();
        new.create(write)?;
        self.last_number += 1;
        self.files.extend(new.into_values().map(|bytes| (self.last_number, bytes)));
        Ok((self.last_number, self.open(self.last_number)))
    }
}

struct File {
    number: u64,
    bytes: Bytes,
}

impl ReadAt for File {
    fn length(&self) -> u64 {
        self.bytes.length()
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, Corrupt> {
        if BAD_BYTES.with_borrow(|bad_bytes| bad_bytes.contains(&(self.number, MISSING))) {
            return Err(Corrupt);
        }
        let mut read = self.bytes.read(offset, bytes)?;
        let range = (self.number, offset)..(self.number, offset + bytes as u64);
        BAD_BYTES.with_borrow(|bad_bytes| {
            bad_bytes.range(range).for_each(|(_, at)| read[(at - offset) as usize] ^= 1);
        });
        Ok(read)
    }
}
