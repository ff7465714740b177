//! The model's answers to reads of the past: changes with their stamps, usage, and the log.

use crate::model::{Model, State, contains, keys, size};
use raft_kv_consensus::{Entry, Payload};
use raft_kv_protocol::api::{
    AuthChange, Caller, ChangePage, ChangeQuery, Command, Item, KeyHistory, LogPage, Moment, Point,
    PrefixUsage, Range, RangeResult, Read, StampedChange, UNDO_VERSION, Usage, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_protocol::time::{CLOCK_TOLERANCE, UnixTime};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The time of the command after `state`, for which the leader has `proposed` this one.
pub(super) fn next_time(state: &State, proposed: UnixTime) -> UnixTime {
    let latest = state.stamp.time;
    let is_far_behind = proposed.0 > 0 && latest - proposed > CLOCK_TOLERANCE;
    if is_far_behind && state.cluster_version >= UNDO_VERSION {
        (latest.0..).map(UnixTime).find(|time| time.is_unknown()).expect("each millisecond has one")
    } else {
        latest.max(proposed)
    }
}

impl Model {
    /// The time of a revision, or 0 if `state` has not reached it.
    fn time(&self, state: &State, revision: Revision) -> UnixTime {
        if revision > state.revision { UnixTime(0) } else { self.stamp(revision).time }
    }

    /// The time of a revision that exists.
    pub(crate) fn time_of(&self, revision: Revision) -> UnixTime {
        self.stamp(revision).time
    }

    /// Like [`Model::read_as`], for a node that has given `response`. That says how far back the
    /// node's undo history reaches, and where it has paused. Other checks judge that reach.
    pub(crate) fn read_answered(
        &self,
        caller: &Caller,
        index: Index,
        read: &Read,
        response: &Response,
    ) -> Response {
        let without_undo = self.read_as(caller, index, read);
        let is_denied = matches!(without_undo, Err(Error::Auth { .. }));
        if let (Ok(expected), Ok(found)) = (&without_undo, response)
            && let Some(allowed) = self.state(index).with_idle_time(expected, found)
        {
            return Ok(allowed);
        }
        if let Err(Error::Compacted { compact_revision }) = response
            && !is_denied
            && self.covers_erased(self.state(index), read, *compact_revision)
        {
            return response.clone();
        }
        if is_denied || !self.state(index).rules.reaches_undo_history(caller, read) {
            return without_undo;
        }
        let compacted = self.state(index).compacted;
        let reaching = |oldest| self.read_reaching(index, read, compacted.min(oldest), response);
        match response {
            Ok(Reply::History(page)) => reaching(page.oldest),
            Ok(Reply::Changes(page)) => reaching(page.oldest),
            Err(Error::Compacted { compact_revision }) => reaching(*compact_revision),
            // No other error names the reach.
            _ => (0..compacted.0)
                .map(|oldest| reaching(Revision(oldest)))
                .find(|expected| self.allows(expected, response))
                .unwrap_or(without_undo),
        }
    }

    /// The correct response to a read of the past after entry `index`, at a node that reaches back
    /// to `oldest`. Among compacted changes, the page may end as early as that in `found`.
    pub(crate) fn read_reaching(
        &self,
        index: Index,
        read: &Read,
        oldest: Revision,
        found: &Response,
    ) -> Response {
        let compacted = self.state(index).compacted;
        let state = &State { compacted: oldest, ..self.state(index).clone() };
        let may_pause = oldest < compacted;
        Ok(match (read, found) {
            (Read::Changes(query), found) => {
                let next = if let Ok(Reply::Changes(page)) = found { page.next } else { None };
                let pause = next.filter(|(since, _)| may_pause && *since < compacted);
                Reply::Changes(Box::new(self.change_page(state, query, pause)?))
            }
            (Read::History { key, before }, found) => {
                let found = if let Ok(Reply::History(page)) = found { Some(page) } else { None };
                let page =
                    self.history_page(state, key, *before, found.filter(|_| may_pause), compacted);
                Reply::History(page)
            }
            _ => unreachable!("only these reads reach into the undo history"),
        })
    }

    /// `found` is the node's own page, if it may have read its journal.
    fn history_page(
        &self,
        state: &State,
        key: &Bytes,
        before: Option<Revision>,
        found: Option<&KeyHistory>,
        compact_revision: Revision,
    ) -> KeyHistory {
        let (oldest, before) = (state.compacted, before.unwrap_or(Revision(u64::MAX)));
        let changes = (oldest.0 + 1..=state.revision.0).rev();
        let changes = changes.flat_map(|revision| self.changes(Revision(revision)));
        let changes = changes.map(|change| &change.item).filter(|item| item.key == *key);
        // In the files, only the first change to a key leads to the version from before them.
        let first_change = changes.clone().next_back().map(|item| item.mod_revision);
        let is_out_of_sight = first_change.is_some_and(|it| before < it && it <= compact_revision)
            && found.is_some_and(|page| page.items.is_empty());
        let items = changes.chain(self.keys(oldest).get(key).filter(|_| !is_out_of_sight));
        let items = items.filter(|it| it.mod_revision < before);
        let mut items = Vec::from_iter(items.map(|item| self.past_item(state, item)));
        let pause = found.and_then(|page| page.next);
        let pause = pause.filter(|it| *it < before && *it <= compact_revision.next());
        items.retain(|item| pause.is_none_or(|pause| item.mod_revision >= pause));
        let length = self.page_length(&items);
        let next = (length < items.len()).then(|| items[length - 1].mod_revision).or(pause);
        items.truncate(length);
        let stamps = items.iter().map(|it| self.stamp(it.mod_revision).clone()).collect();
        KeyHistory { items, stamps, next, compact_revision, oldest }
    }

    /// The page ends at `pause` at the latest, if that is beyond its start.
    fn change_page(
        &self,
        state: &State,
        query: &ChangeQuery,
        pause: Option<(Revision, u64)>,
    ) -> Result<ChangePage, Error> {
        let oldest = state.compacted.max(Revision(1));
        let since = match query.since {
            None => oldest,
            Some(Moment::Revision(revision)) => state.readable(revision.max(Revision(1)))?,
            Some(Moment::Time(time)) => {
                let mut revisions = (1..=state.revision.0).map(Revision);
                state.readable(
                    revisions.rfind(|it| self.stamp(*it).time <= time).unwrap_or(oldest),
                )?
            }
        };
        let pause = pause.filter(|pause| *pause > (since, query.skip));
        let until = query.until.unwrap_or(state.revision);
        state.readable(until.max(Revision(1)))?;
        let (mut changes, mut next, mut bytes) = (Vec::new(), pause, 0);
        'page: for revision in (since.0 + 1..=until.0).map(Revision) {
            for (number, change) in (0..).zip(self.changes(revision)) {
                if pause.is_some_and(|pause| (revision.prev(), number) >= pause) {
                    break 'page;
                }
                let is_skipped = revision == since.next() && number < query.skip;
                if is_skipped || !contains(&query.keys, &change.item.key) {
                    continue;
                }
                let previous = change.previous.as_ref().filter(|_| query.previous);
                let change = StampedChange {
                    item: self.past_item(state, &change.item),
                    previous: previous.map(|item| self.past_item(state, item)),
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
        Ok(ChangePage {
            since,
            since_time,
            replaced_at,
            until,
            changes,
            next,
            oldest: state.compacted,
        })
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
            let prefix = key.slice(0..prefix.len() + name.len().min(Usage::NAME_BYTES_MAX));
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
        parts.order_by(|part| Reverse(part.quota_bytes + part.written_bytes));
        parts.truncate(self.limits.list_keys_max);
        Usage { revision: state.revision, since, total, parts, count }
    }

    /// The last entry from `first` to `last` that belongs to `moment`, and the moment's revision.
    pub(crate) fn find(&self, moment: Moment, first: Index, last: Index) -> (Index, Revision) {
        let is_next_beyond = |index: &Index| {
            let (state, next) = (self.state(*index), self.state(index.next()));
            let is_auth = next.command().is_some_and(|it| matches!(it.0.write, Write::Auth(_)));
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
            let expected = &self.state(Index(index)).commands;
            let Payload::Command(bytes) = &entry.payload else { return expected.is_empty() };
            let found = Command::decode_all(bytes).unwrap_or_default();
            let is_same = |(expected, found): (&Command, &Command)| match (
                token_key(expected),
                token_key(found),
            ) {
                (Some(secret), Some(shown)) => {
                    (secret != shown || secret.is_empty())
                        && Command { write: found.write.clone(), ..expected.clone() } == *found
                }
                _ => expected == found,
            };
            !found.is_empty()
                && found.len() == expected.len()
                && expected.iter().map(|it| &it.0).zip(&found).all(is_same)
        };
        let after = after.unwrap_or(page.head.index);
        // The entries before a purge have what it has removed.
        let is_purge = |index: u64| {
            let command = self.state(Index(index)).command();
            command.is_some_and(|(command, response)| {
                matches!(command.write, Write::Purge | Write::PurgeKeys(_))
                    && command.session.is_none()
                    && response.is_ok()
            })
        };
        is_true(page.head)
            && page.segment.as_ref().map_or(after != page.head.index, |segment| {
                segment.after() == after
                    && is_true(segment.end)
                    && !(after.0 + 2..=page.head.index.0).any(is_purge)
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
