//! Makes `RLIMIT_DATA` count only the memory that is in use.
//!
//! That limit counts writable mappings. mimalloc maps its arenas writable in steps of 128 MiB or
//! more, and never unmaps them, so the kernel's count would neither warn of the limit nor ever
//! fall. Under such a limit, mimalloc therefore gets an arena that is writable only where it is
//! used. Limits on resident pages need none of this.
//!
//! The arena also keeps mimalloc from mapping each large block by itself, as it does once no
//! further arena fits. The addresses of such mappings only ever advance, so its page map would grow
//! without bound. `RLIMIT_AS` therefore gets an arena too, for the half that a node plans with.

use rustix::mm::{Advice, MapFlags, MprotectFlags, ProtFlags, madvise, mmap_anonymous, mprotect};
use rustix::process::{Resource, getrlimit};
use std::ffi::{c_int, c_long, c_void};
use std::ptr::null_mut;
use std::sync::Once;

/// The arena is this many times as large as the limit, so that a large block always finds a gap.
const SIZE_FACTOR: u64 = 4;

/// A higher limit than this is as good as none, in bytes.
const LIMIT_BYTES_MAX: u64 = 256 << 30;

/// Each returned gap splits a mapping, and Linux allows a process 65,530 of those by default.
const GAPS_MAX: u64 = 16_384;

// Values of `mi_option_t` in mimalloc 3.7. Cargo.toml pins that version.
const PAGE_COMMIT_ON_DEMAND: c_int = 40;
const MINIMAL_PURGE_KIB: c_int = 44;

type Commit = unsafe extern "C" fn(bool, *mut c_void, usize, *mut bool, *mut c_void) -> bool;

// SAFETY: these are the signatures in mimalloc.h.
unsafe extern "C" {
    fn mi_option_set(option: c_int, value: c_long);

    fn mi_manage_memory(
        start: *mut c_void,
        size: usize,
        is_committed: bool,
        is_pinned: bool,
        is_zero: bool,
        numa_node: c_int,
        is_exclusive: bool,
        commit: Commit,
        commit_argument: *mut c_void,
        arena_id: *mut *mut c_void,
    ) -> bool;
}

/// Gives mimalloc the arena if the process has such a limit. It does not allocate.
pub(super) fn install_once() {
    static ONCE: Once = Once::new();
    // Without the arena, mimalloc maps its own.
    ONCE.call_once(|| _ = install());
}

fn install() -> Option<bool> {
    let [data, address_space] =
        [Resource::Data, Resource::As].map(|it| getrlimit(it).current.unwrap_or(u64::MAX));
    let limit = Some(data.min(address_space / 2)).filter(|bytes| *bytes <= LIMIT_BYTES_MAX)?;
    let size = usize::try_from((SIZE_FACTOR * limit).min(address_space / 2)).ok()?;
    let gap_kib = ((limit / GAPS_MAX) >> 10).next_power_of_two().max(64);
    let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
    // glibc's own allocator serves little more than the start of a thread, but would reserve 64 MiB
    // of addresses for each.
    #[cfg(target_env = "gnu")]
    // SAFETY: this only sets a number.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
    // SAFETY: the mapping is new, only mimalloc gets it, and no other thread is allocating yet.
    unsafe {
        let start = mmap_anonymous(null_mut(), size, ProtFlags::empty(), flags).ok()?;
        // Otherwise the first block of each size above 84 KiB would take a whole page of 4 MiB.
        mi_option_set(PAGE_COMMIT_ON_DEMAND, 1);
        mi_option_set(MINIMAL_PURGE_KIB, gap_kib as c_long);
        let (argument, id) = (null_mut(), null_mut());
        Some(mi_manage_memory(start, size, false, false, true, -1, false, commit, argument, id))
    }
}

/// Makes a range usable, and returns whether that has worked. Or gives it back to the system, and
/// returns that it must be committed again.
unsafe extern "C" fn commit(
    is_wanted: bool,
    start: *mut c_void,
    size: usize,
    _is_zero: *mut bool,
    _argument: *mut c_void,
) -> bool {
    // SAFETY: mimalloc names whole pages of the arena, and gives back only those that are free.
    unsafe {
        if is_wanted {
            return mprotect(start, size, MprotectFlags::READ | MprotectFlags::WRITE).is_ok();
        }
        let _ = madvise(start, size, Advice::LinuxDontNeed);
        let _ = mprotect(start, size, MprotectFlags::empty());
    }
    true
}
