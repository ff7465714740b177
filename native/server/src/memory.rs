//! The memory that the process really holds, as opposed to what the [budget](crate::budget) and the
//! quota estimate.

use raft_net::password::HASH_BYTES;
use std::fmt::Debug;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// Tells a node how much memory its process holds. Only the program knows its allocator, so it
/// supplies this in [`Hooks`](crate::Hooks). [`ProcessMemory`](crate::ProcessMemory) is enough for
/// a program that does not count its allocations.
pub trait MemoryGauge: Debug + Send + Sync {
    /// Returns what the process holds now, or `None` if that is unknown. The node calls this every
    /// few milliseconds, on a thread that does nothing else.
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

/// What the parts of a node share about its memory.
#[derive(Debug, Default)]
pub struct Memory {
    pub(crate) gauge: OnceLock<Arc<dyn MemoryGauge>>,
    /// The estimate for the store and the log in bytes, or 0 while a state is being loaded.
    pub(crate) replica_bytes: AtomicU64,
    hash_bytes: AtomicU64,
    /// By how much the heap exceeds the sum of all estimates. Negative if they are too high.
    pub(crate) unaccounted_bytes: AtomicI64,
    /// The highest value of that so far.
    pub(crate) unaccounted_peak_bytes: AtomicI64,
}

impl Memory {
    pub(crate) fn heap_bytes(&self) -> Option<u64> {
        self.gauge.get()?.heap_bytes()
    }

    /// Compares the heap with the estimates. `client_bytes` returns those for all clients.
    pub(crate) fn compare(&self, client_bytes: impl Fn() -> usize) {
        let estimate = || {
            let replica = Some(self.replica_bytes.load(Relaxed)).filter(|bytes| *bytes > 0)?;
            Some(replica + self.hash_bytes.load(Relaxed) + client_bytes() as u64)
        };
        // Other threads allocate and free meanwhile.
        if let [Some(before), Some(heap), Some(after)] = [estimate(), self.heap_bytes(), estimate()]
        {
            let difference = heap.cast_signed() - before.max(after).cast_signed();
            self.unaccounted_bytes.store(difference, Relaxed);
            self.unaccounted_peak_bytes.fetch_max(difference, Relaxed);
        }
    }

    /// Runs `hash`, which hashes a password.
    pub(crate) fn hashing<T>(&self, hash: impl FnOnce() -> T) -> T {
        self.hash_bytes.fetch_add(HASH_BYTES, Relaxed);
        let result = hash();
        self.hash_bytes.fetch_sub(HASH_BYTES, Relaxed);
        result
    }
}
