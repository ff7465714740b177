//! The values that the benchmarks store. Constant values would flatter a store that compresses, so
//! each benchmark runs on a realistic kind and on the worst one.

mod recorded;

use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;

const RANDOM_BYTES: usize = 4 << 10;

/// A kind of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum, serde::Serialize))]
pub enum Values {
    /// Pods that Kubernetes has stored. An update changes a few fields
    Recorded,
    /// 4 KiB of random bytes. An update changes all of them, as with encryption at rest
    Random,
}

impl Values {
    /// Both kinds, in the order of the report.
    pub const ALL: [Self; 2] = [Self::Recorded, Self::Random];

    /// The name in the report.
    pub fn name(self) -> &'static str {
        match self {
            Self::Recorded => "recorded objects",
            Self::Random => "random values",
        }
    }

    /// The value of `object` after so many `updates`. It is the same in every run.
    pub fn get(self, object: usize, updates: usize) -> Vec<u8> {
        match self {
            Self::Recorded => recorded::value(object, updates),
            Self::Random => {
                let mut value = vec![0; RANDOM_BYTES];
                let seed = ((object as u64) << 32) | updates as u64;
                Pcg64Mcg::seed_from_u64(seed).fill_bytes(&mut value);
                value
            }
        }
    }

    /// The mean length of a value. It does not drift as objects are updated.
    pub fn mean_bytes(self) -> f64 {
        match self {
            Self::Recorded => recorded::mean_bytes(),
            Self::Random => RANDOM_BYTES as f64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The compressed size of `values` as one block.
    fn packed(values: &[Vec<u8>]) -> f64 {
        zstd::bulk::compress(&values.concat(), 1).unwrap().len() as f64
    }

    /// Objects that are spread over the store.
    fn sample() -> impl Iterator<Item = usize> {
        (0..500).map(|number| number * 197)
    }

    #[test]
    fn recorded_objects_compress_moderately_and_random_values_not_at_all() {
        for (values, expected) in [(Values::Recorded, 3.0..6.0), (Values::Random, 0.99..1.01)] {
            let all: Vec<_> = sample().map(|object| values.get(object, 0)).collect();
            let bytes = all.concat().len() as f64;
            let ratio = bytes / all.chunks(5).map(packed).sum::<f64>();
            assert!(expected.contains(&ratio), "{values:?}: {ratio}");
            let mean = bytes / all.len() as f64;
            assert!((mean / values.mean_bytes() - 1.0).abs() < 0.05, "{values:?}: {mean}");
        }
    }

    #[test]
    fn update_changes_little_of_a_recorded_object_and_all_of_a_random_value() {
        for (values, expected) in [(Values::Recorded, 0.01..0.1), (Values::Random, 0.99..1.01)] {
            let (mut added, mut bytes) = (0.0, 0.0);
            for object in sample() {
                let versions = [values.get(object, 0), values.get(object, 1)];
                assert_ne!(versions[0], versions[1]);
                added += packed(&versions) - packed(&versions[..1]);
                bytes += versions[1].len() as f64;
            }
            assert!(expected.contains(&(added / bytes)), "{values:?}: {}", added / bytes);
        }
    }
}
