//! Sorts the keys of a range by their values.
//!
//! The sort reads each cold value once, in the order of the files. It holds only the values that
//! may still be part of the result, so a range with a small limit needs little memory however many
//! keys it has.

use crate::store::budget::{ReadError, WorkBudget};
use crate::store::failure::Failure;
use crate::store::page::Page;
use crate::store::version::Version;
use crate::values::{ValueId, Values};
use raft_kv_protocol::api::{Item, Range};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::order::Order as _;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A value in the order of the result. All values of one sort have the same variant.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Ascending(Bytes),
    Descending(Reverse<Bytes>),
}

impl SortKey {
    fn new(value: Bytes, descending: bool) -> Self {
        if descending { Self::Descending(Reverse(value)) } else { Self::Ascending(value) }
    }

    fn into_value(self) -> Bytes {
        let (Self::Ascending(value) | Self::Descending(Reverse(value))) = self;
        value
    }
}

/// Leaves in `versions` the first ones that `range` asks for, and one more if its limit cuts them
/// off. Equal values stay in key order.
///
/// If `budget` has no room for their values, the result is only measured. `versions` then has the
/// smallest result that the sort could have.
pub(super) fn sort_by_value(
    versions: &mut Vec<Version<'_>>,
    range: &Range,
    values: &Values,
    budget: &mut WorkBudget,
) -> Result<(), ReadError> {
    let limit = range.limit.and_then(|limit| usize::try_from(limit).ok());
    let count = limit.map_or(usize::MAX, |limit| limit.saturating_add(1)).min(versions.len());
    let held_bytes = held_bytes_max(versions, count, |version| version.large_bytes() > 0);
    let cold_bytes = held_bytes_max(versions, count, |version| cold_id(version, values).is_some());
    if !budget.has_room_to_sort(held_bytes.max(cold_bytes), cold_bytes) {
        keep_smallest_result(versions, range);
        return Ok(());
    }

    let mut places = Vec::from_iter(0..versions.len());
    places.sort_unstable_by_key(|place| versions[*place].handle());
    let mut first = BinaryHeap::new();
    for place in places {
        if let Some(compact_revision) = versions[place].erased_at() {
            return Err(Failure::Compacted { compact_revision }.into());
        }
        let value = versions[place].value.as_ref().expect("a range has no tombstones");
        first.push((SortKey::new(budget.read(values, value)?, range.descending), place));
        if first.len() > count {
            first.pop();
        }
    }

    // The result is measured by its items. A value that is kept without being one of them would use
    // up room that no later attempt reserves, so none would succeed (seed 138026856).
    let mut page = Page::of(range);
    let mut sorted = Vec::with_capacity(count);
    for (key, place) in first.into_sorted_vec() {
        let version = versions[place];
        let is_returned = !range.keys_only && page.admit(version.data_bytes());
        if let Some(id) = cold_id(version, values).filter(|_| is_returned) {
            budget.keep_sorted(id, key.into_value());
        }
        sorted.push(version);
    }
    *versions = sorted;
    Ok(())
}

/// Leaves in `versions` no more than `range` returns in any order.
///
/// A measurement that is too small only costs another attempt. One that is too large could refuse a
/// reply that fits, depending on what is cached (seed 138011946).
fn keep_smallest_result(versions: &mut Vec<Version<'_>>, range: &Range) {
    versions.sort_unstable_by_key(|version| {
        let value_bytes = if range.keys_only { 0 } else { version.value_bytes() };
        version.key.as_bytes().len() + Item::key_copy_bytes(&version.key) + value_bytes
    });
    // The first item alone may fill a page. The caller applies the limit on their number.
    if range.bytes_max.is_some() {
        versions.truncate(1);
    }
}

/// The most bytes that the sort holds for a result of `count` versions, of the values that count.
fn held_bytes_max(
    versions: &[Version<'_>],
    count: usize,
    counts: impl Fn(Version<'_>) -> bool,
) -> usize {
    let counted = versions.iter().filter(|version| counts(**version));
    let mut lengths = Vec::from_iter(counted.map(|version| version.value_bytes()));
    lengths.order();
    lengths.iter().rev().take(count + 1).sum()
}

/// The number of the value of `version`, if that is cold.
fn cold_id(version: Version<'_>, values: &Values) -> Option<ValueId> {
    values.peek(version.value.as_ref()?).err().map(|handle| handle.id)
}
