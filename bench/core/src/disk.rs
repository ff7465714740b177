//! A node's files in memory, with a count of the bytes that pass through them.

use raft_kv_log::wal::snapshot::Encoder;
use raft_kv_log::wal::{DiskWrite, Op, Owner, Replayed, SEGMENT_BYTES, Snapshot, Wal};
use raft_kv_protocol::id::ClusterId;
use raft_kv_replica::Config;
use raft_kv_replica::in_memory::Storage;
use raft_kv_replica::storage::StorageInput;
use raft_kv_store::blocks::{Corrupt, NoSpace, ReadAt, Sink};
use raft_kv_store::files::{Directory, FileId, FileKind, SharedFile};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

/// A checkpoint is encoded in chunks of this many bytes, as in a real node.
const CHUNK_BYTES: usize = 1 << 20;

/// What a node has done with its files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The bytes written to the log and to all other files, without rounding up to pages.
    pub written_bytes: u64,
    /// The bytes read from files.
    pub read_bytes: u64,
    /// The requests to a device whose system caches only what is prefetched: one for each new
    /// prefetch, and one for each read of other bytes.
    pub reads: u64,
    /// The bytes that went into the compressor.
    pub compressed_bytes: u64,
    /// The bytes that came out of the decompressor.
    pub decompressed_bytes: u64,
    /// How many checkpoints were written.
    pub checkpoints: u64,
    /// How many value files and journal files were deleted.
    pub deleted_files: u64,
}

/// The traffic of one disk, to which all its files add.
#[derive(Clone, Debug, Default)]
struct SharedTraffic(Arc<Mutex<Traffic>>);

impl SharedTraffic {
    fn get(&self) -> MutexGuard<'_, Traffic> {
        self.0.lock().expect("counting does not panic")
    }
}

/// A disk that never fails or fills up. The node never restarts, so the log and the checkpoints
/// are encoded and counted, but not kept.
#[derive(Debug)]
pub(crate) struct Disk {
    wal: Wal,
    /// By number. As in a real node, a file is deleted once no store refers to it.
    files: BTreeMap<u64, Weak<File>>,
    traffic: SharedTraffic,
}

impl Disk {
    pub(crate) fn new(config: &Config) -> Self {
        let cluster = ClusterId(1);
        let owner = Owner { cluster, node: config.id, incarnation: config.incarnation };
        Self {
            wal: Wal::resume(owner, 0, SEGMENT_BYTES, &Replayed::default()),
            files: BTreeMap::new(),
            traffic: SharedTraffic::default(),
        }
    }

    /// Returns the traffic since the previous call.
    pub(crate) fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut self.traffic.get())
    }

    fn append_to_log(&mut self, ops: Vec<Op>) {
        for op in ops {
            match op {
                Op::Write { bytes, .. } | Op::OpenSegment { header: bytes, .. } => {
                    self.traffic.get().written_bytes += bytes.len() as u64;
                }
                Op::Retire { .. } => {}
                Op::StoreSnapshot(_) | Op::Receive { .. } | Op::StoreReceived(_) => {
                    unreachable!("checkpoints bypass the log, and no follower falls behind")
                }
            }
        }
        self.wal.on_synced();
    }

    fn new_file(&self, content: Vec<u8>) -> Arc<File> {
        self.traffic.get().written_bytes += content.len() as u64;
        Arc::new(File { content, prefetched: Mutex::default(), traffic: self.traffic.clone() })
    }
}

impl Storage for Disk {
    fn write(&mut self, write: DiskWrite) {
        // A real node writes a checkpoint outside the log, and logs it when it is complete.
        let ops = self.wal.append(&DiskWrite { snapshot: None, ..write });
        self.append_to_log(ops);
    }

    fn checkpoint(&mut self, mut snapshot: Snapshot) -> StorageInput {
        snapshot.store.write_files(self, u64::MAX).expect("the disk has space");
        let files = snapshot.store.files();
        let meta = snapshot.meta.clone();

        let mut encoder = Encoder::local(snapshot, CHUNK_BYTES);
        let mut length = 0;
        loop {
            let chunk = encoder.chunk(length).expect("a checkpoint reads no value");
            let Some((bytes, is_last)) = chunk else { continue };
            length += bytes.len() as u64;
            if is_last {
                break;
            }
        }
        self.traffic.get().written_bytes += length;
        self.traffic.get().checkpoints += 1;

        let ops = self.wal.append_stored_snapshot(meta);
        self.append_to_log(ops);
        StorageInput::CheckpointCommitted { files, first_segment: 0 }
    }
}

impl Directory for Disk {
    fn open(&self, id: FileId) -> SharedFile {
        self.files[&id.number].upgrade().expect("a store still refers to the file")
    }

    fn create(
        &mut self,
        _: FileKind,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        let mut content = Vec::new();
        write(&mut |bytes| {
            content.extend_from_slice(bytes);
            Ok(())
        })?;
        let number = self.files.len() as u64 + 1;
        let file = self.new_file(content);
        self.files.insert(number, Arc::downgrade(&file));
        Ok((number, file))
    }

    fn on_compressed(&self, bytes: u64) {
        self.traffic.get().compressed_bytes += bytes;
    }
}

/// A value file or a journal file. Dropping it deletes it.
#[derive(Debug)]
struct File {
    content: Vec<u8>,
    /// The end of each prefetched range, by its start.
    prefetched: Mutex<BTreeMap<u64, u64>>,
    traffic: SharedTraffic,
}

impl File {
    fn prefetched(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.prefetched.lock().expect("counting does not panic")
    }
}

impl ReadAt for File {
    fn length(&self) -> u64 {
        self.content.len() as u64
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Corrupt> {
        self.traffic.get().read_bytes += buffer.len() as u64;
        let cached_until = self.prefetched().range(..=offset).next_back().map(|(_, end)| *end);
        self.traffic.get().reads += u64::from(cached_until < Some(offset + buffer.len() as u64));
        let start = offset as usize;
        buffer.copy_from_slice(self.content.get(start..start + buffer.len()).ok_or(Corrupt)?);
        Ok(())
    }

    fn prefetch(&self, bytes: Range<u64>) {
        let is_new = self.prefetched().insert(bytes.start, bytes.end).is_none();
        self.traffic.get().reads += u64::from(is_new);
    }

    fn on_decompressed(&self, bytes: u64) {
        self.traffic.get().decompressed_bytes += bytes;
    }
}

impl Drop for File {
    fn drop(&mut self) {
        self.traffic.get().deleted_files += 1;
    }
}
