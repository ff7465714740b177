//! The table of [claims](super::txn::Op::Claim).

use crate::collections::cow_map::CowMap;
use crate::collections::key::Key;
use raft_kv_protocol::id::ClaimId;

/// The claim of each key that has one. Only existing keys do.
#[derive(Clone, Debug, Default)]
pub(super) struct Claims {
    by_key: CowMap<Key, ClaimId>,
    key_bytes: usize,
}

impl Claims {
    pub(super) fn by_key(&self) -> &CowMap<Key, ClaimId> {
        &self.by_key
    }

    /// The total length of the claimed keys.
    pub(super) fn key_bytes(&self) -> usize {
        self.key_bytes
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&ClaimId> {
        if self.by_key.is_empty() { None } else { self.by_key.get(&Key::new(key)) }
    }

    /// The table's own reference to `key`, which may be replaced by an equal one.
    pub(super) fn key_mut(&mut self, key: &Key) -> Option<&mut Key> {
        self.by_key.key_mut(key)
    }

    pub(super) fn insert(&mut self, key: Key, id: ClaimId) {
        let bytes = key.as_bytes().len();
        if self.by_key.insert(key, id).is_none() {
            self.key_bytes += bytes;
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        if !self.by_key.is_empty() && self.by_key.remove(&Key::new(key)).is_some() {
            self.key_bytes -= key.len();
        }
    }
}
