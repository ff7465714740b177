//! Renews many leases with one log entry. Most of the cost of a renewal is that of any request.

use crate::collections::bounded;
use crate::id::LeaseId;
use crate::store::lease::Leases;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// From 1 to [`LeaseBatch::LEN_MAX`] lease IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeaseBatch(Vec<LeaseId>);

impl LeaseBatch {
    /// The most IDs in a batch.
    pub const LEN_MAX: usize = 64;

    /// The first cluster version that has batches.
    pub const VERSION: u32 = 3;

    /// Returns `None` if there are no IDs, or too many.
    pub fn new(ids: Vec<LeaseId>) -> Option<Self> {
        (1..=Self::LEN_MAX).contains(&ids.len()).then_some(Self(ids))
    }

    /// The IDs.
    pub fn ids(&self) -> &[LeaseId] {
        &self.0
    }
}

impl Leases {
    /// Renews the leases and returns their time to live, if all exist and have the same one.
    pub(crate) fn renew_batch(&mut self, LeaseBatch(ids): &LeaseBatch) -> Option<u64> {
        let ttl = self.get(ids[0])?.ttl;
        if !ids.iter().all(|id| self.get(*id).is_some_and(|lease| lease.ttl == ttl)) {
            return None;
        }
        ids.iter().for_each(|id| _ = self.renew(*id));
        Some(ttl)
    }
}

impl<'de> Deserialize<'de> for LeaseBatch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(bounded::list(deserializer, Self::LEN_MAX)?)
            .ok_or_else(|| Error::invalid_length(0, &"at least one lease ID"))
    }
}
