//! Multi-version storage of keys: an index of the newest versions, and a history of changes.
//!
//! Every put or delete appends a change to the history, which links the key's new version to its
//! previous one. A read of the past starts at the index and follows these links. A watch is a
//! cursor into the history. [`search`] has the shortcuts for both.
//!
//! The index has its keys [packed](crate::collections::packed_keys) into its nodes, and the
//! [history] is a sequence of arrays. Both point to the same copy of each version.
//!
//! A version has only a handle to a [large value](crate::values).
//!
//! Compaction has two steps. [`Mvcc::compact`] is replicated and only moves the lowest readable
//! revision. [`Mvcc::collect_garbage`] is local and frees the memory a little at a time.

mod defragment;
mod hints;
mod history;
mod holes;
mod references;
pub(super) mod search;
mod sort;

pub(crate) use hints::PREFETCH_LEN;

use crate::collections::cow_map::CowMap;
use crate::collections::cow_map::Place;
use crate::collections::key::{Key, KeyRef};
use crate::collections::packed_keys::SortedKeys;
use crate::store::failure::Failure;
use crate::store::footprint::COPIED_KEY_BYTES_MAX;
use crate::store::mvcc::hints::Hints;
use crate::store::mvcc::history::{History, StoredChange};
use crate::store::mvcc::holes::Defragmenter;
use crate::store::version::{
    Change, Position, SharedVersion, Subtree, Totals, Version, VersionData, Written,
};
use crate::values::{Handle, Value};
use raft_kv_protocol::api::Stamp;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::time::ClusterTime;
use std::hint::black_box;
use std::ops::{Add as _, Sub as _};

/// The keys with their retained history.
#[derive(Clone, Debug)]
pub(crate) struct Mvcc {
    /// The newest version of each key. A tombstone stays until it is garbage collected.
    index: CowMap<Key, SharedVersion, Subtree, SortedKeys>,
    history: History,
    /// The changes of the history that are [landmarks](search), by key.
    landmarks: CowMap<(Key, Position), ()>,
    /// The position of the next change. Its `sub` is 0 between commands.
    next: Position,
    /// The lowest revision that clients may read.
    compacted: Revision,
    /// The lowest revision that is still intact in memory. At most `compacted`.
    floor: Revision,
    /// The first change that garbage collection has not visited.
    collected: Position,
    live: LiveSizes,
    history_bytes: usize,
    /// The part of that which is large values.
    history_large_bytes: usize,
    totals: Totals,
    /// The bytes of the current revision's entries and tombstones, which no compaction can free.
    newest_bytes: u64,
    defragmenter: Defragmenter,
    hints: Hints,
}

/// Sums over the current versions of all keys.
#[derive(Clone, Copy, Debug, Default)]
struct LiveSizes {
    keys: usize,
    /// Their [sizes](Version::size).
    bytes: usize,
    /// The length of the keys and the values.
    data_bytes: usize,
    /// The length of the keys alone, up to [`COPIED_KEY_BYTES_MAX`] for each.
    copied_key_bytes: usize,
    /// The part of `bytes` that is large values.
    large_bytes: usize,
    /// The length of those values, which is not rounded up as their memory is.
    large_length: usize,
}

impl LiveSizes {
    /// The sizes of one live `version`.
    #[inline(always)]
    fn of(version: Version<'_>) -> Self {
        Self {
            keys: 1,
            bytes: version.size(),
            data_bytes: version.data_bytes(),
            copied_key_bytes: version.key.len().min(COPIED_KEY_BYTES_MAX),
            large_bytes: version.large_bytes(),
            large_length: version.large_length(),
        }
    }

