//! Shows how the time of an operation grows with the store and its history. Except for the list,
//! each answer has the same size in every store. All calls go to the idle leader.

use crate::calls::{self, BATCH, OBJECTS, PAGE_KEYS, below, object_key, time_steps, write_all};
use crate::cluster::MeasuredCluster;
use crate::results::{Outcome, Samples};
use bytes::Bytes;
use raft_kv_etcd_api::etcdserverpb::request_op::Request;
use raft_kv_etcd_api::etcdserverpb::{
    DeleteRangeRequest, RangeRequest, RequestOp, WatchCreateRequest,
};
use std::time::{Duration, Instant};
use tonic::transport::Channel;

const VALUE: Bytes = Bytes::from_static(&[b'v'; 64]);

/// Number of updates, and also of creations and of deletions, after the old page's revision.
const CHANGES: usize = 2_000;

/// The busy keys get one version for every so many keys in the store.
const KEYS_PER_VERSION: usize = 500;
const BUSY: &str = "/registry/leases/";

const WATCHES: usize = 1_000;

/// How long a read is repeated.
const REPEAT_FOR: Duration = Duration::from_millis(500);

/// Fills the store with `keys` keys, and measures each operation for at most `limit`.
pub(crate) async fn run(
    cluster: &MeasuredCluster,
    keys: usize,
    limit: Duration,
) -> Result<Samples, String> {
    let channel = &cluster.channel(cluster.leader().await?);
    let put = |key: Bytes| calls::put(key, VALUE);
    let busy = || (0..BATCH).map(|number| put(format!("{BUSY}node-{number:05}").into()));
    let first = write_all(channel, busy()).await?[0];
    write_all(channel, (0..keys / KEYS_PER_VERSION).flat_map(|_| busy())).await?;
    write_all(channel, (0..keys).map(object_key).map(put)).await?;
    let filled = calls::current_revision(channel).await?;
    // The changes are spread over the range, and leave the number of keys as it was.
    let changes = (1..keys).step_by((keys / CHANGES).max(2)).flat_map(|number| {
        let delete = DeleteRangeRequest { key: object_key(number), ..Default::default() };
        let create = put([&delete.key[..], b"-new"].concat().into());
        let delete = RequestOp { request: Some(Request::RequestDeleteRange(delete)) };
        [put(object_key(number - 1)), create, delete]
    });
    write_all(channel, changes).await?;
    // The only event of each watch is at the end of the history, and shows that it has caught up.
    let watched = || (0..WATCHES).map(|number| below(&format!("/registry/config/{number:05}/")));
    write_all(channel, watched().map(|range| put(range.key))).await?;

    let page = RangeRequest { limit: PAGE_KEYS as i64, ..below(OBJECTS) };
    let old_page = RangeRequest { revision: filled, ..page.clone() };
    let count_only = RangeRequest { count_only: true, ..below(OBJECTS) };
    let old_versions = RangeRequest { revision: first, ..below(BUSY) };
    let mut samples = Samples::new();
    for (name, request, returned, count) in [
        ("a page of 500 with its count (ms)", page, PAGE_KEYS.min(keys), keys),
        ("that page, 6,000 changes back (ms)", old_page, PAGE_KEYS.min(keys), keys),
        ("a count-only range (ms)", count_only, 0, keys),
        ("100 keys, one version back per 500 stored keys (ms)", old_versions, BATCH, BATCH),
    ] {
        cluster.settle().await?;
        let read = async |_| {
            calls::check(&calls::read(channel, request.clone()).await?, returned, count).map(|()| 1)
        };
        let (start, mut outcomes) = (Instant::now(), Vec::new());
        while start.elapsed() < REPEAT_FOR {
            outcomes.push(time_steps(1, limit, read).await);
        }
        samples.extend(Outcome::summary(&outcomes).map(|outcome| (name, outcome)));
    }
    samples.push(("a whole list in pages of 500 (ms)", calls::list(channel, keys, limit).await));
    for (name, is_prefix) in [
        ("1,000 key watches resume before all changes (ms)", false),
        ("1,000 prefix watches resume before all changes (ms)", true),
    ] {
        let watches = watched().map(|range| WatchCreateRequest {
            key: range.key,
            range_end: if is_prefix { range.range_end } else { Bytes::new() },
            start_revision: first,
            ..Default::default()
        });
        cluster.settle().await?;
        samples.push((name, resume(channel, watches.collect(), limit).await));
    }
    Ok(samples)
}

/// The milliseconds from creating `watches` on one stream until each has had its event.
async fn resume(channel: &Channel, watches: Vec<WatchCreateRequest>, limit: Duration) -> Outcome {
    let mut stream = None;
    time_steps(watches.len(), limit, async |_| {
        let stream = match &mut stream {
            Some(stream) => stream,
            None => stream.insert(calls::watch(channel, watches.clone()).await?),
        };
        Ok(calls::next(stream).await?.events.len())
    })
    .await
}
