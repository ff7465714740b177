//! A role: a list of permissions on key ranges.

use crate::store::auth::table::{ITEM_BYTES, Record};
use raft_kv_protocol::api::{Access, End, FIRST_KEY, KeyRange, Permission};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::order::Order as _;
use serde::{Deserialize, Serialize};

/// Turns a prefix into the range that etcd's clients send for it, so that either API can revoke
/// what the other has granted.
pub(super) fn canonical(keys: &KeyRange) -> KeyRange {
    match (keys, keys.end()) {
        (KeyRange::Prefix(start), _) if start.is_empty() => {
            KeyRange::From(Bytes::copy_from_slice(FIRST_KEY))
        }
        (KeyRange::Prefix(start), None) => KeyRange::From(start.clone()),
        (KeyRange::Prefix(start), Some(end)) => KeyRange::Between { start: start.clone(), end },
        _ => keys.clone(),
    }
}

/// A set of keys as disjoint intervals in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Intervals(Vec<(Bytes, End)>);

impl Intervals {
    /// Merges ranges that are ordered by their start.
    fn union<'a>(ranges: impl Iterator<Item = &'a KeyRange>) -> Self {
        let mut merged: Vec<(Bytes, End)> = Vec::new();
        for keys in ranges {
            match merged.last_mut() {
                Some((_, end)) if end.is_above(keys.start()) => {
                    *end = End::of(keys).max(end.clone());
                }
                _ => merged.push((keys.start().clone(), End::of(keys))),
            }
        }
        merged.shrink_to_fit();
        Self(merged)
    }

    /// The end of the interval that contains `key`, if there is one.
    pub(super) fn end_from(&self, key: &[u8]) -> Option<&End> {
        let after = self.0.partition_point(|(start, _)| &start[..] <= key);
        self.0[..after].last().map(|(_, end)| end).filter(|end| end.is_above(key))
    }

    /// Those of the intervals that do not lie within one of `other`.
    pub(super) fn not_within(&self, other: &Self) -> impl Iterator<Item = KeyRange> {
        let beyond = self.0.iter().filter(|(start, end)| other.end_from(start) < Some(end));
        beyond.cloned().map(|(start, end)| match end {
            End::Before(end) => KeyRange::Between { start, end },
            End::Unbounded => KeyRange::From(start),
        })
    }
}

/// An immutable role. Its intervals are derived whenever one is built or decoded, so they cannot
/// become stale (etcd #14571).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<Permission>", into = "Vec<Permission>")]
pub(super) struct Role {
    /// Ordered by their start, and then by when they were first granted.
    permissions: Vec<Permission>,
    pub(super) readable: Intervals,
    pub(super) writable: Intervals,
}

impl From<Vec<Permission>> for Role {
    fn from(mut permissions: Vec<Permission>) -> Self {
        permissions.order_by(|permission| permission.keys.start().clone());
        permissions.shrink_to_fit();
        let all_but = |excluded| {
            let included = permissions.iter().filter(|permission| permission.access != excluded);
            Intervals::union(included.map(|permission| &permission.keys))
        };
        Self { readable: all_but(Access::Write), writable: all_but(Access::Read), permissions }
    }
}

impl From<Role> for Vec<Permission> {
    fn from(role: Role) -> Self {
        role.permissions
    }
}

impl Record for Role {
    fn size(&self) -> usize {
        self.permissions.iter().map(|permission| ITEM_BYTES + permission.keys.size()).sum()
    }
}

impl Role {
    pub(super) fn permissions(&self) -> &[Permission] {
        &self.permissions
    }

    /// This role with `permission` added, in place of any other for the same range.
    pub(super) fn with(&self, permission: Permission) -> Self {
        let mut permissions = self.permissions.clone();
        match permissions.iter_mut().find(|granted| granted.keys == permission.keys) {
            Some(existing) => *existing = permission,
            None => permissions.push(permission),
        }
        permissions.into()
    }

    /// This role without its permission for `keys`, or `None` if it has none.
    pub(super) fn without(&self, keys: &KeyRange) -> Option<Self> {
        let mut permissions = self.permissions.clone();
        permissions.remove(permissions.iter().position(|granted| granted.keys == *keys)?);
        Some(permissions.into())
    }
}
