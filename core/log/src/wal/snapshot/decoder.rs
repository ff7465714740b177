//! The streaming snapshot decoder.

use crate::wal::Snapshot;
use crate::wal::snapshot::{
    FirstPart, HEADER_BYTES, LENGTH_BYTES, LOCAL_VERSION, MAGIC, PART_BYTES_MAX, RECEIVED_VERSION,
    SnapshotError, VERSION,
};
use raft_kv_consensus::SnapshotMeta;
use raft_kv_protocol::config::ValueLimits;
use raft_kv_store::Store;
use raft_kv_store::checksum::crc32;
use raft_kv_store::files::{Directory, MemoryDirectory};
use raft_kv_store::journal::{LoadError, Manifest};
use raft_kv_store::state::Builder;
use raft_kv_store::values::{self, Values};

/// Builds a store incrementally from snapshot chunks. Apart from the store, it buffers only the
/// current incomplete part.
#[derive(Clone, Debug, Default)]
pub struct Decoder {
    /// Input that has not been decoded yet.
    rest: Vec<u8>,
    next: Next,
    /// The checksum of all decoded input.
    crc: u32,
    decoded: Option<Decoded>,
    /// Whether only the first part is decoded.
    skips_data: bool,
    /// Whether the snapshot may be of the kinds that list a node's own files.
    is_for_node: bool,
    /// What the header says.
    kind: Kind,
    limits: ValueLimits,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Whole,
    Local,
    Received,
}

/// The state decoded so far.
#[derive(Clone, Debug)]
struct Decoded {
    meta: SnapshotMeta,
    store: Builder,
    /// The files of a local snapshot, once its second part is decoded.
    manifest: Option<Manifest>,
    /// Those of a received one, once its end is decoded.
    value_files: Option<values::Manifest>,
}

/// What the decoder expects next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Next {
    #[default]
    Header,
    Part,
    /// The list of files that follows the parts of a received snapshot.
    ValueFiles,
    Checksum,
}

impl Decoder {
    /// A decoder for a snapshot in a node's own directory, which may be of any kind. The store gets
    /// these `limits`. It must end with [`Decoder::finish_in`].
    pub fn for_node(limits: ValueLimits) -> Self {
        Self { is_for_node: true, limits, ..Self::default() }
    }

    /// The store so far, for [`Values::spill`](raft_kv_store::values::Values::spill). `None` before
    /// the first part, and unless the snapshot is a whole one. The others have their values in
    /// files.
    pub fn store_mut(&mut self) -> Option<&mut Store> {
        let decoded = self.decoded.as_mut().filter(|_| self.kind == Kind::Whole)?;
        Some(decoded.store.store_mut())
    }

    /// A decoder that verifies the metadata and the checksum, and leaves the store empty.
    pub fn verifying() -> Self {
        Self { skips_data: true, ..Self::default() }
    }

    /// Where the snapshot lies in the log, once the first part is decoded. No checksum has
    /// confirmed it.
    pub fn meta(&self) -> Option<&SnapshotMeta> {
        self.decoded.as_ref().map(|decoded| &decoded.meta)
    }

    /// The store's cluster version, once the first part is decoded. No checksum has confirmed it.
    pub fn cluster_version(&self) -> Option<u32> {
        self.decoded.as_ref().map(|decoded| decoded.store.settings().cluster_version)
    }

