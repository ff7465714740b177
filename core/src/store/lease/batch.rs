//! Renews many leases with one log entry. Most of the cost of a renewal is that of any request.

use crate::collections::bounded;
use crate::id::{LeaseId, Revision};
use crate::store::Store;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// From 1 to [`LeaseBatch::LEN_MAX`] lease IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeaseBatch(Vec<LeaseId>);

impl LeaseBatch {
    /// The most IDs in a batch.
    pub const LEN_MAX: usize = 64;

    /// Returns `None` if there are no IDs, or too many.
    pub fn new(ids: Vec<LeaseId>) -> Option<Self> {
        (1..=Self::LEN_MAX).contains(&ids.len()).then_some(Self(ids))
    }

    /// The IDs.
    pub fn ids(&self) -> &[LeaseId] {
        &self.0
    }
}

/// The result of renewing a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewed {
    /// The store's revision.
    pub revision: Revision,
    /// The seconds that each lease of the batch has left, or 0 if it does not exist.
    pub remaining: Vec<u64>,
}

impl Store {
    /// The result of a batch that this store has applied. A session has no room for it, so it is
    /// read from the leases: one that exists now has been renewed by the batch, or granted since.
    pub(crate) fn renewed(&self, LeaseBatch(ids): &LeaseBatch) -> Renewed {
        let ttl = |id: &LeaseId| self.leases.get(*id).map_or(0, |lease| lease.ttl);
        Renewed { revision: self.revision(), remaining: ids.iter().map(ttl).collect() }
    }
}

impl<'de> Deserialize<'de> for LeaseBatch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(bounded::list(deserializer, Self::LEN_MAX)?)
            .ok_or_else(|| Error::invalid_length(0, &"at least one lease ID"))
    }
}
