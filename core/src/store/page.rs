//! Collects the items of one page of a result.

use crate::api::Item;
use crate::store::budget::{ReadError, WorkBudget};
use crate::store::version::Version;
use crate::values::Values;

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
        self.bytes += bytes as u64;
        self.is_cut =
            self.count >= self.items_max || (self.bytes > self.bytes_max && self.count > 0);
        if self.is_cut {
            return Ok(false);
        }
        self.count += 1;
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
