//! Estimates what a store takes in its files, from how well the present files have compressed.
//!
//! These figures differ between nodes, so no command's result depends on them. A leader uses its
//! own to convert the room on the disks into the [disk limit](crate::store::capacity).

use crate::store::Store;
use crate::store::journal::tables::ROW_BYTES;
use raft_kv_protocol::error::Limit;

/// The journal has the keys in a base, and changes of up to the same size before it gets a new one.
const JOURNAL_BASES: u64 = 2;

/// How many bytes of files a number of bytes in memory has become.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Ratio {
    file_bytes: u64,
    memory_bytes: u64,
}

impl Ratio {
    /// What `bytes` in memory would become. Without any file, they count in full.
    fn of(self, bytes: u64) -> u64 {
        let product = u128::from(bytes) * u128::from(self.file_bytes);
        let scaled = product.checked_div(self.memory_bytes.into());
        scaled.map_or(bytes, |scaled| scaled.try_into().unwrap_or(u64::MAX))
    }
}

/// How well a store's files have compressed. The default assumes that nothing does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compression {
    /// Of the values that were current at the latest checkpoint.
    values: Ratio,
    /// Of the journal files that a restart reads.
    journal: Ratio,
}

impl Store {
    /// Measures the present files. Visits each, but reads none.
    pub fn compression(&self) -> Compression {
        let (file_bytes, memory_bytes) = self.values.files().current_bytes();
        let files = &self.journal.files;
        let changes = files.replayed().iter().map(|changes| &changes.file);
        let journal_bytes = files.base.iter().chain(changes).map(|file| file.entry.length).sum();
        Compression {
            values: Ratio { file_bytes, memory_bytes },
            journal: Ratio {
                file_bytes: files.progress.replayed_bytes.min(journal_bytes),
                memory_bytes: files.progress.replayed_bytes,
            },
        }
    }

    /// About how many bytes of files the current keys, their values and the leases need. Values
    /// count in full until a checkpoint has shown how well they compress.
    pub fn stored_bytes(&self, compression: Compression) -> u64 {
        let value_bytes = self.mvcc.live_large_length();
        let flushed_bytes = value_bytes.min(compression.values.memory_bytes);
        compression.values.of(flushed_bytes)
            + (value_bytes - flushed_bytes)
            + JOURNAL_BASES * compression.journal.of(self.current_key_bytes())
    }

    /// About how many bytes of files a copy of the store needs, with its history.
    pub fn copy_bytes(&self, compression: Compression) -> u64 {
        let history = |limit| self.footprint().history_from(limit, self.compact_revision());
        let value_bytes =
            self.mvcc.live_large_length() + history(Limit::Disk) - history(Limit::Memory);
        let key_bytes = JOURNAL_BASES * self.current_key_bytes() + history(Limit::Memory);
        compression.values.of(value_bytes) + compression.journal.of(key_bytes)
    }

    /// About the length of a new base, with the changes that follow it.
    pub fn base_file_bytes(&self, compression: Compression) -> u64 {
        compression.journal.of(self.base_bytes())
    }

    /// The total length of the value files and the journal files. Visits each.
    pub fn file_bytes(&self) -> u64 {
        let files = &self.journal.files;
        let changes = files.changes.iter().map(|changes| &changes.file);
        let journal = files.base.iter().chain(changes).map(|file| file.entry.length);
        self.values.files().file_bytes() + journal.sum::<u64>() + self.journal.backfill.file_bytes()
    }

    /// The memory of everything that a restart has to read, in bytes. A base takes less than that.
    pub fn base_bytes(&self) -> u64 {
        self.current_key_bytes()
            + self.footprint().history_from(Limit::Memory, self.compact_revision())
    }

    /// The memory of the current keys without their large values, and of the tables.
    fn current_key_bytes(&self) -> u64 {
        let rows = self.leases.by_id().len() + self.sessions.len() + self.claims.by_key().len();
        self.mvcc.live_bytes() as u64 - self.mvcc.live_large_bytes() + rows as u64 * ROW_BYTES
    }

    /// About how many bytes the next checkpoint cannot avoid writing.
    #[doc(hidden)]
    pub fn checkpoint_bytes(&self) -> u64 {
        self.compression().journal.of(self.checkpoint_key_bytes()) + self.values.dirty_bytes()
    }

    /// The memory of what it has to add to the journal.
    pub fn checkpoint_key_bytes(&self) -> u64 {
        if self.needs_base() { self.base_bytes() } else { self.unjournaled_bytes() }
    }

    /// The memory of the history that no checkpoint has, without its large values.
    pub(super) fn unjournaled_bytes(&self) -> u64 {
        let after = self.journal.files.progress.revision.max(self.mvcc.floor());
        self.footprint().history_from(Limit::Memory, after)
    }
}
