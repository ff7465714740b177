//! Makes any number of objects from the recorded pods; bench/data/README.md gives their origin.
//!
//! The whole recording is repeated, so neighbours in key order are replicas of one application, as
//! in a real cluster. Each copy has its own names and IDs: it replaces their characters by a
//! permutation of its own, which keeps equal identifiers equal within the copy.

use prost::Message as _;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;
use std::sync::LazyLock;

/// A run of hexadecimal digits, dots and dashes of this length is a UID, a digest or an address.
const ID_BYTES_MIN: usize = 8;

/// The name of a pod's token volume is this prefix and a generated suffix.
const TOKEN_VOLUME: &[u8] = b"kube-api-access-";
const SUFFIX_BYTES: usize = 5;

/// The versions of each pod, oldest first.
static PODS: LazyLock<Vec<Vec<Version>>> = LazyLock::new(|| {
    let file = zstd::decode_all(&include_bytes!("../pods.pb.zst")[..]);
    let file = file.expect("the recording is compressed with zstd");
    let kvs = RangeResponse::decode(&file[..]).expect("the recording is a range response").kvs;
    kvs.chunk_by(|a, b| a.key == b.key).map(|pod| pod.iter().map(Version::new).collect()).collect()
});

/// The fields of etcd's `RangeResponse` that the recording uses. The generated type would make
/// the benchmarks of the core build a gRPC library.
#[derive(prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(prost::Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

/// One recorded version of a pod.
struct Version {
    value: Vec<u8>,
    /// The offsets of the bytes that belong to a name or an ID.
    identifiers: Vec<usize>,
}

/// The value of `object` after so many `updates`.
pub(super) fn value(object: usize, updates: usize) -> Vec<u8> {
    // Objects start at different steps, so that the store always has pods of every age.
    let version = version_at(&PODS[object % PODS.len()], object + updates);
    let (mut value, permutation) = (version.value.clone(), permutation(object / PODS.len()));
    for &offset in &version.identifiers {
        value[offset] = permutation[usize::from(value[offset])];
    }
    value
}

/// The mean length of a value, over all pods and steps.
pub(super) fn mean_bytes() -> f64 {
    let mean = |pod: &Vec<Version>| {
        let bytes: usize = (0..period(pod)).map(|step| version_at(pod, step).value.len()).sum();
        bytes as f64 / period(pod) as f64
    };
    PODS.iter().map(mean).sum::<f64>() / PODS.len() as f64
}

/// Walks forward through a pod's versions and then back, so that each step is a recorded change or
/// its reverse. A jump from the last version to the first would change much more.
fn version_at(pod: &[Version], step: usize) -> &Version {
    let step = step % period(pod);
    &pod[step.min(period(pod) - step)]
}

/// The number of steps after which that walk repeats.
fn period(pod: &[Version]) -> usize {
    2 * (pod.len() - 1)
}

/// The replacement of each byte in the identifiers of a copy. Decimal and hexadecimal numbers keep
/// their alphabets, so that they compress as well as the recorded ones.
fn permutation(copy: usize) -> [u8; 256] {
    let mut random = Pcg64Mcg::seed_from_u64(copy as u64);
    let mut table = std::array::from_fn(|byte| byte as u8);
    for (first, last) in [(b'0', b'9'), (b'a', b'f'), (b'g', b'z')] {
        // A Fisher-Yates shuffle.
        let class = &mut table[usize::from(first)..=usize::from(last)];
        for end in 1..class.len() {
            class.swap(end, random.next_u32() as usize % (end + 1));
        }
    }
    table
}

impl Version {
    fn new(KeyValue { key, value }: &KeyValue) -> Self {
        let mut is_identifier = vec![false; value.len()];
        // A key ends with NAMESPACE/APPLICATION-HASH-SUFFIX.
        let mut path = key.rsplit(|byte| *byte == b'/');
        let name = path.next().unwrap_or_default();
        for part in name.rsplitn(3, |byte| *byte == b'-').chain(path.next()) {
            occurrences(value, part).for_each(|at| is_identifier[at..][..part.len()].fill(true));
        }
        for at in occurrences(value, TOKEN_VOLUME) {
            is_identifier[at + TOKEN_VOLUME.len()..][..SUFFIX_BYTES].fill(true);
        }
        let mut at = 0;
        for run in value.split(|byte| !matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'.' | b'-')) {
            if run.len() >= ID_BYTES_MIN && run.iter().any(u8::is_ascii_digit) {
                is_identifier[at..][..run.len()].fill(true);
            }
            at += run.len() + 1;
        }
        let identifiers = (0..value.len()).filter(|at| is_identifier[*at]).collect();
        Self { value: value.clone(), identifiers }
    }
}

/// The offsets at which `value` contains `text`.
fn occurrences(value: &[u8], text: &[u8]) -> impl Iterator<Item = usize> {
    (0..value.len()).filter(move |&at| value[at] == text[0] && value[at..].starts_with(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    /// The start of a stored object.
    #[derive(prost::Message)]
    struct Envelope {
        #[prost(message, required, tag = "2")]
        pod: Pod,
    }

    #[derive(prost::Message)]
    struct Pod {
        #[prost(message, required, tag = "1")]
        metadata: Metadata,
    }

    #[derive(prost::Message)]
    struct Metadata {
        #[prost(string, tag = "1")]
        name: String,
        #[prost(string, tag = "5")]
        uid: String,
    }

    #[test]
    fn each_object_keeps_a_name_and_a_uid_of_its_own() {
        let mut seen = HashSet::new();
        for object in 0..5 * PODS.len() {
            let recorded = &version_at(&PODS[object % PODS.len()], object).value;
            let envelope = Envelope::decode(&recorded[b"k8s\0".len()..]).unwrap();
            let Metadata { name, uid } = envelope.pod.metadata;
            for text in [name, uid] {
                let at = occurrences(recorded, text.as_bytes()).next().unwrap();
                let own = value(object, 0)[at..][..text.len()].to_vec();
                assert!(occurrences(&value(object, 1), &own).next().is_some(), "{object}: {text}");
                assert!(seen.insert(own), "{object}: {text}");
            }
        }
    }
}
