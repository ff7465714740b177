//! Benchmarks of many watchers and many leases. Both systems get the same gRPC calls from the same
//! client, on their leader.

use crate::calls::{self, in_time};
use crate::cluster::MeasuredCluster;
use crate::measure::{Protocol, fill_through};
use crate::results::Samples;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raft_kv_cli::load::CLIENTS_PER_CONNECTION;
use raft_kv_etcd_api::etcdserverpb::lease_client::LeaseClient;
use raft_kv_etcd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, RangeRequest, WatchCreateRequest, WatchResponse,
};
use std::time::Instant;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// The names of the metrics that have a target.
pub(crate) const EVENTS: &str = "1,000 watchers: events per second";
pub(crate) const RENEWALS: &str = "50,000 leases: renewals per second";

/// Number of watchers. Each has its own stream and gets an event for every write.
const WATCHERS: usize = 1_000;
const WATCHED_WRITES: u64 = 1_000;

const LEASES: i64 = 50_000;
/// Long enough that no lease expires during the benchmark.
const LEASE_TTL_SECONDS: i64 = 3_600;
const GRANTS_IN_FLIGHT: usize = 256;
/// Number of keep-alive streams, each on its own connection.
const LEASE_STREAMS: usize = 10;

/// Measures the time from the first of a burst of writes until every watcher has every event.
pub(crate) async fn watchers(
    cluster: &MeasuredCluster,
    value_bytes: usize,
    repetitions: u8,
) -> Result<Samples, String> {
    let mut samples = Vec::new();
    for _ in 0..repetitions {
        let channels = connect(cluster, WATCHERS.div_ceil(CLIENTS_PER_CONNECTION)).await?;
        let mut watchers = JoinSet::new();
        for channel in channels.iter().cycle().take(WATCHERS) {
            watchers.spawn(receive_events(in_time(open_watch(channel)).await?));
        }
        let (start, cpu) = (Instant::now(), cluster.cpu()?);
        fill_through(cluster, Protocol::Grpc, WATCHED_WRITES, value_bytes).await?;
        in_time(async { watchers.join_all().await.into_iter().collect::<Result<(), _>>() }).await?;
        let events = WATCHERS as f64 * WATCHED_WRITES as f64;
        samples.push((EVENTS, (events / start.elapsed().as_secs_f64()).into()));
        let cpu_us = (cluster.cpu()? - cpu).as_secs_f64() * 1e6;
        samples.push(("1,000 watchers: server CPU per event (µs)", (cpu_us / events).into()));
    }
    Ok(samples)
}

/// Watches the load generator's keys, and waits until the watch is in effect.
async fn open_watch(channel: &Channel) -> Result<Streaming<WatchResponse>, Status> {
    let RangeRequest { key, range_end, .. } = calls::below("bench/");
    let create = WatchCreateRequest { key, range_end, ..Default::default() };
    let mut responses = calls::watch(channel, vec![create]).await?;
    calls::next(&mut responses).await?;
    Ok(responses)
}

async fn receive_events(mut responses: Streaming<WatchResponse>) -> Result<(), Status> {
    let mut events = 0;
    while events < WATCHED_WRITES {
        events += calls::next(&mut responses).await?.events.len() as u64;
    }
    Ok(())
}

/// Grants many leases, and measures how fast all of them can be renewed once.
pub(crate) async fn leases(cluster: &MeasuredCluster, repetitions: u8) -> Result<Samples, String> {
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
        samples.push((RENEWALS, (LEASES as f64 / start.elapsed().as_secs_f64()).into()));
        let cpu_us = (cluster.cpu()? - cpu).as_secs_f64() * 1e6;
        samples
            .push(("50,000 leases: server CPU per renewal (µs)", (cpu_us / LEASES as f64).into()));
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

/// Returns `count` connections to the leader.
async fn connect(cluster: &MeasuredCluster, count: usize) -> Result<Vec<Channel>, String> {
    let leader = cluster.leader().await?;
    Ok((0..count).map(|_| cluster.channel(leader)).collect())
}
