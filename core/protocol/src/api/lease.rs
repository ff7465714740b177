//! Leases as clients see them: their state, batches of renewals, and listings by owner.

use crate::api::auth::Name;
use crate::bytes::Bytes;
use crate::id::{LeaseId, Revision};
use crate::{bounded, text};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// A shorter time to live is raised to this, in seconds, as in etcd.
pub const TTL_MIN: u64 = 2;

/// The longest time to live in seconds, as in etcd.
pub const TTL_MAX: u64 = 9_000_000_000;

/// The state of a lease, as reported to clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseInfo {
    /// The store's current revision.
    pub revision: Revision,
    /// The lease.
    pub id: LeaseId,
    /// The granted time to live in seconds. Each renewal restarts it.
    pub ttl: u64,
    /// The whole seconds left without a renewal.
    pub remaining: u64,
    /// The attached keys in order, if they were requested.
    #[serde(with = "text::list")]
    pub keys: Vec<Bytes>,
}

/// From 1 to [`LeaseBatch::LEN_MAX`] lease IDs, which one log entry renews. Most of the cost of a
/// renewal is that of any request.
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

impl<'de> Deserialize<'de> for LeaseBatch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(bounded::list(deserializer, Self::LEN_MAX)?)
            .ok_or_else(|| Error::invalid_length(0, &"at least one lease ID"))
    }
}

/// Selects leases by their owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OwnerFilter {
    /// All leases.
    #[default]
    Any,
    /// The leases of this user, who need not exist any more, or those without an owner.
    Only(Option<Name>),
}

/// The leases of one owner within a range of IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedLeases {
    /// `None` for the leases without an owner. JSON must spell that out as null.
    #[serde(deserialize_with = "Option::deserialize")]
    pub owner: Option<Name>,
    /// The lowest ID.
    pub first: LeaseId,
    /// The highest ID.
    pub last: LeaseId,
}

/// A page of leases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasePage {
    /// The store's current revision.
    pub revision: Revision,
    /// The leases in the order of their IDs.
    pub leases: Vec<ListedLease>,
    /// The cursor for the next page, if any.
    pub next: Option<LeaseId>,
    /// The number of leases that match the filter, on all pages.
    pub count: u64,
}

/// A lease in a [`LeasePage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedLease {
    /// The lease.
    pub id: LeaseId,
    /// The granted time to live in seconds.
    pub ttl: u64,
    /// The whole seconds left without a renewal.
    pub remaining: u64,
    /// `None` if it was granted anonymously, or by etcd.
    pub owner: Option<Name>,
}

/// What the leases of each owner take.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseUsage {
    /// The owners with the most leases, in descending order.
    pub owners: Vec<OwnerUsage>,
    /// The number of all owners, including those that are left out.
    pub count: u64,
}

/// What the leases of one owner take.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerUsage {
    /// `None` for the leases without an owner.
    pub owner: Option<Name>,
    /// The number of leases.
    pub leases: u64,
    /// The bytes that they count for against the
    /// nearest limit, without
    /// their keys.
    pub quota_bytes: u64,
}
