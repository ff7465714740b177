//! The key-value store. It is deterministic: the same commands in the same order give the same
//! state on every node. A clone is cheap and serves as a snapshot.

use crate::bytes::Bytes;
use crate::config::Limits;
use crate::error::Error;
use crate::id::Index;
use crate::kv::command::{Command, Condition, Found, Item, Read, Write, Written};
use crate::kv::key::Key;
use crate::kv::keys::Keys;
use crate::kv::session::Sessions;
use crate::kv::table::{PREFETCH_BATCH, Record, Sorted};
use std::ops::Bound;

/// How many changes [`Store::merge_overlay`] merges per call: tens of microseconds of work.
const MERGE_BATCH: usize = 256;

/// How many tombstones one page of a list may skip before it ends: about 1 ms of work.
const TOMBSTONES_MAX: usize = 10_000;

/// The keys and sessions that result from applying a prefix of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Store {
    keys: Keys,
    sessions: Sessions,
}

impl Store {
    /// How many keys are prefetched together.
    pub(crate) const PREFETCH_BATCH: usize = PREFETCH_BATCH;

    /// Prefetches up to [`Store::PREFETCH_BATCH`] keys that are about to be read.
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        self.keys.prefetch(keys);
    }

    /// Prefetches keys and sessions for a batch of writes. Also merges two batches' worth of the
    /// overlay, so that it drains faster than it fills.
    pub(crate) fn prefetch_writes<'a>(
        &mut self,
        commands: impl Iterator<Item = &'a Command> + Clone,
    ) {
        self.keys.merge_overlay(2 * PREFETCH_BATCH);
        self.sessions.prefetch(commands.clone().filter_map(|command| command.session.as_ref()));
        self.keys.prefetch(commands.map(|command| &command.write.key()[..]));
    }

    /// Merges a bounded part of the overlay into the table. Has no visible effect on reads.
    pub(crate) fn merge_overlay(&mut self) {
        self.keys.merge_overlay(MERGE_BATCH);
    }

    /// Applies the committed command at `index`, at most once per session and sequence number.
    ///
    /// # Errors
    ///
    /// [`Error::ConditionFailed`], [`Error::SequencePassed`] or [`Error::SessionExpired`]. No key
    /// changes in these cases.
    pub fn apply(
        &mut self,
        index: Index,
        command: &Command,
        limits: &Limits,
    ) -> Result<Written, Error> {
        let Self { keys, sessions } = self;
        let mut write = || execute(keys, index, &command.write);
        match &command.session {
            Some(session) => sessions.deduplicate(session, index, limits.sessions_max, write),
            None => write(),
        }
    }

    /// Serves a read from the current state.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] for a get of a missing key.
    pub fn read(&self, read: &Read, limits: &Limits) -> Result<Found, Error> {
        match read {
            Read::Get { key } => match self.keys.get(&Key::new(key)) {
                Some(record) => Ok(Found::Item(item(key.clone(), record, false))),
                None => Err(Error::NotFound),
            },
            Read::List { prefix, after, limit, keys_only } => {
                let limit = (*limit as usize).clamp(1, limits.list_keys_max);
                Ok(self.page(prefix, after.as_ref(), limit, *keys_only, limits.list_bytes_max))
            }
        }
    }

    fn page(
        &self,
        prefix: &Bytes,
        after: Option<&Bytes>,
        limit: usize,
        keys_only: bool,
        bytes_max: usize,
    ) -> Found {
        let start: Bound<&[u8]> = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let walk = self.keys.walk(start);
        let matching = walk.take_while(|(key, _)| key.as_bytes().starts_with(prefix));
        let (mut items, mut bytes, mut tombstones, mut last) = (Vec::new(), 0, 0, None::<&Key>);
        for (key, record) in matching {
            let is_full = match record {
                Some(record) => {
                    bytes += key.as_bytes().len() + if keys_only { 0 } else { record.value.len() };
                    items.len() == limit || (bytes > bytes_max && !items.is_empty())
                }
                None => tombstones == TOMBSTONES_MAX,
            };
            if is_full {
                return Found::Page { items, next: last.map(Key::to_bytes) };
            }
            match record {
                Some(record) => items.push(item(key.to_bytes(), record, keys_only)),
                None => tombstones += 1,
            }
            last = Some(key);
        }
        Found::Page { items, next: None }
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.keys.len() == 0
    }

    /// Iterates over all items in key order.
    pub fn iter(&self) -> impl Iterator<Item = Item> + '_ {
        self.keys.iter().map(|(key, record)| item(key.to_bytes(), record, false))
    }

    /// The session table.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }
}

