//! The calls of the etcd API that the scenarios share. Both systems get the same ones.

use crate::results::{Outcome, ms};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::request_op::Request;
use raft_kv_etcd_api::etcdserverpb::watch_client::WatchClient;
use raft_kv_etcd_api::etcdserverpb::watch_request::RequestUnion;
use raft_kv_etcd_api::etcdserverpb::{
    PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// The common start of all keys from [`object_key`].
pub(crate) const OBJECTS: &str = "/registry/pods/";

/// Number of keys in a page, as in Kubernetes.
pub(crate) const PAGE_KEYS: usize = 500;

/// Number of operations in a transaction of [`write_all`]. etcd allows 128.
pub(crate) const BATCH: usize = 100;
const BATCHES_IN_FLIGHT: usize = 8;

/// Timeout for steps that normally take seconds.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// A key of 60 bytes. Keys sort by their number.
pub(crate) fn object_key(number: usize) -> Bytes {
    format!("{OBJECTS}namespace-{:06}/deployment-7d9c5b6f-{number:08}", number / 100).into()
}

/// A read of all keys below `prefix`, which ends with a slash.
pub(crate) fn below(prefix: &str) -> RangeRequest {
    let range_end = format!("{}0", prefix.trim_end_matches('/')).into();
    RangeRequest { key: prefix.to_owned().into(), range_end, ..Default::default() }
}

/// A put in a transaction.
pub(crate) fn put(key: Bytes, value: Bytes) -> RequestOp {
    let put = PutRequest { key, value, ..Default::default() };
    RequestOp { request: Some(Request::RequestPut(put)) }
}

/// The revision in a response's header.
pub(crate) fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap_or_default().revision
}

/// Reads a range of any size.
pub(crate) async fn read(channel: &Channel, range: RangeRequest) -> Result<RangeResponse, Status> {
    let mut client = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    Ok(client.range(range).await?.into_inner())
}

/// The revision of the latest committed write.
pub(crate) async fn current_revision(channel: &Channel) -> Result<i64, String> {
    let request = RangeRequest { key: OBJECTS.into(), ..Default::default() };
    Ok(revision(in_time(read(channel, request)).await?.header))
}

/// Sends `writes` in concurrent transactions of [`BATCH`]. Returns each transaction's revision.
pub(crate) async fn write_all(
    channel: &Channel,
    writes: impl Iterator<Item = RequestOp>,
) -> Result<Vec<i64>, String> {
    let send = async |success| {
        let request = TxnRequest { success, ..Default::default() };
        let response = in_time(KvClient::new(channel.clone()).txn(request)).await?;
        Ok(revision(response.into_inner().header))
    };
    stream::iter(writes).chunks(BATCH).map(send).buffered(BATCHES_IN_FLIGHT).try_collect().await
}

/// Fails unless a response has `keys` keys, and counts `count` in its whole range.
pub(crate) fn check(response: &RangeResponse, keys: usize, count: usize) -> Result<(), Status> {
    let found = (response.kvs.len(), response.count as usize);
    if found == (keys, count) {
        return Ok(());
    }
    Err(Status::data_loss(format!("got {} of {} keys, not {keys} of {count}", found.0, found.1)))
}

/// Lists all `objects` in pages at one revision. Returns the milliseconds, up to `limit`.
pub(crate) async fn list(channel: &Channel, objects: usize, limit: Duration) -> Outcome {
    let mut request = RangeRequest { limit: PAGE_KEYS as i64, ..below(OBJECTS) };
    time_steps(objects, limit, async |listed| {
        let page = read(channel, request.clone()).await?;
        check(&page, PAGE_KEYS.min(objects - listed), objects - listed)?;
        if request.revision == 0 {
            request.revision = revision(page.header);
        }
        request.key = [&page.kvs[page.kvs.len() - 1].key[..], b"\0"].concat().into();
        Ok(page.kvs.len())
    })
    .await
}

/// Repeats `step` until `total` items are done, and returns the milliseconds, up to `limit`. A step
/// gets the number of items that are done, and returns how many it has added.
pub(crate) async fn time_steps(
    total: usize,
    limit: Duration,
    mut step: impl AsyncFnMut(usize) -> Result<usize, Status>,
) -> Outcome {
    let (start, mut done) = (Instant::now(), 0);
    while done < total {
        match timeout(limit.saturating_sub(start.elapsed()), step(done)).await {
            Ok(Ok(items)) => done += items,
            Ok(Err(status)) => return Outcome::Failed(status.message().to_owned()),
            Err(_) => return Outcome::Unfinished { after: ms(limit), percent: 100 * done / total },
        }
    }
    Outcome::Measured(ms(start.elapsed()))
}

/// Opens a stream and requests `watches` on it. Dropping the stream ends them.
pub(crate) async fn watch(
    channel: &Channel,
    watches: Vec<WatchCreateRequest>,
) -> Result<Streaming<WatchResponse>, Status> {
    let create = |watch| WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) };
    let mut client = WatchClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    Ok(client.watch(stream::iter(watches).map(create)).await?.into_inner())
}

/// The next response of a watch stream. Fails if the stream or one of its watches has ended.
pub(crate) async fn next(stream: &mut Streaming<WatchResponse>) -> Result<WatchResponse, Status> {
    match stream.message().await? {
        Some(response) if !response.canceled => Ok(response),
        Some(response) if response.compact_revision > 0 => {
            Err(Status::data_loss("a watch fell behind a compaction"))
        }
        Some(response) => Err(Status::aborted(format!("canceled: {}", response.cancel_reason))),
        None => Err(Status::aborted("a watch stream ended early")),
    }
}

/// Waits for calls without which the benchmark cannot continue.
pub(crate) async fn in_time<T>(
    calls: impl Future<Output = Result<T, Status>>,
) -> Result<T, String> {
    let result = timeout(TIMEOUT, calls).await.map_err(|_| "timed out waiting for a gRPC call")?;
    result.map_err(|status| format!("a gRPC call failed ({status})"))
}
