//! The model's answers to reads of the past: changes with their stamps, usage, and the log.

use crate::model::{Model, State, contains, keys, size};
use raft_kv_core::archive::{LogPage, Point};
use raft_kv_core::bytes::Bytes;
use raft_kv_core::error::Error;
use raft_kv_core::id::{Index, Revision};
use raft_kv_core::raft::{Entry, Payload};
use raft_kv_core::store::auth::AuthChange;
use raft_kv_core::store::changes::{ChangePage, ChangeQuery, Moment, StampedChange};
use raft_kv_core::store::command::{Command, Write};
use raft_kv_core::store::range::{Item, Range, RangeResult};
use raft_kv_core::store::usage::{NAME_BYTES_MAX, PrefixUsage, Usage};
use raft_kv_core::time::UnixTime;
use std::cmp::Reverse;
use std::collections::BTreeMap;

impl Model {
    /// The time of a revision, or 0 if `state` has not reached it.
    fn time(&self, state: &State, revision: Revision) -> UnixTime {
        if revision > state.revision { UnixTime(0) } else { self.stamp(revision).time }
    }

    pub(super) fn change_page(
        &self,
        state: &State,
        query: &ChangeQuery,
    ) -> Result<ChangePage, Error> {
        let oldest = state.compacted.max(Revision(1));
        let since = match query.since {
            None => oldest,
            Some(Moment::Revision(revision)) => state.readable(revision)?.max(oldest),
            Some(Moment::Time(time)) => {
                let mut revisions = (1..=state.revision.0).map(Revision);
                state.readable(
                    revisions.rfind(|it| self.stamp(*it).time <= time).unwrap_or(oldest),
                )?
            }
        };
        let until = state.readable(query.until.unwrap_or(state.revision))?;
        let (mut changes, mut next, mut bytes) = (Vec::new(), None, 0);
        'page: for revision in (since.0 + 1..=until.0).map(Revision) {
            for (number, change) in (0..).zip(self.changes(revision)) {
                let is_skipped = revision == since.next() && number < query.skip;
                if is_skipped || !contains(&query.keys, &change.item.key) {
                    continue;
                }
                let change = StampedChange {
                    item: change.item.clone(),
                    previous: change.previous.clone().filter(|_| query.previous),
                    stamp: self.stamp(revision).clone(),
                };
                bytes += change.size();
                let is_full = changes.len() >= self.limits.list_keys_max
                    || bytes > self.limits.list_bytes_max;
                if is_full && !changes.is_empty() {
                    next = Some((revision.prev(), number));
                    break 'page;
                }
                changes.push(change);
            }
        }
        let (since_time, replaced_at) = (self.time(state, since), self.time(state, since.next()));
        Ok(ChangePage { since, since_time, replaced_at, until, changes, next })
    }

    pub(super) fn usage(&self, state: &State, prefix: &Bytes, since: UnixTime) -> Usage {
        let since = since.max(self.time(state, state.compacted));
        let revisions = (state.compacted.0 + 1..=state.revision.0).map(Revision);
        let recent = revisions.filter(|revision| self.stamp(*revision).time > since);
        let writes = recent.flat_map(|it| self.changes(it)).map(|change| (&change.item, true));
        let items = self.keys(state.revision).values().map(|item| (item, false)).chain(writes);
        let mut total = PrefixUsage { prefix: prefix.clone(), ..PrefixUsage::default() };
        let (mut parts, limit) = (BTreeMap::new(), self.nearest_limit(state));
        for (item @ Item { key, value, .. }, is_write) in items {
            let Some(name) = key.strip_prefix(&prefix[..]) else { continue };
            let name = name.split_inclusive(|byte| *byte == b'/').next().unwrap_or_default();
            let prefix = key.slice(0..prefix.len() + name.len().min(NAME_BYTES_MAX));
            let part = parts
                .entry(prefix.clone())
                .or_insert(PrefixUsage { prefix, ..PrefixUsage::default() });
            let bytes = (key.len() + value.as_ref().map_or(0, |value| value.len())) as u64;
            for usage in [part, &mut total] {
                if is_write {
                    (usage.writes, usage.written_bytes) =
                        (usage.writes + 1, usage.written_bytes + bytes);
                } else {
                    (usage.keys, usage.bytes) = (usage.keys + 1, usage.bytes + bytes);
                    usage.quota_bytes += size(item, limit) as u64;
                }
            }
        }
        let (count, mut parts) = (parts.len() as u64, Vec::from_iter(parts.into_values()));
        parts.sort_by_key(|part| Reverse(part.quota_bytes + part.written_bytes));
        parts.truncate(self.limits.list_keys_max);
        Usage { revision: state.revision, since, total, parts, count }
    }

    /// The last entry from `first` to `last` that belongs to `moment`, and the moment's revision.
    pub(crate) fn find(&self, moment: Moment, first: Index, last: Index) -> (Index, Revision) {
        let is_next_beyond = |index: &Index| {
            let (state, next) = (self.state(*index), self.state(index.next()));
            let is_auth =
                next.command.as_ref().is_some_and(|it| matches!(it.0.write, Write::Auth(_)));
            match moment {
                Moment::Revision(revision) => next.revision > revision,
                Moment::Time(time) => {
                    next.stamp.time > time && (is_auth || next.revision > state.revision)
                }
            }
        };
        let index = (first.0..last.0).map(Index).find(is_next_beyond).unwrap_or(last);
        match moment {
            Moment::Revision(revision) => (index, revision),
            Moment::Time(_) => (index, self.state(index).revision),
        }
    }

    /// The result of `range` while the store was at `revision`, whatever has been compacted.
    pub(crate) fn range(&self, range: &Range, revision: Revision) -> RangeResult {
        keys::range(self.keys(range.revision.unwrap_or(revision)), range, revision)
    }

    /// Whether `page` has the committed entries `after` an index, without any key for tokens, and
    /// tells the truth about the states at its ends.
    pub(crate) fn allows_log_page(&self, after: Option<Index>, page: &LogPage) -> bool {
        let is_true = |point: Point| {
            let state = self.states.get(point.index.0 as usize);
            state.is_some_and(|it| (it.revision, it.stamp.time) == (point.revision, point.time))
        };
        let is_committed = |(index, entry): (u64, &Entry)| {
            let expected = self.state(Index(index)).command.as_deref().map(|it| it.0.clone());
            let Payload::Command(bytes) = &entry.payload else { return expected.is_none() };
            let (Some(mut expected), Some(found)) = (expected, Command::decode(bytes)) else {
                return false;
            };
            if let (Some(secret), Some(shown)) = (token_key(&expected), token_key(&found)) {
                if secret == shown && !secret.is_empty() {
                    return false;
                }
                expected.write = found.write.clone();
            }
            expected == found
        };
        let after = after.unwrap_or(page.head.index);
        is_true(page.head)
            && page.segment.as_ref().map_or(after != page.head.index, |segment| {
                segment.after() == after
                    && is_true(segment.end)
                    && (segment.end == page.head
                        || (after.next()..page.head.index).contains(&segment.end.index))
                    && (after.0 + 1..).zip(&segment.entries).all(is_committed)
            })
    }
}

fn token_key(command: &Command) -> Option<&[u8]> {
    match &command.write {
        Write::Auth(
            AuthChange::Enable { token_key } | AuthChange::SupplyTokenKey { token_key },
        ) => Some(token_key.expose()),
        _ => None,
    }
}