/// Snapshot support.
impl Store {
    /// Assembles a store from decoded keys and sessions.
    pub(crate) fn new(keys: Sorted, sessions: Sessions) -> Self {
        Self { keys: keys.into(), sessions }
    }

    /// Iterates over the keys after `key` (all if `None`), prefetching their values in batches.
    pub(crate) fn after<'a>(
        &'a self,
        key: Option<&'a Key>,
    ) -> impl Iterator<Item = (&'a Key, &'a Record)> {
        let start = key.map_or(Bound::Unbounded, |key| Bound::Excluded(key.as_bytes()));
        let mut keys = self.keys.range(start);
        let (mut batch, mut next) = ([None; Self::PREFETCH_BATCH], Self::PREFETCH_BATCH);
        std::iter::from_fn(move || {
            if next == Self::PREFETCH_BATCH {
                batch = std::array::from_fn(|_| keys.next());
                let prefetched = batch.map(|key| key.map(|(_, record)| record.value.prefetch()));
                std::hint::black_box(prefetched);
                next = 0;
            }
            next += 1;
            batch[next - 1]
        })
    }
}

/// Checks the write's condition and executes it, without deduplication.
fn execute(keys: &mut Keys, index: Index, write: &Write) -> Result<Written, Error> {
    let key = Key::new(write.key());
    check(keys, &key, write.condition())?;
    let existed = match write {
        Write::Set { value, .. } => keys.set(key, value.clone(), index),
        Write::Delete { .. } => keys.delete(key),
    };
    Ok(Written { revision: index, existed })
}

fn check(keys: &Keys, key: &Key, condition: &Condition) -> Result<(), Error> {
    if matches!(condition, Condition::Any) {
        return Ok(());
    }
    let before = keys.get(key);
    let holds = match condition {
        Condition::Any => true,
        Condition::Absent => before.is_none(),
        Condition::Value(value) => before.is_some_and(|record| record.value == *value),
        Condition::Revision(revision) => {
            before.is_some_and(|record| record.mod_revision == *revision)
        }
    };
    if holds {
        Ok(())
    } else {
        Err(Error::ConditionFailed { revision: before.map(|record| record.mod_revision) })
    }
}

