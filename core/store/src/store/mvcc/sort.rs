//! Sorts the keys of a range by their values.
//!
//! The sort reads each cold value once, in the order of the files. It holds only the values that
//! may still be part of the result, so a range with a small limit needs little memory however many
//! keys it has.

use crate::store::budget::{ReadError, WorkBudget};
use crate::store::failure::Failure;
use crate::store::page::Page;
use crate::store::version::Version;
use crate::values::{Handle, Outlook, Values};
use raft_kv_protocol::api::{Item, Range};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::order::Order as _;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A value in the order of the result. All values of one sort have the same variant.
///
/// A copy of its first bytes comes first, which saves many comparisons two cache misses.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Ascending((u64, Bytes)),
    Descending(Reverse<(u64, Bytes)>),
}

impl SortKey {
    fn new(value: Bytes, descending: bool) -> Self {
        let head = std::array::from_fn(|index| value.get(index).copied().unwrap_or(0));
        let key = (u64::from_be_bytes(head), value);
        if descending { Self::Descending(Reverse(key)) } else { Self::Ascending(key) }
    }

    fn into_value(self) -> Bytes {
        let (Self::Ascending((_, value)) | Self::Descending(Reverse((_, value)))) = self;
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
    let is_cold = |version: Version<'_>| cold_handle(version, values).is_some();
    let cold_bytes = held_bytes_max(versions, count, is_cold);
    if !budget.has_room_to_sort(held_bytes.max(cold_bytes), cold_bytes) {
        keep_smallest_result(versions, range);
        return Ok(());
    }

    // The values in memory come first, in key order, and then the cold ones.
    let cold_handles = versions.iter().map(|version| cold_handle(*version, values));
    let mut places = Vec::from_iter(cold_handles.zip(0_usize..));
    places.sort_unstable();
    let mut entries = places.iter().enumerate().map(|(index, &(handle, place))| {
        if let Some(compact_revision) = versions[place].erased_at() {
            return Err(Failure::Compacted { compact_revision }.into());
        }
        let value = versions[place].value.as_ref().expect("a range has no tombstones");
        if handle.is_some() {
            let upcoming = places[index..].iter().filter_map(|(handle, _)| *handle);
            budget.read_ahead(values, upcoming, Outlook::default());
        }
        Ok((SortKey::new(budget.read(values, value)?, range.descending), place))
    });
    let mut first: Vec<_> = entries.by_ref().take(count).collect::<Result<_, ReadError>>()?;
    if count < places.len() {
        let mut heap = BinaryHeap::from(first);
        for entry in entries {
            let entry = entry?;
            if let Some(mut last) = heap.peek_mut().filter(|last| entry < **last) {
                *last = entry;
            }
        }
        first = heap.into_vec();
    }
    first.sort_unstable();

    // The result is measured by its items. A value that is kept without being one of them would use
    // up room that no later attempt reserves, so none would succeed (seed 138026856).
    let mut page = Page::of(range);
    let mut sorted = Vec::with_capacity(count);
    for (key, place) in first {
        let version = versions[place];
        let is_returned = !range.keys_only && page.admit(version.data_bytes());
        if is_returned
            && cold_bytes > 0
            && let Some(handle) = cold_handle(version, values)
        {
            budget.keep_sorted(handle.id, key.into_value());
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
    if lengths.len() > count {
        lengths.order();
    }
    lengths.iter().rev().take(count + 1).sum()
}

/// The handle of the value of `version`, if that is cold.
fn cold_handle(version: Version<'_>, values: &Values) -> Option<Handle> {
    values.peek(version.value.as_ref()?).err()
}
