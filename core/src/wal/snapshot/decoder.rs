//! The streaming snapshot decoder.

use crate::checksum::crc32;
use crate::config::{REQUEST_BYTES_CEILING, ValueLimits};
use crate::files::{Directory, MemoryDirectory};
use crate::raft::SnapshotMeta;
use crate::store::Store;
use crate::store::journal::{LoadError, Manifest};
use crate::store::state::Builder;
use crate::values::Values;
use crate::wal::Snapshot;
use crate::wal::snapshot::{
    FirstPart, HEADER_BYTES, LENGTH_BYTES, LOCAL_VERSION, MAGIC, SnapshotError, VERSION,
};

/// The maximum size of a part, which can hold two versions of a key. Without it, one flipped bit in
/// a length could make the decoder buffer the rest of the input.
const PART_BYTES_MAX: usize = 2 * REQUEST_BYTES_CEILING + (1 << 20);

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
    /// Whether the snapshot may be a local one or, after the header, whether it is.
    is_local: bool,
    limits: ValueLimits,
}

/// The state decoded so far.
#[derive(Clone, Debug)]
struct Decoded {
    meta: SnapshotMeta,
    store: Builder,
    /// The files of a local snapshot, once its second part is decoded.
    manifest: Option<Manifest>,
}

/// What the decoder expects next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Next {
    #[default]
    Header,
    Part,
    Checksum,
}

impl Decoder {
    /// A decoder for a snapshot in a node's own directory, which may be a local one. The store gets
    /// these `limits`. It must end with [`Decoder::finish_in`].
    pub fn for_node(limits: ValueLimits) -> Self {
        Self { is_local: true, limits, ..Self::default() }
    }

    /// The store so far, for [`Values::spill`](crate::values::Values::spill). `None` before the
    /// first part, and for a local snapshot, whose large values are in files already.
    pub fn store_mut(&mut self) -> Option<&mut Store> {
        self.decoded.as_mut().filter(|_| !self.is_local).map(|decoded| decoded.store.store_mut())
    }

    /// A decoder that verifies the metadata and the checksum, and leaves the store empty.
    pub fn verifying() -> Self {
        Self { skips_data: true, ..Self::default() }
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
            let Some(header) = self.rest.first_chunk() else { return Ok(()) };
            self.is_local &= header.strip_prefix(MAGIC) == Some(&[LOCAL_VERSION]);
            if !self.is_local {
                check_header(header)?;
            }
            self.next = Next::Part;
            consumed = HEADER_BYTES;
        }
        while self.next == Next::Part
            && let Some((length, rest)) = self.rest[consumed..].split_first_chunk()
        {
            let length = u32::from_le_bytes(*length) as usize;
            if length > PART_BYTES_MAX {
                return Err(SnapshotError::Corrupt);
            }
            let Some(part) = rest.get(..length) else { break };
            let is_skipped = self.skips_data && self.decoded.is_some();
            if length == 0 {
                self.next = Next::Checksum;
            } else if !is_skipped {
                let is_valid = match &mut self.decoded {
                    Some(decoded) => decoded.push(part, self.is_local),
                    None => {
                        self.decoded = Decoded::new(part, self.limits);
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
    /// reads no value. The result [names](crate::values::FileSet::unreadable) the value files that
    /// are missing or whose end is corrupt.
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
            (Next::Checksum, Some(Decoded { meta, store, manifest }))
                if self.rest == self.crc.to_le_bytes() && manifest.is_some() == self.is_local =>
            {
                let mut store = store.finish();
                let loaded = manifest.map(|files| store.load_files(&files, directory, proceed));
                match loaded.unwrap_or(Ok(())) {
                    Ok(()) => Ok(Snapshot { meta, store }),
                    Err(LoadError::Invalid) => Err(SnapshotError::Corrupt),
                    Err(LoadError::File(id)) => Err(SnapshotError::File(id)),
                    Err(LoadError::Interrupted) => Err(SnapshotError::Interrupted),
                }
            }
            (Next::Part | Next::Checksum, _) => Err(SnapshotError::Corrupt),
        }
    }
}

fn check_header(header: &[u8; HEADER_BYTES]) -> Result<(), SnapshotError> {
    match header.strip_prefix(MAGIC) {
        Some([VERSION]) => Ok(()),
        Some([version]) => Err(SnapshotError::Version(*version)),
        _ => Err(SnapshotError::NotASnapshot),
    }
}

impl Decoded {
    /// Decodes the first part. Returns `None` if it is malformed.
    fn new(part: &[u8], limits: ValueLimits) -> Option<Self> {
        let Ok((FirstPart { meta, header }, [])) = postcard::take_from_bytes(part) else {
            return None;
        };
        let store = Builder::new(header, Values::new(limits, meta.last.index))?;
        Some(Self { meta, store, manifest: None })
    }

    /// Adds a later part. Returns `false` if it is malformed or out of order.
    fn push(&mut self, part: &[u8], is_local: bool) -> bool {
        if is_local && self.manifest.is_none() {
            let Ok((manifest, [])) = postcard::take_from_bytes(part) else { return false };
            self.manifest = Some(manifest);
            true
        } else {
            self.store.push_encoded(part) && (!is_local || self.store.precedes_keys())
        }
    }
}
