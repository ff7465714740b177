//! Moves old versions to new allocations, so that the allocator can free sparsely used pages.
//!
//! An allocator keeps blocks of one size together in a page. If values are deleted, or replaced by
//! values of another size, a few survivors keep most pages in use, and a full store takes twice its
//! quota. Copies of the survivors fill the holes of some pages, and leave the others empty. Redis
//! calls this active defragmentation. It does not change the logical state.

use super::{Change, Mvcc, Version};
use crate::bytes::Bytes;
use crate::store::budget::BYTES_PER_UNIT;
use crate::store::key::Key;
use std::sync::Arc;

/// The progress of the defragmentation.
#[derive(Clone, Debug, Default)]
pub(super) struct Defragmenter {
    /// The bytes that were freed since the last pass began, and not replaced by as many.
    hole_bytes: u64,
    /// The key after which the running pass continues.
    cursor: Option<Key>,
    /// Counts the clones of the store. They would keep the originals of the copies alive.
    clones: Arc<()>,
}

impl Defragmenter {
    /// Records that the version which `change` replaced has been freed.
    pub(super) fn on_collected(&mut self, change: &Change) {
        let is_hole =
            |old: &&Arc<Version>| !change.new.is_live() || old.size() != change.new.size();
        self.hole_bytes +=
            change.previous.as_ref().filter(is_hole).map_or(0, |it| it.size() as u64);
    }
}

impl Mvcc {
    /// Continues a pass over the keys for about `work_max` units, or starts one if the holes exceed
    /// `hole_bytes_max`. Returns whether it has done anything.
    pub(crate) fn defragment(&mut self, hole_bytes_max: u64, work_max: usize) -> bool {
        let Defragmenter { hole_bytes, cursor, clones } = &mut self.defragmenter;
        if Arc::strong_count(clones) > 1 || (cursor.is_none() && *hole_bytes <= hole_bytes_max) {
            return false;
        }
        if cursor.is_none() {
            *hole_bytes = 0;
        }
        let mut work = 0;
        let batch = self.index.iter_after(cursor.as_ref()).map_while(|(key, version)| {
            let has_room = work < work_max;
            work += 1 + version.size() / BYTES_PER_UNIT;
            has_room.then(|| Key::new(key.as_bytes()))
        });
        let copies: Vec<Key> = batch.collect();
        *cursor = copies.last().cloned();
        for copy in copies {
            let (key, version) = self.index.entry_mut(&copy).expect("the key was just seen");
            // The history shares the recent versions, which were allocated together.
            if Arc::strong_count(version) > 1 {
                continue;
            }
            // Other indexes may share the key as well.
            if matches!(key, Key::Long(bytes) if Arc::strong_count(bytes) == 2) {
                *key = copy;
            }
            let mut value = version.value.clone();
            if let Some(value) = &mut value {
                value.bytes = Bytes::copy_from_slice(value);
            }
            *version = Arc::new(Version { key: key.clone(), value, ..**version });
        }
        true
    }
}
