//! Multi-version storage of keys: an index of the newest versions, and a history of changes.
//!
//! Every put or delete appends a change to the history, which links the key's new version to its
//! previous one. A read of the past starts at the index and follows these links. A watch is a
//! cursor into the history. [`search`] has the shortcuts for both.
//!
//! A version has only a handle to a [large value](crate::values).
//!
//! Compaction has two steps. [`Mvcc::compact`] is replicated and only moves the lowest readable
//! revision. [`Mvcc::collect_garbage`] is local and frees the memory a little at a time.

mod defragment;
mod holes;
mod references;
mod search;
mod sort;

use crate::api::{Failure, Key, Stamp};
use crate::collections::cow_map::CowMap;
use crate::id::{LeaseId, Revision};
use crate::store::mvcc::holes::Defragmenter;
use crate::store::version::{Change, Position, Subtree, Version};
use crate::time::ClusterTime;
use crate::values::{Handle, Value};
use std::sync::Arc;

/// The keys with their retained history.
#[derive(Clone, Debug)]
pub(crate) struct Mvcc {
    /// The newest version of each key. A tombstone stays until it is garbage collected.
    index: CowMap<Key, Arc<Version>, Subtree>,
    history: CowMap<Position, Change>,
    /// The changes of the history that are [landmarks](search), by key.
    landmarks: CowMap<(Key, Position), ()>,
    /// The new versions of those that change the number of keys.
    creations_and_deletions: CowMap<Position, Arc<Version>>,
    /// The position of the next change. Its `sub` is 0 between commands.
    next: Position,
    /// The lowest revision that clients may read.
    compacted: Revision,
    /// The lowest revision that is still intact in memory. At most `compacted`.
    floor: Revision,
    /// The first change that garbage collection has not visited.
    collected: Position,
    live_keys: usize,
    live_bytes: usize,
    /// The length of the current keys and values.
    live_data_bytes: usize,
    history_bytes: usize,
    /// A running total of the bytes that a compaction to the current revision frees. Only the
    /// difference between two readings has a meaning.
    freeable_total: u64,
    /// The bytes of the current revision's entries and tombstones, which no compaction can free.
    newest_bytes: u64,
    /// The parts of `live_bytes`, `history_bytes` and `freeable_total` that are large values.
    live_large_bytes: usize,
    /// The length of those values, which is not rounded up as their memory is.
    live_large_length: usize,
    history_large_bytes: usize,
    large_total: u64,
    defragmenter: Defragmenter,
}

impl Default for Mvcc {
    /// An empty store is at revision 1, as in etcd.
    fn default() -> Self {
        Self::restore(Revision(1), Revision(0))
    }
}

impl Mvcc {
    /// An empty store at these revisions, to be filled from a snapshot.
    pub(crate) fn restore(revision: Revision, compacted: Revision) -> Self {
        Self {
            index: CowMap::default(),
            history: CowMap::default(),
            landmarks: CowMap::default(),
            creations_and_deletions: CowMap::default(),
            next: Position::after(revision),
            compacted,
            floor: compacted,
            collected: Position::after(compacted),
            live_keys: 0,
            live_bytes: 0,
            live_data_bytes: 0,
            history_bytes: 0,
            freeable_total: 0,
            newest_bytes: 0,
            live_large_bytes: 0,
            live_large_length: 0,
            history_large_bytes: 0,
            large_total: 0,
            defragmenter: Defragmenter::default(),
        }
    }

    pub(crate) fn revision(&self) -> Revision {
        self.next.revision.prev()
    }

    /// The position that sees every change so far.
    pub(crate) fn head(&self) -> Position {
        self.next
    }

    pub(crate) fn compacted(&self) -> Revision {
        self.compacted
    }

    pub(crate) fn floor(&self) -> Revision {
        self.floor
    }

    pub(crate) fn live_keys(&self) -> usize {
        self.live_keys
    }

    pub(crate) fn live_bytes(&self) -> usize {
        self.live_bytes
    }

    pub(crate) fn live_data_bytes(&self) -> usize {
        self.live_data_bytes
    }

    pub(crate) fn history_bytes(&self) -> usize {
        self.history_bytes
    }

    pub(crate) fn live_large_bytes(&self) -> u64 {
        self.live_large_bytes as u64
    }

