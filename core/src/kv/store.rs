//! The store: an ordered map of keys. Applying the same commands in the same order gives the same store
//! on every node. A clone costs nothing and is a snapshot.

use crate::bytes::Bytes;
use crate::config::Limits;
use crate::error::Error;
use crate::id::Index;
use crate::kv::command::{Command, Condition, Found, Item, Read, Write, Written};
use crate::kv::key::Key;
use crate::kv::keys::{Keys, Record};
use crate::kv::session::Sessions;
use crate::kv::table::{Sorted, TOGETHER};
use std::ops::Bound;

/// How many changes [`Store::tidy`] takes up at a time: some ten microseconds' worth.
const TIDIED: usize = 256;

/// How many deleted keys a page of a list may pass: a millisecond's worth. It ends there, and the next goes on.
const PASSED_MAX: usize = 10_000;

/// Keys, values and sessions, up to some entry of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Store {
    keys: Keys,
    sessions: Sessions,
}

impl Store {
    /// How many keys are looked up together.
    pub(crate) const TOGETHER: usize = TOGETHER;

    /// Looks up keys that are to be read next, at most [`Store::TOGETHER`] of them. Changes nothing.
    pub(crate) fn look_up<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        self.keys.look_up(keys);
    }

    /// The same before writes. It tidies up after twice as many earlier ones, so that this ends however many more come.
    pub(crate) fn prepare<'a>(&mut self, commands: impl Iterator<Item = &'a Command> + Clone) {
        self.keys.take_in(2 * TOGETHER);
        self.sessions.look_up(commands.clone().filter_map(|command| command.session.as_ref()));
        self.keys.look_up(commands.map(|command| &command.write.key()[..]));
    }

    /// Goes on with what changes have left to be done later, for a moment. Whoever reads sees no difference.
    pub(crate) fn tidy(&mut self) {
        self.keys.take_in(TIDIED);
    }

    /// Carries out a committed command at `index`, at most once for each session and sequence.
    pub fn apply(
        &mut self,
        index: Index,
        command: &Command,
        limits: &Limits,
    ) -> Result<Written, Error> {
        let Self { keys, sessions } = self;
        let mut write = || carry_out(keys, index, &command.write);
        match &command.session {
            Some(session) => sessions.once(session, index, limits.sessions_max, write),
            None => write(),
        }
    }

    /// Answers a read from the state as it is.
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
        let (mut items, mut bytes, mut passed, mut last) = (Vec::new(), 0, 0, None::<&Key>);
        for (key, record) in matching {
            let is_full = match record {
                Some(record) => {
                    bytes += key.as_bytes().len() + if keys_only { 0 } else { record.value.len() };
                    items.len() == limit || (bytes > bytes_max && !items.is_empty())
                }
                None => passed == PASSED_MAX,
            };
            if is_full {
                return Found::Page { items, next: last.map(Key::to_bytes) };
            }
            match record {
                Some(record) => items.push(item(key.to_bytes(), record, keys_only)),
                None => passed += 1,
            }
            last = Some(key);
        }
        Found::Page { items, next: None }
    }

    /// How many keys there are.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.keys.len() == 0
    }

    /// Every key with its value, in order.
    pub fn iter(&self) -> impl Iterator<Item = Item> + '_ {
        self.keys.iter().map(|(key, record)| item(key.to_bytes(), record, false))
    }

    /// The sessions that writes are remembered for.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }
}

/// Part by part, for snapshots.
impl Store {
    /// A store of these.
    pub(crate) fn new(keys: Sorted, sessions: Sessions) -> Self {
        Self { keys: keys.into(), sessions }
    }

    /// The keys after `key`, or all, in order. The processor waits for the values of some together, and not once for each.
    pub(crate) fn after<'a>(
        &'a self,
        key: Option<&'a Key>,
    ) -> impl Iterator<Item = (&'a Key, &'a Record)> {
        let start = key.map_or(Bound::Unbounded, |key| Bound::Excluded(key.as_bytes()));
        let mut keys = self.keys.range(start);
        let (mut together, mut next) = ([None; Self::TOGETHER], Self::TOGETHER);
        std::iter::from_fn(move || {
            if next == Self::TOGETHER {
                together = std::array::from_fn(|_| keys.next());
                let touched = together.map(|key| key.map(|(_, record)| record.value.touch()));
                std::hint::black_box(touched);
                next = 0;
            }
            next += 1;
            together[next - 1]
        })
    }
}

/// A command's write, as often as this is called.
fn carry_out(keys: &mut Keys, index: Index, write: &Write) -> Result<Written, Error> {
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
        Condition::Revision(revision) => before.is_some_and(|record| record.modified == *revision),
    };
    if holds {
        Ok(())
    } else {
        Err(Error::ConditionFailed { revision: before.map(|record| record.modified) })
    }
}

