//! A store with its files in memory, which a test checkpoints and restarts by hand.

use raft_kv_consensus::SnapshotMeta;
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::{Decoder, Encoder, SnapshotError};
use raft_kv_protocol::api::{Command, Condition, Delete, KeyRange, Op, Range, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::{SMALL_BYTES_MAX, ValueLimits};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Index, Revision};
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use raft_kv_store::blocks::{NoSpace, ReadAt as _, Sink};
use raft_kv_store::files::{Directory, FileId, FileKind, MemoryDirectory, SharedFile};
use raft_kv_store::{Store, WorkBudget};
use std::ops::Range as Numbers;

/// Ten [values](value) fill a file, and two a block.
pub(super) const LIMITS: ValueLimits = ValueLimits {
    inline_bytes_max: SMALL_BYTES_MAX,
    cache_bytes: 0,
    dirty_bytes_max: 1 << 20,
    block_bytes: 500,
    file_bytes: 2_000,
    collected_bytes_per_key: 0,
};

/// Files that are never deleted. Each kind has [numbers](numbers_of) of its own.
#[derive(Clone, Default)]
pub(super) struct Files(pub(super) MemoryDirectory);

fn numbers_of(kind: FileKind) -> Numbers<u64> {
    match kind {
        FileKind::Values => 1..10_000,
        FileKind::Journal => 10_001..20_000,
    }
}

impl Directory for Files {
    fn open(&self, id: FileId) -> SharedFile {
        self.0.open(id)
    }

    fn create(
        &mut self,
        kind: FileKind,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        let mut new = MemoryDirectory::new();
        new.create(kind, write)?;
        let last = self.0.range(numbers_of(kind)).next_back();
        let number = last.map_or(numbers_of(kind).start, |(last, _)| last + 1);
        self.0.extend(new.into_values().map(|bytes| (number, bytes)));
        Ok((number, self.open(FileId { number, kind })))
    }
}

/// A store with its files. Entry `n` is made at microsecond `n`, unless a test advances the time.
#[derive(Clone)]
pub(super) struct Fixture {
    pub(super) store: Store,
    pub(super) files: Files,
    pub(super) index: Index,
    pub(super) time: UnixTime,
}

pub(super) fn key(number: usize) -> Bytes {
    format!("{number:03}").into()
}

pub(super) fn value(number: usize) -> Bytes {
    format!("<{number:03}>").repeat(40).into()
}

pub(super) fn get(store: &Store, number: usize) -> Result<Option<Bytes>, Error> {
    let range = Range::new(KeyRange::Key(key(number)));
    let mut result = WorkBudget::unlimited(|budget| store.read_range(&range, budget))?;
    Ok(result.items.pop().and_then(|item| item.value))
}

impl Fixture {
    /// Has the keys up to `count`, each with the value of its number, in files only.
    pub(super) fn cold(count: usize) -> Self {
        let store = Store::default();
        let mut fixture =
            Self { store, files: Files::default(), index: Index(0), time: UnixTime(0) };
        fixture.store.values_mut().set_limits(LIMITS);
        (0..count).for_each(|number| fixture.set(number, number));
        fixture.flush();
        fixture
    }

    pub(super) fn write(&mut self, write: Write) {
        self.apply(Command::new(None, write));
    }

    pub(super) fn apply(&mut self, command: Command) {
        self.index = self.index.next();
        self.time.0 += 1;
        let command = Command { time: self.time, ..command };
        self.store.apply(self.index, ClusterTime(self.time.0), &command).1.unwrap();
    }

    /// Sets the key of one number to the value `of` another.
    pub(super) fn set(&mut self, number: usize, of: usize) {
        self.write(Write::set(key(number), value(of), Condition::Any));
    }

    pub(super) fn delete(&mut self, number: usize) {
        let delete = Delete { keys: KeyRange::Key(key(number)), previous: false };
        self.write(Write::Txn(Op::Delete(delete).into()));
    }

    /// Compacts and frees all history, even if that leaves a gap in the journal.
    pub(super) fn compact(&mut self) {
        self.write(Write::Compact { revision: self.store.revision() });
        self.collect();
    }

    pub(super) fn collect(&mut self) {
        self.store.collect_garbage(Revision(u64::MAX), usize::MAX);
    }

    /// Writes the files of a checkpoint, and empties the cache.
    pub(super) fn flush(&mut self) {
        self.store.write_files(&mut self.files, u64::MAX).unwrap();
        assert!(self.store.audit_value_files().is_ok(), "a count differs from a full walk");
        self.store.values_mut().shrink_cache(0, usize::MAX);
    }

    /// The numbers of the store's value files.
    pub(super) fn numbers(&self) -> Vec<u64> {
        self.store.values().files().iter().map(|(number, _)| number).collect()
    }

    /// The total length of all files of this `kind` that were ever written.
    pub(super) fn written_bytes(&self, kind: FileKind) -> u64 {
        self.files.0.range(numbers_of(kind)).map(|(_, file)| file.length()).sum()
    }

    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last: EntryId::new(1, self.index.0), ..SnapshotMeta::default() }
    }

    pub(super) fn local_snapshot(&self) -> Vec<u8> {
        let snapshot = Snapshot { meta: self.meta(), store: self.store.clone() };
        Encoder::local(snapshot, usize::MAX).chunk(0).unwrap().unwrap().0
    }

    /// Loads a store from a local `snapshot` and from the files as they are now.
    pub(super) fn load(&self, snapshot: &[u8]) -> Result<Store, SnapshotError> {
        let mut decoder = Decoder::for_node(LIMITS);
        decoder.push(snapshot)?;
        decoder.finish_in(&self.files, &|| true).map(|snapshot| snapshot.store)
    }

    /// Replaces the store with what its checkpoint has, which must be the same.
    pub(super) fn restart(&mut self) {
        let loaded = self.load(&self.local_snapshot()).unwrap();
        assert!(loaded == self.store, "the checkpoint has another state");
        assert!(loaded.audit_value_files().is_ok(), "a count differs from a full walk");
        assert_eq!(loaded.footprint().retained_bytes(), self.store.footprint().retained_bytes());
        self.store = loaded;
    }

    pub(super) fn flip(&mut self, file: u64, offset: usize) {
        let mut bytes = self.files.0[&file].to_vec();
        bytes[offset] ^= 1;
        self.files.0.insert(file, bytes.into());
    }
}