    /// The total length of the current large values in bytes.
    pub(crate) fn live_large_length(&self) -> u64 {
        self.live_large_length as u64
    }

    pub(crate) fn history_large_bytes(&self) -> u64 {
        self.history_large_bytes as u64
    }

    /// The part of [`Mvcc::history_bytes_from`] that is large values.
    pub(crate) fn history_large_bytes_from(&self, revision: Revision) -> u64 {
        self.first_change_after(revision).map_or(0, |change| self.large_total - change.large_before)
    }

    pub(crate) fn newest_bytes(&self) -> u64 {
        self.newest_bytes
    }

    /// The bytes of history that remain after a compaction to `revision`, which must be intact.
    /// The result does not depend on garbage collection, so it is the same on every replica.
    pub(crate) fn history_bytes_from(&self, revision: Revision) -> u64 {
        let next = self.first_change_after(revision);
        self.newest_bytes + next.map_or(0, |change| self.freeable_total - change.freeable_before)
    }

    /// When the revision after `revision` was proposed, if there is one.
    pub(crate) fn replaced_at(&self, revision: Revision) -> Option<ClusterTime> {
        self.first_change_after(revision).map(|change| change.time)
    }

    fn first_change_after(&self, revision: Revision) -> Option<&Change> {
        // The first revision has no changes, and nor may that of a purge.
        self.history.iter_from(&Position::after(revision)).next().map(|(_, change)| change)
    }

    pub(crate) fn index(&self) -> &CowMap<Key, Arc<Version>, Subtree> {
        &self.index
    }

    pub(crate) fn history(&self) -> &CowMap<Position, Change> {
        &self.history
    }

    /// Checks that clients may read `revision`.
    pub(crate) fn check_readable(&self, revision: Revision) -> Result<(), Failure> {
        if revision > self.revision() {
            Err(Failure::FutureRevision { revision: self.revision() })
        } else if revision < self.compacted {
            Err(Failure::Compacted { compact_revision: self.compacted })
        } else {
            Ok(())
        }
    }

