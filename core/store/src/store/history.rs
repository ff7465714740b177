//! How much history the store keeps.
//!
//! The leader proposes compactions according to its
//! [retention](raft_kv_protocol::config::Retention). The capacity needs no proposal: a command that
//! leaves more history than the capacity has room for *evicts* the oldest revisions as part of
//! being applied. Every version counts in full, even if it shares its value in memory, so a state
//! counts for the same after a restart.
//!
//! A node may keep a bounded *backlog* of compacted history for its own clients.

use crate::store::capacity::{Bound, HISTORY_DIVISOR};
use crate::store::version::{Change, Position};
use crate::store::{Evictions, Purge, Store};
use raft_kv_protocol::api::Txn;
use raft_kv_protocol::config::{Limits, Retention};
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::time::{ClusterTime, micros};
use std::time::Duration;

/// An eviction leaves this fraction of the history's room free, so that evictions are batched.
const EVICTION_DIVISOR: u64 = 16;

/// The backlog may take this fraction of the capacity.
const BACKLOG_DIVISOR: u64 = 16;

impl Store {
    /// The latest purge.
    pub fn last_purge(&self) -> Purge {
        self.last_purge
    }

    /// Compacts the whole history.
    ///
    /// A compaction keeps the changes of its own revision, for a watch that starts there. If those
    /// include deletes, they would keep the names of the deleted keys, so the purge first advances
    /// to a new revision without any change.
    pub(super) fn purge(&mut self, index: Index) {
        let last = self.revision();
        let mut time = self.time_of(last);
        let is_delete = |change: Change<'_>| !change.new.is_live();
        if self.mvcc.history().iter_from(Position::start_of(last)).any(is_delete) {
            self.mvcc.skip_to(last.next());
            time = self.wall_time();
        }
        // The history may be compacted already.
        let _ = self.mvcc.compact(self.revision());
        self.last_purge = Purge { index, revision: self.revision(), time };
    }

    /// The compactions that the capacity has forced.
    pub fn evictions(&self) -> Evictions {
        self.history_notes.evictions
    }

    /// How many bytes of history `bound` leaves room for.
    #[inline(always)]
    fn history_room(&self, bound: Bound) -> u64 {
        let used_bytes = self.footprint().used_of(bound.limit);
        let mut least_bytes = bound.bytes / HISTORY_DIVISOR;
        if bound.limit == Limit::Disk {
            // The limit falls below the keys when another program takes the space. Whatever is
            // deleted then has to leave the disks, instead of staying in the history.
            let excess_bytes = used_bytes.saturating_sub(bound.bytes);
            least_bytes = least_bytes.saturating_sub(excess_bytes).max(least_bytes / 16);
        }
        bound.bytes.saturating_sub(used_bytes).max(least_bytes)
    }

    /// For each limit of the capacity: how many bytes of history `txn` can displace, and how many
    /// there is room for.
    #[inline]
    pub fn turnover(&self, txn: &Txn) -> Option<[(u64, u64); 2]> {
        let [memory, disk] = self.both_bounds()?;
        let [in_memory, on_disk] = self.footprint().put_bytes(txn);
        Some([(in_memory, self.history_room(memory)), (on_disk, self.history_room(disk))])
    }

    /// Evicts the history that no longer fits after a command. `bytes_before` is the result of
    /// [`Store::total_bytes`] before that command.
    pub(super) fn fit_history(&mut self, bytes_before: u64) {
        let growth = self.footprint().total_bytes().saturating_sub(bytes_before);
        self.history_notes.added_bytes += growth;
        if growth >= self.largest_growth() {
            self.history_notes.largest_growth = (growth, self.revision());
        }
        if let Some([memory, disk]) = self.both_bounds() {
            self.fit_history_to(memory);
            self.fit_history_to(disk);
        }
    }

    #[inline(always)]
    fn fit_history_to(&mut self, bound: Bound) {
        let room = self.history_room(bound);
        if self.footprint().history_of(bound.limit) > room {
            self.evict(bound.limit, room);
        }
    }

    fn evict(&mut self, limit: Limit, room: u64) {
        let compacted = self.compact_revision();
        if self.footprint().history_from(limit, compacted) <= room {
            return;
        }
        let target = self.oldest_within_bytes(limit, compacted, room - room / EVICTION_DIVISOR);
        if self.mvcc.compact(target).is_ok() {
            let reach = Duration::from_micros(self.age(target.prev(), self.last_command_time()));
            self.history_notes.evictions = Evictions { count: self.evictions().count + 1, reach };
        }
    }

