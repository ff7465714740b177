//! Seeded random numbers. Each subsystem has its own generator, so that an extra draw in the
//! network, for example, does not change the behaviour of the disks.

use raft_kv_protocol::time::micros;
use rand_core::Rng as _;
use rand_pcg::Pcg32;
use std::time::Duration;

/// The subsystem that a generator serves.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Options = 1,
    Network = 2,
    Disk = 3,
    Faults = 4,
    Workload = 5,
    Schedule = 6,
    Clocks = 7,
    StoreClients = 8,
    NodeLimits = 9,
    ClientOptions = 10,
    Connections = 11,
    FocusOptions = 12,
    Operator = 13,
    Triggers = 14,
    Standalone = 15,
    Fetches = 16,
    StoreOptions = 22,
    FuzzOptions = 30,
    FuzzClient = 31,
    TargetedOptions = 49,
    Targeted = 50,
    AuthOptions = 51,
    Extensions = 53,
    Undo = 70,
    StorageOptions = 71,
    Storage = 72,
    Disasters = 80,
    DisasterSite = 81,
}

#[derive(Clone, Debug)]
pub(crate) struct Random(Pcg32);

impl Random {
    pub(crate) fn new(seed: u64, purpose: Purpose) -> Self {
        // PCG streams with the same state are correlated, so the state also depends on the purpose.
        Self(Pcg32::new(mix(seed ^ mix(purpose as u64)), purpose as u64))
    }

    /// Returns a number in `0..bound`, or 0 if `bound` is 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.0.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a number in `min..=max`.
    pub(crate) fn between(&mut self, min: u64, max: u64) -> u64 {
        min + self.below(max.saturating_sub(min) + 1)
    }

    /// Returns a duration in `min..=max`, in whole microseconds.
    pub(crate) fn duration(&mut self, min: Duration, max: Duration) -> Duration {
        Duration::from_micros(self.between(micros(min), micros(max)))
    }

    /// Returns `true` with a probability of `ppm` per million. Draws nothing if `ppm` is 0.
    pub(crate) fn chance(&mut self, ppm: u32) -> bool {
        ppm > 0 && self.below(1_000_000) < u64::from(ppm)
    }

    /// Returns a random element of `choices`, which must not be empty.
    pub(crate) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize].clone()
    }
}

/// Hashes a number with the SplitMix64 finalizer.
pub(crate) fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
