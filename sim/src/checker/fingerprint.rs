//! 64-bit fingerprints, stored in place of values that are too large to keep.

use std::hash::{Hash, Hasher};

/// Hashes `value`. Fingerprints are comparable only within one process.
pub(super) fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = WordHasher(1);
    value.hash(&mut hasher);
    hasher.finish()
}

/// A hasher that costs one multiplication per word. Speed matters because each node's whole store
/// is hashed after every entry.
struct WordHasher(u64);

impl Hasher for WordHasher {
    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        words.iter().for_each(|word| self.write_u64(u64::from_le_bytes(*word)));
        self.write_u64(rest.iter().fold(1, |word, byte| word << 8 | u64::from(*byte)));
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::{Command, Condition, Session, Write};
    use raft_kv_protocol::id::{ClientId, Index, Revision, Sequence};
    use raft_kv_protocol::time::ClusterTime;
    use raft_kv_store::Store;

    #[test]
    fn stores_have_the_same_fingerprint_only_if_they_are_equal() {
        // Each bit of `number` varies one input. Bit 7 changes only the store's internal layout.
        let store = |number: usize| {
            let bit = |position: usize| number >> position & 1;
            let (client, sequence) = (ClientId(bit(0) as u64), Sequence(bit(1) as u64));
            let session = [None, Some(Session { client, sequence, opened: Index(0) })][bit(2)];
            let key = ["k", "k\0"][bit(3)].into();
            let value = ["one long value", "two long value"][bit(4)].into();
            let condition = [Condition::Any, Condition::Revision(Revision(9))][bit(5)].clone();
            let command = Command::new(session, Write::set(key, value, condition));
            let mut store = Store::default();
            let _snapshot = (bit(7) == 1).then(|| store.clone());
            let _ = store.apply(Index(1 + bit(6) as u64), ClusterTime(0), &command);
            store
        };
        let stores: Vec<Store> = (0..256).map(store).collect();
        for one in &stores {
            for other in &stores {
                assert_eq!(
                    fingerprint(one) == fingerprint(other),
                    one == other,
                    "{one:?} {other:?}"
                );
            }
        }
    }
}
