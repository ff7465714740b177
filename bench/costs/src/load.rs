//! Counts how well the leader of three real nodes shares its work among many requests.
//!
//! How many requests meet in one batch depends on the machine. These counts therefore have
//! ceilings, where the others have a margin.
//!
//! The driver's share is counted in instructions. Under callgrind the leader is the bottleneck, as
//! it is whenever that share matters. The share of the CPU time is only printed, because on a few
//! shared cores it depends on the processor, the clients and the scheduler.

use crate::profiler::Profiler;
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

/// Each client sends this many requests of each kind, one after another, on keys of its own. It
/// sends fewer to a leader under callgrind.
const TIMED_REQUESTS: usize = 400;
const COUNTED_REQUESTS: usize = 50;

/// Only the driver calls this function.
const DRIVER_FUNCTION: &str = "Replica>::effects_within";

const VALUE: &[u8] = &[b'v'; 256];

/// Each session has a lease and a connection of its own, and renews the lease twice.
const SESSIONS: u32 = 1_000;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

const WATCHES: i64 = 1_000;

/// Runs `program` as a cluster of three nodes, and leaves the leader's profiles in `profiles`.
pub(crate) fn measure(program: &Path, profiles: &Path) -> std::result::Result<Vec<Count>, String> {
    let others = on_leader(program, Command::new(program), async |leader| {
        let flushes = leader.flushes_per_second_of_renewals().await?;
        let sleeps = leader.sleeps_for_watches().await?;
        leader.print_times().await?;
        Ok(vec![
            Count::new("1,000 sessions that renew every 3 s: flushes per second", flushes),
            Count::new("1,000 watches, created and cancelled: sleeps of a thread", sleeps),
        ])
    })?;
    let mut profiler = Profiler::new(profiles)?;
    let command = profiler.command(program);
    let shares = on_leader(program, command, async |leader| leader.shares(&mut profiler).await)?;
    Ok([shares, others].concat())
}

/// Starts a cluster whose leader is run by `command`, and does `work` on that.
fn on_leader(
    program: &Path,
    command: Command,
    work: impl AsyncFnOnce(Leader<'_>) -> Result<Vec<Count>>,
) -> std::result::Result<Vec<Count>, String> {
    let mut cluster = Cluster::with_size(3, 0);
    for (id, mut command) in (1..).zip([command, Command::new(program), Command::new(program)]) {
        command.args(cluster.command(id).get_args());
        // A busy machine must not cause an election, and a state check would add to the leader's
        // other threads.
        command.args(["--heartbeat-interval=100", "--election-timeout=5000"]);
        command.arg("--state-check-interval=0");
        cluster.start_as(id, command);
    }
    cluster.wait_until_ready();
    cluster.make_leader(1);
    let pid = cluster.process(1).ok_or("the leader has exited")?.id();
    let leader = Leader { address: cluster.address(1), pid };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start a runtime: {error}"))?;
    runtime.block_on(work(leader)).map_err(|error| format!("{error}\n{}", cluster.transcript()))
}

#[derive(Clone, Copy)]
enum Load {
    GrpcPuts,
    Puts,
    Gets,
}

const LOADS: [(Load, &str); 3] =
    [(Load::GrpcPuts, "gRPC puts"), (Load::Puts, "WebSocket puts"), (Load::Gets, "WebSocket gets")];

/// The connections that the clients share, of both kinds.
struct Connections(Vec<(Channel, Client)>);

impl Connections {
    /// Has each client send `count` requests.
    async fn run(&self, load: Load, count: usize) -> Result {
        let client = async |number: usize| -> Result {
            let (channel, client) = &self.0[number % self.0.len()];
            for round in 0..count {
                let key =
                    format!("key-{:012}", (round * CLIENTS + number) * 7_919 % (CLIENTS * count));
                match load {
                    Load::GrpcPuts => {
                        let (key, value) = (key.into(), VALUE.into());
                        let put = PutRequest { key, value, ..PutRequest::default() };
                        KvClient::new(channel.clone()).put(put).await?;
                    }
                    Load::Puts => _ = client.set(key, VALUE.to_vec()).await?,
                    Load::Gets => {
                        _ = client.get(key).await?.ok_or("a get has not found its key")?;
                    }
                }
            }
            Ok(())
        };
        try_join_all((0..CLIENTS).map(client)).await.map(drop)
    }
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
    /// The driver's percentage of the leader's instructions under each load.
    async fn shares(&self, profiler: &mut Profiler) -> Result<Vec<Count>> {
        let (connections, mut counts) = (self.prepare(COUNTED_REQUESTS).await?, Vec::new());
        for (load, name) in LOADS {
            profiler.reset(self.pid)?;
            connections.run(load, COUNTED_REQUESTS).await?;
            let (mut driver, mut total) = (0.0, 0.0);
            let threads = profiler.take(self.pid, &name.to_lowercase().replace(' ', "-"))?;
            for thread in threads.into_values() {
                total += thread.instructions;
                if fs::read_to_string(thread.profile)?.contains(DRIVER_FUNCTION) {
                    driver += thread.instructions;
                }
            }
            if driver == 0.0 {
                return Err(format!("no thread has called {DRIVER_FUNCTION}").into());
            }
            let name = format!("{name}: driver's % of the instructions");
            counts.push(Count::new(name, 100.0 * driver / total));
        }
        Ok(counts)
    }

    /// Prints the driver's CPU time under each load.
    async fn print_times(&self) -> Result {
        let connections = self.prepare(TIMED_REQUESTS).await?;
        for (load, name) in LOADS {
            let before = self.usage()?;
            connections.run(load, TIMED_REQUESTS).await?;
            let after = self.usage()?;
            let driver = after.driver_nanoseconds - before.driver_nanoseconds;
            let percent = 100.0 * driver / (after.nanoseconds - before.nanoseconds);
            let micros = driver / 1e3 / (CLIENTS * TIMED_REQUESTS) as f64;
            println!(
                "{name}: the driver takes {micros:.1} µs each, {percent:.0} % of the CPU time"
            );
        }
        Ok(())
    }

    /// Connects the clients, and creates the keys for `count` requests of each.
    async fn prepare(&self, count: usize) -> Result<Connections> {
        let mut connections = Connections(Vec::new());
        for _ in 0..CLIENTS / CLIENTS_PER_CONNECTION {
            let client = Client::new(vec![self.address.to_owned()], WAIT_TIMEOUT);
            connections.0.push((self.connect().await?, client));
        }
        connections.run(Load::Puts, count).await?;
        Ok(connections)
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
