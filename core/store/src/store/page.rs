//! Collects the items of one page of a result.

use crate::store::budget::{ReadError, WorkBudget};
use crate::store::version::Version;
use crate::values::{Handle, Outlook, Values};
use raft_kv_protocol::api::{Item, Range};
use raft_kv_protocol::order::Order as _;

/// Collects items up to a limit on their number, and one on their bytes that spares the first item.
pub(super) struct Page {
    items: Vec<Item>,
    /// The cold values that the items still lack, each with the place of its item.
    cold: Vec<(Handle, usize)>,
    /// Whether an item did not fit.
    pub(super) is_cut: bool,
    count: u64,
    items_max: u64,
    bytes: u64,
    bytes_max: u64,
}

impl Page {
    pub(super) fn new(items_max: u64, bytes_max: u64) -> Self {
        let (items, cold) = (Vec::new(), Vec::new());
        Self { items, cold, is_cut: false, count: 0, items_max, bytes: 0, bytes_max }
    }

    /// An empty page with the limits of `range`.
    pub(super) fn of(range: &Range) -> Self {
        Self::new(range.limit.unwrap_or(u64::MAX), range.bytes_max.unwrap_or(u64::MAX))
    }

    /// Counts an item with `bytes` of key and value, or returns `false` if the page is full.
    #[inline]
    pub(super) fn admit(&mut self, bytes: usize) -> bool {
        self.bytes += bytes as u64;
        self.is_cut =
            self.count >= self.items_max || (self.bytes > self.bytes_max && self.count > 0);
        self.count += u64::from(!self.is_cut);
        !self.is_cut
    }

    /// Adds the item of `version`, or returns `false` if the page is full.
    #[inline]
    pub(super) fn push(
        &mut self,
        values: &Values,
        version: Version<'_>,
        keys_only: bool,
        budget: &mut WorkBudget,
    ) -> Result<bool, ReadError> {
        let bytes = if keys_only { version.key.as_bytes().len() } else { version.data_bytes() };
        if !self.admit(bytes) {
            return Ok(false);
        }
        if !budget.keeps(Item::FIELD_BYTES + bytes + Item::key_copy_bytes(&version.key)) {
            return Ok(true);
        }
        let (item, cold) = if keys_only {
            (version.item_with(None), None)
        } else {
            budget.item_in_memory(values, version)?
        };
        if let Some(handle) = cold {
            self.cold.push((handle, self.items.len()));
        }
        // Most reads have one item, for which `Vec::push` would allocate four.
        if self.items.is_empty() {
            self.items = vec![item];
        } else {
            self.items.push(item);
        }
        Ok(true)
    }

    /// Like [`Page::push`], but reads a cold value at once, and adds no item if that fails.
    pub(super) fn push_loaded(
        &mut self,
        values: &Values,
        version: Version<'_>,
        keys_only: bool,
        budget: &mut WorkBudget,
    ) -> Result<bool, ReadError> {
        let fits = self.push(values, version, keys_only, budget)?;
        if let Some((handle, place)) = self.cold.pop() {
            let value = budget.load(values, handle).inspect_err(|_| self.items.truncate(place))?;
            self.items[place].value = Some(value);
        }
        Ok(fits)
    }

    /// The number of items so far.
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// The mean length of the cold values per item, in bytes.
    pub(super) fn cold_bytes_per_item(&self) -> u64 {
        let bytes: u64 = self.cold.iter().map(|(handle, _)| u64::from(handle.length)).sum();
        bytes / self.count.max(1)
    }

    /// Returns the items. It reads their cold values in the order of the files, and neighbours
    /// together. A result that is only measured reads none.
    pub(super) fn into_items(
        mut self,
        values: &Values,
        outlook: Outlook,
        budget: &mut WorkBudget,
    ) -> Result<Vec<Item>, ReadError> {
        if !self.cold.is_empty() && budget.shortfall().is_none() {
            self.cold.order();
            for (index, &(handle, place)) in self.cold.iter().enumerate() {
                let upcoming = self.cold[index..].iter().map(|(handle, _)| *handle);
                budget.read_ahead(values, upcoming, outlook);
                self.items[place].value = Some(budget.load(values, handle)?);
            }
        }
        Ok(self.items)
    }
}
