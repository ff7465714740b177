//! The main benchmark, which resembles Kubernetes: writers at all nodes update objects with
//! conditional transactions, each node serves a watch of all objects, and one client lists them.
//!
//! The client lists once. Repeated lists would give more work to the system that lists faster.

use crate::calls::{self, BATCH, OBJECTS, below, in_time, object_key};
use crate::cluster::{MIB, MeasuredCluster, NODES};
use crate::results::{Outcome, Samples, ms};
use raft_kv_bench_data::Values;
use raft_kv_etcd_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::request_op::Request;
use raft_kv_etcd_api::etcdserverpb::response_op::Response;
use raft_kv_etcd_api::etcdserverpb::{
    Compare, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use raft_kv_etcd_api::mvccpb::Event;
use raft_kv_net::clock::cpu_time;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

/// The names of the metrics that have a target or are in the chart.
pub(crate) const UPDATES: &str = "updates per second";
pub(crate) const P99: &str = "update latency, p99 (ms)";
pub(crate) const MAX: &str = "update latency, maximum (ms)";
pub(crate) const WATCH_DELAY: &str = "watch delay, p99 (ms)";
pub(crate) const IDLE_LIST: &str = "list when idle (ms)";
pub(crate) const BUSY_LIST: &str = "list under load (ms)";
pub(crate) const CPU: &str = "server CPU per update (µs)";
pub(crate) const MEMORY_PER_DATA: &str = "peak memory / data and history";

pub(crate) const WRITERS: usize = 100;

/// A prime, by which a writer steps through its objects so that it does not follow the key order.
pub(crate) const STRIDE: usize = 1_000_003;

/// Delay after a failed call.
const BACK_OFF: Duration = Duration::from_millis(10);

/// Time limit for the idle list, and for the watches to catch up after the last update.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);

/// An object in the store, as its writer knows it.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub(crate) number: usize,
    /// The revision of its last change.
    pub(crate) revision: i64,
    values: Values,
    /// Number of updates so far.
    updates: usize,
}

/// What a writer or a watcher has seen.
#[derive(Debug, Default)]
struct Tally {
    /// The latency of each update, or the time from sending it to its event.
    times: Vec<Duration>,
    /// Number of calls that had to be repeated.
    retries: usize,
}

/// Stores `objects` objects, lists them, and then runs the mix for `duration`.
pub(crate) async fn run(
    cluster: &MeasuredCluster,
    values: Values,
    objects: usize,
    duration: Duration,
) -> Result<Samples, String> {
    let leader = cluster.leader().await?;
    let channels: Vec<Channel> = (0..NODES).map(|node| cluster.channel(node)).collect();
    let (stored, loaded) = store(cluster, &channels, values, objects).await?;
    // Most nodes are followers, so most lists go to one.
    let lister = cluster.channel(cluster.others(leader)[0]);
    let idle_list = calls::list(&lister, objects, LIMIT).await;

    let (epoch, mut watchers) = (Instant::now(), JoinSet::new());
    let (last_sender, last) = watch::channel(i64::MAX);
    for node in 0..NODES {
        watchers.spawn(watcher(cluster.channel(node), epoch, loaded, last.clone()));
    }
    cluster.settle().await?;
    let (start, cpu, own_cpu) = (Instant::now(), cluster.cpu()?, cpu_time());
    let mut writers = JoinSet::new();
    for (own, channel) in stored.chunks(objects.div_ceil(WRITERS)).zip(channels.iter().cycle()) {
        writers.spawn(writer(channel.clone(), own.to_vec(), epoch, start + duration));
    }
    let busy_list = calls::list(&lister, objects, duration).await;
    let written = timeout(duration + LIMIT, writers.join_all()).await;
    let seconds = start.elapsed().as_secs_f64();
    let written = Tally::merge(written.map_err(|_| "timed out waiting for an update")?);
    let channel = &channels[cluster.leader().await?];
    let last = calls::current_revision(channel).await?;
    last_sender.send_replace(last);
    let watched = match timeout(LIMIT, watchers.join_all()).await {
        Ok(results) => results.into_iter().collect::<Result<_, _>>().map(Tally::merge),
        Err(_) => Err(format!("a watch lacks events {LIMIT:?} after the last update")),
    };
    let (cpu, own_cpu) = (cluster.cpu()? - cpu, cpu_time() - own_cpu);

    let of_watches = |value: fn(&Tally) -> Outcome| {
        watched.as_ref().map_or_else(|reason| Outcome::Failed(reason.clone()), value)
    };
    let updates = written.times.len() as f64;
    // Each revision after `loaded` has moved one version into the history.
    let history = last - in_time(oldest_revision(channel, loaded, last)).await?;
    let data = (objects as f64 + history as f64) * object_bytes(values) / MIB;
    let (peak, disk) = (cluster.memory_mib("VmHWM")?, cluster.disk_mib()?);
    Ok(vec![
        (UPDATES, (updates / seconds).into()),
        ("update latency, p50 (ms)", written.percentile(50)),
        (P99, written.percentile(99)),
        (MAX, written.percentile(100)),
        ("retried updates", (written.retries as f64).into()),
        ("watch delay, p50 (ms)", of_watches(|tally| tally.percentile(50))),
        (WATCH_DELAY, of_watches(|tally| tally.percentile(99))),
        ("resumed watches", of_watches(|tally| (tally.retries as f64).into())),
        (IDLE_LIST, idle_list),
        (BUSY_LIST, busy_list),
        (CPU, (cpu.as_secs_f64() * 1e6 / updates).into()),
        ("load generator's CPU per update (µs)", (own_cpu.as_secs_f64() * 1e6 / updates).into()),
        ("data and history (MiB)", data.into()),
        ("peak memory per node (MiB)", peak.into()),
        (MEMORY_PER_DATA, (peak / data).into()),
        ("final memory without mapped files (MiB)", cluster.memory_mib("RssAnon")?.into()),
        ("disk per node (MiB)", disk.into()),
        ("disk / data and history", (disk / data).into()),
    ])
}

