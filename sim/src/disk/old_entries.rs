//! Keeps retired segments, and reads old entries from them and from the live ones.

use crate::disk::Disk;
use crate::disk::pages::Pages;
use crate::random::Random;
use crate::sometimes::{Point, Sometimes};
use raft_kv_consensus::Entry;
use raft_kv_log::wal::{LogRange, LogRetention, Run};
use raft_kv_protocol::id::Index;

impl Disk {
    /// Recycles the retired segments that `retention` does not keep. Returns the index after which
    /// entries can be read.
    pub(crate) fn retain(&mut self, retention: LogRetention, sometimes: &mut Sometimes) -> Index {
        self.retention = retention;
        self.recycle(sometimes);
        self.index.start()
    }

    pub(super) fn recycle(&mut self, sometimes: &mut Sometimes) {
        let Some(first_live) = self.synced.segments.keys().next() else { return };
        if !self.synced.retired.is_empty() {
            let was_served = self.index.start() <= self.retention.after;
            let first_kept = self.index.retain(*first_live, self.retention, self.segment_bytes);
            let is_lost = was_served && self.index.start() > self.retention.after;
            sometimes.hit_if(is_lost, Point::NeededSegmentEvicted);
            self.synced.recycle(first_kept, self.segment_bytes);
        }
    }

    /// Reads entries. With `corruption`, the first of them is in a file that cannot be read or, if
    /// that is retired, in a corrupt one.
    pub(crate) fn read_log(
        &mut self,
        range: LogRange,
        mut corruption: Option<&mut Random>,
        sometimes: &mut Sometimes,
    ) -> Vec<Entry> {
        let (salt, files) = (self.salt(), &mut self.synced);
        let read = |run: &Run| {
            let file = match (files.retired.get_mut(&run.segment), corruption.take()) {
                (Some(file), Some(random)) => {
                    flip_bit(file, run.offset + random.below(run.bytes), random);
                    &*file
                }
                (Some(file), None) => {
                    sometimes.hit(Point::RetiredSegmentRead);
                    &*file
                }
                (None, Some(_)) => return None,
                (None, None) => files.segments.get(&run.segment)?,
            };
            Some(file.read_at(run.offset as usize, run.bytes as usize))
        };
        let (entries, corrupt) = range.read(salt, |index| self.index.locate(index), read);
        if let Some(run) = corrupt {
            sometimes
                .hit_if(files.retired.contains_key(&run.segment), Point::RetiredSegmentCorrupt);
            self.index.discard(&run);
        }
        entries
    }

    /// The index after which entries can be read.
    pub(crate) fn log_start(&self) -> Index {
        self.index.start()
    }

    /// Reads entries up to the first that cannot be read, without any effect on the run.
    pub(crate) fn peek_log(&self, range: LogRange) -> Vec<Entry> {
        let read = |run: &Run| {
            let live = self.synced.segments.get(&run.segment);
            let file = live.or_else(|| self.synced.retired.get(&run.segment))?;
            Some(file.read_at(run.offset as usize, run.bytes as usize))
        };
        range.read(self.salt(), |index| self.index.locate(index), read).0
    }

    /// Deletes a retired segment of a stopped node, or flips one of its bits.
    pub(crate) fn corrupt_retired(&mut self, random: &mut Random) {
        let retired = &mut self.synced.retired;
        let position = random.below(retired.len() as u64) as usize;
        let Some((&number, file)) = retired.iter_mut().nth(position) else { return };
        if random.chance(500_000) {
            let offset = random.below(file.len() as u64);
            flip_bit(file, offset, random);
        } else {
            retired.remove(&number);
        }
    }
}

fn flip_bit(file: &mut Pages, offset: u64, random: &mut Random) {
    if let [byte] = file.read_at(offset as usize, 1)[..] {
        file.write(offset as usize, &[byte ^ (1 << random.below(8))]);
    }
}
