//! Benchmarks of watches, large ranges and leases. Both systems get the same gRPC calls from the
//! same client, on their leader.

use crate::cluster::Cluster;
use crate::measure::{Protocol, fill_through, leader_address};
use crate::results::Samples;
use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raft_cli::load::CLIENTS_PER_CONNECTION;
use raft_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_etcd_api::etcdserverpb::lease_client::LeaseClient;
use raft_etcd_api::etcdserverpb::watch_client::WatchClient;
use raft_etcd_api::etcdserverpb::watch_request::RequestUnion;
use raft_etcd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, RangeRequest, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};

/// The names of the metrics that have a target.
pub(crate) const EVENTS: &str = "gRPC, 1,000 watchers: events per second";
pub(crate) const RANGE: &str = "gRPC, a range of 100,000 keys (ms)";
pub(crate) const RENEWALS: &str = "gRPC, 50,000 leases: renewals per second";

/// Number of watchers. Each has its own stream and gets an event for every write.
const WATCHERS: usize = 1_000;
const WATCHED_WRITES: u64 = 1_000;

const RANGE_KEYS: u64 = 100_000;
const RANGES_PER_REPETITION: usize = 3;

const LEASES: i64 = 50_000;
/// Long enough that no lease expires during the benchmark.
const LEASE_TTL_SECONDS: i64 = 3_600;
const GRANTS_IN_FLIGHT: usize = 256;
/// Number of keep-alive streams, each on its own connection.
const LEASE_STREAMS: usize = 10;

/// The bounds of the keys that the load generator writes.
const FIRST_KEY: Bytes = Bytes::from_static(b"bench/");
const END_KEY: Bytes = Bytes::from_static(b"bench0");

/// HTTP/2 flow-control window, large enough not to limit either system.
const WINDOW_BYTES: u32 = 16 << 20;

/// Timeout for steps that normally take seconds.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Measures the time from the first of a burst of writes until every watcher has every event.
pub(crate) async fn watchers(
    cluster: &Cluster,
    value_bytes: usize,
    repetitions: u8,
) -> Result<Samples, String> {
    let mut samples = Vec::new();
    for _ in 0..repetitions {
        let channels = connect(cluster, WATCHERS.div_ceil(CLIENTS_PER_CONNECTION)).await?;
        let mut watchers = JoinSet::new();
        for channel in channels.iter().cycle().take(WATCHERS) {
            watchers.spawn(receive_events(in_time(open_watch(channel.clone())).await?));
        }
        let (start, cpu) = (Instant::now(), cluster.cpu()?);
        fill_through(cluster, Protocol::Grpc, WATCHED_WRITES, value_bytes).await?;
        in_time(async { watchers.join_all().await.into_iter().collect::<Result<(), _>>() }).await?;
        let events = WATCHERS as f64 * WATCHED_WRITES as f64;
        samples.push((EVENTS, events / start.elapsed().as_secs_f64()));
        let cpu_us = (cluster.cpu()? - cpu).as_secs_f64() * 1e6;
        samples.push(("gRPC, 1,000 watchers: server CPU per event (µs)", cpu_us / events));
    }
    Ok(samples)
}

