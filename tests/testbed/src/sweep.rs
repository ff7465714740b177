//! The size of a sweep: a test that repeats one check for many seeds, states or crash points.
//!
//! `cargo xtask test` runs a sample of each sweep. `cargo xtask verify sweeps` sets the variable
//! `RAFT_FULL_SWEEPS`, and runs them in full.

/// Whether sweeps run in full.
pub fn is_full() -> bool {
    std::env::var_os("RAFT_FULL_SWEEPS").is_some()
}

/// Chooses between a number for a sample and one for a full sweep: how many cases to run, or how
/// much they must reach for the test to mean something.
pub fn size<T>(sample: T, full: T) -> T {
    if is_full() { full } else { sample }
}
