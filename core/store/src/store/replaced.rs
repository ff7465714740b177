//! Drops the values from the cache that later writes have replaced.
//!
//! Reads and updates need the current values, and watches those that have just been replaced. The
//! history may keep far more, but only old revisions and lagging watches read it. Those find it in
//! the files, and mostly in the kernel's page cache.

use crate::store::Store;
use crate::store::version::Position;
use crate::values::ValueId;

/// How far the replaced values have left the cache. It is local to a node, like the cache.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sweep {
    /// The first change that has not been visited.
    next: Position,
    /// The end of the history when the files grew for the last time but one, and for the last.
    marks: [Position; 2],
    /// The first value that is not in those files.
    first_dirty: ValueId,
}

impl Store {
    /// Whether [`Store::uncache_replaced`] has work to do.
    pub fn caches_replaced(&self) -> bool {
        let Sweep { next, marks: [end, _], first_dirty } = self.sweep;
        next < end || first_dirty != self.values.first_dirty()
    }

    /// Visits up to `count_max` changes from before the last checkpoint but one, and drops the
    /// values that they have replaced from the cache.
    pub fn uncache_replaced(&mut self, count_max: usize) {
        let Self { sweep, mvcc, values, .. } = self;
        if sweep.first_dirty != values.first_dirty() {
            sweep.first_dirty = values.first_dirty();
            sweep.marks = [sweep.marks[1], mvcc.head()];
        }
        let end = sweep.marks[0];
        let mut changes = mvcc.history().iter_from(sweep.next).take_while(|it| it.position() < end);
        for (_, handle) in changes.by_ref().take(count_max).filter_map(|change| change.death()) {
            if handle.id < sweep.first_dirty {
                values.release(handle);
            }
        }
        sweep.next = changes.next().map_or(end, |change| change.position());
    }
}