    fn largest_growth(&self) -> u64 {
        let (bytes, revision) = self.history_notes.largest_growth;
        if revision > self.mvcc.floor() { bytes } else { 0 }
    }

    /// How much history each limit allows with this fraction of the full backlog. The largest
    /// command does not count, because no watch can deliver it before it is applied.
    fn backlog_bounds(&self, limits: &Limits, divisor: u64) -> impl Iterator<Item = Bound> {
        self.bounds().map(move |bound: Bound| {
            let backlog = limits.backlog_bytes_min.max(bound.bytes / BACKLOG_DIVISOR) / divisor;
            let bytes = self.history_room(bound).saturating_add(backlog + self.largest_growth());
            Bound { bytes, ..bound }
        })
    }

    /// Those of the [bounds](Store::backlog_bounds) that the history exceeds.
    fn exceeded_backlogs(&self, limits: &Limits, divisor: u64) -> impl Iterator<Item = Bound> {
        self.backlog_bounds(limits, divisor)
            .filter(|bound| self.footprint().history_of(bound.limit) > bound.bytes)
    }

    /// Whether the compacted changes after `revision` alone take half of the backlog.
    pub fn fills_half_the_backlog(&self, revision: Revision, limits: &Limits) -> bool {
        let revision = revision.max(self.mvcc.floor());
        let is_exceeded =
            |bound: Bound| self.footprint().history_from(bound.limit, revision) > bound.bytes;
        revision < self.compact_revision() && self.backlog_bounds(limits, 2).any(is_exceeded)
    }

    /// Whether a quarter of the backlog is in use. The rest is for the writes in flight.
    pub fn has_backlog(&self, limits: &Limits) -> bool {
        self.exceeded_backlogs(limits, 4).next().is_some()
    }

    /// If the backlog is exceeded, the oldest revision that may stay in memory.
    pub fn oldest_affordable(&self, limits: &Limits) -> Option<Revision> {
        let oldest =
            |bound: Bound| self.oldest_within_bytes(bound.limit, self.mvcc.floor(), bound.bytes);
        self.exceeded_backlogs(limits, 1).map(oldest).max()
    }

    /// The revision to compact to, if the history exceeds its retention at `now`.
    ///
    /// A limit must be exceeded by a tenth before it triggers a compaction, so that compactions are
    /// batched.
    pub fn compaction_target(&self, limits: &Limits, now: ClusterTime) -> Option<Revision> {
        let Retention { age, bytes, revisions, age_min } = limits.history_retention;
        let is_kept = |revision, tenths: u64| {
            let exceeds = |value, limit: u64| value > limit.saturating_add(limit / 10 * tenths);
            let since = self.age(revision, now);
            let size = self.mvcc.history_bytes_from(revision);
            let is_excess = age.is_some_and(|age| exceeds(since, micros(age)))
                || bytes.is_some_and(|bytes| exceeds(size, bytes))
                || revisions.is_some_and(|count| exceeds(self.revision().0 - revision.0, count));
            !is_excess || age_min.is_some_and(|age| !exceeds(since, micros(age)))
        };
        let oldest = self.compact_revision();
        (oldest < self.revision() && !is_kept(oldest, 1))
            .then(|| self.first_revision(oldest, |revision| is_kept(revision, 0)))
    }

    /// For how many microseconds `revision` has not been the current one.
    fn age(&self, revision: Revision, now: ClusterTime) -> u64 {
        self.mvcc.replaced_at(revision).map_or(0, |time| now.0.saturating_sub(time.0))
    }

    fn oldest_within_bytes(&self, limit: Limit, from: Revision, bytes: u64) -> Revision {
        self.first_revision(from, |revision| {
            self.footprint().history_from(limit, revision) <= bytes
        })
    }

    /// Bisects for the first revision from `from` on that `holds` for, or else the current one.
    pub(super) fn first_revision(
        &self,
        from: Revision,
        holds: impl Fn(Revision) -> bool,
    ) -> Revision {
        let mut low = from;
        let mut high = self.revision();
        while low < high {
            let middle = Revision(low.0.midpoint(high.0));
            (low, high) = if holds(middle) { (low, middle) } else { (middle.next(), high) };
        }
        low
    }
}
