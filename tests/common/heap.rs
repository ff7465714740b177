//! A counting allocator that measures the peak heap usage of a call.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

struct Counting;

#[global_allocator]
static COUNTING: Counting = Counting;

thread_local! {
    /// This thread's current heap usage in bytes, and its peak since `peak_of` last reset it. Both
    /// are signed, because a thread may free memory that another thread allocated.
    static IN_USE: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

/// Runs `call`, and returns its result and its peak additional heap usage in bytes.
pub(crate) fn peak_of<T>(call: impl FnOnce() -> T) -> (T, usize) {
    let before = IN_USE.with(|cell| {
        let (now, _) = cell.get();
        cell.set((now, now));
        now
    });
    let result = call();
    let (_, peak) = IN_USE.get();
    (result, usize::try_from(peak - before).unwrap_or_default())
}

/// This thread's heap usage in bytes. Only the difference between two readings has a meaning.
#[allow(dead_code, reason = "not every test that includes this file uses it")]
pub(crate) fn in_use() -> isize {
    IN_USE.get().0
}

fn count(bytes: isize) {
    // The counter is unavailable while the thread exits, when it is no longer needed.
    let _ = IN_USE.try_with(|cell| {
        let (now, peak) = cell.get();
        cell.set((now + bytes, peak.max(now + bytes)));
    });
}

#[expect(unsafe_code, reason = "an allocator is unsafe to implement; this one only counts")]
// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-layout.size().cast_signed());
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { System.dealloc(pointer, layout) }
    }
}