/// Watches the load generator's keys, and waits until the watch is in effect.
async fn open_watch(channel: Channel) -> Result<Streaming<WatchResponse>, Status> {
    let create = WatchCreateRequest { key: FIRST_KEY, range_end: END_KEY, ..Default::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = stream::iter([request]).chain(stream::pending());
    let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let mut responses = client.watch(requests).await?.into_inner();
    match responses.message().await? {
        Some(response) if response.created && !response.canceled => Ok(responses),
        other => Err(Status::unknown(format!("a watch was not created: {other:?}"))),
    }
}

async fn receive_events(mut responses: Streaming<WatchResponse>) -> Result<(), Status> {
    let mut events = 0;
    while events < WATCHED_WRITES {
        match responses.message().await? {
            Some(response) if !response.canceled => events += response.events.len() as u64,
            other => return Err(Status::unknown(format!("a watch ended early: {other:?}"))),
        }
    }
    Ok(())
}

/// Measures one linearizable read of many keys with their values, until the client has decoded it.
pub(crate) async fn range(
    cluster: &Cluster,
    value_bytes: usize,
    repetitions: u8,
) -> Result<Samples, String> {
    fill_through(cluster, Protocol::Grpc, RANGE_KEYS, value_bytes).await?;
    let channel = connect(cluster, 1).await?.remove(0);
    let mut client = KvClient::new(channel).max_decoding_message_size(usize::MAX);
    let mut samples = Vec::new();
    for _ in 0..RANGES_PER_REPETITION * usize::from(repetitions) {
        let request = RangeRequest { key: FIRST_KEY, range_end: END_KEY, ..Default::default() };
        let start = Instant::now();
        let keys = in_time(client.range(request)).await?.into_inner().kvs;
        samples.push((RANGE, start.elapsed().as_secs_f64() * 1_000.0));
        if keys.len() as u64 != RANGE_KEYS {
            return Err(format!("a range returned {} of {RANGE_KEYS} keys", keys.len()));
        }
    }
    Ok(samples)
}

/// Grants many leases, and measures how fast all of them can be renewed once.
pub(crate) async fn leases(cluster: &Cluster, repetitions: u8) -> Result<Samples, String> {
    let channels = connect(cluster, LEASE_STREAMS).await?;
    let grant = |(id, channel): (i64, &Channel)| {
        let mut client = LeaseClient::new(channel.clone());
        let request = LeaseGrantRequest { id, ttl: LEASE_TTL_SECONDS };
        async move { client.lease_grant(request).await.map(drop) }
    };
    let grants = stream::iter((1..=LEASES).zip(channels.iter().cycle()).map(grant));
    in_time(grants.buffer_unordered(GRANTS_IN_FLIGHT).try_collect::<()>()).await?;
    let mut samples = Vec::new();
    for _ in 0..repetitions {
        let (start, cpu) = (Instant::now(), cluster.cpu()?);
        let streams = (1..).zip(&channels).map(|(first, channel)| {
            renew(channel.clone(), (first..=LEASES).step_by(LEASE_STREAMS).collect())
        });
        in_time(try_join_all(streams)).await?;
        samples.push((RENEWALS, LEASES as f64 / start.elapsed().as_secs_f64()));
        let cpu_us = (cluster.cpu()? - cpu).as_secs_f64() * 1e6;
        samples.push(("gRPC, 50,000 leases: server CPU per renewal (µs)", cpu_us / LEASES as f64));
    }
    Ok(samples)
}

/// Renews the leases on one stream, without waiting for one answer before the next request.
async fn renew(channel: Channel, ids: Vec<i64>) -> Result<(), Status> {
    let count = ids.len();
    let requests = stream::iter(ids).map(|id| LeaseKeepAliveRequest { id });
    let mut responses = LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner();
    for _ in 0..count {
        match responses.message().await? {
            Some(response) if response.ttl > 0 => {}
            other => return Err(Status::unknown(format!("a lease was not renewed: {other:?}"))),
        }
    }
    Ok(())
}

/// Opens `count` connections to the leader.
async fn connect(cluster: &Cluster, count: usize) -> Result<Vec<Channel>, String> {
    let address = leader_address(cluster)?;
    let failed = |error| format!("cannot connect to {address} ({error})");
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(failed)?
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES);
    try_join_all((0..count).map(|_| endpoint.connect())).await.map_err(failed)
}

async fn in_time<T>(calls: impl Future<Output = Result<T, Status>>) -> Result<T, String> {
    let result = timeout(TIMEOUT, calls).await.map_err(|_| "timed out waiting for a gRPC call")?;
    result.map_err(|status| format!("a gRPC call failed ({status})"))
}
