//! The revision jump of a restored cluster.

use super::fixture::{Fixture, get, value};
use super::*;
use raft_kv_log::wal::snapshot::{Decoder, Encoder};
use raft_kv_protocol::api::Bump;
use raft_kv_protocol::request::Consistency;

/// A time in 2027.
const NOW: UnixTime = UnixTime(1_800_000_000_000_000);

/// The revision for that time.
const FIRST: Revision = Revision(33_774_400_000_000);

fn restore(store: &Store) -> Store {
    store.clone().restored_with(Bump::default(), Incarnation(1)).unwrap()
}

#[test]
fn second_restore_of_a_backup_starts_above_the_revisions_of_the_first() {
    let backup = Fixture::cold(3);
    let run = |seconds: u64| {
        let time = UnixTime(NOW.0 + seconds * 1_000_000);
        let mut fixture = Fixture { store: restore(&backup.store), time, ..backup.clone() };
        (0..5).for_each(|number| fixture.set(number, 9));
        (fixture.store.compact_revision(), fixture.store.revision())
    };
    assert!(run(0).1 < run(1).0);
}

#[test]
fn restore_skips_past_the_floor_and_a_snapshot_keeps_the_jump_pending() {
    let fixture = Fixture::cold(3);
    let store = fixture.store.clone().restored_with(Bump::ToClock(Revision(50)), Incarnation(1));
    let snapshot = Snapshot { meta: fixture.meta(), store: store.unwrap() };
    let mut decoder = Decoder::default();
    decoder.push(&Encoder::new(snapshot, usize::MAX).chunk(0).unwrap().unwrap().0).unwrap();
    let store = decoder.finish().unwrap().store;
    assert!(store.awaits_first_revision() && store.settings().cluster_version == 7);
    assert_eq!((store.revision(), store.written_revision()), (Revision(51), Revision(4)));
    assert!(!store.restored_with(Bump::By(0), Incarnation(1)).unwrap().awaits_first_revision());
}

#[test]
fn checkpoints_before_and_after_the_jump_can_be_loaded() {
    // Each bit chooses whether something happens.
    for case in 0..32 {
        let [keeps_undo, has_checkpoint, writes, collects, restarts] =
            [1, 2, 4, 8, 16].map(|bit| case & bit != 0);
        let mut fixture = Fixture::cold(3);
        fixture.set(0, 7);
        (fixture.store, fixture.time) = (restore(&fixture.store), NOW);
        fixture.store.keep_undo(keeps_undo.then_some(Duration::MAX));
        if has_checkpoint {
            fixture.flush();
            fixture.restart();
        }
        fixture.write(Write::Tick);
        assert_eq!(fixture.store.oldest().0, FIRST.next(), "{case}");
        for round in 0..3 {
            (writes || round > 0).then(|| fixture.set(1, round));
            collects.then(|| fixture.collect());
            fixture.flush();
            (restarts || round == 2).then(|| fixture.restart());
        }
        assert_eq!(get(&fixture.store, 0), Ok(Some(value(7))), "{case}");
    }
}

#[test]
fn leader_jumps_by_itself_and_serves_no_read_before() {
    let mut replica = elected(Vec::new());
    run(&mut replica, |_| false);
    replica.state.store = restore(&replica.state.store);
    assert!(!replica.has_complete_state() && !replica.status().not_ready.is_empty());
    let read = |consistency| Request::Read {
        read: Read::Range(raft_kv_protocol::api::Range::new(raft_kv_protocol::api::KeyRange::Key(
            "a".into(),
        ))),
        consistency,
    };
    submit(&mut replica, read(Consistency::Linearizable));
    assert_eq!(run(&mut replica, |_| false), None);

    replica.step(replica.state.now, Input::WallClock(NOW));
    replica.step(replica.state.now + replica.state.config.timing.heartbeat_interval, Input::Wake);
    assert!(run(&mut replica, |_| false).is_some_and(|response| response.is_ok()));
    assert_eq!(replica.state.store.revision(), FIRST);
    assert!(call(&mut replica, read(Consistency::Local)).is_ok());
}