/// Stores `objects` objects, and waits until each node's channel is connected and shows them all.
/// Returns them and the latest revision.
pub(crate) async fn store(
    cluster: &MeasuredCluster,
    channels: &[Channel],
    values: Values,
    objects: usize,
) -> Result<(Vec<Object>, i64), String> {
    let puts = (0..objects).map(|number| put(number, values.get(number, 0), Duration::ZERO));
    let batches = calls::write_all(&channels[cluster.leader().await?], puts).await?;
    let mut loaded = 0;
    for channel in channels {
        loaded = calls::current_revision(channel).await?;
    }
    cluster.settle().await?;
    let object = |number| Object { number, revision: batches[number / BATCH], values, updates: 0 };
    Ok(((0..objects).map(object).collect(), loaded))
}

/// The mean length of an object's key and value.
pub(crate) fn object_bytes(values: Values) -> f64 {
    object_key(0).len() as f64 + values.mean_bytes()
}

fn put(number: usize, value: Vec<u8>, sent: Duration) -> RequestOp {
    calls::put(object_key(number), stamp(value, sent).into())
}

/// Overwrites the start of a value with the time of sending, from which the watchers derive their
/// delay, and with its length, by which they know that it is complete.
fn stamp(mut value: Vec<u8>, sent: Duration) -> Vec<u8> {
    let length = value.len() as u32;
    value[..8].copy_from_slice(&(sent.as_micros() as u64).to_le_bytes());
    value[8..12].copy_from_slice(&length.to_le_bytes());
    value
}

/// The time in a value's [`stamp`], or `None` if the value is incomplete.
fn read_stamp(value: &[u8]) -> Option<Duration> {
    let (micros, rest) = value.split_first_chunk()?;
    let is_complete = u32::from_le_bytes(*rest.first_chunk()?) as usize == value.len();
    is_complete.then(|| Duration::from_micros(u64::from_le_bytes(*micros)))
}

/// Updates its own objects until `end`. Latencies include retries.
async fn writer(channel: Channel, mut own: Vec<Object>, epoch: Instant, end: Instant) -> Tally {
    let (mut client, mut tally) = (KvClient::new(channel), Tally::default());
    while Instant::now() < end {
        let (position, sent) = (tally.times.len() * STRIDE % own.len(), epoch.elapsed());
        while !own[position].update(&mut client, sent).await.unwrap_or(false) {
            tally.retries += 1;
            sleep(BACK_OFF).await;
        }
        tally.times.push(epoch.elapsed() - sent);
    }
    tally
}

impl Object {
    /// Sends "if the object is at its known revision then put its next value, else get", and learns
    /// the new revision from either branch. Returns whether it took the put.
    async fn update(
        &mut self,
        client: &mut KvClient<Channel>,
        sent: Duration,
    ) -> Result<bool, Status> {
        let get = RangeRequest { key: object_key(self.number), ..Default::default() };
        let request = TxnRequest {
            compare: vec![Compare {
                key: get.key.clone(),
                target: CompareTarget::Mod.into(),
                target_union: Some(TargetUnion::ModRevision(self.revision)),
                ..Default::default()
            }],
            success: vec![put(self.number, self.values.get(self.number, self.updates + 1), sent)],
            failure: vec![RequestOp { request: Some(Request::RequestRange(get)) }],
        };
        let mut response = client.txn(request).await?.into_inner();
        self.revision = match response.responses.pop().and_then(|result| result.response) {
            Some(Response::ResponseRange(got)) => got.kvs.first().map_or(0, |kv| kv.mod_revision),
            _ => calls::revision(response.header),
        };
        self.updates += usize::from(response.succeeded);
        Ok(response.succeeded)
    }

