//! Frees compacted history, but not at once if a watch or the result of a write still needs it.
//!
//! What they *pin* is bounded by the store's backlog. As that fills, a leader delays puts for a
//! watch that makes progress. When it is full, the slowest lose their history, and the node applies
//! no entry until it has freed enough.

use crate::config::Retention;
use crate::id::Revision;
use crate::replica::Replica;
use crate::time::Instant;
use std::time::Duration;

/// A lagging watch pins compacted history for at least this long, and at most twice as long.
const PIN_TIME: Duration = Duration::from_secs(60);

/// A watch that has not advanced for this long delays no puts.
const STALL_TIME: Duration = Duration::from_millis(250);

/// Watches delay puts for at most this long in a row, and for at most half of the time.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The most memory that applying a command to a clone of the store takes for each key, in bytes.
const JOB_BYTES_PER_KEY: u64 = 256;

/// The state of a node's garbage collection.
#[derive(Clone, Debug, Default)]
pub(super) struct Garbage {
    /// The position of the slowest watch, and since when it has been there.
    slowest: Option<(Revision, u64)>,
    slowest_since: Instant,
    /// When `slowest` was determined, and the compacted revision at that time.
    searched: (Instant, Revision),
    /// Lagging watches pin nothing before this revision.
    released: Revision,
    /// When `released` is raised next, and to which revision.
    next_release: (Instant, Revision),
    /// Whether puts wait for the slowest watch, as of `updated_at`.
    is_delaying: bool,
    updated_at: Instant,
    /// The time for which puts have waited, less the time for which they have not.
    delayed: Duration,
    /// The store's count of evictions at `updated_at`.
    evictions_seen: u64,
    /// How many evictions have taken history that should have been kept, since the node started.
    pub(super) early_evictions: u64,
    /// The time of the latest of those, and how far back the history then reached.
    early_eviction: Option<(Instant, Duration)>,
    /// Set when a collection finishes, until the node has considered taking a snapshot.
    pub(super) has_collected: bool,
    /// Set while jobs and snapshot transfers wait for the store to be defragmented.
    pub(super) bars_clones: bool,
    /// The store's [freed bytes](crate::store::Store::freed_bytes) when it last had no clone.
    freed_before_clones: i64,
}

impl Garbage {
    /// Stops keeping the history before `revision` for lagging watches.
    pub(super) fn release(&mut self, revision: Revision) {
        self.released = self.released.max(revision);
    }
}

impl Replica {
    /// Whether a leader should hold back puts, because a watch or a snapshot transfer keeps it from
    /// freeing memory. Neither can keep this true for long.
    pub(super) fn has_compaction_backlog(&self) -> bool {
        self.garbage.is_delaying || self.is_outrunning_transfer()
    }

    /// The oldest revision that stays in memory.
    fn pinned_revision(&self) -> Revision {
        let Garbage { slowest, searched: (_, compacted), released, .. } = self.garbage;
        // A watch that was created since the search starts at `compacted` or later.
        let watched = slowest.map_or(compacted, |(revision, _)| revision.min(compacted));
        let results = [self.pending.pinned_revision(), self.queries.pinned_revision()];
        let wanted = results.into_iter().flatten().fold(watched.max(released), Ord::min);
        let kept =
            self.store.oldest_affordable(&self.config.limits).unwrap_or_default().max(wanted);
        // The cursor of the synced watches waits for no client, so its pin always holds.
        self.watchers.pinned_revision().map_or(kept, |synced| synced.min(kept))
    }

    pub(super) fn has_garbage(&self) -> bool {
        // The result of a job replaces the store, and would undo the collection.
        self.applying.is_none()
            && self.store.has_garbage(Revision(u64::MAX))
            && self.store.has_garbage(self.pinned_revision())
    }

    /// Whether the node must free memory before it applies another entry.
    pub(super) fn must_collect(&self) -> bool {
        let oldest = self.store.oldest_affordable(&self.config.limits);
        oldest.is_some_and(|oldest| self.store.has_garbage(oldest))
    }

    /// Frees a bounded part of the compacted history.
    pub(super) fn collect_garbage(&mut self) {
        self.note_evictions();
        if self.store.has_garbage(Revision(u64::MAX)) {
            self.update_pins();
        }
        if self.has_garbage() {
            self.store.collect_garbage(self.pinned_revision(), self.config.limits.inline_work_max);
            self.garbage.has_collected |= !self.store.has_garbage(Revision(u64::MAX));
        }
        self.update_delay();
    }

