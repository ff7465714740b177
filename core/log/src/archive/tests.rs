use super::*;
use raft_kv_protocol::api::{AuthChange, Batch, Batched, Caller, Condition, Put, Secret, Session};
use raft_kv_protocol::id::{ClientId, Incarnation, LeaseId, Sequence};

const KEY: &[u8] = b"the key that signs tokens";

/// Entries with one second between them, on both clocks.
fn log(writes: impl IntoIterator<Item = Write>) -> Vec<Entry> {
    let entry = |(second, write): (u64, Write)| {
        let session = Session { client: ClientId(second), opened: Index(0), sequence: Sequence(1) };
        let time = UnixTime(second * 1_000_000);
        let command = Command { session: Some(session), write, caller: Caller::Node, time };
        let payload = Payload::Command(command.encode());
        Entry { term: Term(1), time: ClusterTime(time.0), payload }
    };
    (1..).zip(writes).map(entry).collect()
}

fn replay(state: Snapshot, entries: &[Entry], until: Option<Moment>) -> Replay {
    let mut replay = Replay::new(state, until);
    entries.iter().for_each(|entry| replay.apply(entry).unwrap());
    replay
}

fn set(key: &str, lease: Option<u64>) -> Write {
    let put = Put { lease: lease.map(LeaseId), ..Put::new(key.into(), "value".into()) };
    Write::Txn(Condition::Any.put(put))
}

fn add_user(name: &str) -> Write {
    Write::Auth(AuthChange::AddUser { user: name.into(), password_hash: None })
}

#[test]
fn every_revision_of_a_tick_that_ends_several_leases_can_be_reached() {
    let grants = (1..=3).map(|id| Write::Grant { id: Some(LeaseId(id)), ttl: 10 - id });
    let puts = [set("a", Some(1)), set("b", Some(2)), set("c", Some(3))];
    let entries = log(grants.chain(puts).chain(std::iter::repeat_n(Write::Tick, 5)));
    let before = replay(Snapshot::default(), &entries[..9], None).finish();
    assert_eq!(before.store.revision(), Revision(4));
    for (revision, keys) in [(4, 3), (5, 2), (6, 1), (7, 0)] {
        let until = Some(Moment::Revision(Revision(revision)));
        let store = replay(Snapshot::default(), &entries, until).finish().store;
        assert_eq!((store.revision().0, store.len(), store.lease_count()), (revision, keys, keys));
    }
}

#[test]
fn every_revision_within_a_batch_can_be_reached() {
    let writes = [set("a", None), set("fails", Some(9)), set("b", None), set("c", None)];
    let commands = writes.map(|write| Batched { command: Command::new(None, write), digest: 0 });
    let payload = Payload::Command(Batch::encode(&commands, &mut Vec::new()));
    let entries = [Entry { term: Term(1), time: ClusterTime(1), payload }];
    for (revision, keys) in [(1, 0), (2, 1), (3, 2), (4, 3)] {
        let until = Some(Moment::Revision(Revision(revision)));
        let store = replay(Snapshot::default(), &entries, until).finish().store;
        assert_eq!((store.revision().0, store.len()), (revision, keys));
    }
}

#[test]
fn a_time_gives_the_state_of_its_revision_unless_users_change_in_between() {
    let failing = Write::set("a".into(), "other".into(), Condition::Absent);
    let entries =
        log([set("a", None), failing, Write::Tick, set("b", None), add_user("x"), set("c", None)]);
    for (second, revision, is_auth_change) in
        [(1, 2, false), (3, 2, false), (4, 3, true), (5, 3, false)]
    {
        let until = |moment| replay(Snapshot::default(), &entries, Some(moment));
        let by_time = until(Moment::Time(UnixTime(second * 1_000_000)));
        let by_revision = until(Moment::Revision(Revision(revision)));
        assert_eq!(by_time.state().store.revision().0, revision);
        assert_eq!(by_time.stop().unwrap().is_auth_change, is_auth_change);
        assert_eq!(by_time.state() == by_revision.state(), !is_auth_change);
    }
}

#[test]
fn the_key_for_tokens_is_withheld_and_the_replay_has_the_same_hash() {
    let token_key = || Secret::new(KEY);
    let entries = log([
        add_user("root"),
        Write::Auth(AuthChange::GrantRole { user: "root".into(), role: "root".into() }),
        Write::Auth(AuthChange::Enable { token_key: Secret::default() }),
        Write::Auth(AuthChange::SupplyTokenKey { token_key: token_key() }),
        Write::Auth(AuthChange::SupplyTokenKey { token_key: token_key() }),
        Write::Auth(AuthChange::Disable),
        Write::Auth(AuthChange::Enable { token_key: token_key() }),
    ]);
    let has_key = |bytes: Vec<u8>| bytes.windows(KEY.len()).any(|it| it == KEY);
    let encode = |entries: &[Entry]| {
        encode_segment(&Segment { entries: entries.to_vec(), end: Point::default() })
    };
    let archived: Vec<Entry> = entries.iter().cloned().map(without_token_key).collect();
    assert!(has_key(encode(&entries)) && !has_key(encode(&archived)));
    let real = replay(Snapshot::default(), &entries, None).finish();
    for backed_up in 0..=entries.len() {
        let mut backup = replay(Snapshot::default(), &entries[..backed_up], None).finish();
        backup.store.withhold_token_key();
        assert!(!has_key(crate::wal::snapshot::encode(&backup.meta, &backup.store)));
        let replayed = replay(backup, &archived[backed_up..], None).finish();
        assert_eq!(replayed.store.state_hash(0), real.store.state_hash(0));
    }
}

#[test]
fn a_clock_that_was_ahead_holds_the_times_until_a_restore() {
    let mut store = Store::default();
    let stamp = |store: &mut Store, time| {
        let command = Command { time: UnixTime(time), ..Command::new(None, set("a", None)) };
        store.apply(Index(1), ClusterTime(0), &command).1.unwrap();
        store.time_of(store.revision()).0
    };
    assert_eq!([5, 900, 7].map(|time| stamp(&mut store, time)), [5, 900, 900]);
    assert_eq!(store.wall_time_lead().as_micros(), 893);
    assert_eq!(stamp(&mut store.clone().restored(0, Incarnation(1)).unwrap(), 8), 900);
    assert_eq!(stamp(&mut store.restored(1, Incarnation(1)).unwrap(), 8), 8);
}

#[test]
fn a_segment_with_too_many_entries_is_refused() {
    let entry = Entry { term: Term(0), time: ClusterTime(0), payload: Payload::Noop };
    for (count, is_valid) in [(SEGMENT_ENTRIES_MAX, true), (SEGMENT_ENTRIES_MAX + 1, false)] {
        let segment =
            Segment { entries: vec![entry.clone(); count as usize], ..Segment::default() };
        assert_eq!(decode_segment(&encode_segment(&segment)).is_some(), is_valid);
    }
}
