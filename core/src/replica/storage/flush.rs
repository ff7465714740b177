//! Flushes the values of a checkpoint. The driver calls this on another thread, with the clone of
//! the store that it was given, so it never changes the replica's own store.

use crate::blocks::NoSpace;
use crate::id::Index;
use crate::replica::storage::space::rewritten_bytes_max;
use crate::store::Store;
use crate::values::{Collection, ValueDirectory};

/// The first step of preparing a checkpoint of `store`: writes its dirty values to new files in
/// `directory`, and rewrites a bounded number of old ones. Blocks. The disk has `free_bytes`.
///
/// The store then has the new files, and a [local](crate::wal::snapshot::Encoder::local) snapshot
/// of it lists them.
///
/// # Errors
///
/// A file cannot be written. The store is unchanged, and does not use the files so far.
pub fn flush_values(
    store: &mut Store,
    directory: &mut dyn ValueDirectory,
    free_bytes: u64,
) -> Result<(), NoSpace> {
    let purge = store.last_purge();
    let collection = Collection {
        // Until the purged history is collected, its values count as live.
        purge: if store.has_garbage(purge.revision) { Index(0) } else { purge.index },
        room_bytes: rewritten_bytes_max(store, free_bytes),
        // A long purge takes many checkpoints. Their keys must not cost more than its rewrites.
        urgent_bytes: 2 * store.footprint().index_bytes(),
    };
    let live = store.live_values();
    store.values_mut().flush(&live, collection, directory)
}
