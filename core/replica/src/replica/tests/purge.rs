//! A purge of keys erases their old values in memory and in all files, and nothing else.

use super::fixture::{Fixture, LIMITS, key, value};
use raft_kv_protocol::api::{ChangeQuery, Condition, KeyRange, Moment, Range, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::{Limits, ValueLimits};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_store::WorkBudget;
use std::collections::BTreeSet;
use std::time::Duration;

/// Key 0 has had four secrets, of which two are compacted. Key 1 has changed in between.
fn with_secrets() -> Fixture {
    let mut fixture = Fixture::cold(0);
    fixture.store.keep_undo(Some(Duration::from_hours(1)));
    // A block with so little in it is not compressed, so a search finds what it has.
    fixture.store.values_mut().set_limits(ValueLimits { block_bytes: 1, ..LIMITS });
    for round in 0..2 {
        fixture.write(Write::set(key(0), "small secret".into(), Condition::Any));
        fixture.set(0, 777);
        fixture.set(1, round);
        if round == 0 {
            fixture.write(Write::Compact { revision: fixture.store.revision() });
        }
        fixture.flush();
        fixture.collect();
    }
    fixture.set(0, 5);
    fixture
}

fn secrets_in_files(fixture: &Fixture) -> usize {
    let used = BTreeSet::from_iter(fixture.store.files().numbers());
    let has = |secret: &&&[u8]| {
        let mut files = used.iter().map(|number| &fixture.files.0[number]);
        files.any(|file| file.windows(secret.len()).any(|bytes| bytes == **secret))
    };
    [&b"small secret"[..], b"<777>"].iter().filter(has).count()
}

fn past_values(fixture: &Fixture) -> Vec<Option<Bytes>> {
    let since = Some(Moment::Revision(Revision(1)));
    let query = ChangeQuery::new(KeyRange::Prefix(Bytes::new()), since);
    let read = |budget: &mut _| fixture.store.changes(&query, &Limits::default(), budget);
    let changes = WorkBudget::unlimited(read).unwrap().changes;
    assert!(changes.iter().all(|change| !change.item.is_delete()));
    changes.into_iter().map(|change| change.item.value).collect()
}

#[test]
fn old_values_go_at_once_from_reads_and_with_a_checkpoint_from_the_files() {
    let mut fixture = with_secrets();
    assert_eq!(secrets_in_files(&fixture), 2);
    fixture.write(Write::PurgeKeys(KeyRange::Key(key(0))));
    let expected = [None, None, Some(value(0)), None, None, Some(value(1)), Some(value(5))];
    assert_eq!(past_values(&fixture), expected);

    fixture.flush();
    assert_eq!((secrets_in_files(&fixture), fixture.store.files().purged()), (0, fixture.index));
    fixture.restart();
    assert_eq!(past_values(&fixture), expected);
}

#[test]
fn value_goes_although_the_undo_history_has_forgotten_its_key() {
    let mut fixture = with_secrets();
    fixture.flush();
    fixture.compact();
    fixture.store.give_up_undo(fixture.store.revision());
    fixture.write(Write::PurgeKeys(KeyRange::Key(key(0))));
    fixture.flush();
    assert_eq!(secrets_in_files(&fixture), 0);
}

#[test]
fn only_a_range_that_needs_an_erased_value_fails() {
    let mut fixture = with_secrets();
    fixture.write(Write::PurgeKeys(KeyRange::Key(key(0))));
    let read = |number| {
        let range = Range { revision: Some(Revision(6)), ..Range::new(KeyRange::Key(key(number))) };
        let result = WorkBudget::unlimited(|budget| fixture.store.read_range(&range, budget));
        result.map(|mut result| result.items.remove(0).value)
    };
    assert_eq!(read(0), Err(Error::Compacted { compact_revision: Revision(8) }));
    assert_eq!(read(1), Ok(Some(value(0))));
}
