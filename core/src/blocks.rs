//! Immutable files that consist of compressed, checksummed blocks.
//!
//! A block is only LZ4 data. Its length and its checksum are in the `Block` that refers to it,
//! which is stored in a later block or in the file's *trailer*. A stale or misdirected sector
//! therefore fails a checksum too, as in ZFS, and blocks can be copied into another file unchanged.
//! The trailer's checksum has a salt, so a file of another data directory is not accepted.
//!
//! All compression happens here. The driver cannot see it in the bytes of its files, so it is told
//! how much there was, and `cargo xtask costs` counts that.

use crate::binary;
use crate::bytes::Bytes;
use crate::checksum::crc32;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The length of a trailer: the magic number, a summary padded with zeros, and a checksum.
const TRAILER_BYTES: usize = 128;

/// LZ4 cannot compress by more than this factor.
const RATIO_MAX: u64 = 256;

/// How many bytes are copied from one file to another at a time.
const COPY_BYTES: u64 = 256 << 10;

/// A file that no longer changes. Reading may block, so it never happens on a node's main loop.
pub trait ReadAt {
    /// The length of the file in bytes.
    fn length(&self) -> u64;

    /// Reads exactly `bytes` from `offset` on.
    ///
    /// # Errors
    ///
    /// The file is too short or unreadable.
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, Corrupt>;

    /// Makes the next read of these bytes come from the device, if the system has a copy of them.
    fn uncache(&self, _range: Range<u64>) {}

    /// Reports that a block of this file has been decompressed to `bytes`.
    fn on_decompressed(&self, _bytes: u64) {}
}

impl ReadAt for Bytes {
    fn length(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, Corrupt> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.get(offset..));
        rest.and_then(|rest| rest.get(..bytes)).map(<[u8]>::to_vec).ok_or(Corrupt)
    }
}

/// A file does not have the content that was written to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corrupt;

/// A file cannot grow any further.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoSpace;

/// Appends bytes to a new file.
pub type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), NoSpace>;

/// The place and the checksum of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Block {
    pub(crate) offset: u64,
    bytes: u32,
    raw_bytes: u32,
    /// The CRC-32 of the compressed bytes.
    checksum: u32,
}

impl Block {
    /// The same block in a copy that starts `bytes` later.
    pub(crate) fn shifted(self, bytes: u64) -> Self {
        Self { offset: self.offset.saturating_add(bytes), ..self }
    }

    /// Reads, verifies and decompresses the block.
    pub(crate) fn read(self, file: &dyn ReadAt) -> Result<Vec<u8>, Corrupt> {
        let stored = self.verify(file)?;
        file.on_decompressed(self.raw_bytes.into());
        lz4_flex::block::decompress(&stored, self.raw_bytes as usize).map_err(|_| Corrupt)
    }

    /// Reads and verifies the compressed bytes.
    pub(crate) fn verify(self, file: &dyn ReadAt) -> Result<Vec<u8>, Corrupt> {
        let (bytes, raw_bytes) = (u64::from(self.bytes), u64::from(self.raw_bytes));
        if self.offset.saturating_add(bytes) > file.length() || raw_bytes > bytes * RATIO_MAX {
            return Err(Corrupt);
        }
        let stored = file.read(self.offset, self.bytes as usize)?;
        if crc32(0, &stored) == self.checksum { Ok(stored) } else { Err(Corrupt) }
    }

    /// Reads a block that holds one encoded value.
    pub(crate) fn decode<T: DeserializeOwned>(self, file: &dyn ReadAt) -> Result<T, Corrupt> {
        postcard::from_bytes(&self.read(file)?).map_err(|_| Corrupt)
    }
}

/// Writes the blocks of a file, and then its trailer.
pub(crate) struct BlockWriter<'a> {
    sink: Sink<'a>,
    length: u64,
    length_max: u64,
    compressed_bytes: u64,
}

impl<'a> BlockWriter<'a> {
    /// Starts a file that may have up to `length_max` bytes.
    pub(crate) fn new(sink: Sink<'a>, length_max: u64) -> Self {
        Self { sink, length: 0, length_max, compressed_bytes: 0 }
    }

    /// The bytes so far.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// How many bytes have been passed to the compressor. The owner reports that to its directory.
    pub(crate) fn compressed_bytes(&self) -> u64 {
        self.compressed_bytes
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), NoSpace> {
        self.length += bytes.len() as u64;
        if self.length > self.length_max { Err(NoSpace) } else { (self.sink)(bytes) }
    }

    /// Compresses `raw` into the next block.
    pub(crate) fn write(&mut self, raw: &[u8]) -> Result<Block, NoSpace> {
        let (offset, stored) = (self.length, lz4_flex::block::compress(raw));
        self.compressed_bytes += raw.len() as u64;
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).map_err(|_| NoSpace);
        let (bytes, raw_bytes) = (length(&stored)?, length(raw)?);
        self.append(&stored)?;
        Ok(Block { offset, bytes, raw_bytes, checksum: crc32(0, &stored) })
    }

    /// Copies the first `length` bytes of `file` without verifying them. If they cannot be read,
    /// the part that was copied stays in the new file unused.
    pub(crate) fn copy(
        &mut self,
        file: &dyn ReadAt,
        length: u64,
    ) -> Result<Result<(), Corrupt>, NoSpace> {
        for offset in (0..length).step_by(COPY_BYTES as usize) {
            match file.read(offset, COPY_BYTES.min(length - offset) as usize) {
                Ok(bytes) => self.append(&bytes)?,
                Err(corrupt) => return Ok(Err(corrupt)),
            }
        }
        Ok(Ok(()))
    }

    /// Ends the file with a trailer that holds `summary`, and returns the file's length.
    pub(crate) fn finish(
        mut self,
        magic: &[u8; 8],
        salt: u32,
        summary: &impl Serialize,
    ) -> Result<u64, NoSpace> {
        let mut trailer = binary::encode(magic, summary);
        assert!(trailer.len() <= TRAILER_BYTES - 4, "a summary fits into a trailer");
        trailer.resize(TRAILER_BYTES - 4, 0);
        trailer.extend(crc32(salt, &trailer).to_le_bytes());
        self.append(&trailer).map(|()| self.length)
    }
}

/// Reads the summary that [`BlockWriter::finish`] has written with this `magic` and `salt`.
pub(crate) fn read_summary<T: DeserializeOwned>(
    file: &dyn ReadAt,
    magic: &[u8; 8],
    salt: u32,
) -> Result<T, Corrupt> {
    let offset = file.length().checked_sub(TRAILER_BYTES as u64).ok_or(Corrupt)?;
    let trailer = file.read(offset, TRAILER_BYTES)?;
    let (content, checksum) = trailer.split_last_chunk().ok_or(Corrupt)?;
    let is_intact = crc32(salt, content) == u32::from_le_bytes(*checksum);
    let summary = content.strip_prefix(magic).filter(|_| is_intact).ok_or(Corrupt)?;
    postcard::from_bytes(summary).map_err(|_| Corrupt)
}
