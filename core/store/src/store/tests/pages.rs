//! A client's paging, against a real store.

use crate::store::{Store, WorkBudget};
use raft_kv_protocol::api::{Command, Condition, KeyRange, Range, RangeResult, Write};
use raft_kv_protocol::client::Pages;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{Index, Revision};

fn put(store: &mut Store, key: u64) {
    let write = Write::set(key.to_string().into(), "value".into(), Condition::Any);
    store.apply(Index(1), Default::default(), &Command::new(None, write)).1.unwrap();
}

#[test]
fn pages_add_up_to_the_range_as_of_the_first() {
    let read = |store: &Store, range: &Range| {
        WorkBudget::unlimited(|it| store.read_range(range, it)).unwrap()
    };
    for limit in (1..12).map(Some).chain([None]) {
        for revision in [None, Some(Revision(7))] {
            let mut store = Store::default();
            (0..9).for_each(|key| put(&mut store, key));
            let range = Range { limit, revision, ..Range::new(KeyRange::From("0".into())) };
            let expected = read(&store, &range);
            let (mut pages, mut results) = (
                Pages::new(range, &Limits { list_keys_max: 3, ..Limits::default() }).unwrap(),
                Vec::new(),
            );
            while let Some(range) = pages.next_read() {
                assert_eq!(range.skip_count, !results.is_empty(), "only the first page counts");
                results.push(pages.on_page(read(&store, &range)));
                put(&mut store, 7 + results.len() as u64);
            }
            assert_eq!(results.len(), expected.items.len().div_ceil(3));
            let items = results.iter().flat_map(|page| page.items.clone()).collect();
            assert_eq!(RangeResult { items, ..results.pop().unwrap() }, expected);
        }
    }
}
