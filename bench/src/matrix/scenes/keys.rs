//! Reads and writes of keys.

use crate::calls::{self, BATCH, PAGE_KEYS, below};
use crate::cluster::Layout;
use crate::matrix::call::{Action, Call, Step, Tally};
use crate::matrix::data::*;
use crate::matrix::feature::Interface::{Gateway, Grpc};
use crate::matrix::feature::{Context, Feature, Scene, feature};
use crate::matrix::rpc::Rpc;
use raft_kv_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use raft_kv_etcd_api::etcdserverpb::*;

/// Small requests from one client and from many.
pub(super) fn request() -> Scene {
    fn requests(at: &Context) -> usize {
        50 + 6 * at.size
    }
    let puts = |at: &Context| each(requests(at), |i| put(key(i), value(i, VALUE_BYTES)));
    let gets = |at: &Context| each(requests(at), get);
    let features = [
        feature("put", puts),
        feature("put-at-follower", puts).at_follower(),
        feature("get", gets),
        feature("get-at-follower", gets).at_follower(),
        feature("local-get", |at| {
            each(requests(at), |i| read(RangeRequest { serializable: true, ..one(i) }, 1))
        })
        .at_follower(),
        feature("conditional-put", |at| {
            let update = |i| vec![calls::put(key(i), value(i, VALUE_BYTES))];
            each(requests(at), |i| txn(vec![exists(one(i))], update(i)))
        }),
        feature("connect-and-get", |_| each(30, get)).reconnecting(),
        feature("delete", |at| each(requests(at), |i| delete(one(i), false, 1)))
            .prepare(|at| fill(requests(at), VALUE_BYTES))
            .verify(|_| vec![read(RangeRequest { count_only: true, ..one(0) }, 0)]),
    ];
    Scene {
        name: "request",
        layout: Layout::Plain,
        sizes: [1, 32],
        unit: "clients",
        setup: |at| fill(requests(at), VALUE_BYTES),
        features: features.map(|it| it.width(|clients| clients)).into(),
    }
}

/// Reads of a store in which half of the keys have changed since it was filled, and 100 other keys
/// have one version for every 500 keys.
pub(super) fn range() -> Scene {
    /// The revision at which all keys existed.
    fn filled(at: &Context) -> i64 {
        1 + (at.size / BATCH) as i64
    }
    /// Repeats a read at the small size, so that it takes long enough to be measured.
    fn scan(at: &Context, range: RangeRequest, keys: usize) -> Vec<Step> {
        vec![read(range, keys); (10_000 / at.size).max(1)]
    }
    fn sorted(target: SortTarget, order: SortOrder, limit: i64) -> RangeRequest {
        RangeRequest { sort_target: target.into(), sort_order: order.into(), limit, ..all() }
    }
    const BUSY: &str = "busy/";
    let setup = |at: &Context| {
        let busy = |i| calls::put(format!("{BUSY}{MARK}{}", i % BATCH).into(), value(i, 64));
        let update = |i| calls::put(key(2 * scattered(i, at.size / 2)), value(i, VALUE_BYTES));
        let changes = (0..at.size / 5).map(busy).chain((0..at.size / 2).map(update));
        [fill(at.size, VALUE_BYTES), batches(changes)].concat()
    };
    let features = vec![
        feature("all", |at| scan(at, all(), at.size)),
        feature("keys-only", |at| scan(at, RangeRequest { keys_only: true, ..all() }, at.size)),
        feature("stream", |at| vec![Call::Rpc(Rpc::RangeStream(all())).expecting(at.size)]),
        feature("count", |at| vec![count(at.size); 10]),
        feature("first-page", |_| {
            vec![read(RangeRequest { limit: PAGE_KEYS as i64, ..all() }, PAGE_KEYS); 5]
        }),
        feature("pages", |at| pages(at, 0)),
        feature("ten-keys", |at| folders(at, 300)).width(|_| 16),
        feature("old-get", |at| {
            let get = |i| RangeRequest { revision: filled(at), ..one(scattered(i, at.size)) };
            each(300, |i| read(get(i), 1))
        })
        .width(|_| 16),
        feature("old-pages", |at| pages(at, filled(at))),
        feature("old-count", |at| {
            vec![read(RangeRequest { revision: filled(at), count_only: true, ..all() }, at.size); 5]
        }),
        feature("old-versions", |at| {
            vec![read(RangeRequest { revision: filled(at) + 1, ..below(BUSY) }, BATCH); 20]
        }),
        feature("changed-since", |at| {
            scan(at, RangeRequest { min_mod_revision: at.revision, ..all() }, BATCH)
        }),
        feature("created-before", |at| {
            scan(at, RangeRequest { max_create_revision: 2, ..all() }, BATCH)
        }),
        feature("last-key", |at| scan(at, sorted(SortTarget::Key, SortOrder::Descend, 1), 1)),
        feature("newest-ten", |at| scan(at, sorted(SortTarget::Mod, SortOrder::Descend, 10), 10)),
        feature("ten-by-value", |at| {
            scan(at, sorted(SortTarget::Value, SortOrder::Ascend, 10), 10)
        }),
        // In our own protocol, the result would not fit into a frame.
        feature("all-by-value", |at| {
            scan(at, sorted(SortTarget::Value, SortOrder::Ascend, 0), at.size)
        })
        .via(&[Grpc, Gateway]),
        feature("hashkv", |_| vec![Rpc::HashKV(HashKvRequest::default()).into(); 2]),
        feature("hash", |_| vec![Rpc::Hash(HashRequest {}).into(); 2]),
        feature("folders", |at| {
            let line = format!("raft-cli list {ITEMS} --folders");
            vec![ours(Tally::Matches("folder-"), line, at.size / 10)]
        }),
        feature("usage", |at| {
            vec![ours(Tally::NumberAfter("(total)"), format!("raft-cli usage {ITEMS}"), at.size)]
        }),
    ];
    let sizes = [3_000, 30_000];
    Scene { name: "range", layout: Layout::Single, sizes, unit: "keys", setup, features }
}

