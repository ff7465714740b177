//! What a replica needs from the disk for followers and archivers that lag behind.
//!
//! They get old entries from the log's segments, and snapshots from temporary files. So they cost
//! disk space, which is bounded, and neither memory nor a delay of writes. The driver does all of
//! this off the main loop, and any of it may fail.

use crate::state::State;
use raft_kv_consensus::{ChunkRequest, EntriesRequest, Entry};
use raft_kv_log::wal::{LogRange, Snapshot};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{EntryId, Index, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// A task for the driver. Those that concern one snapshot must be handled in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Fetch {
    /// Reads entries from the log on disk. [`Fetched::Entries`] must follow in any case.
    Entries(LogRead),
    /// Encodes this snapshot into a temporary file. The driver reports its progress, and that it
    /// has [dropped](crate::storage::StorageInput::CloneReleased) the snapshot.
    Spool(Box<Snapshot>),
    /// Reads up to [`snapshot_chunk_bytes`](raft_kv_protocol::config::Limits::snapshot_chunk_bytes)
    /// of such a file, for [`Fetched::Chunk`]. A request that gets no answer is repeated.
    Chunk(ChunkRequest),
    /// Deletes the file of the snapshot that ends at this entry.
    Discard(EntryId),
}

/// The driver's report on the disk, for [`Input::Fetched`](crate::Input::Fetched).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fetched {
    /// The entries of a [`Fetch::Entries`], up to the first that cannot be read.
    Entries(LogRead, Vec<Entry>),
    /// The answer to a [`Fetch::Chunk`].
    Chunk {
        /// The request.
        request: ChunkRequest,
        /// The bytes from its offset on. Empty only at or beyond the end.
        data: Bytes,
        /// Whether these are the last bytes.
        done: bool,
    },
    /// The file of the snapshot that ends at this entry is corrupt, or had to be deleted.
    SpoolLost(EntryId),
    /// The log on disk now [starts](raft_kv_log::wal::LogIndex::start) after this entry. Without
    /// any report, only the entries in memory are served.
    LogStart(Index),
}

/// A read of the log on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRead {
    /// The entries to read.
    pub range: LogRange,
    /// Raft's request, or `None` if the entries are for an archiver.
    pub follower: Option<EntriesRequest>,
}

impl From<EntriesRequest> for Fetch {
    fn from(request: EntriesRequest) -> Self {
        let EntriesRequest { first, last, bytes_max, .. } = request;
        Self::Entries(LogRead {
            range: LogRange { first, last, bytes_max },
            follower: Some(request),
        })
    }
}

/// The snapshots that the driver has in files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spools {
    files: BTreeSet<EntryId>,
    /// Each follower's request for a snapshot that has no file.
    unserved: BTreeMap<NodeId, ChunkRequest>,
}

impl Spools {
    pub(crate) fn has_work(&self) -> bool {
        !self.unserved.is_empty()
    }

    /// Passes a request on if its snapshot has a file, and otherwise notes it.
    pub(crate) fn request(&mut self, request: ChunkRequest) -> Option<Fetch> {
        if self.files.contains(&request.last) {
            return Some(Fetch::Chunk(request));
        }
        self.unserved.insert(request.to, request);
        None
    }

    /// Takes the requests that are worth a new file. An absent follower asks again when it returns.
    pub(crate) fn take_unserved(&mut self, state: &State) -> Vec<ChunkRequest> {
        let raft = state.raft.inspect();
        let is_wanted = |request: &ChunkRequest| {
            raft.is_up(request.to) && raft.sent_snapshots().any(|last| last == request.last)
        };
        std::mem::take(&mut self.unserved).into_values().filter(is_wanted).collect()
    }

    /// Asks for a file of `snapshot`, unless there is one.
    pub(crate) fn add(&mut self, snapshot: &Snapshot) -> Option<Fetch> {
        self.files.insert(snapshot.meta.last).then(|| Fetch::Spool(Box::new(snapshot.clone())))
    }

    pub(crate) fn remove(&mut self, last: EntryId) -> Option<Fetch> {
        self.files.remove(&last).then_some(Fetch::Discard(last))
    }

    /// Discards the files that no follower is receiving.
    pub(crate) fn release(&mut self, state: &State) -> impl Iterator<Item = Fetch> {
        let is_unused =
            |file: &EntryId| !state.raft.inspect().sent_snapshots().any(|sent| sent == *file);
        self.files.extract_if(.., is_unused).map(Fetch::Discard)
    }
}
