//! Chooses the files that a checkpoint rewrites, to reclaim the space of dead values.
//!
//! A file without needed values is dropped, which costs nothing, and most files end that way. A
//! rewrite is what makes a value reach the disk a third time, so a file is rewritten only if
//!
//! - at most a quarter of it is needed, and waiting would not shrink that much further;
//! - more than half of it is dead, and the same is true of all files together;
//! - the disk is short, and a sixteenth of it is dead;
//! - it is one of many small files in a row, which are then merged;
//! - it has a dead value from before a purge; or
//! - it is a corrupt file whose lost values all have copies.
//!
//! The last two are *urgent*, and go first. The choice needs only the [counts](super::usage) of the
//! files. The rewrites themselves have to find the needed values by visiting all keys, so the
//! others wait until they gain enough to pay for that. One checkpoint rewrites a bounded number of
//! bytes, so that it takes a bounded time, and leaves the rest to the next one.

use crate::values::file::ValueFile;
use crate::values::file_set::FileSet;
use crate::values::repair::Repairs;
use crate::values::usage::{LEAST_DIVISOR, Usage};
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::order::Order as _;
use std::ops::Range;

/// A file is small if it has less than this fraction of the usual size.
const SMALL_DIVISOR: u64 = 16;

/// Small files are merged once there are this many in a row.
const MERGED_FILES_MIN: usize = 8;

/// On a short disk, a file is rewritten once this fraction of it is dead.
const SHORT_DIVISOR: u64 = 16;

/// What a checkpoint may and must collect.
#[derive(Clone, Copy, Debug)]
pub struct Collection {
    /// The files must lose every value that has died up to this revision, once the horizon allows.
    pub(crate) purge: Revision,
    /// How many bytes the rewrites must gain to pay for finding the needed values.
    pub(crate) search_bytes: u64,
    /// For how many bytes of new files the disk has room.
    pub(crate) room_bytes: u64,
    /// How many bytes one checkpoint should rewrite at most.
    pub(crate) usual_bytes: u64,
}

/// A run of adjacent files, to be replaced by a file that has only their needed values.
#[derive(Debug)]
pub(super) struct Rewrite {
    /// The indexes of the files in their set.
    pub(super) files: Range<usize>,
    /// An upper bound on the needed values.
    needed_bytes: u64,
    /// About what they take in the files.
    stored_bytes: u64,
    /// What the rewrite gains, in bytes: the dead values, and an allowance for each file less.
    pub(super) gained_bytes: u64,
    is_urgent: bool,
}

/// Whether a short disk would have a file rewritten of which `needed_bytes` are needed.
fn is_worth_rewriting_if_short(usage: &Usage, needed_bytes: u64) -> bool {
    usage.total_bytes.saturating_sub(needed_bytes) > usage.total_bytes / SHORT_DIVISOR
}

/// At most how many bytes rewrites would gain on a short disk.
///
/// The counts do not tell how many of a file's deaths the horizon has passed, unless it has passed
/// all or half of them. A short disk cannot wait for that, so its checkpoint counts the needed
/// values themselves, if this is above zero.
pub(super) fn gain_max_if_short(set: &FileSet) -> u64 {
    let usages = set.list().iter().map(|file| file.usage);
    let worth_it = usages.filter(|usage| {
        usage.has_death_until(set.horizon())
            && is_worth_rewriting_if_short(usage, usage.current_bytes)
    });
    worth_it.map(|usage| usage.total_bytes - usage.current_bytes).sum()
}

