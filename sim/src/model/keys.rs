//! The model's keys at one revision: ranges, comparisons and changes.

use raft_kv_protocol::api::{
    Compare, Item, KeyChange, KeyRange, Range, RangeResult, Relation, RevisionBounds, SortBy,
    Target,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{ClaimId, LeaseId, Revision};
use raft_kv_protocol::order::Order as _;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The items in key order. Copies share the items, and the list until one of them changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys(Arc<Vec<Arc<Item>>>);

impl Keys {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Item> {
        self.0.iter().map(|item| &**item)
    }

    pub(crate) fn get(&self, key: &Bytes) -> Option<&Item> {
        Some(&self.0[self.position(key).ok()?])
    }

    fn position(&self, key: &Bytes) -> Result<usize, usize> {
        self.0.binary_search_by(|item| item.key.cmp(key))
    }

    /// Replaces or removes the item of `key`, and returns the previous one.
    fn set(&mut self, key: &Bytes, item: Option<Item>) -> Option<Item> {
        let old = self.position(key).map_or_else(|at| at..at, |at| at..at + 1);
        Arc::make_mut(&mut self.0).splice(old, item.map(Arc::new)).next().map(Arc::unwrap_or_clone)
    }
}

pub(super) type Claims = BTreeMap<Bytes, ClaimId>;

/// A copy of the keys at revision `base`, on its way to becoming the next revision.
pub(super) struct Draft {
    pub(super) base: Revision,
    pub(super) keys: Keys,
    pub(super) claims: Arc<Claims>,
    pub(super) changes: Vec<KeyChange>,
}

impl Draft {
    pub(super) fn revision(&self) -> Revision {
        if self.changes.is_empty() { self.base } else { self.base.next() }
    }

    pub(super) fn end_claim(&mut self, key: &Bytes) {
        if self.claims.contains_key(key) {
            Arc::make_mut(&mut self.claims).remove(key);
        }
    }

    /// Returns the replaced item.
    pub(super) fn put(
        &mut self,
        key: &Bytes,
        value: Bytes,
        lease: Option<LeaseId>,
    ) -> Option<Item> {
        let (old, mod_revision) = (self.keys.get(key), self.base.next());
        let item = Item {
            key: key.clone(),
            value: Some(value),
            create_revision: old.map_or(mod_revision, |old| old.create_revision),
            mod_revision,
            version: old.map_or(0, |old| old.version) + 1,
            lease,
        };
        self.end_claim(key);
        let previous = self.keys.set(key, Some(item.clone()));
        self.changes.push(KeyChange { item, previous: previous.clone() });
        previous
    }

    /// Deletes the selected items in key order, and returns them.
    pub(super) fn delete(&mut self, is_selected: impl Fn(&Item) -> bool) -> Vec<Item> {
        let items: Vec<Item> = self.keys.values().filter(|it| is_selected(it)).cloned().collect();
        for item in &items {
            self.end_claim(&item.key);
            let previous = self.keys.set(&item.key, None);
            let item = Item { mod_revision: self.base.next(), ..missing(item.key.clone()) };
            self.changes.push(KeyChange { item, previous });
        }
        items
    }
}

fn missing(key: Bytes) -> Item {
    let zero = Revision(0);
    Item { key, value: None, create_revision: zero, mod_revision: zero, version: 0, lease: None }
}

pub(crate) fn contains(range: &KeyRange, key: &Bytes) -> bool {
    match range {
        KeyRange::Key(only) => key == only,
        KeyRange::Prefix(prefix) => key.get(..prefix.len()) == Some(&prefix[..]),
        KeyRange::From(start) => start <= key,
        KeyRange::Between { start, end } => (start..end).contains(&key),
    }
}

/// Evaluates `range` on `keys`, in a store whose current revision is `revision`.
pub(super) fn range<'a>(keys: &'a Keys, range: &Range, revision: Revision) -> RangeResult {
    let in_range = keys.values().filter(|item| contains(&range.keys, &item.key));
    let mut items: Vec<&Item> = in_range.collect();
    let count = items.len() as u64;
    let is_within = |bounds: RevisionBounds, revision| {
        (bounds.min..=bounds.max.unwrap_or(Revision(u64::MAX))).contains(&revision)
    };
    items.retain(|item| {
        !range.count_only
            && is_within(range.mod_revision, item.mod_revision)
            && is_within(range.create_revision, item.create_revision)
    });
    let field = |item: &&'a Item| match range.sort_by {
        SortBy::Key => (0, Some(&item.key)),
        SortBy::Version => (item.version, None),
        SortBy::CreateRevision => (item.create_revision.0, None),
        SortBy::ModRevision => (item.mod_revision.0, None),
        SortBy::Value => (0, item.value.as_ref()),
    };
    if range.descending {
        items.order_by(|item| std::cmp::Reverse(field(item)));
    } else {
        items.order_by(field);
    }
    let limit = range.limit.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX);
    let selected = items.len();
    let mut items: Vec<Item> = items.into_iter().take(limit).cloned().collect();
    if range.keys_only {
        items.iter_mut().for_each(|item| item.value = None);
    }
    let size = |item: &Item| item.key.len() + item.value.as_ref().map_or(0, |value| value.len());
    let mut bytes = items.iter().map(size).sum::<usize>();
    while items.len() > 1 && range.bytes_max.is_some_and(|max| bytes as u64 > max) {
        bytes -= items.pop().as_ref().map_or(0, size);
    }
    let count = if range.skip_count { items.len() as u64 } else { count };
    RangeResult { revision, more: items.len() < selected, items, count }
}

