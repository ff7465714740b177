//! gRPC connections to all nodes, of which each call uses a random one.

use crate::random::Random;
use raft_client::ConnectOptions;
use raft_etcd_api::etcdserverpb::RangeRequest;
use raft_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_etcd_api::mvccpb::KeyValue;
use raft_net::tls::Connector;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

/// Shorter than a lease, so that its holder can try another node in time.
const CALL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// One client's access to the cluster.
pub(super) struct Nodes {
    channels: Vec<Channel>,
    pub(super) random: Random,
}

impl Nodes {
    pub(super) fn new(addresses: &[String], options: &ConnectOptions, random: Random) -> Self {
        let channels = addresses.iter().map(|address| channel(address, options.tls.as_ref()));
        Self { channels: channels.collect(), random }
    }

    /// Returns the same connections for another client.
    pub(super) fn fork(&mut self) -> Self {
        Self { channels: self.channels.clone(), random: self.random.fork() }
    }

    /// Returns the connection to a random node, which may be down or not a member.
    pub(super) fn any(&mut self) -> Channel {
        self.channels[self.random.below(self.channels.len() as u64) as usize].clone()
    }

    pub(super) fn kv(&mut self) -> KvClient<Channel> {
        KvClient::new(self.any())
    }

    /// Waits for a random time of up to `max_ms` milliseconds.
    pub(super) async fn pause(&mut self, max_ms: u64) {
        sleep(Duration::from_millis(self.random.below(max_ms + 1))).await;
    }

    /// Reads the keys under `prefix` linearizably at `revision`, or at the latest if that is 0.
    pub(super) async fn list(
        &mut self,
        prefix: &str,
        revision: i64,
    ) -> Result<Vec<KeyValue>, Status> {
        let (key, range_end) = (prefix.to_owned().into(), prefix_end(prefix).into());
        let request = RangeRequest { key, range_end, revision, ..Default::default() };
        Ok(call(self.kv().range(request)).await?.kvs)
    }
}

/// Returns a connection that is opened on first use, and again after it breaks.
pub(crate) fn channel(address: &str, tls: Option<&Connector>) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    let endpoint = endpoint.expect("a node's address is valid");
    match tls {
        Some(tls) => endpoint.connect_with_connector_lazy(tls.clone()),
        None => endpoint.connect_lazy(),
    }
}

/// The end of the range of the keys under `prefix`. All our keys are ASCII.
pub(super) fn prefix_end(prefix: &str) -> Vec<u8> {
    [prefix.as_bytes(), &[0xff]].concat()
}

/// Waits for the answer to a call. After an error, a write may or may not take effect.
pub(super) async fn call<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let answer = timeout(CALL_TIMEOUT, call).await;
    Ok(answer.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner())
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
