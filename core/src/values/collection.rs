//! Chooses the files that a flush drops or rewrites, to reclaim the space of dead values.
//!
//! A file without live values is dropped, which costs nothing. The others are cut into runs of
//! adjacent files whose live values would fit into one file. A run is rewritten if
//!
//! - more than half of its bytes are dead, so that the rewrite frees more than it writes;
//! - it has many small files, which are then merged;
//! - it has a dead value from before a purge; or
//! - it is a corrupt file whose lost values all have copies.
//!
//! The last two are *urgent*, and go first. One flush rewrites a bounded number of bytes, so that a
//! checkpoint takes a bounded time, and leaves the rest to the next one.

use crate::id::Index;
use crate::values::file::{CorruptFile, ValueFile};
use crate::values::repair::Repairs;
use crate::values::value::{Handle, total_bytes};
use std::collections::BTreeSet;

/// Adjacent files that would fit into one are merged once there are this many.
const MERGED_FILES_MIN: usize = 8;

/// What a flush may and must collect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Collection {
    /// The files must lose every value that is dead, unless they have been cleared since the purge
    /// at this index. 0 stands for no purge.
    pub(crate) purge: Index,
    /// For how many bytes of rewritten values the disk has room.
    pub(crate) room_bytes: u64,
    /// How many bytes the urgent rewrites may take, if that is more than usual.
    pub(crate) urgent_bytes: u64,
}

/// A file with its live values.
pub(super) struct Usage<'a> {
    pub(super) file: &'a ValueFile,
    live: &'a [Handle],
    live_bytes: u64,
}

impl Usage<'_> {
    fn dead_bytes(&self) -> u64 {
        self.file.entry.value_bytes.saturating_sub(self.live_bytes)
    }
}

/// Divides the `live` values among the `files`. Both ascend.
pub(super) fn usages<'a>(files: &'a [ValueFile], mut live: &'a [Handle]) -> Vec<Usage<'a>> {
    let mut usages = Vec::with_capacity(files.len());
    // A file's range ends where the next one's begins, so the last file takes its share first.
    for file in files.iter().rev() {
        let count_before = live.partition_point(|handle| handle.id < file.entry.first);
        let (before, own) = live.split_at(count_before);
        usages.push(Usage { file, live: own, live_bytes: total_bytes(own) });
        live = before;
    }
    usages.reverse();
    usages
}

/// A run of adjacent files, to be replaced by a file that has only their live values.
pub(super) struct Rewrite {
    /// The numbers of the files that have live values.
    files: Vec<u64>,
    pub(super) live: Vec<Handle>,
    live_bytes: u64,
    is_urgent: bool,
}

impl Rewrite {
    /// The rewrite of `run`, if it is worth one. `is_urgent` says which files must be rewritten.
    fn of(run: &[Usage<'_>], is_urgent: impl Fn(&Usage<'_>) -> bool) -> Option<Self> {
        // A file without live values is dropped anyway.
        let used = || run.iter().filter(|usage| usage.live_bytes > 0);
        let live_bytes: u64 = used().map(|usage| usage.live_bytes).sum();
        let dead_bytes: u64 = used().map(Usage::dead_bytes).sum();
        let is_urgent = used().any(is_urgent);
        let is_worth_it = dead_bytes > live_bytes || used().count() >= MERGED_FILES_MIN;
        (is_urgent || is_worth_it).then(|| Self {
            files: used().map(|usage| usage.file.entry.number).collect(),
            live: used().flat_map(|usage| usage.live).copied().collect(),
            live_bytes,
            is_urgent,
        })
    }
}

/// All rewrites that are due: the urgent ones first, and among those alike, the cheapest. A new
/// file takes values of up to `file_bytes`.
pub(super) fn rewrites(
    usages: &[Usage<'_>],
    repairs: &Repairs,
    purge: Index,
    file_bytes: u64,
) -> Vec<Rewrite> {
    let is_intact = |usage: &Usage<'_>| !repairs.is_corrupt(usage.file.entry.number);
    let needs_purge = |usage: &Usage<'_>| usage.file.entry.purged < purge && usage.dead_bytes() > 0;
    let mut rewrites = Vec::new();
    let mut rest = usages;
    while let Some(first) = rest.first() {
        let intact = rest.iter().take_while(|usage| is_intact(usage));
        let (run, after) = rest.split_at(count_fitting(intact, file_bytes).max(1));
        rest = after;
        if is_intact(first) {
            rewrites.extend(Rewrite::of(run, needs_purge));
        } else if repairs.is_complete(first.file.entry.number) {
            rewrites.extend(Rewrite::of(run, |_| true));
        }
    }
    rewrites.sort_by_key(|rewrite| (!rewrite.is_urgent, rewrite.live_bytes));
    rewrites
}

/// How many of the first `usages` have live values of at most `bytes_max` in all.
fn count_fitting<'a>(usages: impl Iterator<Item = &'a Usage<'a>>, bytes_max: u64) -> usize {
    let mut bytes = 0;
    let fitting = usages.take_while(|usage| {
        bytes += usage.live_bytes;
        bytes <= bytes_max
    });
    fitting.count()
}

/// What the rewrites of one flush have done so far.
#[derive(Default)]
pub(super) struct Outcome {
    /// The numbers of the files that have been rewritten.
    replaced: BTreeSet<u64>,
    rewritten_bytes: u64,
    /// Whether there are rewrites left that the next flush will have room for.
    pub(super) is_postponed: bool,
    /// A file that could not be rewritten, because it has turned out to be corrupt.
    pub(super) corruption: Option<CorruptFile>,
}

impl Outcome {
    /// Whether `rewrite` still fits into a flush that may rewrite `usual_bytes`. The first one may
    /// exceed those, because it could otherwise never happen.
    pub(super) fn has_room_for(
        &self,
        rewrite: &Rewrite,
        usual_bytes: u64,
        collection: Collection,
    ) -> bool {
        let urgent_bytes = if rewrite.is_urgent { collection.urgent_bytes } else { 0 };
        let bytes_max = usual_bytes.max(urgent_bytes).max(rewrite.live_bytes);
        self.rewritten_bytes + rewrite.live_bytes <= bytes_max.min(collection.room_bytes)
    }

    pub(super) fn add(&mut self, rewrite: Rewrite) {
        self.replaced.extend(rewrite.files);
        self.rewritten_bytes += rewrite.live_bytes;
    }

    /// Leaves the remaining rewrites undone. If the disk had room for none, another flush right
    /// away would do no better.
    pub(super) fn postpone_rest(&mut self) {
        self.is_postponed = self.rewritten_bytes > 0;
    }

    /// Whether an old file stays as it is.
    pub(super) fn keeps(&self, usage: &Usage<'_>) -> bool {
        !usage.live.is_empty() && !self.replaced.contains(&usage.file.entry.number)
    }
}

/// Records that `purge` is done with those of the `files` that have only `live` values.
pub(super) fn mark_purged(files: &mut [ValueFile], live: &[Handle], purge: Index) {
    let dead_bytes: Vec<u64> = usages(files, live).iter().map(Usage::dead_bytes).collect();
    for (file, dead_bytes) in files.iter_mut().zip(dead_bytes) {
        if dead_bytes == 0 {
            file.entry.purged = file.entry.purged.max(purge);
        }
    }
}
