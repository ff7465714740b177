//! Immutable, reference-counted byte strings: keys, values and encoded commands.

pub use raft_kv_consensus::Bytes;

/// The memory of a key or value of `length` bytes. Allocators round a medium-sized block, with its
/// reference count, up to one of four sizes per power of two, which adds up to a quarter.
#[inline]
pub fn allocated(length: usize) -> usize {
    const HEADER_BYTES: usize = 16;
    let block = length + HEADER_BYTES;
    if !(1 << 10..512 << 10).contains(&block) {
        return length;
    }
    block.next_multiple_of(1 << (block.ilog2() - 2)) - HEADER_BYTES
}
