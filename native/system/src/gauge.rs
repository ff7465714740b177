//! How a node learns the memory that its process holds.

use std::fmt::Debug;

/// Tells a node how much memory its process holds. Only the program knows its allocator, so it
/// supplies this in the node's `Hooks`. [`ProcessMemory`](super::process::ProcessMemory) is enough
/// for a program that does not count its allocations.
pub trait MemoryGauge: Debug + Send + Sync {
    /// Returns what the process holds now, or `None` if that is unknown. The node calls this every
    /// few milliseconds, and from several threads more often while memory is short.
    fn read(&self) -> Option<MemoryReading>;

    /// The bytes that are allocated and not yet freed, if the allocator counts them. The node calls
    /// this for each request, to notice growth between two readings, so it must not block.
    fn heap_bytes(&self) -> Option<u64> {
        None
    }

    /// Makes the allocator return free memory to the system. Unless `is_thorough` is set, the call
    /// is on the thread that runs Raft, and must be quick.
    fn release(&self, is_thorough: bool) {
        let _ = is_thorough;
    }
}

/// One measurement of a [`MemoryGauge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryReading {
    /// The memory that counts against the limit, and that the kernel cannot reclaim.
    pub held_bytes: u64,
    /// The amount at which an allocation fails or the process is killed.
    pub limit_bytes: u64,
}
