//! Moves old versions to new allocations, so that the allocator can free sparsely used pages.
//!
//! An allocator keeps blocks of one size together in a page. If values are deleted, or replaced by
//! values of another size, a few survivors keep most pages in use, and a full store takes twice its
//! capacity. Copies of the survivors fill the holes of some pages, and leave the others empty.
//! Redis calls this active defragmentation. It does not change the logical state.

use crate::collections::key::{Key, KeyRef};
use crate::store::budget::BYTES_PER_UNIT;
use crate::store::claims::Claims;
use crate::store::lease::Leases;
use crate::store::mvcc::Mvcc;
use crate::store::mvcc::holes::{Defragmenter, small_bytes};
use crate::store::version::{Version, VersionData};
use crate::values::Value;
use raft_kv_protocol::bytes::Bytes;
use std::sync::Arc;

impl Mvcc {
    /// An upper bound on the freed memory that only values of the same sizes can reuse.
    pub(crate) fn hole_bytes(&self) -> u64 {
        self.defragmenter.hole_bytes + self.defragmenter.older_hole_bytes
    }

    /// Starts or continues a pass over the keys, for about `work_max` units. A clone of the store
    /// would keep the originals of the copies alive.
    pub(in crate::store) fn defragment(
        &mut self,
        work_max: usize,
        leases: &mut Leases,
        claims: &mut Claims,
    ) {
        let Defragmenter { hole_bytes, cursor, older_hole_bytes } = &mut self.defragmenter;
        if cursor.is_none() {
            *older_hole_bytes = std::mem::take(hole_bytes);
        }
        let mut work = 0;
        let batch = self.index.iter_after(cursor.as_ref().map(Key::as_bytes)).map_while(|entry| {
            let version = Version::from(entry);
            let has_room = work < work_max;
            work += 1 + small_bytes(version) / BYTES_PER_UNIT;
            has_room.then(|| Key::new(&version.key))
        });
        let copies: Vec<Key> = batch.collect();
        *cursor = copies.last().cloned();
        if cursor.is_none() {
            *older_hole_bytes = 0;
        }
        for copy in copies {
            let (keys, at, version) =
                self.index.find_mut(copy.as_bytes()).expect("the key was just seen");
            // The history shares the recent versions, which were allocated together.
            if version.position.revision >= self.floor || !version.is_live() {
                continue;
            }
            let others = [leases.key_mut(version.lease, &copy), claims.key_mut(&copy)];
            let long_key = keys.long_key_mut(at);
            // The history and the inner nodes of the indexes may share a long key as well. Moving
            // it would then add a copy, and free nothing.
            let known_references = 1 + others.iter().flatten().count();
            if long_key.as_deref().is_none_or(|key| Arc::strong_count(key) <= known_references) {
                others.into_iter().flatten().for_each(|other| *other = copy.clone());
                if let Some(long_key) = long_key {
                    *long_key = KeyRef::from(&copy).to_shared();
                }
            }
            let mut data = VersionData::clone(version);
            if let Some(Value::Inline { bytes, .. }) = &mut data.value {
                *bytes = Bytes::copy_from_slice(bytes);
            }
            *version = data.into();
        }
    }
}