/// The first reads after a restart, of values of 4 KiB whose files are in the page cache. They use
/// only gRPC, because each interface would need restarts of its own.
pub(super) fn cold() -> Scene {
    let features = [
        feature("all", |at| vec![read(all(), at.size)]),
        feature("get", |at| each(2_000, |i| get(scattered(i, at.size)))).width(|_| 16),
        feature("ten-keys", |at| folders(at, 250)).width(|_| 16),
        feature("watch-replay", |at| vec![replay(at.size)]),
    ];
    let after_restart = |feature: Feature| {
        feature.via(&[Grpc]).prepare(|_| {
            vec![Call::Nodes(Action::Kill).expecting(0), Call::Nodes(Action::Serve).expecting(1)]
        })
    };
    Scene {
        name: "cold",
        layout: Layout::Single,
        sizes: [2_500, 25_000],
        unit: "keys",
        setup: |at| fill(at.size, 4_096),
        features: features.map(after_restart).into(),
    }
}

/// Transactions of 100 operations, and writes that affect all keys.
pub(super) fn bulk() -> Scene {
    let refill = |at: &Context| fill(at.size, VALUE_BYTES);
    fn other() -> Vec<RequestOp> {
        vec![calls::put("other".into(), "1".into())]
    }
    fn compact(revision: i64) -> Step {
        Rpc::Compact(CompactionRequest { revision, physical: true }).into()
    }
    let features = vec![
        feature("txn-gets", |at| {
            let get = |i| request_op::Request::RequestRange(one(scattered(i, at.size)));
            batches((0..at.size / 2).map(|i| RequestOp { request: Some(get(i)) }))
        })
        .width(|_| 4),
        feature("txn-compares", |at| {
            let compare = |i| exists(one(scattered(i, at.size)));
            let compares = |batch| (batch * BATCH..(batch + 1) * BATCH).map(compare).collect();
            each(at.size / BATCH / 2, |batch| txn(compares(batch), other()))
        })
        .width(|_| 4),
        feature("txn-range-compare", |_| vec![txn(vec![exists(all())], other()); 2]),
        feature("txn-puts", refill).width(|_| 4),
        // The first compaction discards what other features have left.
        feature("compact", |at| vec![compact(at.revision)]).prepare(|at| {
            let start = vec![txn(Vec::new(), other()), compact(at.revision + 1)];
            [start, fill(at.size, VALUE_BYTES)].concat()
        }),
        feature("delete-prefix", |at| vec![delete(all(), false, at.size)]).prepare(refill),
        // In our own protocol, the result would not fit into a frame.
        feature("delete-with-previous", |at| vec![delete(all(), true, at.size)])
            .prepare(refill)
            .via(&[Grpc, Gateway]),
    ];
    let sizes = [1_000, 10_000];
    Scene { name: "bulk", layout: Layout::Single, sizes, unit: "keys", setup: refill, features }
}

/// Large values.
pub(super) fn large() -> Scene {
    const VALUES: usize = 6;
    let puts = |at: &Context| each(VALUES, |i| put(key(i), value(i, at.size << 10)));
    let features = vec![
        feature("get", |_| each(VALUES, get)),
        feature("watch-replay", |_| vec![replay(VALUES)]),
        feature("put", puts),
    ];
    let sizes = [100, 1_000];
    Scene { name: "large", layout: Layout::Plain, sizes, unit: "KiB", setup: puts, features }
}

/// Every fourth page of a list at `revision`.
fn pages(at: &Context, revision: i64) -> Vec<Step> {
    let page = |key| RangeRequest { key, limit: PAGE_KEYS as i64, revision, ..all() };
    (0..at.size).step_by(4 * PAGE_KEYS).map(|first| read(page(key(first)), PAGE_KEYS)).collect()
}

/// Reads of ten keys each, from all over the store.
fn folders(at: &Context, reads: usize) -> Vec<Step> {
    each(reads, |i| read(below(&folder(scattered(i, at.size))), 10))
}
