//! Counts how well the leader of three real nodes shares its work among many requests.
//!
//! How many requests meet in one batch depends on the machine. These counts therefore have
//! ceilings, where the others have a margin.

use crate::record::Count;
use futures_util::future::try_join_all;
use futures_util::stream::{self, StreamExt};
use raft_kv_client::Client;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::lease_client::LeaseClient;
use raft_kv_etcd_api::etcdserverpb::watch_client::WatchClient;
use raft_kv_etcd_api::etcdserverpb::watch_request::RequestUnion;
use raft_kv_etcd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, WatchCancelRequest, WatchCreateRequest,
    WatchRequest,
};
use raft_kv_launcher::{Cluster, WAIT_TIMEOUT, http};
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tonic::transport::{Channel, Endpoint};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const CLIENTS: usize = 256;
const CLIENTS_PER_CONNECTION: usize = 16;

/// Each client sends this many requests of each kind, one after another, on keys of its own.
const REQUESTS_PER_CLIENT: usize = 400;

/// A share is the median of this many runs, because one of them may meet other work of the node.
const RUNS: usize = 3;

const VALUE: &[u8] = &[b'v'; 256];

/// Each session has a lease and a connection of its own, and renews the lease twice.
const SESSIONS: u32 = 1_000;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

const WATCHES: i64 = 1_000;

/// Runs `program` as a cluster of three nodes.
pub(crate) fn measure(program: &Path) -> std::result::Result<Vec<Count>, String> {
    let mut cluster = Cluster::with_size(3, 0);
    for id in 1..=3 {
        let mut command = Command::new(program);
        command.args(cluster.command(id).get_args());
        // A busy machine must not cause an election, and a state check would add to the leader's
        // other threads.
        command.args(["--heartbeat-interval=100", "--election-timeout=3000"]);
        command.arg("--state-check-interval=0");
        cluster.start_as(id, command);
    }
    cluster.wait_until_ready();
    let id = cluster.leader();
    let pid = cluster.process(id).ok_or("the leader has exited")?.id();
    let leader = Leader { address: cluster.address(id), pid };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start a runtime: {error}"))?;
    runtime.block_on(leader.measure()).map_err(|error| format!("{error}\n{}", cluster.transcript()))
}

struct Leader<'a> {
    address: &'a str,
    pid: u32,
}

/// What the threads of a node have done since its start.
#[derive(Default)]
struct Usage {
    nanoseconds: f64,
    driver_nanoseconds: f64,
    sleeps: f64,
}