fn item(key: Bytes, record: &Record, key_only: bool) -> Item {
    Item {
        key,
        value: (!key_only).then(|| record.value.clone()),
        created: record.created,
        modified: record.modified,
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

    /// Whoever polls the head of a queue would wait for all that was taken from it, and others with them.
    #[test]
    fn a_page_passes_only_so_many_keys_that_were_deleted_while_a_clone_is_held() {
        let (mut store, limits) = (Store::default(), Limits::default());
        let name = |number: usize| Bytes::from(format!("{number:06}"));
        let apply = |store: &mut Store, write| {
            let index = Index(store.len() as u64 + 1);
            store.apply(index, &Command { session: None, write }, &limits).unwrap();
        };
        let keys = 2 * PASSED_MAX + 5;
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
    fn further_writes_or_tidying_free_the_values_that_were_replaced_while_a_clone_was_held() {
        let (mut store, old, new) = (Store::default(), Bytes::from("old"), Bytes::from("new"));
        let write_all = |store: &mut Store, value: &Bytes| {
            let command = |number: usize| {
                let (key, value) = (number.to_string().into(), value.clone());
                let write = Write::Set { key, value, condition: Condition::Any };
                Command { session: None, write }
            };
            for commands in (0..1_000).map(command).collect::<Vec<_>>().chunks(TOGETHER) {
                store.prepare(commands.iter());
                for command in commands {
                    store.apply(Index(1), command, &Limits::default()).unwrap();
                }
            }
        };
        write_all(&mut store, &old);
        let clone = store.clone();
        write_all(&mut store, &new);
        drop(clone);
        assert_eq!(old.sharers(), 1_001);
        write_all(&mut store, &new);
        assert_eq!(old.sharers(), 1);

        let clone = store.clone();
        write_all(&mut store, &old);
        drop(clone);
        store.tidy();
        assert!((2..=1_001 - TIDIED).contains(&new.sharers()), "some, and not all at once");
        (0..1_000 / TIDIED).for_each(|_| store.tidy());
        assert_eq!(new.sharers(), 1);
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
    fn a_condition_that_fails_changes_nothing_and_tells_the_revision() {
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
    fn setting_a_key_again_keeps_its_created_revision_and_deleting_ends_it() {
        let mut store = Store::default();
        let _ = apply(&mut store, 1, None, set("a", "1", Condition::Any));
        let _ = apply(&mut store, 2, None, set("a", "2", Condition::Any));
        let item = store.iter().next().unwrap();
        assert_eq!((item.created, item.modified), (Index(1), Index(2)));
        let delete = Write::Delete { key: "a".into(), condition: Condition::Any };
        assert_eq!(apply(&mut store, 3, None, delete.clone()), written(3, true));
        assert_eq!(apply(&mut store, 4, None, delete), written(4, false));
        let _ = apply(&mut store, 5, None, set("a", "3", Condition::Any));
        assert_eq!(store.iter().next().unwrap().created, Index(5));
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
        for (place, key) in ["a", "b1", "b2", "b3", "b4", "b5", "c"].into_iter().enumerate() {
            let _ = apply(&mut store, place as u64 + 1, None, set(key, "v", Condition::Any));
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
    fn a_retry_gets_the_first_answer_and_changes_nothing() {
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
    fn a_forgotten_session_is_refused_and_a_new_one_is_not() {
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
    fn of_too_many_sessions_the_oldest_part_is_forgotten_at_once() {
        let (mut store, limits) =
            (Store::default(), Limits { sessions_max: 64, ..Limits::default() });
        let mut write = |index: u64, client: u64, opened: u64| {
            let write = set("a", "v", Condition::Any);
            let command = Command { session: session(client, opened, index), write };
            store.apply(Index(index), &command, &limits).map(|_| store.sessions().len())
        };
        (1..64).for_each(|client| assert_eq!(write(client, client, 0), Ok(client as usize)));
        // The oldest is used again, and so is the youngest but one.
        assert_eq!(write(64, 1, 0), Ok(63));
        assert_eq!(write(65, 64, 0), Ok(64));
        // One more is one too many: the five of 65 that were idle longest go, which are those of 2 to 6.
        assert_eq!(write(66, 65, 0), Ok(60));
        assert_eq!(write(67, 7, 0), Ok(60));
        assert_eq!(write(68, 6, 5), Err(Error::SessionExpired));
        assert_eq!(write(69, 6, 6), Ok(61));
    }

    #[test]
    fn of_sixteen_sessions_one_is_forgotten_and_of_seventeen_two_are() {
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
