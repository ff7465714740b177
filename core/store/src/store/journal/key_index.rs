//! The index of a journal file, which says in which of its blocks the records of a key may be.
//!
//! It is a hash table on the disk, and takes no memory. A key's hash selects one *bucket*, which is
//! a block of its own, so a search takes one read however large the file is. An entry has only 16
//! bits of the hash. About one search in 64 therefore reads a block of other keys in vain.

use crate::blocks::{Block, BlockWriter, Corrupt, NoSpace};
use crate::checksum::crc32;
use crate::files::File;
use raft_kv_protocol::binary;

/// A bucket has one entry, of three or four bytes, for this many bytes of a block of records.
const BLOCK_BYTES_PER_ENTRY: usize = 32;

/// The low bits of a hash, and the number of a block of records that has a key with that hash.
type Entry = ([u8; 2], u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeyHash(u32);

impl KeyHash {
    /// The CRCs of similar keys are linear in their differences, so a product spreads them.
    fn of(key: &[u8]) -> Self {
        Self((u64::from(crc32(0, key)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32)
    }

    /// Its place among this many `buckets`. That ascends with the hash.
    fn bucket(self, buckets: usize) -> usize {
        ((u64::from(self.0) * buckets as u64) >> 32) as usize
    }

    fn low_bits(self) -> [u8; 2] {
        (self.0 as u16).to_le_bytes()
    }
}

/// Collects the index of a new file.
#[derive(Default)]
pub(super) struct IndexWriter(Vec<(KeyHash, u32)>);

impl IndexWriter {
    /// Notes that the block of records with this `number` has `key`.
    pub(super) fn add(&mut self, key: &[u8], number: usize) {
        self.0.push((KeyHash::of(key), number as u32));
    }

    /// Writes the buckets, for blocks of records of about `block_bytes`. A file with one such block
    /// gets none, because reading that is as fast.
    pub(super) fn finish(
        self,
        block_bytes: usize,
        writer: &mut BlockWriter<'_>,
    ) -> Result<Vec<Block>, NoSpace> {
        let mut entries = self.0;
        if entries.last().is_none_or(|(_, number)| *number == 0) {
            return Ok(Vec::new());
        }
        entries.sort_unstable();
        entries.dedup();
        let count = entries.len().div_ceil(block_bytes.div_ceil(BLOCK_BYTES_PER_ENTRY).max(1));
        let mut rest = &entries[..];
        let write_bucket = |bucket| {
            let length = rest.partition_point(|(hash, _)| hash.bucket(count) == bucket);
            let own = rest.split_off(..length).unwrap_or_default();
            let own = Vec::<Entry>::from_iter(own.iter().map(|(hash, at)| (hash.low_bits(), *at)));
            writer.write_raw(&binary::encode(&[], &own))
        };
        (0..count).map(write_bucket).collect()
    }
}

/// The numbers of the blocks of records that may have `key`, in a file with these `buckets`. There
/// must be at least one. Blocks.
pub(super) fn find(file: &File, buckets: &[Block], key: &[u8]) -> Result<Vec<usize>, Corrupt> {
    let hash = KeyHash::of(key);
    let entries: Vec<Entry> = buckets[hash.bucket(buckets.len())].decode(&*file.content)?;
    let own = entries.into_iter().filter(|(bits, _)| *bits == hash.low_bits());
    Ok(own.map(|(_, number)| number as usize).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With another hash, the index of a stored file would silently hide its keys.
    #[test]
    fn hash_and_bucket_match_the_documented_format() {
        let hash = KeyHash::of(b"/registry/pods/a");
        assert_eq!((hash.0, hash.bucket(1_000), hash.low_bits()), (0xf2fa_dd7e, 949, [126, 221]));
    }
}
