//! Large values derived from short names, so that the history needs to store only the names.

use raft_kv_protocol::bytes::Bytes;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The first byte of a name that stands for a large value.
const LARGE: u8 = b'#';

/// Maximum value size. At a few such values per second, the log is compacted within minutes.
const BYTES_MAX: u64 = 32 << 10;

/// Returns a name that stands for a large value.
pub(crate) fn large(name: &[u8]) -> Bytes {
    [&[LARGE], name].concat().into()
}

/// Returns the value to send: the large value that `short` stands for, or else `short` itself.
pub(crate) fn full(short: &Bytes) -> Bytes {
    if short.first() != Some(&LARGE) {
        return short.clone();
    }
    let mut hasher = DefaultHasher::new();
    short.hash(&mut hasher);
    let hash = hasher.finish();
    let mut value = short.to_vec();
    value.push(LARGE);
    let length = value.len() + (hash % BYTES_MAX) as usize;
    value.extend(hash.to_le_bytes().iter().cycle().take(length - value.len()));
    value.into()
}

/// The inverse of [`full`]. Returns `None` if a large value does not match its name.
pub(crate) fn short(full_value: &Bytes) -> Option<Bytes> {
    if full_value.first() != Some(&LARGE) {
        return Some(full_value.clone());
    }
    let end = 1 + full_value[1..].iter().position(|byte| *byte == LARGE)?;
    let short = full_value.slice(0..end);
    (full(&short) == *full_value).then_some(short)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_is_the_inverse_of_full() {
        for name in [Bytes::from("value 3"), large(b"7.12"), large(b"16.99")] {
            assert_eq!(short(&full(&name)), Some(name));
        }
    }

    #[test]
    fn corrupt_or_truncated_large_value_is_detected() {
        let value = full(&large(b"7.12")).to_vec();
        assert!(value.len() > 100);
        for offset in [3, 50, value.len() - 1] {
            let mut changed = value.clone();
            changed[offset] ^= 1;
            assert_eq!(short(&changed.into()), None, "{offset}");
        }
        assert_eq!(short(&Bytes::from(value[..value.len() - 1].to_vec())), None);
    }
}
