//! Counts the instructions of all threads of a real node, for puts and gets over gRPC.
//!
//! One client sends one request at a time, so that batching cannot depend on the speed of the
//! machine. The node's timers do depend on it: a slow run has more of them per request. Their cost
//! is therefore measured on the idle node, and subtracted.

use crate::profiler::Profiler;
use crate::record::Count;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::{PutRequest, RangeRequest};
use raft_kv_launcher::{Node, Port, WAIT_TIMEOUT, http, member_flags, wait_until};
use std::collections::BTreeMap;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};
use tonic::transport::{Channel, Endpoint};

/// The number of keys. Each phase has one request for each.
const KEYS: usize = 1_000;

/// Value size in bytes.
const VALUE_BYTES: usize = 256;

/// For how long the idle node is measured.
const IDLE_TIME: Duration = Duration::from_secs(5);

/// Runs `program` as a cluster of one node, and leaves the profiles in the directory `profiles`.
pub(crate) fn measure(program: &Path, profiles: &Path) -> Result<Vec<Count>, String> {
    let scratch = tempfile::tempdir().map_err(|error| format!("no scratch directory: {error}"))?;
    let port = Port::claim();
    let mut node = ProfiledNode::start(program, &port.address(), scratch.path(), profiles)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start a runtime: {error}"))?;
    let mut client = runtime.block_on(connect(&port.address()))?;
    runtime.block_on(put_all(&mut client, 0))?;

    let puts = node.measure("grpc-put", || runtime.block_on(put_all(&mut client, 1)))?;
    let gets = node.measure("grpc-get", || runtime.block_on(get_all(&mut client)))?;
    let idle = node.measure("idle-node", || {
        thread::sleep(IDLE_TIME);
        Ok(())
    })?;

    let per_request = |phase: Phase| phase.instructions_beyond(&idle) / KEYS as f64;
    Ok(vec![
        Count::new("gRPC put: instructions", per_request(puts)),
        Count::new("gRPC get: instructions", per_request(gets)),
    ])
}

/// A node that runs under callgrind.
struct ProfiledNode {
    process: Node,
    profiler: Profiler,
}

/// What a node has executed in some time.
struct Phase {
    /// The number of instructions of each thread, by callgrind's name for it.
    threads: BTreeMap<String, f64>,
    duration: Duration,
}

impl Phase {
    /// The instructions that an `idle` node would not have executed in the same time.
    ///
    /// A busy node's timers fire late. A thread that only serves a timer then does less than when
    /// idle, and that must not be credited to the other threads.
    fn instructions_beyond(&self, idle: &Self) -> f64 {
        let factor = self.duration.div_duration_f64(idle.duration);
        let excess = self.threads.iter().map(|(thread, instructions)| {
            let timers = idle.threads.get(thread).map_or(0.0, |count| count * factor);
            (instructions - timers).max(0.0)
        });
        excess.sum()
    }
}

impl ProfiledNode {
    /// Starts the node with its files in `scratch`, and waits until it is ready.
    fn start(
        program: &Path,
        address: &str,
        scratch: &Path,
        profiles: &Path,
    ) -> Result<Self, String> {
        let profiler = Profiler::new(profiles)?;
        let mut command = profiler.command(program);
        command.args(member_flags(1, address, &scratch.join("data")));
        // A check of the state would fall into a phase that depends on the speed of the machine.
        command.args(["--state-check-interval", "0"]);
        // Fewer heartbeats leave less to subtract, and no request times out on a busy machine.
        command.args(["--heartbeat-interval", "1000", "--election-timeout", "10000"]);
        let process = Node::spawn(&mut command);
        wait_until("the node is ready", || {
            let diagnostics = process.diagnostics.all();
            let has_crashed = diagnostics.iter().any(|line| line.contains("Process terminating"));
            assert!(!has_crashed, "the node has crashed under valgrind: {diagnostics:#?}");
            let response = http::send(address, "GET /readyz", "", &[], WAIT_TIMEOUT);
            response.is_ok_and(|response| response.status() == 200)
        });
        Ok(Self { process, profiler })
    }

    /// Counts what the node executes during `work`, and gives each thread's profile this `name`.
    fn measure(
        &mut self,
        name: &str,
        work: impl FnOnce() -> Result<(), String>,
    ) -> Result<Phase, String> {
        let pid = self.process.pid().as_raw_nonzero().get().cast_unsigned();
        self.profiler.reset(pid)?;
        let start = Instant::now();
        let log =
            |error| format!("{error}; the node printed {:#?}", self.process.diagnostics.all());
        work().map_err(log)?;
        let duration = start.elapsed();
        let threads = self.profiler.take(pid, name)?.into_iter();
        let threads = threads.map(|(name, thread)| (name, thread.instructions)).collect();
        Ok(Phase { threads, duration })
    }
}

async fn connect(address: &str) -> Result<KvClient<Channel>, String> {
    let failed = |error| format!("cannot connect to the node at {address}: {error}");
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(failed)?;
    Ok(KvClient::new(endpoint.connect().await.map_err(failed)?))
}

/// Sets every key to a value that consists of `byte`.
async fn put_all(client: &mut KvClient<Channel>, byte: u8) -> Result<(), String> {
    for key in keys() {
        let value = vec![byte; VALUE_BYTES].into();
        let request = PutRequest { key: key.into(), value, ..PutRequest::default() };
        client.put(request).await.map_err(|status| format!("a put has failed: {status}"))?;
    }
    Ok(())
}

/// Reads every key linearizably.
async fn get_all(client: &mut KvClient<Channel>) -> Result<(), String> {
    for key in keys() {
        let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
        let response = client.range(request).await;
        let response = response.map_err(|status| format!("a get has failed: {status}"))?;
        if response.get_ref().kvs.len() != 1 {
            return Err("a get has not found its key".to_owned());
        }
    }
    Ok(())
}

/// All keys. Multiplying by a prime scatters them.
fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("key-{:012}", number * 7_919 % KEYS))
}
