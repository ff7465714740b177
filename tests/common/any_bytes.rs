//! Random input for the property tests.

use raft_kv_testbed::sweep;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::panic::{self, AssertUnwindSafe};

/// Calls `check` with `count` random byte strings shorter than `length`, or with a tenth of them in
/// a sample. Prints the failing input.
pub(crate) fn for_any_bytes(count: usize, length: usize, check: impl Fn(&[u8])) {
    let mut rng = Pcg32::seed_from_u64(1);
    for _ in 0..sweep::size(count / 10, count) {
        let length = rng.next_u32() as usize % length;
        let bytes: Vec<u8> = (0..length).map(|_| rng.next_u32() as u8).collect();
        if let Err(failure) = panic::catch_unwind(AssertUnwindSafe(|| check(&bytes))) {
            eprintln!("with {bytes:?}");
            panic::resume_unwind(failure);
        }
    }
}
