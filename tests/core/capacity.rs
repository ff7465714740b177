//! Measures stores that extreme commands have built, and compares them with what the capacity
//! counts. "The quota" in docs/guarantees.md states the bounds. `--nocapture` prints the
//! measurements.

mod loads;
mod subject;

use loads::{Load, Shape};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::BTreeSet;
use subject::{Subject, WRITE_KINDS};

const TINY: Shape = Shape { key_bytes: 4, value_bytes: 0, is_leased: false };
const LEASED: Shape = Shape { key_bytes: 23, value_bytes: 1, is_leased: true };
/// The longest key that is copied instead of shared.
const COPIED_KEYS: Shape = Shape { key_bytes: 96, ..LEASED };
const LONG_KEYS: Shape = Shape { key_bytes: 8_176, ..TINY };
const MEDIUM_VALUES: Shape = Shape { value_bytes: 800, ..TINY };
const LONG_VALUES: Shape = Shape { value_bytes: 20_464, ..LEASED };

/// Each of these strains one part of the state.
const EXTREMES: [&[Load]; 17] = [
    &[Load::Keys(COPIED_KEYS), Load::Compact, Load::DeleteAll],
    &[Load::Keys(COPIED_KEYS), Load::ThinKeys(2), Load::Keys(COPIED_KEYS), Load::Expire],
    &[Load::Keys(Shape { is_leased: false, ..COPIED_KEYS }), Load::Claims, Load::DeleteAll],
    &[Load::Keys(LONG_KEYS), Load::DeleteAll, Load::Leases, Load::RevokeOwned],
    &[Load::Keys(LONG_KEYS), Load::Claims, Load::Compact],
    &[Load::Keys(TINY), Load::Compact, Load::DeleteAll, Load::Keys(LONG_VALUES)],
    &[Load::Keys(LEASED), Load::Claims, Load::RevokeHolder],
    &[Load::Keys(LEASED), Load::Expire],
    &[Load::Keys(LEASED), Load::Claims, Load::ThinKeys(31), Load::Compact],
    &[Load::Keys(LEASED), Load::ThinKeys(2), Load::Keys(LEASED), Load::DeleteAll],
    &[Load::Leases, Load::Renewals, Load::ThinLeases(2), Load::Leases, Load::Expire],
    &[Load::Leases, Load::ThinLeases(31)],
    &[Load::Versions(TINY), Load::Versions(MEDIUM_VALUES)],
    &[Load::Callers(4_200), Load::Versions(TINY), Load::Sessions, Load::Leases],
    &[Load::Callers(1), Load::Sessions, Load::Versions(TINY), Load::Leases],
    &[
        Load::Keys(Shape { key_bytes: 4, ..LEASED }),
        Load::ThinKeys(2),
        Load::Compact,
        Load::DeleteAll,
    ],
    &[Load::Users, Load::Records],
];

#[test]
fn extreme_stores_stay_within_their_bounds() {
    let kinds: BTreeSet<usize> = EXTREMES.into_iter().flat_map(run).collect();
    assert_eq!(kinds.len(), WRITE_KINDS, "a kind of write has no load; these have: {kinds:?}");
}

#[test]
fn loads_in_any_order_stay_within_the_bounds() {
    let (all, mut rng) = (EXTREMES.concat(), Pcg32::seed_from_u64(1));
    for _ in 0..8 {
        run(&[(); 6].map(|()| all[rng.next_u32() as usize % all.len()]));
    }
}

/// Checks the bounds after each load, and then frees the store. Returns the kinds of its writes.
fn run(loads: &[Load]) -> BTreeSet<usize> {
    let mut subject = Subject::new();
    for load in loads.iter().chain([&Load::Free]) {
        load.apply(&mut subject);
        subject.check(load);
    }
    subject.finish()
}
