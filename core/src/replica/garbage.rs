//! Frees compacted history, but not at once if a watch or the result of a write still needs it.
//!
//! What they *pin* is bounded by the store's backlog. As that fills, a leader delays puts for a
//! watch that makes progress. When it is full, the slowest lose their history, and the node applies
//! no entry until it has freed enough.

use crate::config::Retention;
use crate::id::Revision;
use crate::replica::state::State;
use crate::store::watch::Watchers;
use crate::time::Instant;
use std::time::Duration;

/// A lagging watch pins compacted history for at least this long, and at most twice as long.
const PIN_TIME: Duration = Duration::from_secs(60);

/// A watch that has not advanced for this long delays no puts.
const STALL_TIME: Duration = Duration::from_millis(250);

/// Watches delay puts for at most this long in a row, and for at most half of the time.
const DELAY_MAX: Duration = Duration::from_secs(1);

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
    pub(super) is_delaying: bool,
    updated_at: Instant,
    /// The time for which puts have waited, less the time for which they have not.
    delayed: Duration,
    /// The store's count of evictions at `updated_at`.
    evictions_seen: u64,
    /// How many evictions have taken history that should have been kept, since the node started.
    early_evictions: u64,
    /// The time of the latest of those, and how far back the history then reached.
    early_eviction: Option<(Instant, Duration)>,
    /// Set when a collection finishes, until the node has considered taking a snapshot.
    pub(super) has_collected: bool,
    /// Set while jobs and snapshot transfers wait for the store to be defragmented.
    pub(super) bars_clones: bool,
    /// The store's [freed bytes](crate::store::Store::freed_bytes) when it last had no clone.
    pub(super) freed_before_clones: i64,
}

impl Garbage {
    /// Stops keeping the history before `revision` for lagging watches.
    pub(super) fn release(&mut self, revision: Revision) {
        self.released = self.released.max(revision);
    }

    /// The oldest revision that stays in memory. `results` are those that the results of writes
    /// need.
    pub(super) fn pinned_revision(
        &self,
        state: &State,
        watchers: &Watchers,
        results: [Option<Revision>; 2],
    ) -> Revision {
        let Self { slowest, searched: (_, compacted), released, .. } = *self;
        // A watch that was created since the search starts at `compacted` or later.
        let watched = slowest.map_or(compacted, |(revision, _)| revision.min(compacted));
        let wanted = results.into_iter().flatten().fold(watched.max(released), Ord::min);
        let kept =
            state.store.oldest_affordable(&state.config.limits).unwrap_or_default().max(wanted);
        // The cursor of the synced watches waits for no client, so its pin always holds.
        watchers.pinned_revision().map_or(kept, |synced| synced.min(kept))
    }

    pub(super) fn update_pins(&mut self, state: &State, watchers: &Watchers) {
        let (now, compacted) = (state.now, state.store.compact_revision());
        if now >= self.next_release.0 {
            self.release(self.next_release.1);
            self.next_release = (now + PIN_TIME, compacted);
        }
        // The pause grows with the cost of the search.
        let pause = Duration::from_micros(watchers.len() as u64 / 64 * 64);
        if now >= self.searched.0 + pause {
            self.searched = (now, compacted);
            let slowest = watchers.slowest(&state.store);
            if std::mem::replace(&mut self.slowest, slowest) != slowest {
                self.slowest_since = now;
            }
        }
    }

    pub(super) fn update_delay(&mut self, state: &State) {
        let now = state.now;
        let elapsed = now - std::mem::replace(&mut self.updated_at, now);
        self.delayed = if self.is_delaying {
            self.delayed + elapsed
        } else {
            self.delayed.saturating_sub(elapsed)
        };
        self.is_delaying = self.delayed < DELAY_MAX
            && now - self.slowest_since < STALL_TIME
            && self.slowest.is_some_and(|(needed, _)| needed < state.store.compact_revision())
            && state.store.has_backlog(&state.config.limits);
    }

    pub(super) fn note_evictions(&mut self, state: &State) {
        let evictions = state.store.evictions();
        let seen = std::mem::replace(&mut self.evictions_seen, evictions.count);
        let Retention { age, age_min, .. } = state.config.limits.history_retention;
        if evictions.count > seen && age_min.or(age).is_none_or(|age| evictions.reach < age) {
            self.early_evictions += evictions.count - seen;
            self.early_eviction = Some((state.now, evictions.reach));
        }
    }

    pub(super) fn early_evictions(&self, state: &State) -> (u64, Option<Duration>) {
        let recent = self.early_eviction.filter(|it| state.now - it.0 < Retention::AGE_MIN);
        (self.early_evictions, recent.map(|(_, reach)| reach))
    }
}
