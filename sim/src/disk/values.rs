//! The value files of a simulated data directory, and their rot.
//!
//! A store holds the content of its files, and every earlier state of a run shares that. Rot is
//! therefore not written into it. It belongs to the [`Disk`](super::Disk), and affects only what
//! the node reads [within](with_rot) its own work. The checker reads the intact bytes.

use raft_kv_core::blocks::{Damaged, NoSpace, Sealed, Sink};
use raft_kv_core::bytes::Bytes;
use raft_kv_core::store::Store;
use raft_kv_core::store::values::{MemoryValues, SavedValues, SharedFile, ValueDirectory};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The bytes that read wrongly, each as the number of its file and its offset.
pub(crate) type Rot = BTreeSet<(u64, u64)>;

/// In place of an offset: no byte of the file can be read.
pub(crate) const MISSING: u64 = u64::MAX;

thread_local! {
    static ROT: RefCell<Rot> = const { RefCell::new(Rot::new()) };
}

/// Runs `work` of a node whose disk has this `rot`.
pub(crate) fn with_rot<T>(rot: Rot, work: impl FnOnce() -> T) -> T {
    ROT.set(rot);
    let result = work();
    ROT.take();
    result
}

/// Whether `store` was loaded without one of its files. The simulator cannot read its values then,
/// not even outside [`with_rot`], until the node has repaired that file.
pub(crate) fn lacks_a_file(store: &Store) -> bool {
    store.saved_values().unreadable().next().is_some()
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
    pub(crate) fn on_stored(&mut self, listed: &SavedValues) {
        let is_listed = |number: &u64| listed.files().any(|(it, _)| it == *number);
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

impl Sealed for File {
    fn length(&self) -> u64 {
        self.bytes.length()
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, Damaged> {
        if ROT.with_borrow(|rot| rot.contains(&(self.number, MISSING))) {
            return Err(Damaged);
        }
        let mut read = self.bytes.read(offset, bytes)?;
        let range = (self.number, offset)..(self.number, offset + bytes as u64);
        ROT.with_borrow(|rot| {
            rot.range(range).for_each(|(_, at)| read[(at - offset) as usize] ^= 1);
        });
        Ok(read)
    }
}
