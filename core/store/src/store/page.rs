//! Collects the items of one page of a result.

use crate::store::budget::{ReadError, WorkBudget};
use crate::store::version::Version;
use crate::values::Values;
use raft_kv_protocol::api::{Item, Range};

/// Collects items up to a limit on their number, and one on their bytes that spares the first item.
pub(super) struct Page {
    pub(super) items: Vec<Item>,
    /// Whether an item did not fit.
    pub(super) is_cut: bool,
    count: u64,
    items_max: u64,
    bytes: u64,
    bytes_max: u64,
}

impl Page {
    pub(super) fn new(items_max: u64, bytes_max: u64) -> Self {
        Self { items: Vec::new(), is_cut: false, count: 0, items_max, bytes: 0, bytes_max }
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
        let item =
            if keys_only { version.item_with(None) } else { budget.item(values, version)? };
        // Most reads have one item, for which `Vec::push` would allocate four.
        if self.items.is_empty() {
            self.items = vec![item];
        } else {
            self.items.push(item);
        }
        Ok(true)
    }
}
