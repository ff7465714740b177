//! Where the undo files are, and the settings with which they are kept.

use crate::blocks::ReadAt;
use crate::bytes::Bytes;
use crate::id::{Incarnation, Index, Revision};
use std::collections::BTreeMap;
use std::time::Duration;

/// The undo files of a node, each named by its last revision.
pub trait UndoDirectory {
    /// Opens the file that ends with revision `last`. Returns `None` if that is impossible.
    fn open(&self, last: Revision) -> Option<Box<dyn ReadAt>>;

    /// Reports that this many `bytes` have been passed to the compressor for a new file.
    fn on_compressed(&self, _bytes: u64) {}
}

/// A directory in memory, for a simulated node or one without undo files.
pub type MemoryDirectory = BTreeMap<Revision, Bytes>;

impl UndoDirectory for MemoryDirectory {
    fn open(&self, last: Revision) -> Option<Box<dyn ReadAt>> {
        Some(Box::new(self.get(&last)?.clone()))
    }
}

/// How a node keeps its undo history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndoSettings {
    /// For how long after it was made a change is kept. A file goes as a whole, so a change can
    /// stay for a sixteenth longer.
    pub retention: Duration,
    /// What the entries up to this one have compacted is not kept. It is the end of the log when
    /// the undo history was turned on, so that replaying the log revives nothing that an operator
    /// has removed.
    pub since: Index,
    /// The node's incarnation. It seeds the checksums of the files.
    pub incarnation: Incarnation,
    /// The size of a block before compression, in bytes.
    pub block_bytes: usize,
    /// A file takes the changes that count for about this many bytes of history in memory.
    pub batch_bytes: u64,
    /// Small files are merged up to this many bytes, or more if there are very many.
    pub merged_bytes: u64,
    /// A page ends once this many blocks were read for it, even if it is still empty.
    pub scanned_blocks_max: usize,
}

impl UndoSettings {
    /// The settings of a real node.
    pub fn new(retention: Duration, since: Index, incarnation: Incarnation) -> Self {
        Self {
            retention,
            since,
            incarnation,
            block_bytes: 128 << 10,
            batch_bytes: 32 << 20,
            merged_bytes: 1 << 20,
            scanned_blocks_max: 256,
        }
    }

    pub(super) fn salt(&self) -> u32 {
        self.incarnation.0 as u32
    }
}