fn item(key: Bytes, record: &Record, key_only: bool) -> Item {
    Item {
        key,
        value: (!key_only).then(|| record.value.clone()),
        create_revision: record.create_revision,
        mod_revision: record.mod_revision,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{ClientId, Sequence};
    use crate::kv::command::Session;

    /// The simulator compares states by their hashes.
    #[test]
    fn values_and_sessions_are_part_of_the_hash() {
        let hasher = hashbrown::DefaultHashBuilder::default();
        let hash = |value: &'static str, client| {
            let session =
                Session { client: ClientId(client), sequence: Sequence(1), opened: Index(0) };
            let write =
                Write::Set { key: "k".into(), value: value.into(), condition: Condition::Any };
            let mut store = Store::default();
            store
                .apply(Index(1), &Command { session: Some(session), write }, &Limits::default())
                .unwrap();
            std::hash::BuildHasher::hash_one(&hasher, &store)
        };
        assert_eq!(hash("a", 1), hash("a", 1));
        assert!(hash("a", 1) != hash("b", 1) && hash("a", 1) != hash("a", 2));
    }

    /// Otherwise a client polling the head of a queue would stall the node on its tombstones.
    #[test]
    fn page_skips_a_bounded_number_of_tombstones() {
        let (mut store, limits) = (Store::default(), Limits::default());
        let name = |number: usize| Bytes::from(format!("{number:06}"));
        let apply = |store: &mut Store, write| {
            let index = Index(store.len() as u64 + 1);
            store.apply(index, &Command { session: None, write }, &limits).unwrap();
        };
        let keys = 2 * TOMBSTONES_MAX + 5;
        for key in (0..keys).map(name) {
            let (value, condition) = (Bytes::new(), Condition::Any);
            apply(&mut store, Write::Set { key, value, condition });
        }
        let clone = store.clone();
        for key in (0..keys - 1).map(name) {
            apply(&mut store, Write::Delete { key, condition: Condition::Any });
        }
        let (mut after, mut found) = (None, Vec::new());
        for is_last in [false, false, true] {
            let page = store.page(&Bytes::new(), after.as_ref(), 1, true, 100);
            let Found::Page { items, next } = page else { panic!("{page:?}") };
            assert_eq!(next.is_none(), is_last);
            found.extend(items.into_iter().map(|item| item.key));
            after = next;
        }
        assert_eq!((found, clone.len()), (vec![name(keys - 1)], keys));
    }

    #[test]
    fn merging_the_overlay_frees_overwritten_values() {
        let (mut store, old, new) = (Store::default(), Bytes::from("old"), Bytes::from("new"));
        let write_all = |store: &mut Store, value: &Bytes| {
            let command = |number: usize| {
                let (key, value) = (number.to_string().into(), value.clone());
                let write = Write::Set { key, value, condition: Condition::Any };
                Command { session: None, write }
            };
            for commands in (0..1_000).map(command).collect::<Vec<_>>().chunks(PREFETCH_BATCH) {
                store.prefetch_writes(commands.iter());
                for command in commands {
                    store.apply(Index(1), command, &Limits::default()).unwrap();
                }
            }
        };
        write_all(&mut store, &old);
        let clone = store.clone();
        write_all(&mut store, &new);
        drop(clone);
        assert_eq!(old.ref_count(), 1_001);
        write_all(&mut store, &new);
        assert_eq!(old.ref_count(), 1);

        let clone = store.clone();
        write_all(&mut store, &old);
        drop(clone);
        store.merge_overlay();
        assert!((2..=1_001 - MERGE_BATCH).contains(&new.ref_count()), "some, and not all at once");
        (0..1_000 / MERGE_BATCH).for_each(|_| store.merge_overlay());
        assert_eq!(new.ref_count(), 1);
    }

    fn set(key: &'static str, value: &'static str, condition: Condition) -> Write {
        Write::Set { key: key.into(), value: value.into(), condition }
    }

    fn apply(
        store: &mut Store,
        index: u64,
        session: Option<Session>,
        write: Write,
    ) -> Result<Written, Error> {
        let limits = Limits { sessions_max: 2, ..Limits::default() };
        store.apply(Index(index), &Command { session, write }, &limits)
    }

    fn session(client: u64, opened: u64, sequence: u64) -> Option<Session> {
        let (client, sequence) = (ClientId(client), Sequence(sequence));
        Some(Session { client, opened: Index(opened), sequence })
    }

    fn written(revision: u64, existed: bool) -> Result<Written, Error> {
        Ok(Written { revision: Index(revision), existed })
    }

    #[test]
    fn failed_condition_changes_nothing_and_reports_the_revision() {
        let mut store = Store::default();
        assert_eq!(apply(&mut store, 1, None, set("a", "1", Condition::Absent)), written(1, false));
        let before = store.clone();
        let failed = Err(Error::ConditionFailed { revision: Some(Index(1)) });
        assert_eq!(apply(&mut store, 2, None, set("a", "2", Condition::Absent)), failed);
        let stale = Condition::Revision(Index(7));
        assert_eq!(apply(&mut store, 3, None, set("a", "2", stale)), failed);
        assert_eq!(apply(&mut store, 4, None, set("a", "2", Condition::Value("0".into()))), failed);
        assert_eq!(store, before);
        let current = Condition::Revision(Index(1));
        assert_eq!(apply(&mut store, 5, None, set("a", "2", current)), written(5, true));
    }

    #[test]
    fn create_revision_survives_overwrites_but_not_deletes() {
        let mut store = Store::default();
        let _ = apply(&mut store, 1, None, set("a", "1", Condition::Any));
        let _ = apply(&mut store, 2, None, set("a", "2", Condition::Any));
        let item = store.iter().next().unwrap();
        assert_eq!((item.create_revision, item.mod_revision), (Index(1), Index(2)));
        let delete = Write::Delete { key: "a".into(), condition: Condition::Any };
        assert_eq!(apply(&mut store, 3, None, delete.clone()), written(3, true));
        assert_eq!(apply(&mut store, 4, None, delete), written(4, false));
        let _ = apply(&mut store, 5, None, set("a", "3", Condition::Any));
        assert_eq!(store.iter().next().unwrap().create_revision, Index(5));
    }

    #[test]
    fn keys_and_sessions_are_counted() {
        let mut store = Store::default();
        assert!(store.is_empty() && store.sessions().is_empty());
        for (index, key) in [(1, "a"), (2, "b")] {
            let _ = apply(&mut store, index, session(index, 0, 1), set(key, "v", Condition::Any));
        }
        assert!(!store.is_empty() && !store.sessions().is_empty());
        assert_eq!((store.len(), store.sessions().len()), (2, 2));
    }

    #[test]
    fn pages_follow_each_other_without_gap_or_overlap() {
        let mut store = Store::default();
        for (position, key) in ["a", "b1", "b2", "b3", "b4", "b5", "c"].into_iter().enumerate() {
            let _ = apply(&mut store, position as u64 + 1, None, set(key, "v", Condition::Any));
        }
        let (mut seen, mut after) = (Vec::new(), None);
        loop {
            let read = Read::List { prefix: "b".into(), after, limit: 2, keys_only: true };
            let Ok(Found::Page { items, next }) = store.read(&read, &Limits::default()) else {
                panic!("a list answers with a page")
            };
            assert!(items.len() <= 2 && items.iter().all(|item| item.value.is_none()));
            seen.extend(items.into_iter().map(|item| item.key));
            match next {
                Some(cursor) => after = Some(cursor),
                None => break,
            }
        }
        assert_eq!(seen, ["b1", "b2", "b3", "b4", "b5"].map(Bytes::from));
    }

    #[test]
    fn retry_gets_the_cached_response_and_changes_nothing() {
        let mut store = Store::default();
        let write = set("a", "1", Condition::Absent);
        assert_eq!(apply(&mut store, 1, session(9, 0, 1), write.clone()), written(1, false));
        let before = store.clone();
        assert_eq!(apply(&mut store, 2, session(9, 0, 1), write), written(1, false));
        assert_eq!(store, before);
        let _ = apply(&mut store, 3, session(9, 0, 2), set("a", "2", Condition::Any));
        let late = apply(&mut store, 4, session(9, 0, 1), set("a", "1", Condition::Any));
        assert_eq!(late, Err(Error::SequencePassed));
    }

    #[test]
    fn evicted_session_is_rejected_and_new_session_is_accepted() {
        let mut store = Store::default();
        for client in 1..=3 {
            let _ = apply(&mut store, client, session(client, 0, 1), set("a", "v", Condition::Any));
        }
        assert_eq!(store.sessions().len(), 2);
        let retry = apply(&mut store, 4, session(1, 0, 1), set("a", "again", Condition::Any));
        assert_eq!(retry, Err(Error::SessionExpired));
        let new = apply(&mut store, 5, session(4, 3, 1), set("b", "v", Condition::Any));
        assert_eq!(new, written(5, false));
    }

    #[test]
    fn least_recently_used_sessions_are_evicted_in_a_batch() {
        let (mut store, limits) =
            (Store::default(), Limits { sessions_max: 64, ..Limits::default() });
        let mut write = |index: u64, client: u64, opened: u64| {
            let write = set("a", "v", Condition::Any);
            let command = Command { session: session(client, opened, index), write };
            store.apply(Index(index), &command, &limits).map(|_| store.sessions().len())
        };
        (1..64).for_each(|client| assert_eq!(write(client, client, 0), Ok(client as usize)));
        // Using session 1 again protects it from eviction.
        assert_eq!(write(64, 1, 0), Ok(63));
        assert_eq!(write(65, 64, 0), Ok(64));
        // The 65th session exceeds the limit, and evicts the five idlest: sessions 2 to 6.
        assert_eq!(write(66, 65, 0), Ok(60));
        assert_eq!(write(67, 7, 0), Ok(60));
        assert_eq!(write(68, 6, 5), Err(Error::SessionExpired));
        assert_eq!(write(69, 6, 6), Ok(61));
    }

    #[test]
    fn eviction_batch_is_a_sixteenth_rounded_up() {
        for (sessions_max, left) in [(15, 15), (16, 15)] {
            let (mut store, limits) =
                (Store::default(), Limits { sessions_max, ..Limits::default() });
            for client in 1..=sessions_max as u64 + 1 {
                let write = set("a", "v", Condition::Any);
                let command = Command { session: session(client, 0, 1), write };
                let _ = store.apply(Index(client), &command, &limits);
            }
            assert_eq!(store.sessions().len(), left);
        }
    }
}
