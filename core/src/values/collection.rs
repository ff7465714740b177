//! Chooses the files that a checkpoint rewrites, to reclaim the space of dead values.
//!
//! A file without needed values is dropped, which costs nothing, and most files end that way. A
//! rewrite is what makes a value reach the disk a third time, so a file is rewritten only if
//!
//! - at most a quarter of it is needed, and waiting would not shrink that much further;
//! - more than half of it is dead, and the same is true of all files together;
//! - it is one of many small files in a row, which are then merged;
//! - it has a dead value from before a purge; or
//! - it is a corrupt file whose lost values all have copies.
//!
//! The last two are *urgent*, and go first. The choice needs only the [counts](super::usage) of the
//! files. The rewrites themselves have to find the needed values by visiting all keys, so the
//! others wait until they gain enough to pay for that. One checkpoint rewrites a bounded number of
//! bytes, so that it takes a bounded time, and leaves the rest to the next one.

use crate::id::Revision;
use crate::values::file::ValueFile;
use crate::values::file_set::FileSet;
use crate::values::repair::Repairs;
use crate::values::usage::{LEAST_DIVISOR, Usage};
use std::ops::Range;

/// A file is small if it has less than this fraction of the usual size.
const SMALL_DIVISOR: u64 = 16;

/// Small files are merged once there are this many in a row.
const MERGED_FILES_MIN: usize = 8;

/// What a checkpoint may and must collect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Collection {
    /// The files must lose every value that has died up to this revision, once the horizon allows.
    pub(crate) purge: Revision,
    /// How many bytes the rewrites must gain to pay for finding the needed values.
    pub(crate) search_bytes: u64,
    /// For how many bytes of rewritten values the disk has room.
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
    /// What the rewrite gains, in bytes: the dead values, and an allowance for each file less.
    pub(super) gained_bytes: u64,
    is_urgent: bool,
}

/// All rewrites that are due: the urgent ones first, and among those alike, the cheapest. A new
/// file takes values of up to `file_bytes`.
pub(super) fn rewrites(
    set: &FileSet,
    repairs: &Repairs,
    collection: Collection,
    file_bytes: u64,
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
        if !(is_urgent || is_merged[index] || is_sparse(&file.usage, horizon, is_mostly_dead)) {
            continue;
        }
        let needed_bytes = needed_bytes(file);
        let gained_bytes = file.usage.total_bytes.saturating_sub(needed_bytes);
        match rewrites.last_mut() {
            Some(run)
                if run.files.end == index && run.needed_bytes + needed_bytes <= file_bytes =>
            {
                run.files.end += 1;
                run.needed_bytes += needed_bytes;
                run.gained_bytes += gained_bytes + file_bytes / SMALL_DIVISOR;
                run.is_urgent |= is_urgent;
            }
            _ => {
                let files = index..index + 1;
                rewrites.push(Rewrite { files, needed_bytes, gained_bytes, is_urgent });
            }
        }
    }

    let gained_bytes: u64 = rewrites.iter().map(|rewrite| rewrite.gained_bytes).sum();
    if gained_bytes < collection.search_bytes {
        rewrites.retain(|rewrite| rewrite.is_urgent);
    }
    rewrites.sort_by_key(|rewrite| (!rewrite.is_urgent, rewrite.needed_bytes));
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
    let mut bytes = 0;
    let fitting = rewrites.iter().take_while(|rewrite| {
        bytes += rewrite.needed_bytes;
        // The first one may exceed the usual bytes, because it could otherwise never happen.
        bytes <= collection.usual_bytes.max(rewrite.needed_bytes).min(collection.room_bytes)
    });
    let count = fitting.count();
    let is_postponed = (1..rewrites.len()).contains(&count);
    rewrites.truncate(count);
    is_postponed
}
