//! The reads that describe the store to an operator: histories, changes and usage.

use super::*;
use raft_kv_protocol::api::{ChangeQuery, Command, Write};

/// Puts these keys, one per revision, at a time after 0.
fn with_puts(keys: &[&str]) -> Fixture {
    let mut fixture = Fixture::default();
    for key in keys {
        let write = Write::Txn(put(key, "value").into());
        let command = Command { time: UnixTime(1), ..Command::new(None, write) };
        fixture.index = fixture.index.next();
        fixture.store.apply(fixture.index, fixture.time, &command).1.unwrap();
    }
    fixture
}

#[test]
fn history_has_every_version_and_a_delete_has_no_number() {
    let mut fixture = with_puts(&["a", "a"]);
    fixture.txn(delete(key("a"))).unwrap();
    let history = WorkBudget::unlimited(|budget| {
        fixture.store.history(b"a", None, &Limits::default(), budget)
    });
    let items = history.unwrap().items.into_iter();
    assert!(items.map(|item| (item.create_revision.0, item.version)).eq([(0, 0), (2, 2), (2, 1)]));
}

#[test]
fn pages_of_changes_are_bounded_never_empty_and_end_where_the_first_did() {
    let size = with_puts(&["a"]).store.changes_after(Revision(1)).next().unwrap().unwrap().size();
    for (list_keys_max, list_bytes_max, expected) in
        [(9, 2 * size, vec![2, 1]), (2, 9 * size, vec![2, 1]), (9, 1, vec![1, 1, 1])]
    {
        let mut fixture = with_puts(&["a", "b", "c"]);
        let limits = Limits { list_keys_max, list_bytes_max, ..Limits::default() };
        let mut next = Some(ChangeQuery::new(all(), None));
        let mut lengths = Vec::new();
        while let Some(query) = next.filter(|_| lengths.len() < 9) {
            let page =
                WorkBudget::unlimited(|budget| fixture.store.changes(&query, &limits, budget))
                    .unwrap();
            lengths.push(page.changes.len());
            next = query.after(&page);
            fixture.txn(put("later", "1")).unwrap();
        }
        assert_eq!(lengths, expected);
    }
}

#[test]
fn usage_adds_up_the_keys_and_writes_of_each_folder() {
    let store = with_puts(&["p/a/1", "p/a/2", "p/a/2", "p/b", "q"]).store;
    let read = |budget: &mut _| store.usage(&"p/".into(), UnixTime(0), &Limits::default(), budget);
    let usage = WorkBudget::unlimited(read).unwrap();
    let rows = [&usage.total].into_iter().chain(&usage.parts);
    let rows: Vec<_> = rows.map(|row| (row.prefix.clone(), row.keys, row.writes)).collect();
    assert_eq!(rows, [("p/".into(), 3, 4), ("p/a/".into(), 2, 3), ("p/b".into(), 1, 1)]);
    assert_eq!(usage.count, 2);
}
