//! Frees compacted history, but not at once if a watch or the result of a write still needs it.
//!
//! What they *pin* is bounded by the store's backlog. When that is full, the slowest lose their
//! history, and the node applies no entry until it has freed enough. No write waits for a watch.

use crate::state::State;
use raft_kv_protocol::config::Retention;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::Instant;
use raft_kv_store::watch::Watchers;
use std::time::Duration;

/// A lagging watch pins compacted history for at least this long, and at most twice as long.
const PIN_TIME: Duration = Duration::from_secs(60);

/// The state of a node's garbage collection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Garbage {
    /// The oldest revision that a watch needs.
    slowest: Option<Revision>,
    /// When `slowest` was determined, and the compacted revision at that time.
    searched: (Instant, Revision),
    /// Lagging watches pin nothing before this revision.
    released: Revision,
    /// When `released` is raised next, and to which revision.
    next_release: (Instant, Revision),
    /// The store's count of evictions when they were last noted.
    evictions_seen: u64,
    /// How many evictions have taken history that should have been kept, since the node started.
    early_evictions: u64,
    /// The time of the latest of those, and how far back the history then reached.
    early_eviction: Option<(Instant, Duration)>,
}

impl Garbage {
    /// Stops keeping the history before `revision` for lagging watches.
    pub(crate) fn release(&mut self, revision: Revision) {
        self.released = self.released.max(revision);
    }

    /// The oldest revision that stays in memory. `results` are those that the results of writes
    /// need.
    pub(crate) fn pinned_revision(
        &self,
        state: &State,
        watchers: &Watchers,
        results: [Option<Revision>; 2],
    ) -> Revision {
        let Self { slowest, searched: (_, compacted), released, .. } = *self;
        let released = released.max(state.store.last_purge().revision);
        // A watch that was created since the search starts at `compacted` or later.
        let watched = slowest.map_or(compacted, |revision| revision.min(compacted));
        let wanted = results.into_iter().flatten().fold(watched.max(released), Ord::min);
        let kept =
            state.store.oldest_affordable(&state.config.limits).unwrap_or_default().max(wanted);
        // The cursor of the synced watches waits for no client, so its pin always holds.
        watchers.pinned_revision().map_or(kept, |synced| synced.min(kept))
    }

    pub(crate) fn update_pins(&mut self, state: &State, watchers: &Watchers) {
        let now = state.now;
        let compacted = state.store.compact_revision();
        if now >= self.next_release.0 {
            self.release(self.next_release.1);
            self.next_release = (now + PIN_TIME, compacted);
        }
        // The pause grows with the cost of the search.
        let pause = Duration::from_micros(watchers.len() as u64 / 64 * 64);
        if now >= self.searched.0 + pause {
            self.searched = (now, compacted);
            self.slowest = watchers.slowest(&state.store);
        }
    }

    pub(crate) fn note_evictions(&mut self, state: &State) {
        let evictions = state.store.evictions();
        let seen = std::mem::replace(&mut self.evictions_seen, evictions.count);
        let Retention { age, age_min, .. } = state.config.limits.history_retention;
        if evictions.count > seen && age_min.or(age).is_none_or(|age| evictions.reach < age) {
            self.early_evictions += evictions.count - seen;
            self.early_eviction = Some((state.now, evictions.reach));
        }
    }

    pub(crate) fn early_evictions(&self, state: &State) -> (u64, Option<Duration>) {
        let recent =
            self.early_eviction.filter(|eviction| state.now - eviction.0 < Retention::AGE_MIN);
        (self.early_evictions, recent.map(|(_, reach)| reach))
    }
}