impl Leader<'_> {
    async fn measure(&self) -> Result<Vec<Count>> {
        let flushes = self.flushes_per_second_of_renewals().await?;
        let sleeps = self.sleeps_for_watches().await?;

        let connections = 0..CLIENTS / CLIENTS_PER_CONNECTION;
        let channels = try_join_all(connections.clone().map(|_| self.connect())).await?;
        let clients = connections.map(|_| Client::new(vec![self.address.to_owned()], WAIT_TIMEOUT));
        let clients = Vec::from_iter(clients);
        let grpc_put = async |channel: &Channel, key: String| {
            let put = PutRequest { key: key.into(), value: VALUE.into(), ..PutRequest::default() };
            Ok(KvClient::new(channel.clone()).put(put).await.map(drop)?)
        };
        let put = async |client: &Client, key: String| {
            Ok(client.set(key, VALUE.to_vec()).await.map(drop)?)
        };
        let get = async |client: &Client, key: String| {
            Ok(client.get(key).await?.map(drop).ok_or("a get has not found its key")?)
        };
        let share = |load, percent| Count::new(format!("{load}: driver's % of the CPU"), percent);
        Ok(vec![
            share("gRPC puts", self.driver_share(&channels, grpc_put).await?),
            share("WebSocket puts", self.driver_share(&clients, put).await?),
            share("WebSocket gets", self.driver_share(&clients, get).await?),
            Count::new("1,000 sessions that renew every 3 s: flushes per second", flushes),
            Count::new("1,000 watches, created and cancelled: sleeps of a thread", sleeps),
        ])
    }

    /// The driver's percentage of the leader's CPU time while all clients repeat a `request`.
    async fn driver_share<C>(
        &self,
        connections: &[C],
        request: impl AsyncFn(&C, String) -> Result,
    ) -> Result<f64> {
        let client = async |number: usize| -> Result {
            for round in 0..REQUESTS_PER_CLIENT {
                let key = (round * CLIENTS + number) * 7_919 % (CLIENTS * REQUESTS_PER_CLIENT);
                request(&connections[number % connections.len()], format!("key-{key:012}")).await?;
            }
            Ok(())
        };
        let mut shares = [0.0; RUNS];
        for share in &mut shares {
            let before = self.usage()?;
            try_join_all((0..CLIENTS).map(client)).await?;
            let after = self.usage()?;
            let driver = after.driver_nanoseconds - before.driver_nanoseconds;
            *share = 100.0 * driver / (after.nanoseconds - before.nanoseconds);
        }
        shares.sort_by(f64::total_cmp);
        Ok(shares[RUNS / 2])
    }

    async fn flushes_per_second_of_renewals(&self) -> Result<f64> {
        let mut sessions = Vec::new();
        for _ in 0..SESSIONS {
            let mut client = LeaseClient::new(self.connect().await?);
            let lease = client.lease_grant(LeaseGrantRequest { ttl: 600, id: 0 }).await?;
            sessions.push((client, lease.into_inner().id));
        }
        let (start, before) = (Instant::now(), self.flushes()?);
        let renew = async |(number, (mut client, id)): (u32, (LeaseClient<Channel>, i64))| {
            for turn in [number, number + SESSIONS] {
                sleep_until(start + RENEWAL_INTERVAL * turn / SESSIONS).await;
                let renewals = stream::iter([LeaseKeepAliveRequest { id }]);
                let answer = client.lease_keep_alive(renewals).await?.get_mut().message().await?;
                answer.filter(|answer| answer.ttl > 0).ok_or("a lease was not renewed")?;
            }
            Result::Ok(())
        };
        try_join_all((0..).zip(sessions).map(renew)).await?;
        Ok((self.flushes()? - before) / start.elapsed().as_secs_f64())
    }

    /// How often a thread of the leader sleeps while one stream creates and cancels all watches.
    async fn sleeps_for_watches(&self) -> Result<f64> {
        let create = |watch_id: i64| {
            let key = format!("watched-{watch_id}").into();
            RequestUnion::CreateRequest(WatchCreateRequest { key, watch_id, ..Default::default() })
        };
        let cancel = |watch_id| RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
        let requests = (1..=WATCHES).map(create).chain((1..=WATCHES).map(cancel));
        let requests = requests.map(|request| WatchRequest { request_union: Some(request) });
        let requests = stream::iter(Vec::from_iter(requests)).chain(stream::pending());
        let mut client = WatchClient::new(self.connect().await?);
        let before = self.usage()?;
        let mut responses = client.watch(requests).await?.into_inner();
        let mut cancelled = 0;
        while cancelled < WATCHES {
            cancelled += i64::from(responses.message().await?.ok_or("the stream ended")?.canceled);
        }
        Ok(self.usage()?.sleeps - before.sleeps)
    }

    async fn connect(&self) -> Result<Channel> {
        Ok(Endpoint::from_shared(format!("http://{}", self.address))?.connect().await?)
    }

    /// How often the leader has flushed its log.
    fn flushes(&self) -> Result<f64> {
        let mut response = http::send(self.address, "GET /metrics", "", &[], WAIT_TIMEOUT)?;
        field(&response.body_mut().read_to_string()?, "etcd_disk_wal_fsync_duration_seconds_count")
    }

    fn usage(&self) -> Result<Usage> {
        let mut usage = Usage::default();
        for thread in fs::read_dir(format!("/proc/{}/task", self.pid))? {
            let thread = thread?.path();
            let read = |name| fs::read_to_string(thread.join(name));
            // A thread for jobs may have exited meanwhile.
            let (Ok(status), Ok(scheduling)) = (read("status"), read("schedstat")) else {
                continue;
            };
            let nanoseconds = field(&scheduling, "")?;
            usage.nanoseconds += nanoseconds;
            if status.starts_with("Name:\tdriver\n") {
                usage.driver_nanoseconds += nanoseconds;
            }
            usage.sleeps += field(&status, "voluntary_ctxt_switches:")?;
        }
        if usage.driver_nanoseconds == 0.0 {
            return Err("the kernel reports no CPU time for a thread named `driver`".into());
        }
        Ok(usage)
    }
}

/// The number that follows `name` at the start of a line.
fn field(text: &str, name: &str) -> Result<f64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    Ok(value.ok_or_else(|| format!("the leader does not report {name}"))?.parse()?)
}
