//! The changes that a store retains, in the order in which they were made.
//!
//! Changes are appended at one end and freed at the other, so they lie in plain arrays, the
//! *chunks*. Only a full chunk enters a map, which lets clones share it.

use crate::collections::cow_map::{CowMap, NODE_CAPACITY, Summary};
use crate::collections::key::KeyRef;
use crate::collections::packed_keys::PackedKeys;
use crate::store::version::{Change, Position, SharedVersion, Totals, Version, VersionData};
use raft_kv_protocol::time::ClusterTime;
use std::ops::{ControlFlow, Range};
use triomphe::Arc;

const CHUNK_LEN: usize = NODE_CAPACITY;

/// A sequence of changes whose positions ascend. A clone takes constant time.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// All chunks but the newest, by their last position. None is empty.
    sealed: CowMap<Position, Arc<Chunk>, Turnover>,
    newest: Arc<Chunk>,
    len: usize,
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    /// The key of each change.
    keys: PackedKeys,
    changes: Vec<StoredChange>,
    turnover: Turnover,
}

/// A [`Change`] without its key.
#[derive(Clone, Debug)]
pub(super) struct StoredChange {
    pub(super) new: SharedVersion,
    pub(super) previous: Option<SharedVersion>,
    pub(super) time: ClusterTime,
    pub(super) totals_before: Totals,
}

impl StoredChange {
    #[inline]
    pub(super) fn with_key<'a>(&'a self, key: KeyRef<'a>) -> Change<'a> {
        Change {
            new: Version { key, data: &self.new },
            previous: self.previous.as_ref().map(|data| Version { key, data }),
            time: self.time,
            totals_before: self.totals_before,
        }
    }
}

/// How many changes create or delete a key.
#[derive(Clone, Copy, Debug, Default)]
struct Turnover(usize);

impl Summary<Arc<Chunk>> for Turnover {
    fn of(chunk: &Arc<Chunk>) -> Self {
        chunk.turnover
    }

    fn plus(self, other: Self) -> Self {
        Self(self.0 + other.0)
    }

    fn minus(self, part: Self) -> Self {
        Self(self.0 - part.0)
    }
}

impl Chunk {
    #[inline(always)]
    fn push(&mut self, key: KeyRef<'_>, change: StoredChange) {
        self.turnover.0 += usize::from(change.with_key(key).creates_or_deletes());
        self.keys.push(key);
        self.changes.push(change);
    }

    fn last_position(&self) -> Option<Position> {
        self.changes.last().map(|change| change.new.position)
    }

    fn iter_from(&self, first: Position) -> impl Iterator<Item = Change<'_>> {
        let is_before = |change: &StoredChange| change.new.position < first;
        let start = match self.changes.first() {
            Some(change) if is_before(change) => self.changes.partition_point(is_before),
            _ => 0,
        };
        (start..self.changes.len()).map(|at| self.changes[at].with_key(self.keys.get(at)))
    }

    /// A copy without the changes in `freed`, in which those in `unlinked` have no previous
    /// version.
    fn trimmed(&self, freed: &Range<Position>, unlinked: &Range<Position>) -> Self {
        let mut chunk = Self::default();
        for (at, change) in self.changes.iter().enumerate() {
            if unlinked.contains(&change.new.position) {
                chunk.push(self.keys.get(at), StoredChange { previous: None, ..change.clone() });
            } else if !freed.contains(&change.new.position) {
                chunk.push(self.keys.get(at), change.clone());
            }
        }
        chunk
    }
}

impl History {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The position of the latest change.
    pub(super) fn last_position(&self) -> Option<Position> {
        self.newest.last_position().or_else(|| self.sealed.last().map(|(last, _)| *last))
    }

