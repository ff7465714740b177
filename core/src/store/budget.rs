//! Bounds the work and the memory of one operation on the store.

use crate::error::Error;
use crate::id::Revision;
use crate::store::failure::Failure;
use crate::store::range::Item;

/// Comparing this many bytes is one unit of work.
pub(crate) const BYTES_PER_UNIT: usize = 512;

/// Limits the work of an operation, and the items that its result keeps. A unit of work is a visit
/// to one key or version, or a comparison of 512 bytes.
#[derive(Debug)]
pub struct Budget {
    work: usize,
    work_max: usize,
    items: usize,
    items_max: usize,
    item_bytes: usize,
}

/// Why a read has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The read has failed.
    Failed(Error),
    /// The read needs a larger [`Budget`].
    OverBudget,
    /// The [undo file](super::undo) that ends with this revision is damaged or gone.
    Damaged(Revision),
}

impl From<Error> for ReadError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl From<Failure> for ReadError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure.into())
    }
}

impl Budget {
    /// Allows `work_max` units of work.
    pub fn new(work_max: usize) -> Self {
        Self { work: 0, work_max, items: 0, items_max: usize::MAX, item_bytes: 0 }
    }

    /// Runs `read` without a limit on its work.
    ///
    /// # Errors
    ///
    /// The error with which `read` has failed.
    pub fn unlimited<T>(read: impl FnOnce(&mut Self) -> Result<T, ReadError>) -> Result<T, Error> {
        read(&mut Self::new(usize::MAX)).map_err(|error| match error {
            ReadError::Failed(error) => error,
            ReadError::Damaged(compact_revision) => Error::Compacted { compact_revision },
            ReadError::OverBudget => unreachable!("the budget is unlimited"),
        })
    }

    /// Makes the result drop the items beyond `items_max`. They are still measured.
    pub(crate) fn limit_items(&mut self, items_max: usize) {
        self.items_max = items_max;
    }

    /// The units of work so far.
    pub fn spent(&self) -> usize {
        self.work.min(self.work_max)
    }

    pub(crate) fn spend(&mut self, units: usize) -> Result<(), ReadError> {
        self.work = self.work.saturating_add(units);
        if self.work > self.work_max { Err(ReadError::OverBudget) } else { Ok(()) }
    }

    /// Spends the work of copying or comparing `bytes`.
    pub(super) fn spend_bytes(&mut self, bytes: usize) -> Result<(), ReadError> {
        self.spend(bytes / BYTES_PER_UNIT)
    }

    /// Measures an item of the result with this encoded size. Returns whether to keep it.
    pub(super) fn keeps(&mut self, bytes: usize) -> bool {
        self.items += 1;
        self.item_bytes = self.item_bytes.saturating_add(bytes + Item::OVERHEAD_BYTES);
        self.items <= self.items_max
    }

    /// The number of items that were measured.
    pub(crate) fn items(&self) -> usize {
        self.items
    }

    /// The memory that those items need, if any of them was dropped.
    pub(crate) fn shortfall(&self) -> Option<usize> {
        (self.items > self.items_max).then_some(self.item_bytes)
    }
}
