//! The memory that the process really holds, as opposed to what the [budget](crate::budget) and the
//! capacity estimate.
//!
//! Load shedding takes a reading every few milliseconds, and sheds load in [`steps`] as it
//! nears the limit. In between, [`Memory`] adds what the heap has grown by, so that a burst of
//! requests cannot slip through. All this concerns only the node's own clients. It never changes
//! what the node replicates or applies.

pub(crate) mod steps;

use raft_kv_net::password::HASH_BYTES;
use raft_kv_store::fair::Room;
use raft_kv_system::gauge::{MemoryGauge, MemoryReading};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use steps::Step;

/// Renewals, deletes, log-ins and new connections may take the memory up to this percentage of the
/// limit. That is beyond the last [`Step`], because they are needed to end a shortage.
const CONTROL_PERCENT: u64 = 96;

/// What the parts of a node share about its memory.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub(crate) gauge: OnceLock<Arc<dyn MemoryGauge>>,
    /// The latest reading, with a limit of 0 if there is none, and the size of the heap before it.
    held_bytes: AtomicU64,
    limit_bytes: AtomicU64,
    heap_at_reading: AtomicU64,
    /// Whether each [`Step`] is in effect, and how often it has begun.
    steps: [(AtomicBool, AtomicU64); Step::ALL.len()],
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

    /// Takes a reading, and remembers it.
    pub(crate) fn read(&self) -> Option<MemoryReading> {
        let (heap_bytes, reading) = (self.heap_bytes(), self.gauge.get()?.read());
        self.heap_at_reading.store(heap_bytes.unwrap_or(0), Relaxed);
        self.held_bytes.store(reading.map_or(0, |it| it.held_bytes), Relaxed);
        self.limit_bytes.store(reading.map_or(0, |it| it.limit_bytes), Relaxed);
        reading
    }

    /// The latest reading, plus the growth of the heap since.
    fn projected(&self) -> Option<MemoryReading> {
        let limit_bytes = Some(self.limit_bytes.load(Relaxed)).filter(|bytes| *bytes > 0)?;
        let growth =
            self.heap_bytes().unwrap_or(0).saturating_sub(self.heap_at_reading.load(Relaxed));
        Some(MemoryReading { held_bytes: self.held_bytes.load(Relaxed) + growth, limit_bytes })
    }

    /// How many more bytes the clients can really be given.
    pub(crate) fn room(&self) -> Room {
        let Some(MemoryReading { held_bytes, limit_bytes }) = self.projected() else {
            return Room::UNLIMITED;
        };
        let up_to = |bytes: u64| bytes.saturating_sub(held_bytes).try_into().unwrap_or(usize::MAX);
        let is_refusing = self.is_active(Step::RefuseWork);
        Room {
            work_bytes: if is_refusing {
                0
            } else {
                up_to(Step::CloseLargest.threshold(limit_bytes))
            },
            control_bytes: up_to(limit_bytes / 100 * CONTROL_PERCENT),
        }
    }

    /// Whether there is no room even for renewals and deletes.
    pub(crate) fn is_exhausted(&self) -> bool {
        // Near the limit of a control group, the kernel evicts the program's code, and the
        // thread that sheds load can wait for the disk for seconds.
        if self.is_active(Step::Release) {
            self.read();
        }
        self.room().control_bytes == 0
    }

    pub(crate) fn refuses_work(&self) -> bool {
        self.room().work_bytes == 0
    }

    pub(crate) fn is_active(&self, step: Step) -> bool {
        self.steps[step as usize].0.load(Relaxed)
    }

    /// How often `step` has begun.
    pub(crate) fn count(&self, step: Step) -> u64 {
        self.steps[step as usize].1.load(Relaxed)
    }

    /// Returns whether `step` begins with this call.
    pub(crate) fn set_active(&self, step: Step, is_active: bool) -> bool {
        let (flag, count) = &self.steps[step as usize];
        let begins = !flag.swap(is_active, Relaxed) && is_active;
        count.fetch_add(begins.into(), Relaxed);
        begins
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

    /// Runs `hash`, which hashes a password, unless there is no memory for that.
    pub(crate) fn hashing<T>(&self, hash: impl FnOnce() -> T) -> Option<T> {
        if (self.room().control_bytes as u64) < HASH_BYTES {
            return None;
        }
        self.hash_bytes.fetch_add(HASH_BYTES, Relaxed);
        let result = hash();
        self.hash_bytes.fetch_sub(HASH_BYTES, Relaxed);
        Some(result)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A process that holds its heap and 100 MB more, of 1,000 MB.
    #[derive(Debug)]
    pub(crate) struct Heap(pub(crate) AtomicU64);

    impl MemoryGauge for Heap {
        fn read(&self) -> Option<MemoryReading> {
            let held_bytes = self.heap_bytes()? + 100_000_000;
            Some(MemoryReading { held_bytes, limit_bytes: 1_000_000_000 })
        }

        fn heap_bytes(&self) -> Option<u64> {
            Some(self.0.load(Relaxed))
        }
    }

    #[test]
    fn growth_of_the_heap_takes_the_room_before_the_next_reading() {
        let (memory, heap) = (Memory::default(), Arc::new(Heap(20_000_000.into())));
        memory.gauge.set(heap.clone()).unwrap();
        memory.read();
        assert_eq!(memory.room().work_bytes, 800_000_000);
        heap.0.store(830_000_000, Relaxed);
        assert_eq!((memory.refuses_work(), memory.hashing(|| ())), (true, Some(())));
        heap.0.store(850_000_000, Relaxed);
        assert_eq!(memory.hashing(|| ()), None);
    }
}