    /// Decodes the next chunk. Chunks may be split at any byte.
    ///
    /// # Errors
    ///
    /// If the header or a part is invalid, or bytes follow the checksum. The decoder must then be
    /// discarded.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.rest.extend_from_slice(bytes);
        let mut consumed = 0;
        if self.next == Next::Header {
            let Some(header) = self.rest.first_chunk::<HEADER_BYTES>() else { return Ok(()) };
            self.kind = match header.strip_prefix(MAGIC) {
                Some([VERSION]) => Kind::Whole,
                Some([LOCAL_VERSION]) if self.is_for_node => Kind::Local,
                Some([RECEIVED_VERSION]) if self.is_for_node => Kind::Received,
                Some([version]) => return Err(SnapshotError::Version(*version)),
                _ => return Err(SnapshotError::NotASnapshot),
            };
            self.next = Next::Part;
            consumed = HEADER_BYTES;
        }
        while matches!(self.next, Next::Part | Next::ValueFiles)
            && let Some((length, rest)) = self.rest[consumed..].split_first_chunk()
        {
            let length = u32::from_le_bytes(*length) as usize;
            if length > PART_BYTES_MAX {
                return Err(SnapshotError::Corrupt);
            }
            let Some(part) = rest.get(..length) else { break };
            let is_skipped = self.skips_data && self.decoded.is_some();
            if self.next == Next::ValueFiles {
                let (Ok((files, [])), Some(decoded)) =
                    (postcard::take_from_bytes(part), &mut self.decoded)
                else {
                    return Err(SnapshotError::Corrupt);
                };
                decoded.value_files = Some(files);
                self.next = Next::Checksum;
            } else if length == 0 {
                let has_files = self.kind == Kind::Received;
                self.next = if has_files { Next::ValueFiles } else { Next::Checksum };
            } else if !is_skipped {
                let is_valid = match &mut self.decoded {
                    Some(decoded) => decoded.push(part, self.kind == Kind::Local),
                    None => {
                        self.decoded = Decoded::new(part, self.limits, self.kind);
                        self.decoded.is_some()
                    }
                };
                is_valid.then_some(()).ok_or(SnapshotError::Corrupt)?;
            }
            consumed += LENGTH_BYTES + length;
        }
        self.crc = crc32(self.crc, &self.rest[..consumed]);
        self.rest.drain(..consumed);
        // Input after the checksum would otherwise be buffered without limit.
        let has_excess = self.next == Next::Checksum && self.rest.len() > size_of_val(&self.crc);
        if has_excess { Err(SnapshotError::Corrupt) } else { Ok(()) }
    }

    /// Verifies the checksum and returns the snapshot.
    ///
    /// # Errors
    ///
    /// If the input is incomplete, has trailing bytes, or fails the checksum.
    pub fn finish(self) -> Result<Snapshot, SnapshotError> {
        self.finish_in(&MemoryDirectory::new(), &|| true)
    }

    /// Like [`Decoder::finish`], and loads a local snapshot's journal from `directory`. Blocks, but
    /// reads no value. The result [names](raft_kv_store::values::FileSet::unreadable) the value
    /// files that are missing or whose end is corrupt.
    ///
    /// # Errors
    ///
    /// Those of [`Decoder::finish`], a journal file cannot be read, or `proceed` has returned
    /// `false`. That is called after every few kilobytes.
    pub fn finish_in(
        self,
        directory: &dyn Directory,
        proceed: &dyn Fn() -> bool,
    ) -> Result<Snapshot, SnapshotError> {
        match (self.next, self.decoded) {
            (Next::Header, _) => Err(SnapshotError::NotASnapshot),
            (Next::Checksum, Some(Decoded { meta, mut store, manifest, value_files }))
                if self.rest == self.crc.to_le_bytes()
                    && manifest.is_some() == (self.kind == Kind::Local) =>
            {
                if value_files.is_some_and(|files| !store.open_value_files(&files, directory)) {
                    return Err(SnapshotError::Corrupt);
                }
                let mut store = store.finish();
                let loaded = manifest.map(|files| store.load_files(&files, directory, proceed));
                match loaded.unwrap_or(Ok(())) {
                    Ok(()) => Ok(Snapshot { meta, store }),
                    Err(LoadError::Invalid) => Err(SnapshotError::Corrupt),
                    Err(LoadError::File(id)) => Err(SnapshotError::File(id)),
                    Err(LoadError::Interrupted) => Err(SnapshotError::Interrupted),
                }
            }
            (Next::Part | Next::ValueFiles | Next::Checksum, _) => Err(SnapshotError::Corrupt),
        }
    }
}

impl Decoded {
    /// Decodes the first part. Returns `None` if it is malformed.
    fn new(part: &[u8], limits: ValueLimits, kind: Kind) -> Option<Self> {
        let Ok((FirstPart { meta, header }, [])) = postcard::take_from_bytes(part) else {
            return None;
        };
        let mut store = Builder::new(header, Values::new(limits, meta.last.index))?;
        if kind == Kind::Received {
            store.expect_handles();
        }
        Some(Self { meta, store, manifest: None, value_files: None })
    }

    /// Adds a later part. Returns `false` if it is malformed or out of order.
    fn push(&mut self, part: &[u8], is_local: bool) -> bool {
        if is_local && self.manifest.is_none() {
            self.manifest = Manifest::decode(part);
            self.manifest.is_some()
        } else {
            self.store.push_encoded(part) && (!is_local || self.store.precedes_keys())
        }
    }
}