/// All rewrites that are due: the urgent ones first, and among those alike, the cheapest. A new
/// file takes values of up to `file_bytes`. On a short disk, `counted_bytes` has the needed values
/// of each file.
pub(super) fn rewrites(
    set: &FileSet,
    repairs: &Repairs,
    collection: Collection,
    file_bytes: u64,
    counted_bytes: Option<&[u64]>,
) -> Vec<Rewrite> {
    let horizon = set.horizon();
    let needed_bytes = |file: &ValueFile| file.usage.needed_bytes(horizon);
    let is_mostly_dead = 2 * set.list().iter().map(needed_bytes).sum::<u64>() < set.value_bytes();
    let is_merged = merged_files(set, file_bytes / SMALL_DIVISOR);

    let mut rewrites: Vec<Rewrite> = Vec::new();
    for (index, file) in set.list().iter().enumerate() {
        let is_corrupt = repairs.is_corrupt(file.number());
        if is_corrupt && !repairs.is_complete(file.number()) {
            continue;
        }
        let needs_purge =
            collection.purge <= horizon && file.usage.has_death_until(collection.purge);
        let is_urgent = is_corrupt || needs_purge;
        let counted = counted_bytes.map(|counted| counted[index]);
        let is_due = is_merged[index]
            || is_sparse(&file.usage, horizon, is_mostly_dead)
            || counted.is_some_and(|bytes| is_worth_rewriting_if_short(&file.usage, bytes));
        if !is_urgent && !is_due {
            continue;
        }
        let needed_bytes = counted.unwrap_or_else(|| needed_bytes(file));
        let stored_bytes = file.stored_bytes(needed_bytes);
        let gained_bytes = file.usage.total_bytes.saturating_sub(needed_bytes);
        match rewrites.last_mut() {
            Some(run)
                if run.files.end == index
                    && run.needed_bytes + needed_bytes <= file_bytes
                    && run.stored_bytes + stored_bytes <= collection.room_bytes =>
            {
                run.files.end += 1;
                run.needed_bytes += needed_bytes;
                run.stored_bytes += stored_bytes;
                run.gained_bytes += gained_bytes + file_bytes / SMALL_DIVISOR;
                run.is_urgent |= is_urgent;
            }
            _ => {
                let files = index..index + 1;
                rewrites.push(Rewrite {
                    files,
                    needed_bytes,
                    stored_bytes,
                    gained_bytes,
                    is_urgent,
                });
            }
        }
    }

    let gained_bytes: u64 = rewrites.iter().map(|rewrite| rewrite.gained_bytes).sum();
    if gained_bytes < collection.search_bytes && counted_bytes.is_none() {
        rewrites.retain(|rewrite| rewrite.is_urgent);
    }
    let cost = |rewrite: &Rewrite| match counted_bytes {
        Some(_) => rewrite.needed_bytes.saturating_mul(SHORT_DIVISOR) / rewrite.gained_bytes.max(1),
        None => rewrite.needed_bytes,
    };
    rewrites.order_by(|rewrite| (!rewrite.is_urgent, cost(rewrite)));
    rewrites
}

/// Whether so little of a file is needed that it should be rewritten.
///
/// Rewriting a quarter adds at most a third to the bytes that reach the value files. But the
/// horizon will pass the values that have died already, so it is better to wait for that.
fn is_sparse(usage: &Usage, horizon: Revision, are_all_files_mostly_dead: bool) -> bool {
    let Usage { total_bytes, current_bytes, .. } = *usage;
    let needed_bytes = usage.needed_bytes(horizon);
    let is_settled = current_bytes > 0
        && needed_bytes <= current_bytes.saturating_mul(4).max(total_bytes / LEAST_DIVISOR);
    (is_settled && needed_bytes <= total_bytes / 4)
        || (are_all_files_mostly_dead && needed_bytes.saturating_mul(2) < total_bytes)
}

/// For each file, whether it should be merged with its neighbours.
///
/// A merge at least doubles the size of the file that a value is in, so a value is copied only a
/// few times. A file whose values are mostly kept for the undo history will shrink by itself.
fn merged_files(set: &FileSet, small_bytes_max: u64) -> Vec<bool> {
    let needed_bytes = |file: &ValueFile| file.usage.needed_bytes(set.horizon());
    let is_small = |file: &ValueFile| {
        needed_bytes(file) <= small_bytes_max.min(file.usage.current_bytes.saturating_mul(2))
    };
    let mut is_merged = vec![false; set.list().len()];
    for (first, files) in set.list().windows(MERGED_FILES_MIN).enumerate() {
        if files.iter().all(is_small) {
            let bytes: u64 = files.iter().map(needed_bytes).sum();
            if files.iter().all(|file| needed_bytes(file) <= bytes / 2) {
                is_merged[first..first + MERGED_FILES_MIN].fill(true);
            }
        }
    }
    is_merged
}

/// Keeps as many of the first `rewrites` as one checkpoint should do. Returns whether it leaves
/// some to the next checkpoint, which is of no use if the disk has room for none.
pub(super) fn limit(rewrites: &mut Vec<Rewrite>, collection: Collection) -> bool {
    let mut needed_bytes = 0;
    let mut stored_bytes = 0;
    let count = rewrites.len();
    // A rewrite for which the disk has no room holds up no smaller one.
    rewrites.retain(|rewrite| {
        // The first one may exceed the usual bytes, because it could otherwise never happen.
        let usual_bytes = collection.usual_bytes.max(rewrite.needed_bytes);
        let fits = needed_bytes + rewrite.needed_bytes <= usual_bytes
            && stored_bytes + rewrite.stored_bytes <= collection.room_bytes;
        if fits {
            needed_bytes += rewrite.needed_bytes;
            stored_bytes += rewrite.stored_bytes;
        }
        fits
    });
    (1..count).contains(&rewrites.len())
}
