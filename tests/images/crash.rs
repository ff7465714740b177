//! Enumerates the images that a crash can leave after each step of a recorded run.
//!
//! The crash model: unsynced name changes reach the disk in order, as on a journaling file system.
//! Unsynced data reaches it in any order, in any part, and independently of the name changes.

use crate::directory::{Directory, FileId, Step};

/// The sector size. It is smaller than on any real disk, which gives more ways to tear a write.
const SECTOR_BYTES: usize = 64;

/// Writes of up to this many sectors are tried with every subset of their sectors. Longer writes
/// get the same number of pseudo-random subsets.
const SECTORS_MAX: usize = 6;

/// Up to this many unsynced writes are tried in every combination. With more, only these cases are
/// tried: all, none, and each single write missing.
const OTHERS_MAX: usize = 4;

/// The durable contents of a directory, and the operations that are not yet synced.
#[derive(Clone, Debug, Default)]
struct Disk {
    synced: Directory,
    /// Unsynced name changes, in order.
    names: Vec<Step>,
    /// Unsynced writes, as (file, offset, bytes).
    data: Vec<(FileId, usize, Vec<u8>)>,
}

/// Calls `visit` with the number of executed steps and the image, for every crash image of running
/// `steps` on `dir`.
pub(crate) fn images(dir: &Directory, steps: &[Step], mut visit: impl FnMut(usize, Directory)) {
    let mut disk = Disk { synced: dir.clone(), ..Disk::default() };
    for (index, step) in steps.iter().enumerate() {
        disk.record(step);
        let mut visit = |dir| visit(index + 1, dir);
        match step {
            // A sync only reduces the set of possible images.
            Step::SyncFile { .. } | Step::SyncDirectory => {}
            Step::Write { .. } => {
                let names_max = disk.names.len();
                (0..=names_max).for_each(|names| disk.torn(names, &mut visit));
            }
            Step::Create { .. } | Step::Rename { .. } | Step::Remove { .. } => {
                disk.combined(disk.names.len(), disk.data.len(), &mut visit);
            }
        }
    }
    visit(steps.len(), disk.synced);
}

impl Disk {
    fn record(&mut self, step: &Step) {
        match step {
            Step::Create { .. } | Step::Rename { .. } | Step::Remove { .. } => {
                if let Step::Create { file, length, .. } = step {
                    // The content is durable at once, but the name can still be lost.
                    assert_eq!(*file, self.synced.files.len());
                    self.synced.files.push(vec![0; *length].into());
                }
                self.names.push(step.clone());
            }
            Step::Write { file, offset, bytes } => self.data.push((*file, *offset, bytes.clone())),
            Step::SyncFile { file } => {
                let (own, others) =
                    std::mem::take(&mut self.data).into_iter().partition(|(f, ..)| f == file);
                self.data = others;
                let own: Vec<(FileId, usize, Vec<u8>)> = own;
                own.iter()
                    .for_each(|(file, offset, bytes)| self.synced.write(*file, *offset, bytes));
            }
            Step::SyncDirectory => self.names.drain(..).for_each(|step| self.synced.execute(&step)),
        }
    }

    /// Builds the image with the first `names` name changes and the writes selected by `keeps`.
    fn dir(&self, names: usize, keeps: impl Fn(usize) -> bool) -> Directory {
        let mut dir = self.synced.clone();
        self.names[..names].iter().for_each(|step| dir.execute(step));
        for (_, (file, offset, bytes)) in self.data.iter().enumerate().filter(|(n, _)| keeps(*n)) {
            dir.write(*file, *offset, bytes);
        }
        dir
    }

    /// Visits the combinations of the first `open` unsynced writes, each kept whole or lost. Later
    /// writes are always kept.
    fn combined(&self, names: usize, open: usize, visit: &mut impl FnMut(Directory)) {
        for kept in combinations(open) {
            visit(self.dir(names, |n| n >= open || kept(n)));
        }
    }

    /// Visits the images after a new write: that write complete, and then each unsynced write torn
    /// in turn. Older writes are torn again because the new one may have reached the disk first.
    fn torn(&self, names: usize, visit: &mut impl FnMut(Directory)) {
        let newest = self.data.len() - 1;
        self.combined(names, newest, visit);
        for (index, (file, offset, bytes)) in self.data.iter().enumerate() {
            let others: &[bool] = if index == newest { &[true, false] } else { &[true] };
            for others in others {
                let without = self.dir(names, |n| n != index && *others);
                let mut part = |keeps: &dyn Fn(usize) -> bool| {
                    let mut dir = without.clone();
                    for (at, byte) in bytes.iter().enumerate().filter(|(at, _)| keeps(*at)) {
                        dir.write(*file, offset + at, &[*byte]);
                    }
                    visit(dir);
                };
                // A write can be cut off at any byte.
                (1..bytes.len()).for_each(|cut| part(&|at| at < cut));
                sector_subsets(*offset, bytes.len()).for_each(|kept| part(&|at| kept(offset + at)));
            }
        }
    }
}

/// Returns subsets of `0..count` as predicates. See [`OTHERS_MAX`].
fn combinations(count: usize) -> Vec<Box<dyn Fn(usize) -> bool>> {
    if count <= OTHERS_MAX {
        let every = (0..1_u32 << count)
            .map(|kept| -> Box<dyn Fn(usize) -> bool> { Box::new(move |n| kept >> n & 1 == 1) });
        return every.collect();
    }
    let mut some: Vec<Box<dyn Fn(usize) -> bool>> = vec![Box::new(|_| true), Box::new(|_| false)];
    for missing in 0..count {
        some.push(Box::new(move |n| n != missing));
    }
    some
}

/// Returns one predicate on file offsets for each way in which only some sectors of a write reach
/// the disk.
fn sector_subsets(offset: usize, length: usize) -> impl Iterator<Item = impl Fn(usize) -> bool> {
    let first = offset / SECTOR_BYTES;
    let count = (offset + length).div_ceil(SECTOR_BYTES) - first;
    let ways = 1_u64 << count.min(SECTORS_MAX);
    // Skip the subsets with no sector and with all sectors, which other images cover.
    (1..ways - 1).map(move |way| {
        // If there are more sectors than bits in `way`, hash it so that adjacent sectors differ.
        let kept =
            if count <= SECTORS_MAX { way } else { way.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 8 };
        move |at: usize| kept >> ((at / SECTOR_BYTES - first) % 56) & 1 == 1
    })
}
