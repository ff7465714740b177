//! The value files and the journal of a simulated data directory, and their corruption.
//!
//! A store holds the content of its files, and every earlier state of a run shares that. Corruption
//! is therefore not written into it. It belongs to the [`Disk`](super::Disk), and affects only what
//! the node reads [within](with_bad_bytes) its own work. The checker reads the intact bytes.

use crate::random::Random;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use raft_kv_store::Store;
use raft_kv_store::blocks::{Corrupt, NoSpace, ReadAt, ReadFault, Sink};
use raft_kv_store::files::{Directory, FileId, FileKind, MemoryDirectory, SharedFile};
use raft_kv_store::journal::StoreFiles;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The bytes that read wrongly, each as the number of its file and its offset.
pub(crate) type BadBytes = BTreeSet<(u64, u64)>;

/// In place of an offset: no byte of the file can be read.
pub(crate) const MISSING: u64 = u64::MAX;

thread_local! {
    static BAD_BYTES: RefCell<BadBytes> = const { RefCell::new(BadBytes::new()) };
    static HAS_READ: Cell<bool> = const { Cell::new(false) };
    static HAS_DEVICE_ERRORS: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` of a node whose reads hang or, with `has_errors`, fail. Returns `None` if it needs a
/// read that the node would have to wait for, or to repeat.
pub(crate) fn during_outage<T>(has_errors: bool, work: impl FnOnce() -> T) -> Option<T> {
    HAS_READ.set(false);
    HAS_DEVICE_ERRORS.set(has_errors);
    let result = work();
    HAS_DEVICE_ERRORS.set(false);
    (!HAS_READ.get()).then_some(result)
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
    files: MemoryDirectory,
    last_number: u64,
    /// The files that were there when the latest snapshot was stored, and that it does not list.
    obsolete: Vec<u64>,
    /// The files of the committed snapshot.
    committed: StoreFiles,
}

impl ValueFiles {
    /// Notes that a snapshot with these files has been stored.
    pub(crate) fn on_stored(&mut self, listed: &StoreFiles) {
        let listed = BTreeSet::from_iter(listed.numbers());
        self.obsolete =
            self.files.keys().copied().filter(|number| !listed.contains(number)).collect();
    }

    /// Deletes the files that this snapshot has made obsolete. Returns whether there were any.
    pub(crate) fn retire(&mut self) -> bool {
        self.obsolete.iter().for_each(|number| _ = self.files.remove(number));
        !std::mem::take(&mut self.obsolete).is_empty()
    }

    /// Notes that the node has started from a snapshot with these files, or has committed one.
    pub(crate) fn on_committed(&mut self, listed: &StoreFiles) {
        self.committed = listed.clone();
    }

    /// Deletes some of the files that neither the store's `own` files hold, nor a driver that has
    /// `released` the undo history up to that revision. A real node may have done that at any time.
    /// Returns whether there were any.
    pub(crate) fn delete_unheld(
        &mut self,
        own: &StoreFiles,
        released: Revision,
        random: &mut Random,
    ) -> bool {
        let mut held = std::mem::take(&mut self.committed);
        let mut unheld = BTreeSet::from_iter(held.numbers());
        held.give_up_undo(released);
        held.give_up_backfill(released);
        held.numbers().chain(own.numbers()).for_each(|number| _ = unheld.remove(&number));
        unheld.retain(|_| random.chance(500_000));
        unheld.iter().for_each(|number| _ = self.files.remove(number));
        !unheld.is_empty()
    }

    /// The total length of the files that a real node would not have deleted: the store's `own`
    /// files, and those of the committed snapshot apart from the undo history up to `released`.
    pub(crate) fn held_bytes(&self, own: Option<&StoreFiles>, released: Revision) -> u64 {
        let mut committed = self.committed.clone();
        committed.give_up_undo(released);
        committed.give_up_backfill(released);
        let own = own.into_iter().flat_map(StoreFiles::numbers);
        let held = BTreeSet::from_iter(committed.numbers().chain(own));
        held.iter().filter_map(|number| self.files.get(number)).map(|file| file.length()).sum()
    }

    /// The total length of the files in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.files.values().map(|file| file.length()).sum()
    }

    /// Replaces the content of a file, or removes it.
    pub(crate) fn replace(&mut self, number: u64, content: Option<Bytes>) {
        self.files.remove(&number);
        self.files.extend(content.map(|content| (number, content)));
    }

    /// The content of a file, which is empty if that is missing.
    pub(crate) fn content(&self, number: u64) -> Bytes {
        self.files.get(&number).cloned().unwrap_or_default()
    }
}

impl Directory for ValueFiles {
    fn open(&self, FileId { number, .. }: FileId) -> SharedFile {
        Arc::new(File { number, bytes: self.content(number) })
    }

    fn create(
        &mut self,
        kind: FileKind,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        let mut new = MemoryDirectory::new();
        new.create(kind, write)?;
        self.last_number += 1;
        self.files.extend(new.into_values().map(|bytes| (self.last_number, bytes)));
        Ok((self.last_number, self.open(FileId { number: self.last_number, kind })))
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

    fn read_uncached(&self, offset: u64, buffer: &mut [u8]) -> Result<(), ReadFault> {
        if HAS_DEVICE_ERRORS.get() {
            return Err(ReadFault::Device);
        }
        self.read(offset, buffer).map_err(|Corrupt| ReadFault::Corrupt)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Corrupt> {
        HAS_READ.set(true);
        if BAD_BYTES.with_borrow(|bad_bytes| bad_bytes.contains(&(self.number, MISSING))) {
            return Err(Corrupt);
        }
        self.bytes.read(offset, buffer)?;
        let range = (self.number, offset)..(self.number, offset + buffer.len() as u64);
        BAD_BYTES.with_borrow(|bad_bytes| {
            bad_bytes.range(range).for_each(|(_, at)| buffer[(at - offset) as usize] ^= 1);
        });
        Ok(())
    }
}
