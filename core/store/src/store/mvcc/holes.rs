//! Estimates the freed memory that only allocations of the same sizes can reuse.

use crate::collections::key::Key;
use crate::store::version::{Change, Version};

/// The progress of the defragmentation.
#[derive(Clone, Debug, Default)]
pub(super) struct Defragmenter {
    /// The bytes that were freed since the last pass began, and not replaced by as many.
    pub(super) hole_bytes: u64,
    /// The key after which the running pass continues.
    pub(super) cursor: Option<Key>,
    /// The holes from before the running pass.
    pub(super) older_hole_bytes: u64,
}

impl Defragmenter {
    /// Records that the version which `change` replaced has been freed.
    pub(super) fn on_collected(&mut self, change: Change<'_>) {
        let is_hole = |old: &usize| !change.new.is_live() || *old != small_bytes(change.new);
        let freed = change.previous.map(small_bytes).filter(is_hole);
        self.hole_bytes += freed.unwrap_or(0) as u64;
    }
}

/// The memory of a version without a large value. The cache replaces those by itself.
pub(super) fn small_bytes(version: Version<'_>) -> usize {
    version.size() - version.large_bytes()
}