    /// Makes an update that must succeed at the first attempt.
    pub(crate) async fn update_once(
        &mut self,
        client: &mut KvClient<Channel>,
        sent: Duration,
    ) -> Result<(), String> {
        if in_time(self.update(client, sent)).await? {
            return Ok(());
        }
        Err(format!("object {} is not at the revision of its last update", self.number))
    }
}

/// Measures the delay of each event that it [follows](follow).
async fn watcher(
    channel: Channel,
    epoch: Instant,
    seen: i64,
    last: watch::Receiver<i64>,
) -> Result<Tally, String> {
    let mut times = Vec::new();
    let on_event = |sent| times.push(epoch.elapsed().saturating_sub(sent));
    let retries = follow(channel, seen, last, on_event).await?;
    Ok(Tally { times, retries })
}

/// Watches the revisions after `seen` up to `last`, and tells `on_event` when each was sent.
/// Resumes if the node ends the stream, and returns how often. Fails if an event is missing.
pub(crate) async fn follow(
    channel: Channel,
    mut seen: i64,
    mut last: watch::Receiver<i64>,
    mut on_event: impl FnMut(Duration),
) -> Result<usize, String> {
    let mut retries = 0;
    loop {
        let RangeRequest { key, range_end, .. } = below(OBJECTS);
        let (start_revision, prev_kv) = (seen + 1, true);
        let create =
            WatchCreateRequest { key, range_end, start_revision, prev_kv, ..Default::default() };
        let follow = async {
            let mut stream = calls::watch(&channel, vec![create]).await?;
            loop {
                let response = tokio::select! {
                    response = calls::next(&mut stream) => response?,
                    _ = last.wait_for(|last| seen >= *last) => return Ok::<(), Status>(()),
                };
                for event in &response.events {
                    seen += 1;
                    on_event(sent_at(event, seen)?);
                }
            }
        };
        match follow.await {
            Ok(()) => return Ok(retries),
            Err(status) if status.code() == Code::DataLoss => return Err(status.message().into()),
            Err(_) => retries += 1,
        }
        sleep(BACK_OFF).await;
    }
}

/// When the update of `revision` was sent. Fails unless `event` is that update with both values.
fn sent_at(event: &Event, revision: i64) -> Result<Duration, Status> {
    let has_previous = event.prev_kv.as_ref().is_some_and(|kv| read_stamp(&kv.value).is_some());
    let kv = event.kv.as_ref().filter(|kv| kv.mod_revision == revision && has_previous);
    kv.and_then(|kv| read_stamp(&kv.value)).ok_or_else(|| {
        Status::data_loss(format!("a watch missed revision {revision} or its previous value"))
    })
}

/// Bisects for the oldest revision from `low` to `high` that has not been compacted.
async fn oldest_revision(channel: &Channel, mut low: i64, mut high: i64) -> Result<i64, Status> {
    while low < high {
        let revision = low.midpoint(high);
        let request = RangeRequest { key: object_key(0), revision, ..Default::default() };
        match calls::read(channel, request).await {
            Ok(_) => high = revision,
            Err(status) if status.code() == Code::OutOfRange => low = revision + 1,
            Err(status) => return Err(status),
        }
    }
    Ok(low)
}

impl Tally {
    /// Joins tallies, and sorts their times.
    fn merge(tallies: Vec<Self>) -> Self {
        let retries = tallies.iter().map(|tally| tally.retries).sum();
        let mut times: Vec<_> = tallies.into_iter().flat_map(|tally| tally.times).collect();
        times.sort_unstable();
        Self { times, retries }
    }

    /// A percentile of a merged tally, in milliseconds.
    fn percentile(&self, percent: usize) -> Outcome {
        let time = self.times.get(self.times.len().saturating_sub(1) * percent / 100);
        time.map_or_else(|| Outcome::Failed("no updates".to_owned()), |time| ms(*time).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_etcd_api::mvccpb::KeyValue;

    #[test]
    fn watcher_notices_gaps_duplicates_and_missing_previous_values() {
        let value = stamp(vec![0; 100], Duration::ZERO).into();
        let kv = Some(KeyValue { mod_revision: 7, value, ..Default::default() });
        let event = Event { kv: kv.clone(), prev_kv: kv, ..Default::default() };
        assert_eq!([6, 7, 8].map(|next| sent_at(&event, next).is_ok()), [false, true, false]);
        let mut truncated = event.clone();
        truncated.prev_kv.as_mut().unwrap().value.truncate(99);
        assert!(sent_at(&truncated, 7).is_err());
        assert!(sent_at(&Event { prev_kv: None, ..event }, 7).is_err());
    }
}
