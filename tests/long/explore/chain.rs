//! Interned log prefixes. Two logs are equal up to an entry exactly if their prefix ids are equal.

use crate::explore::fingerprint::{Origin, Permutation, combine, fingerprint};
use raft_kv_consensus::Entry;
use std::collections::HashMap;

/// The id of a log prefix. The empty prefix is 0.
pub(crate) type ChainId = u32;

/// All log prefixes encountered so far.
#[derive(Debug)]
pub(crate) struct Chains {
    permutations: Vec<Permutation>,
    known: HashMap<(ChainId, u64), ChainId>,
    /// The fingerprints of each prefix, one per permutation.
    fingerprints: Vec<u64>,
}

impl Chains {
    pub(crate) fn new(permutations: Vec<Permutation>) -> Self {
        Self { fingerprints: vec![0; permutations.len()], known: HashMap::new(), permutations }
    }

    /// The id of the prefix `before` extended by `entry`.
    pub(crate) fn after(&mut self, before: ChainId, entry: &Entry) -> ChainId {
        let text = format!("{entry:?}");
        let own = fingerprint(&text, &Origin::default(), &self.permutations[0]);
        let Self { permutations, known, fingerprints } = self;
        *known.entry((before, own)).or_insert_with(|| {
            let count = permutations.len();
            let id = fingerprints.len() / count;
            for (position, permutation) in permutations.iter().enumerate() {
                let of_before = fingerprints[before as usize * count + position];
                fingerprints
                    .push(combine(of_before, fingerprint(&text, &Origin::default(), permutation)));
            }
            id as ChainId
        })
    }

    /// The fingerprint of a prefix under one permutation.
    pub(crate) fn fingerprint(&self, chain: ChainId, permutation: usize) -> u64 {
        self.fingerprints[chain as usize * self.permutations.len() + permutation]
    }
}