/// Whether `compare` holds for every key in its range, or for a missing key if there is none.
/// `absent_since` tells the first readable revision from which on a missing key is missing.
pub(super) fn holds(
    keys: &Keys,
    claims: &Claims,
    compare: &Compare,
    absent_since: impl Fn(&Bytes) -> Revision,
) -> bool {
    let holds_for = |item: &Item| holds_for(item, claims, compare);
    let mut items = keys.values().filter(|item| contains(&compare.keys, &item.key)).peekable();
    if items.peek().is_some() {
        items.all(holds_for)
    } else {
        let is_about_absence = matches!(compare.target, Target::AbsentSince(_));
        let since = if is_about_absence { absent_since(compare.keys.start()) } else { Revision(0) };
        holds_for(&Item { mod_revision: since, ..missing(Bytes::new()) })
    }
}

/// The `mod_revision` of the first existing key for which `compare` does not hold.
pub(super) fn conflict(keys: &Keys, claims: &Claims, compare: &Compare) -> Option<Revision> {
    let fails = |item: &&Item| !holds_for(item, claims, compare);
    let mut items = keys.values().filter(|item| contains(&compare.keys, &item.key));
    items.find(fails).map(|item| item.mod_revision)
}

fn holds_for(item: &Item, claims: &Claims, compare: &Compare) -> bool {
    let lease = item.lease.map_or(0, |id| id.0);
    let order = match (&compare.target, &item.value) {
        (Target::Version(it), _) => item.version.cast_signed().cmp(it),
        (Target::CreateRevision(it), _) => item.create_revision.0.cast_signed().cmp(it),
        (Target::ModRevision(it), _) => item.mod_revision.0.cast_signed().cmp(it),
        (Target::Lease(it), _) => lease.cast_signed().cmp(&it.0.cast_signed()),
        (Target::Claim(it), _) => claims.get(&item.key).unwrap_or(&ClaimId(0)).cmp(it),
        (Target::AbsentSince(_), Some(_)) => std::cmp::Ordering::Greater,
        (Target::AbsentSince(it), None) => item.mod_revision.0.cast_signed().cmp(it),
        (Target::Value(it), Some(value)) => value.cmp(it),
        (Target::Value(_), None) => return false,
    };
    match compare.relation {
        Relation::Equal => order.is_eq(),
        Relation::NotEqual => order.is_ne(),
        Relation::Greater => order.is_gt(),
        Relation::Less => order.is_lt(),
    }
}
