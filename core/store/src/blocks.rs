//! The checksummed blocks of which value files and journal files consist.
//!
//! A block is only data: compressed with LZ4 if that is worth it, and otherwise raw. Its length and
//! its checksum are in the `Block` that refers to it, which is stored in a later block or in the
//! checkpoint's manifest. A stale or misdirected sector therefore fails a checksum too, as in ZFS,
//! and so does a file of another data directory.
//!
//! All compression happens here. The driver cannot see it in the bytes of its files, so it is told
//! how much there was, and `cargo xtask costs` counts that.

use crate::checksum::crc32;
use raft_kv_protocol::bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// LZ4 cannot compress by more than this factor.
const RATIO_MAX: u64 = 256;

/// Compression is worth it if it saves more than this fraction of a block.
const SAVING_DIVISOR: usize = 8;

/// A file that no longer changes. Reading may block, so it never happens on a node's main loop.
pub trait ReadAt {
    /// The length of the file in bytes.
    fn length(&self) -> u64;

    /// Fills `buffer` with the bytes from `offset` on.
    ///
    /// An error of the device does not show that anything is lost, so it must not be returned. A
    /// driver tries again for a while, and reports the
    /// read as being in progress. If it gives up, it stops the node, and this does not return.
    ///
    /// # Errors
    ///
    /// The file is missing or too short.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Corrupt>;

    /// Like [`ReadAt::read`], but from the device, even if the system has a copy of the bytes. It
    /// tries only once, because no request depends on it.
    ///
    /// # Errors
    ///
    /// The file is missing or too short, or the device has reported an error.
    fn read_uncached(&self, offset: u64, buffer: &mut [u8]) -> Result<(), ReadFault> {
        self.read(offset, buffer).map_err(|Corrupt| ReadFault::Corrupt)
    }

    /// Like [`ReadAt::read`], but tries only once, and returns whether it has succeeded. This is
    /// for reading ahead: a bad sector among bytes that nobody needs must not stop the node.
    fn try_read(&self, offset: u64, buffer: &mut [u8]) -> bool {
        self.read(offset, buffer).is_ok()
    }

    /// Advises the system that many of these bytes will be read soon. It may then bring them into
    /// its own cache with one request to the device.
    fn prefetch(&self, _bytes: Range<u64>) {}

    /// Reports that a block of this file has been decompressed to `bytes`.
    fn on_decompressed(&self, _bytes: u64) {}
}

impl ReadAt for Bytes {
    fn length(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Corrupt> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.get(offset..));
        buffer.copy_from_slice(rest.and_then(|rest| rest.get(..buffer.len())).ok_or(Corrupt)?);
        Ok(())
    }
}

/// A file does not have the content that was written to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corrupt;

/// Why a [read from the device](ReadAt::read_uncached) has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFault {
    /// The file does not have the content that was written to it.
    Corrupt,
    /// The device has reported an error. The content may well be intact.
    Device,
}

/// A file cannot grow any further.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoSpace;

/// Appends bytes to a new file.
pub type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), NoSpace>;

/// The place and the checksum of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Block {
    offset: u64,
    /// The length in the file. It equals `raw_bytes` exactly if the block is not compressed.
    bytes: u32,
    raw_bytes: u32,
    /// The CRC-32 of the bytes in the file.
    checksum: u32,
}

impl Block {
    /// The offset of whatever follows the block in its file.
    pub(crate) fn end(self) -> u64 {
        self.offset.saturating_add(self.bytes.into())
    }

    /// What follows the encoded block at the start of `bytes`. Each of its fields is a varint.
    pub(crate) fn skip(bytes: &[u8]) -> Option<&[u8]> {
        const FIELDS: usize = 4;
        let (last, _) =
            bytes.iter().enumerate().filter(|(_, byte)| **byte < 0x80).nth(FIELDS - 1)?;
        Some(&bytes[last + 1..])
    }

    /// Reads, verifies and decompresses the block, and leaves it in `content`. A caller that reads
    /// many blocks passes the same two buffers each time, which saves allocating and zeroing them.
    pub(crate) fn read(
        self,
        file: &dyn ReadAt,
        content: &mut Vec<u8>,
        compressed: &mut Vec<u8>,
    ) -> Result<(), Corrupt> {
        if self.bytes == self.raw_bytes {
            return self.read_stored(file, content);
        }
        self.read_stored(file, compressed)?;
        file.on_decompressed(self.raw_bytes.into());
        content.resize(self.raw_bytes as usize, 0);
        match lz4_flex::block::decompress_into(compressed, content) {
            Ok(length) if length == content.len() => Ok(()),
            _ => Err(Corrupt),
        }
    }

