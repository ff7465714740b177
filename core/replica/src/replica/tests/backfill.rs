//! The undo history that one store gets from another.

use super::fixture::{Fixture, key, value};
use raft_kv_protocol::api::{
    ChangeQuery, Delete, KeyRange, Moment, Op, Settings, StampedChange, UNDO_VERSION, Write,
};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::files::FileKind;
use raft_kv_store::journal::Coverage;
use raft_kv_store::{Store, WorkBudget};
use std::time::Duration;

const RETENTION: Duration = Duration::from_hours(16);

/// A store whose keys were written `rounds` times, and then deleted in one revision. It has all of
/// that in its journal. The second store has the same state, but no history.
fn donor_and_receiver(rounds: usize) -> (Fixture, Fixture) {
    let mut donor = Fixture::cold(0);
    donor
        .write(Write::Configure(Settings { cluster_version: UNDO_VERSION, ..Settings::default() }));
    donor.store.keep_undo(Some(RETENTION));
    for round in 0..rounds {
        (0..10).for_each(|number| donor.set(number, 10 * round + number));
        donor.flush();
    }
    let all = Delete { keys: KeyRange::Prefix("".into()), previous: false };
    donor.write(Write::Txn(Op::Delete(all).into()));
    donor.set(0, 999);
    donor.flush();
    donor.compact();
    donor.flush();
    let mut receiver = donor.clone();
    receiver.store.keep_undo(None);
    receiver.store.keep_undo(Some(RETENTION));
    (donor, receiver)
}

/// Moves up to `count` pages of one change each, and returns how many there were.
fn transfer(donor: &Store, receiver: &mut Store, count: usize) -> usize {
    let mut moved = 0;
    while moved < count
        && let Some(request) = receiver.missing_undo(ClusterTime(0))
        && donor.coverage(request) == Coverage::Present
    {
        assert!(receiver.add_page(donor.read_page(request, 1).unwrap().unwrap(), ClusterTime(0)));
        moved += 1;
    }
    moved
}

fn changes_since(store: &Store, since: Revision) -> Vec<StampedChange> {
    let all = ChangeQuery::new(KeyRange::Prefix("".into()), Some(Moment::Revision(since)));
    let query = ChangeQuery { previous: true, ..all };
    let page = WorkBudget::unlimited(|budget| store.changes(&query, &Limits::default(), budget));
    page.unwrap().changes
}

#[test]
fn history_is_the_donors_after_every_checkpoint_and_restart_and_can_be_passed_to_a_third() {
    let (donor, mut receiver) = donor_and_receiver(3);
    let mut third = receiver.clone();
    while transfer(&donor.store, &mut receiver.store, 7) > 0 {
        receiver.flush();
        let oldest = receiver.store.oldest();
        assert_eq!(changes_since(&receiver.store, oldest.0), changes_since(&donor.store, oldest.0));
        receiver.restart();
        receiver.store.keep_undo(Some(RETENTION));
        assert_eq!(receiver.store.oldest(), oldest);
    }
    transfer(&receiver.store, &mut third.store, usize::MAX);
    third.flush();
    assert_eq!(changes_since(&third.store, Revision(1)), changes_since(&donor.store, Revision(1)));
    let versions = |store: &Store| {
        WorkBudget::unlimited(|budget| store.history(&key(3), None, &Limits::default(), budget))
    };
    assert_eq!(versions(&third.store), versions(&donor.store));
    assert_eq!(versions(&third.store).unwrap().items[1].value, Some(value(23)));
}

#[test]
fn each_value_is_stored_once() {
    let (donor, mut receiver) = donor_and_receiver(3);
    let first_new = receiver.files.0.keys().next_back().unwrap() + 1;
    // Values that do not share a block cannot compress each other away.
    let limits = raft_kv_protocol::config::ValueLimits { block_bytes: 1, ..super::fixture::LIMITS };
    receiver.store.values_mut().set_limits(limits);
    while transfer(&donor.store, &mut receiver.store, 7) > 0 {
        receiver.flush();
    }
    assert!(receiver.written_bytes(FileKind::Journal) > donor.written_bytes(FileKind::Journal));
    let files = receiver.files.0.range(first_new..).map(|(_, file)| &file[..]);
    let bytes = Vec::from_iter(files).concat();
    for number in 0..30 {
        let start = &value(number)[..5];
        assert_eq!(bytes.windows(5).filter(|window| *window == start).count(), 1, "{number}");
    }
}

#[test]
fn checkpoint_does_not_bring_back_what_a_purge_has_removed_meanwhile() {
    let (donor, mut receiver) = donor_and_receiver(1);
    transfer(&donor.store, &mut receiver.store, usize::MAX);
    let mut checkpoint = receiver.clone();
    checkpoint.flush();
    receiver.write(Write::Purge);
    receiver.store.restrict_undo(Default::default(), receiver.index, true);
    receiver.store.adopt_files(checkpoint.store.files());
    assert_eq!(receiver.store.oldest().0, receiver.store.revision());
    assert_eq!(receiver.store.missing_undo(ClusterTime(0)), None);
}

#[test]
fn missing_file_costs_only_what_precedes_it_and_is_asked_for_again() {
    let (donor, mut receiver) = donor_and_receiver(3);
    transfer(&donor.store, &mut receiver.store, 20);
    receiver.flush();
    let kept = receiver.store.oldest();
    transfer(&donor.store, &mut receiver.store, usize::MAX);
    receiver.flush();
    receiver.files.0.pop_last();
    receiver.restart();
    assert_eq!(receiver.store.oldest(), kept);
    transfer(&donor.store, &mut receiver.store, usize::MAX);
    receiver.flush();
    assert_eq!(receiver.store.oldest().0, Revision(1));
}

#[test]
fn backfill_goes_before_the_own_history_and_expires_by_its_own_age() {
    let (donor, mut receiver) = donor_and_receiver(2);
    let own = receiver.store.oldest().0;
    while transfer(&donor.store, &mut receiver.store, 5) > 0 {
        receiver.flush();
    }
    receiver.store.shrink_undo(receiver.store.undo_bytes() - 1);
    let oldest = receiver.store.oldest().0;
    assert!(Revision(1) < oldest && oldest < own && receiver.store.is_undo_cut(ClusterTime(0)));
    receiver.store.expire_undo(ClusterTime(RETENTION.as_micros() as u64 + 15));
    assert!((oldest.next()..own).contains(&receiver.store.oldest().0));
}