    /// Does a bounded part of the work that keeps the store's memory dense. Returns whether the
    /// driver should take the effects and call it again soon. `driver_has_clone` says whether the
    /// driver is saving a snapshot or making a backup.
    ///
    /// The work waits until the store has no clones. If it is overdue, no new ones are made.
    pub fn defragment(&mut self, driver_has_clone: bool) -> bool {
        let has_clone = driver_has_clone
            || self.applying.is_some()
            || self.queries.has_jobs()
            || self.state_checks.is_hashing()
            || self.snapshots.latest.is_some();
        if !has_clone {
            self.garbage.freed_before_clones = self.store.freed_bytes();
        }
        let has_worked = !has_clone && self.store.defragment(&self.config.limits);
        // A hung or full disk can keep a clone for any length of time.
        let awaits_disk = driver_has_clone || self.raft.has_snapshot_to_write();
        self.garbage.bars_clones = !awaits_disk && self.store.must_defragment();
        has_worked
    }

    /// The approximate memory of the store, its clones and the log in bytes, or `None` while the
    /// driver is loading a state. Call it after [`Replica::defragment`], which learns of clones.
    pub fn memory_bytes(&self) -> Option<u64> {
        let freed = self.store.freed_bytes() - self.garbage.freed_before_clones;
        let in_clones = u64::try_from(freed).unwrap_or(0).min(self.store.quota().unwrap_or(0));
        // A job that deletes all keys copies the indexes, and adds a tombstone for each key.
        let in_job =
            if self.applying.is_some() { self.store.len() as u64 * JOB_BYTES_PER_KEY } else { 0 };
        let log = self.raft.log().size().memory() as u64;
        (!self.raft.is_loading()).then(|| self.store.data_heap_bytes() + in_clones + in_job + log)
    }

    fn update_pins(&mut self) {
        let (now, compacted, garbage) =
            (self.now, self.store.compact_revision(), &mut self.garbage);
        if now >= garbage.next_release.0 {
            garbage.release(garbage.next_release.1);
            garbage.next_release = (now + PIN_TIME, compacted);
        }
        // The pause grows with the cost of the search.
        let pause = Duration::from_micros(self.watchers.len() as u64 / 64 * 64);
        if now >= garbage.searched.0 + pause {
            garbage.searched = (now, compacted);
            let slowest = self.watchers.slowest(&self.store);
            if std::mem::replace(&mut garbage.slowest, slowest) != slowest {
                garbage.slowest_since = now;
            }
        }
    }

    fn update_delay(&mut self) {
        let (now, garbage) = (self.now, &mut self.garbage);
        let elapsed = now - std::mem::replace(&mut garbage.updated_at, now);
        garbage.delayed = if garbage.is_delaying {
            garbage.delayed + elapsed
        } else {
            garbage.delayed.saturating_sub(elapsed)
        };
        garbage.is_delaying = garbage.delayed < DELAY_MAX
            && now - garbage.slowest_since < STALL_TIME
            && garbage.slowest.is_some_and(|(needed, _)| needed < self.store.compact_revision())
            && self.store.has_backlog(&self.config.limits);
    }

    fn note_evictions(&mut self) {
        let (evictions, garbage) = (self.store.evictions(), &mut self.garbage);
        let seen = std::mem::replace(&mut garbage.evictions_seen, evictions.count);
        let Retention { age, age_min, .. } = self.config.limits.history_retention;
        if evictions.count > seen && age_min.or(age).is_none_or(|age| evictions.reach < age) {
            garbage.early_evictions += evictions.count - seen;
            garbage.early_eviction = Some((self.now, evictions.reach));
        }
    }

    /// How often the quota has forced out history that the retention promises to keep. If it did
    /// so in the last 10 minutes, also how far back the history then reached.
    pub fn early_evictions(&self) -> (u64, Option<Duration>) {
        let recent = self.garbage.early_eviction.filter(|it| self.now - it.0 < Retention::AGE_MIN);
        (self.garbage.early_evictions, recent.map(|(_, reach)| reach))
    }
}
