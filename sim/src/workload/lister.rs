//! A client that reads ranges in small [`Pages`], each at any node, while others write and compact.

use crate::checker::Report;
use crate::client::{Api, Context, Requester};
use crate::random::Random;
use crate::workload::requests::Generator;
use raft_kv_protocol::api::{Item, Range, RangeResult, Read, SortBy};
use raft_kv_protocol::client::{Call, Pages};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::request::{Reply, Request};
use raft_kv_protocol::time::Instant;
use raft_kv_store::Store;
use std::time::Duration;

/// One range, and the items of its pages so far.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    range: Range,
    pages: Pages,
    items: Vec<Item>,
    reads: usize,
    /// Whether each page counts the rest of the range, as those of etcd's clients do.
    counts_each_page: bool,
}

impl Listing {
    /// Chooses a range of `store`, and a size for its pages.
    pub(crate) fn new(random: &mut Random, store: &Store) -> Self {
        let range = Range {
            limit: random.pick(&[None, None, Some(2), Some(5)]),
            sort_by: SortBy::Key,
            descending: false,
            bytes_max: None,
            ..Generator::new(random, store, None).range()
        };
        let scale = 1 + store.len() / 16;
        let (list_keys_max, list_bytes_max) =
            (scale * random.pick(&[1, 2, 3]), scale * random.pick(&[30, 1_000]));
        let limits = Limits { list_keys_max, list_bytes_max, ..Limits::default() };
        let pages = Pages::new(range.clone(), &limits).expect("the range is in key order");
        let is_filtered = [range.mod_revision, range.create_revision] != <[_; 2]>::default();
        let counts_each_page = !range.skip_count && !is_filtered && list_keys_max != 3 * scale;
        Self { range, pages, items: Vec::new(), reads: 0, counts_each_page }
    }

    pub(crate) fn request(&self) -> Request {
        let range = self.pages.next_read().expect("the listing has not ended");
        Read::Range(Range { skip_count: range.skip_count && !self.counts_each_page, ..range })
            .into()
    }

    /// Handles the result of that request. Returns the report once the listing has ended.
    pub(crate) fn on_page(&mut self, page: RangeResult) -> Option<Report> {
        let count = self.items.len() as u64 + page.count;
        let mut page = self.pages.on_page(page);
        if self.counts_each_page {
            page.count = count;
        }
        self.items.append(&mut page.items);
        self.reads += 1;
        // Pages that repeat a key might never end.
        let is_sorted = self.items.is_sorted_by(|one, next| one.key < next.key);
        (self.pages.next_read().is_none() || !is_sorted).then(|| {
            let result = RangeResult { items: std::mem::take(&mut self.items), ..page };
            Report::Listed { range: self.range.clone(), result, pages: self.reads }
        })
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Lister {
    requester: Requester,
    listing: Option<Listing>,
    read_at: Instant,
}

impl Lister {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { requester: Requester::new(Api::Native, timeout), listing: None, read_at: Instant(0) }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if cx.is_stopped {
            return self.requester.cancel(cx);
        }
        let think_max = cx.options.timing.election_timeout_min;
        if self.requester.is_idle() && cx.is_due(self.read_at) {
            let Some(replica) = cx.random_replica() else {
                return self.read_at = cx.pause(think_max);
            };
            let listing =
                self.listing.get_or_insert_with(|| Listing::new(cx.random, replica.store()));
            self.requester.start(cx, Call::new(listing.request(), Instant::MAX));
        }
        let Some(response) = self.requester.poll(cx) else { return };
        self.read_at = cx.pause(think_max);
        if let (Some(mut listing), Ok(Reply::Range(page))) = (self.listing.take(), response) {
            match listing.on_page(page) {
                Some(report) => cx.report(report),
                None => self.listing = Some(listing),
            }
        }
    }
}