    /// The current version of `key`, if the key exists.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Version> {
        self.index.get(&Key::new(key)).map(|newest| &**newest).filter(|newest| newest.is_live())
    }

    /// The version or tombstone that `version` replaced, if it is retained.
    pub(crate) fn previous(&self, version: &Version) -> Option<&Arc<Version>> {
        self.history.get(&version.position)?.previous.as_ref()
    }

    /// Writes a version of `key`, or a tombstone if `value` is `None`, as part of the next
    /// revision. Returns the stored copy of the key, and the version that it replaces if the key
    /// existed.
    pub(crate) fn write(
        &mut self,
        key: Key,
        value: Option<Value>,
        lease: LeaseId,
        stamp: Stamp,
        time: ClusterTime,
    ) -> (Key, Option<Arc<Version>>) {
        let position = self.next;
        self.next = position.next();
        let mut new = None;
        let previous = self.index.insert_with(key, |key, previous| {
            let (create_revision, version) = match previous.filter(|old| old.is_live()) {
                _ if value.is_none() => (Revision(0), 0),
                Some(old) => (old.create_revision, old.version.saturating_add(1)),
                None => (position.revision, 1),
            };
            let key = key.clone();
            let version = Version { key, value, position, create_revision, version, lease, stamp };
            new.insert(Arc::new(version)).clone()
        });
        let new = new.expect("insert_with has called the closure");
        (new.key.clone(), self.record(new, previous, time))
    }

    /// Appends a change whose new version is already in the index.
    fn record(
        &mut self,
        new: Arc<Version>,
        previous: Option<Arc<Version>>,
        time: ClusterTime,
    ) -> Option<Arc<Version>> {
        let freeable_before = self.freeable_total;
        let large_before = self.large_total;
        let change = Change { new, previous, time, freeable_before, large_before };
        if change.new.position.sub == 0 {
            self.freeable_total += std::mem::take(&mut self.newest_bytes);
        }
        self.newest_bytes += change.own_bytes() as u64;
        let replaced = change.previous.clone().filter(|old| old.is_live());
        if let Some(old) = &replaced {
            self.uncount_live(Some(old));
            self.freeable_total += old.size() as u64;
            self.history_large_bytes += old.large_bytes();
            self.large_total += old.large_bytes() as u64;
        }
        if change.new.is_live() {
            self.count_live(&change.new);
        }
        self.history_bytes += change.garbage_bytes();
        if change.is_landmark() {
            self.landmarks.insert((change.new.key.clone(), change.new.position), ());
        }
        if change.creates_or_deletes() {
            self.creations_and_deletions.insert(change.new.position, change.new.clone());
        }
        self.history.insert(change.new.position, change);
        replaced
    }

    /// Ends the current revision, if anything was written in it. Returns whether that is the case.
    pub(crate) fn commit(&mut self) -> bool {
        let has_changes = self.next.sub > 0;
        if has_changes {
            self.next = Position::after(self.next.revision);
        }
        has_changes
    }

    /// Makes the revisions below `revision` unreadable.
    pub(crate) fn compact(&mut self, revision: Revision) -> Result<(), Failure> {
        if revision <= self.compacted {
            return Err(Failure::Compacted { compact_revision: self.compacted });
        }
        self.check_readable(revision)?;
        self.compacted = revision;
        Ok(())
    }

    /// Advances to the later `revision` without any change, and compacts there.
    pub(crate) fn skip_to(&mut self, revision: Revision) {
        (self.next, self.compacted) = (Position::after(revision), revision);
        self.freeable_total += std::mem::take(&mut self.newest_bytes);
    }

    /// Whether [`Mvcc::collect_garbage`] has work to do with this `pinned` revision.
    pub(crate) fn has_garbage(&self, pinned: Revision) -> bool {
        self.floor < self.compacted.min(pinned) || self.collected < Position::after(self.floor)
    }

    /// Frees compacted changes for about `work_max` units, but keeps the revisions from `pinned` on
    /// readable. Passes each value that loses its last reference to `release`.
    ///
    /// The changes of the lowest readable revision stay in the history, because a watch may start
    /// there and must see its deletes (etcd #18089). Only the versions they replaced are freed.
    pub(crate) fn collect_garbage(
        &mut self,
        pinned: Revision,
        work_max: usize,
        mut release: impl FnMut(Handle),
    ) {
        let target = self.compacted.min(pinned);
        if target > self.floor {
            (self.floor, self.collected) = (target, Position::default());
        }
        let end = Position::after(self.floor);
        let mut work = 0;
        let batch = self.history.iter_from(&self.collected).map_while(|(position, change)| {
            (*position < end && work < work_max).then(|| {
                work += change.new.work();
                *position
            })
        });
        let positions: Vec<Position> = batch.collect();
        let last = positions.last().filter(|_| work >= work_max);
        self.collected = last.map_or(end, |last| last.next());
        for position in positions {
            let Some(change) = self.history.remove(&position) else { continue };
            self.history_bytes -= change.garbage_bytes();
            self.history_large_bytes -= change.large_bytes();
            self.defragmenter.on_collected(&change);
            // Only consecutive versions of a key share a value. One at the floor stays in use.
            let freed = change.replaced().filter(|old| old.position.revision < self.floor);
            if let Some(handle) = freed.and_then(Version::handle)
                && change.new.handle() != Some(handle)
            {
                release(handle);
            }
            if change.is_landmark() {
                self.landmarks.remove(&(change.new.key.clone(), position));
            }
            if change.creates_or_deletes() {
                self.creations_and_deletions.remove(&position);
            }
            let is_newest = |newest: &Arc<Version>| Arc::ptr_eq(newest, &change.new);
            if !change.new.is_live() && self.index.get(&change.new.key).is_some_and(is_newest) {
                self.index.remove(&change.new.key);
            }
            if position.revision == self.floor {
                let change = Change { previous: None, ..change };
                self.history_bytes += change.garbage_bytes();
                self.history.insert(position, change);
            }
        }
    }

    /// Advances to `revision`, so that its changes can be [restored](Mvcc::restore_change).
    pub(crate) fn restore_revision(&mut self, revision: Revision) {
        self.next = Position::after(revision);
    }

    /// Adds a version from a snapshot that precedes the retained history. Returns `false` if it is
    /// invalid; the store must then be discarded.
    pub(crate) fn restore_base(&mut self, version: Arc<Version>) -> bool {
        self.count_live(&version);
        version.is_live()
            && version.position.revision < self.compacted
            && self.index.insert(version.key.clone(), version).is_none()
    }

    /// The versions that are visible at the compacted revision and older than it, in any order, and
    /// then the changes of that revision. Each comes with its [time](Change::time), if it has one.
    pub(crate) fn compacted_state(&self) -> impl Iterator<Item = (&Version, ClusterTime)> {
        let changes = |from| self.history.iter_from(&from).map(|(_, change)| change);
        let replaced = changes(Position::after(self.compacted)).filter_map(Change::replaced);
        let older = self.index.iter().map(|(_, newest)| &**newest).chain(replaced);
        let older =
            older.filter(|version| version.is_live() && version.position.revision < self.compacted);
        let last = changes(Position::start_of(self.compacted))
            .take_while(|change| change.new.position.revision == self.compacted);
        let older = older.map(|version| (version, ClusterTime::default()));
        older.chain(last.map(|change| (&*change.new, change.time)))
    }

    /// Replays a version from a journal. One from before the compacted revision leaves no history.
    /// Returns the stored copy of its key, and the lease of the version that it replaces. Fails if
    /// it is invalid or out of order; the store must then be discarded.
    pub(crate) fn replay(
        &mut self,
        mut new: Arc<Version>,
        time: ClusterTime,
    ) -> Result<(Key, LeaseId), ()> {
        let revision = new.position.revision;
        if self.history.last_key().is_some_and(|last| *last >= new.position) {
            return Err(());
        }
        if revision < self.compacted && new.is_live() {
            self.count_live(&new);
            let mut key = new.key.clone();
            let replaced = self.index.insert_with(key.clone(), |stored, _| {
                key = stored.clone();
                Arc::make_mut(&mut new).key = key.clone();
                new
            });
            return Ok((key, self.uncount_live(replaced)));
        }
        // What the compacted revision has replaced is no longer part of the state.
        let is_base = |old: &Arc<Version>| old.position.revision < self.compacted;
        let mut lease = LeaseId::NONE;
        if revision <= self.compacted && self.index.get(&new.key).is_some_and(is_base) {
            let replaced = self.index.remove(&new.key);
            lease = self.uncount_live(replaced);
        }
        if revision < self.compacted {
            return Ok((new.key.clone(), lease));
        }
        let (key, replaced) = self.restore_change(new, time)?;
        Ok((key, replaced.map_or(lease, |old| old.lease)))
    }

    fn count_live(&mut self, version: &Version) {
        self.live_keys += 1;
        self.live_bytes += version.size();
        self.live_data_bytes += version.data_bytes();
        self.live_large_bytes += version.large_bytes();
        self.live_large_length += version.large_length();
    }

    /// Undoes [`Mvcc::count_live`] if there is a `version`, and returns its lease.
    fn uncount_live(&mut self, version: Option<impl AsRef<Version>>) -> LeaseId {
        let Some(version) = version.as_ref().map(AsRef::as_ref) else { return LeaseId::NONE };
        self.live_keys -= 1;
        self.live_bytes -= version.size();
        self.live_data_bytes -= version.data_bytes();
        self.live_large_bytes -= version.large_bytes();
        self.live_large_length -= version.large_length();
        version.lease
    }

    /// Replays a change from a snapshot, with the same result as [`Mvcc::write`].
    /// Fails if the change is invalid; the store must then be discarded.
    pub(crate) fn restore_change(
        &mut self,
        mut new: Arc<Version>,
        time: ClusterTime,
    ) -> Result<(Key, Option<Arc<Version>>), ()> {
        let previous = self.index.insert_with(new.key.clone(), |stored, _| {
            // All versions share one copy of the key, as they did before the snapshot.
            Arc::make_mut(&mut new).key = stored.clone();
            new.clone()
        });
        // etcd can change a key twice in a revision, so an imported history can too.
        let replaces_base =
            previous.as_ref().is_some_and(|old| old.position.revision < self.compacted);
        let is_valid = (Position::start_of(self.compacted)..self.next).contains(&new.position)
            && (new.position.revision > self.compacted || !replaces_base)
            && (new.is_live() || new.lease == LeaseId::NONE);
        if is_valid { Ok((new.key.clone(), self.record(new, previous, time))) } else { Err(()) }
    }
}