    pub(crate) fn get(&self, position: Position) -> Option<Change<'_>> {
        self.first_from(position).filter(|change| change.position() == position)
    }

    /// The first change at or after `first`.
    pub(crate) fn first_from(&self, first: Position) -> Option<Change<'_>> {
        self.chunk_from(first)?.iter_from(first).next()
    }

    /// Iterates over the changes from `first` on.
    pub(crate) fn iter_from(&self, first: Position) -> impl Iterator<Item = Change<'_>> {
        let next = |chunk: &&Chunk| self.chunk_from(chunk.last_position()?.next());
        let chunks = std::iter::successors(self.chunk_from(first), next);
        chunks.flat_map(move |chunk| chunk.iter_from(first))
    }

    /// The first chunk that has a change at or after `first`.
    fn chunk_from(&self, first: Position) -> Option<&Chunk> {
        // Watches and results mostly need the latest changes.
        let is_recent = self.newest.changes.first().is_some_and(|it| it.new.position <= first);
        if !is_recent && let Some((_, chunk)) = self.sealed.first_from(&first) {
            return Some(chunk);
        }
        (self.newest.last_position() >= Some(first)).then_some(&self.newest)
    }

    /// Passes the changes from `first` on that create or delete a key to `visit`, until that
    /// breaks. Skips the chunks that have none.
    pub(super) fn creations_and_deletions<B>(
        &self,
        first: Position,
        mut visit: impl FnMut(Change<'_>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let mut visit_chunk = |chunk: &Chunk| {
            chunk.iter_from(first).filter(Change::creates_or_deletes).try_for_each(&mut visit)
        };
        let has_any = |turnover: &Turnover| turnover.0 > 0;
        self.sealed.walk(&first, None, false, has_any, |_, chunk| visit_chunk(chunk))?;
        visit_chunk(&self.newest)
    }

    /// Appends a change to `key`, which must follow all others.
    #[inline]
    pub(super) fn push(&mut self, key: KeyRef<'_>, change: StoredChange) {
        if self.newest.changes.len() == CHUNK_LEN {
            self.seal();
        }
        self.len += 1;
        Arc::make_mut(&mut self.newest).push(key, change);
    }

    #[cold]
    fn seal(&mut self) {
        let keys = PackedKeys::sized_like(&self.newest.keys);
        let next = Chunk { keys, changes: Vec::with_capacity(CHUNK_LEN), turnover: Turnover(0) };
        let mut full = std::mem::replace(&mut self.newest, Arc::new(next));
        if let Some(chunk) = Arc::get_mut(&mut full) {
            chunk.keys.shrink_to_fit();
            chunk.changes.shrink_to_fit();
        }
        self.sealed.insert(full.last_position().expect("the chunk is full"), full);
    }

    /// Puts the result of `replace` in the place of each version for which that has one.
    pub(super) fn replace_versions(
        &mut self,
        mut replace: impl FnMut(Version<'_>) -> Option<VersionData>,
    ) {
        let mut rewritten = |chunk: &Chunk| {
            let mut copy = None;
            for (at, change) in chunk.iter_from(Position::default()).enumerate() {
                if let Some(new) = replace(change.new) {
                    copy.get_or_insert_with(|| chunk.clone()).changes[at].new = new.into();
                }
                if let Some(old) = change.previous.and_then(&mut replace) {
                    copy.get_or_insert_with(|| chunk.clone()).changes[at].previous =
                        Some(old.into());
                }
            }
            copy.map(Arc::new)
        };
        for (last, chunk) in self.sealed.clone().iter() {
            if let Some(chunk) = rewritten(chunk) {
                self.sealed.insert(*last, chunk);
            }
        }
        if let Some(chunk) = rewritten(&self.newest) {
            self.newest = chunk;
        }
    }

    /// Frees the changes in `positions` that precede `kept`, and the previous versions of the
    /// others.
    pub(super) fn collect(&mut self, positions: Range<Position>, kept: Position) {
        let freed = positions.start..kept.min(positions.end);
        let unlinked = kept.max(positions.start)..positions.end;
        let is_affected = |chunk: &Chunk| {
            chunk.changes.first().is_some_and(|first| first.new.position < positions.end)
        };
        let mut next = positions.start;
        while let Some((&last, chunk)) = self.sealed.first_from(&next)
            && is_affected(chunk)
        {
            let rest = chunk.trimmed(&freed, &unlinked);
            self.len -= chunk.changes.len() - rest.changes.len();
            self.sealed.remove(&last);
            if let Some(last) = rest.last_position() {
                self.sealed.insert(last, Arc::new(rest));
            }
            next = last.next();
        }
        if is_affected(&self.newest) {
            let rest = self.newest.trimmed(&freed, &unlinked);
            self.len -= self.newest.changes.len() - rest.changes.len();
            self.newest = Arc::new(rest);
        }
    }
}