    /// Applies `combine` to each size and the corresponding one of `other`.
    #[inline(always)]
    fn update(&mut self, other: Self, combine: impl Fn(usize, usize) -> usize) {
        self.keys = combine(self.keys, other.keys);
        self.bytes = combine(self.bytes, other.bytes);
        self.data_bytes = combine(self.data_bytes, other.data_bytes);
        self.copied_key_bytes = combine(self.copied_key_bytes, other.copied_key_bytes);
        self.large_bytes = combine(self.large_bytes, other.large_bytes);
        self.large_length = combine(self.large_length, other.large_length);
    }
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
            history: History::default(),
            landmarks: CowMap::default(),
            next: Position::after(revision),
            compacted,
            floor: compacted,
            collected: Position::after(compacted),
            live: LiveSizes::default(),
            history_bytes: 0,
            history_large_bytes: 0,
            totals: Totals::default(),
            newest_bytes: 0,
            defragmenter: Defragmenter::default(),
            hints: Hints::default(),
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
        self.live.keys
    }

    pub(crate) fn live_bytes(&self) -> usize {
        self.live.bytes
    }

    pub(crate) fn live_data_bytes(&self) -> usize {
        self.live.data_bytes
    }

    pub(crate) fn copied_key_bytes(&self) -> usize {
        self.live.copied_key_bytes
    }

    pub(crate) fn history_bytes(&self) -> usize {
        self.history_bytes
    }

    pub(crate) fn live_large_bytes(&self) -> u64 {
        self.live.large_bytes as u64
    }

    /// The total length of the current large values in bytes.
    pub(crate) fn live_large_length(&self) -> u64 {
        self.live.large_length as u64
    }

    pub(crate) fn history_large_bytes(&self) -> u64 {
        self.history_large_bytes as u64
    }

    /// The part of [`Mvcc::history_bytes_from`] that is large values.
    pub(crate) fn history_large_bytes_from(&self, revision: Revision) -> u64 {
        let next = self.first_change_after(revision);
        next.map_or(0, |change| self.totals.large - change.totals_before.large)
    }

    pub(crate) fn newest_bytes(&self) -> u64 {
        self.newest_bytes
    }

    /// The bytes of history that remain after a compaction to `revision`, which must be intact.
    /// The result does not depend on garbage collection, so it is the same on every replica.
    pub(crate) fn history_bytes_from(&self, revision: Revision) -> u64 {
        let next = self.first_change_after(revision);
        self.newest_bytes
            + next.map_or(0, |change| self.totals.freeable - change.totals_before.freeable)
    }

    /// When the revision after `revision` was proposed, if there is one.
    pub(crate) fn replaced_at(&self, revision: Revision) -> Option<ClusterTime> {
        self.first_change_after(revision).map(|change| change.time)
    }

    fn first_change_after(&self, revision: Revision) -> Option<Change<'_>> {
        // The first revision has no changes, and nor may that of a purge.
        self.history.first_from(Position::after(revision))
    }

    /// The number of keys in the index, including those that have a tombstone.
    pub(crate) fn index_len(&self) -> usize {
        self.index.len()
    }

    /// The newest version or the tombstone of `key`.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<Version<'_>> {
        self.index.get_entry(key).map(Version::from)
    }

    /// The same for all keys from `first` on, in key order.
    pub(crate) fn newest_from(&self, first: &[u8]) -> impl Iterator<Item = Version<'_>> + use<'_> {
        self.index.iter_from(first).map(Version::from)
    }

    /// The same for the keys after `last`, or for all keys if it is `None`.
    pub(crate) fn newest_after(
        &self,
        last: Option<&Key>,
    ) -> impl Iterator<Item = Version<'_>> + use<'_> {
        self.index.iter_after(last.map(Key::as_bytes)).map(Version::from)
    }

    /// The same for all keys.
    pub(crate) fn all_newest(&self) -> impl Iterator<Item = Version<'_>> {
        self.newest_after(None)
    }

    /// Like [`Mvcc::prefetch`], for keys that are about to be written in this order.
    pub(crate) fn prefetch_for_writes(&mut self, keys: &[&[u8]]) {
        let places = self.prefetch(keys);
        self.hints.set(keys, places);
    }

    /// Brings the newest versions of up to [`PREFETCH_LEN`] keys into the CPU cache, all at once.
    pub(crate) fn prefetch(&self, keys: &[&[u8]]) -> [Place; PREFETCH_LEN] {
        let (places, versions) =
            self.index.locate_many(keys, SortedKeys::guess, SortedKeys::prefetch);
        for version in versions.iter().flatten() {
            black_box((SharedVersion::count(version), version.is_live(), version.lease));
        }
        for version in versions.iter().flatten() {
            if let Some(Value::Inline { bytes, .. }) = &version.value {
                black_box(bytes.iter().step_by(64).fold(0, |all, byte| all ^ byte));
            }
        }
        places
    }

    pub(crate) fn history(&self) -> &History {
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
    pub(crate) fn get(&self, key: &[u8]) -> Option<Version<'_>> {
        self.newest(key).filter(|newest| newest.is_live())
    }

    /// The version or tombstone that `version` replaced, if it is retained.
    pub(crate) fn previous(&self, version: Version<'_>) -> Option<Version<'_>> {
        self.history.get(version.position)?.previous
    }

    /// Writes a version of `key`, or a tombstone if `value` is `None`, as part of the next
    /// revision.
    pub(crate) fn write(
        &mut self,
        key: &[u8],
        value: Option<Value>,
        lease: LeaseId,
        stamp: Stamp,
        time: ClusterTime,
    ) -> Written {
        let position = self.next;
        self.next = position.next();
        self.append(key, time, |previous| {
            let (create_revision, version) = match previous.filter(|old| old.is_live()) {
                _ if value.is_none() => (Revision(0), 0),
                Some(old) => (old.create_revision, old.version.saturating_add(1)),
                None => (position.revision, 1),
            };
            VersionData { value, position, create_revision, version, lease, stamp }
        })
    }

    /// Adds a change to the index and to the history. `make` computes its version from the newest
    /// one so far.
    fn append(
        &mut self,
        key: &[u8],
        time: ClusterTime,
        make: impl FnOnce(Option<&SharedVersion>) -> VersionData,
    ) -> Written {
        let mut shared_key = None;
        let mut new = None;
        let previous = self.index.insert_at(self.hints.take(key), key, |stored_key, previous| {
            shared_key = stored_key.shareable();
            new.insert(SharedVersion::from(make(previous))).clone()
        });
        let new = new.expect("insert_with has called the closure");
        let old_lease = previous.as_ref().filter(|old| old.is_live()).map(|old| old.lease);
        let written = Written { shared_key, old_lease };
        let change = StoredChange { new, previous, time, totals_before: self.totals };
        let key = written.key(key);
        let seen = change.with_key(key);

        let (own_bytes, is_first) = (seen.own_bytes(), seen.position().sub == 0);
        let added = seen.new.is_live().then(|| LiveSizes::of(seen.new));
        let removed = seen.replaced().map(LiveSizes::of);
        if is_first {
            self.totals.freeable += std::mem::take(&mut self.newest_bytes);
        }
        self.newest_bytes += own_bytes as u64;
        self.history_bytes += own_bytes;
        if let Some(old) = removed {
            self.live.update(old, usize::sub);
            self.totals.freeable += old.bytes as u64;
            self.totals.large += old.large_bytes as u64;
            self.history_bytes += old.bytes;
            self.history_large_bytes += old.large_bytes;
        }
        if let Some(new) = added {
            self.live.update(new, usize::add);
        }
        if seen.is_landmark() {
            self.landmarks.insert((key.to_key(), seen.position()), ());
        }
        self.history.push(key, change);
        written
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

    /// Replaces versions in the history, including garbage, with others of the same sizes.
    /// `replace` must leave the current ones alone.
    pub(super) fn replace_versions(
        &mut self,
        replace: impl FnMut(Version<'_>) -> Option<VersionData>,
    ) {
        self.history.replace_versions(replace);
    }

    /// Advances to the later `revision` without any change, and compacts there.
    pub(crate) fn skip_to(&mut self, revision: Revision) {
        (self.next, self.compacted) = (Position::after(revision), revision);
        self.totals.freeable += std::mem::take(&mut self.newest_bytes);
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
        let first = std::mem::replace(&mut self.collected, end);
        let mut work = 0;
        for change in self.history.iter_from(first).take_while(|change| change.position() < end) {
            let position = change.position();
            if work >= work_max {
                self.collected = position;
                break;
            }
            work += change.new.work();
            self.history_bytes -= change.garbage_bytes();
            self.history_large_bytes -= change.large_bytes();
            self.defragmenter.on_collected(change);
            // Only consecutive versions of a key share a value. One at the floor stays in use.
            let freed = change.replaced().filter(|old| old.position.revision < self.floor);
            if let Some(handle) = freed.and_then(|old| old.handle())
                && change.new.handle() != Some(handle)
            {
                release(handle);
            }
            let key = change.new.key;
            if change.is_landmark() {
                self.landmarks.remove(&(key.to_key(), position));
            }
            let is_newest = |newest: &SharedVersion| newest.position == position;
            if !change.new.is_live() && self.index.get(&key).is_some_and(is_newest) {
                self.index.remove(&key);
            }
            if position.revision == self.floor {
                self.history_bytes += change.own_bytes();
            }
        }
        self.history.collect(first..self.collected, Position::start_of(self.floor));
    }

    /// Advances to `revision`, so that its changes can be [restored](Mvcc::restore_change).
    pub(crate) fn restore_revision(&mut self, revision: Revision) {
        self.next = Position::after(revision);
    }

    /// Adds a version from a snapshot that precedes the retained history. Returns `None` if it is
    /// invalid; the store must then be discarded.
    pub(crate) fn restore_base(&mut self, key: &[u8], data: VersionData) -> Option<Written> {
        let is_valid = data.is_live() && data.position.revision < self.compacted;
        let index_len = self.index.len();
        is_valid.then(|| self.set_base(key, data)).filter(|_| self.index.len() > index_len)
    }

    /// Makes a version current without a change in the history.
    fn set_base(&mut self, key: &[u8], data: VersionData) -> Written {
        self.live
            .update(LiveSizes::of(Version { key: KeyRef::Borrowed(key), data: &data }), usize::add);
        let mut shared_key = None;
        let previous = self.index.insert_with(key, |stored_key, _| {
            shared_key = stored_key.shareable();
            data.into()
        });
        Written { shared_key, old_lease: self.uncount(key, previous) }
    }

    /// Takes note that `key` no longer has the `old` version. Returns its lease, if it was live.
    fn uncount(&mut self, key: &[u8], old: Option<SharedVersion>) -> Option<LeaseId> {
        let old = old.filter(|old| old.is_live())?;
        self.live
            .update(LiveSizes::of(Version { key: KeyRef::Borrowed(key), data: &old }), usize::sub);
        Some(old.lease)
    }

    /// The versions that are visible at the compacted revision and older than it, in any order, and
    /// then the changes of that revision. Each comes with its [time](Change::time), if it has one.
    pub(crate) fn compacted_state(&self) -> impl Iterator<Item = (Version<'_>, ClusterTime)> {
        let later = self.history.iter_from(Position::after(self.compacted));
        let older = self.all_newest().chain(later.filter_map(Change::replaced));
        let older =
            older.filter(|version| version.is_live() && version.position.revision < self.compacted);
        let last = self
            .history
            .iter_from(Position::start_of(self.compacted))
            .take_while(|change| change.position().revision == self.compacted);
        let older = older.map(|version| (version, ClusterTime::default()));
        older.chain(last.map(|change| (change.new, change.time)))
    }

    /// Replays a version from a journal. One from before the compacted revision leaves no history.
    /// Returns `None` if it is invalid or out of order; the store must then be discarded.
    pub(crate) fn replay(
        &mut self,
        key: &[u8],
        data: VersionData,
        time: ClusterTime,
    ) -> Option<Written> {
        let revision = data.position.revision;
        if self.history.last_position() >= Some(data.position) {
            return None;
        }
        if revision < self.compacted && data.is_live() {
            return Some(self.set_base(key, data));
        }
        // What the compacted revision has replaced is no longer part of the state.
        let is_base = |old: &SharedVersion| old.position.revision < self.compacted;
        let mut old_lease = None;
        if revision <= self.compacted && self.index.get(key).is_some_and(is_base) {
            let replaced = self.index.remove(key);
            old_lease = self.uncount(key, replaced);
        }
        if revision < self.compacted {
            return Some(Written { shared_key: None, old_lease });
        }
        let written = self.restore_change(key, data, time)?;
        Some(Written { old_lease: written.old_lease.or(old_lease), ..written })
    }

    /// Replays a change from a snapshot, with the same result as [`Mvcc::write`]. Returns `None` if
    /// the change is invalid; the store must then be discarded.
    pub(crate) fn restore_change(
        &mut self,
        key: &[u8],
        data: VersionData,
        time: ClusterTime,
    ) -> Option<Written> {
        let compacted = self.compacted;
        let position = data.position;
        // A walk over the history could not step past the highest number of a change.
        let is_valid = (Position::start_of(compacted)..self.next).contains(&position)
            && position.sub < u64::MAX
            && self.history.last_position() < Some(position)
            && (data.is_live() || data.lease == LeaseId::NONE);
        if !is_valid {
            return None;
        }
        let mut replaces_base = false;
        let written = self.append(key, time, |previous| {
            replaces_base = previous.is_some_and(|old| old.position.revision < compacted);
            data
        });
        // etcd can change a key twice in a revision, so an imported history can too.
        (position.revision > compacted || !replaces_base).then_some(written)
    }
}