    /// Reads a block that holds one encoded value.
    pub(crate) fn decode<T: DeserializeOwned>(self, file: &dyn ReadAt) -> Result<T, Corrupt> {
        let mut content = Vec::new();
        self.read(file, &mut content, &mut Vec::new())?;
        postcard::from_bytes(&content).map_err(|_| Corrupt)
    }

    fn read_stored(self, file: &dyn ReadAt, buffer: &mut Vec<u8>) -> Result<(), Corrupt> {
        let bytes = u64::from(self.bytes);
        let is_possible = self.offset.saturating_add(bytes) <= file.length()
            && u64::from(self.raw_bytes) <= bytes * RATIO_MAX;
        if !is_possible {
            return Err(Corrupt);
        }
        buffer.resize(self.bytes as usize, 0);
        file.read(self.offset, buffer)?;
        if crc32(0, buffer) == self.checksum { Ok(()) } else { Err(Corrupt) }
    }
}

/// Writes the blocks of a file.
pub(crate) struct BlockWriter<'a> {
    sink: Sink<'a>,
    /// The output of the compressor.
    buffer: Vec<u8>,
    pub(crate) totals: Totals,
}

/// What a [`BlockWriter`] has done so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// The length of the file in bytes.
    pub(crate) length: u64,
    /// The CRC-32 of the whole file.
    pub(crate) checksum: u32,
    /// How many bytes have been passed to the compressor.
    pub(crate) compressed_bytes: u64,
}

impl<'a> BlockWriter<'a> {
    pub(crate) fn new(sink: Sink<'a>) -> Self {
        Self { sink, buffer: Vec::new(), totals: Totals::default() }
    }

    /// Writes `raw` as the next block, and compresses it if that is worth it.
    pub(crate) fn write(&mut self, raw: &[u8]) -> Result<Block, NoSpace> {
        self.write_compressed(raw)?.map_or_else(|| self.write_raw(raw), Ok)
    }

    /// Compresses `raw` into the next block. Writes nothing if that would not be worth it.
    pub(crate) fn write_compressed(&mut self, raw: &[u8]) -> Result<Option<Block>, NoSpace> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let bytes_max = lz4_flex::block::get_maximum_output_size(raw.len());
        buffer.resize(buffer.len().max(bytes_max), 0);
        let length = lz4_flex::block::compress_into(raw, &mut buffer).expect("the buffer has room");
        self.totals.compressed_bytes += raw.len() as u64;
        let is_worth_it = length < raw.len() - raw.len() / SAVING_DIVISOR;
        let block = is_worth_it.then(|| self.append(&buffer[..length], raw.len()));
        self.buffer = buffer;
        block.transpose()
    }

    /// Writes `raw` as the next block, without trying to compress it.
    pub(crate) fn write_raw(&mut self, raw: &[u8]) -> Result<Block, NoSpace> {
        self.append(raw, raw.len())
    }

    fn append(&mut self, stored: &[u8], raw_bytes: usize) -> Result<Block, NoSpace> {
        let block = Block {
            offset: self.totals.length,
            bytes: u32::try_from(stored.len()).map_err(|_| NoSpace)?,
            raw_bytes: u32::try_from(raw_bytes).map_err(|_| NoSpace)?,
            checksum: crc32(0, stored),
        };
        (self.sink)(stored)?;
        self.totals.length += stored.len() as u64;
        self.totals.checksum = crc32(self.totals.checksum, stored);
        Ok(block)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipping_a_block_ends_where_decoding_it_does() {
        for number in [0, 127, 128, u32::MAX] {
            let offset = u64::from(number) << 32;
            let block = Block { offset, bytes: number, raw_bytes: number / 2, checksum: number };
            let encoded = raft_kv_protocol::binary::encode(&[], &(block, 7_u8));
            assert_eq!(Block::skip(&encoded), Some(&[7][..]));
            assert_eq!(Block::skip(&encoded[..encoded.len() - 2]), None);
        }
    }
}
