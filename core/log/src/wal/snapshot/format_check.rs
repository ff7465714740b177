//! Tells a snapshot of another version from a corrupt one.

use crate::wal::Unsupported;
use crate::wal::snapshot::{HEADER_BYTES, MAGIC, RECEIVED_VERSION, VERSION};
use raft_kv_store::checksum::crc32;

/// The CRC-32 of any bytes that end with their own CRC-32.
const CRC_RESIDUE: u32 = 0x2144_df1c;

/// Verifies the checksum of a snapshot that cannot be decoded. This needs no knowledge of the
/// content: every version starts with the same header and ends with the checksum.
#[derive(Clone, Debug, Default)]
pub struct FormatCheck {
    header: Vec<u8>,
    crc: u32,
}

impl FormatCheck {
    /// Adds the next chunk. Chunks may be split at any byte.
    pub fn push(&mut self, bytes: &[u8]) {
        self.header.extend(bytes.iter().take(HEADER_BYTES - self.header.len()));
        self.crc = crc32(self.crc, bytes);
    }

    /// Returns the snapshot's format if it is intact, and `None` if it is corrupt.
    pub fn finish(self) -> Option<Unsupported> {
        let found = *self.header.strip_prefix(MAGIC)?.first()?;
        let supported = found.clamp(VERSION, RECEIVED_VERSION).into();
        let unsupported = Unsupported { found: found.into(), supported };
        (self.crc == CRC_RESIDUE).then_some(unsupported)
    }
}
