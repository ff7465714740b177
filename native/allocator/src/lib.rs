//! The allocator of `raft-kv`: mimalloc, with a count of the bytes that are in use.
//!
//! A program that embeds a node should use it too. The node then notices a shortage of memory
//! between two readings, can have free memory returned, and measures `RLIMIT_DATA` exactly.
//!
//! ```
//! use raft_kv_allocator::{Allocator, Gauge};
//! use raft_kv_server::Hooks;
//! use std::sync::Arc;
//!
//! #[global_allocator]
//! static ALLOCATOR: Allocator = Allocator;
//!
//! // Pass these to `Node::spawn`.
//! let hooks = Hooks { memory: Some(Arc::new(Gauge::open())), ..Hooks::default() };
//! ```

#![warn(missing_docs)]
#![expect(unsafe_code, reason = "an allocator is unsafe to implement and to configure")]

#[cfg(target_os = "linux")]
mod arena;

use mimalloc::MiMalloc;
use raft_kv_system::gauge::{MemoryGauge, MemoryReading};
use raft_kv_system::process::ProcessMemory;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, Ordering::Relaxed};

/// A thread reports its allocations in steps of this many bytes, so that threads rarely write to
/// the same cache line.
const BATCH_BYTES: isize = 64 << 10;

/// The bytes that are in use, as far as the threads have reported them.
static HEAP_BYTES: AtomicIsize = AtomicIsize::new(0);

thread_local! {
    #[allow(clippy::missing_const_for_thread_local, reason = "it is not constant on Linux")]
    static UNREPORTED: Unreported = {
        // This precedes the first allocation, which the Rust runtime makes before `main`.
        #[cfg(target_os = "linux")]
        arena::install_once();
        Unreported(Cell::new(0))
    };
}

// SAFETY: this is the signature in mimalloc.h, and the function has no preconditions.
unsafe extern "C" {
    /// Frees the calling thread's empty pages. With `force`, also purges all free memory at once.
    safe fn mi_collect(force: bool);
}

/// Measures a process whose global allocator is [`Allocator`].
#[derive(Debug)]
pub struct Gauge(ProcessMemory);

impl Gauge {
    /// Finds the limits of the process.
    pub fn open() -> Self {
        Self(ProcessMemory::open())
    }
}

impl MemoryGauge for Gauge {
    fn read(&self) -> Option<MemoryReading> {
        self.0.read()
    }

    fn heap_bytes(&self) -> Option<u64> {
        Some(HEAP_BYTES.load(Relaxed).try_into().unwrap_or(0))
    }

    fn release(&self, is_thorough: bool) {
        mi_collect(is_thorough);
    }
}

/// What a thread has allocated since its last report, less what it has freed, in bytes.
struct Unreported(Cell<isize>);

impl Drop for Unreported {
    fn drop(&mut self) {
        HEAP_BYTES.fetch_add(self.0.get(), Relaxed);
    }
}

#[inline]
fn count(bytes: isize) {
    let due = UNREPORTED.try_with(|Unreported(sum)| {
        sum.set(sum.get().wrapping_add(bytes));
        if (-BATCH_BYTES..BATCH_BYTES).contains(&sum.get()) { 0 } else { sum.take() }
    });
    // A thread that is exiting has no counter any more.
    let due = due.unwrap_or(bytes);
    if due != 0 {
        HEAP_BYTES.fetch_add(due, Relaxed);
    }
}

/// Counts `bytes`, unless `allocate` fails.
#[inline]
fn counted(bytes: isize, allocate: impl FnOnce() -> *mut u8) -> *mut u8 {
    count(bytes);
    let pointer = allocate();
    if pointer.is_null() {
        count(-bytes);
    }
    pointer
}

/// The global allocator.
#[derive(Clone, Copy, Debug, Default)]
pub struct Allocator;

// SAFETY: every call is forwarded unchanged to mimalloc, and counting does not use this allocator.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        counted(layout.size().cast_signed(), || unsafe { MiMalloc.alloc(layout) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        counted(layout.size().cast_signed(), || unsafe { MiMalloc.alloc_zeroed(layout) })
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let growth = size.cast_signed() - layout.size().cast_signed();
        counted(growth, || unsafe { MiMalloc.realloc(pointer, layout, size) })
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-layout.size().cast_signed());
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }
}
