//! The well-behaved client. At every node it writes, lists in pages, watches and holds a lease.
//!
//! It has a user and a prefix of its own, but the attackers' address. It retries every error at the
//! same node, so that no node can hide behind the others.
//!
//! The quota is shared, so the bystander creates its keys and leases first, and later only
//! overwrites values with ones of the same length, which a full store accepts. The quota can also
//! force out the revision of a list, which then starts again. It excuses nothing else.

use super::POLL_INTERVAL;
use super::cluster::{AttackedCluster, NODES, retry, retry_for};
use super::data::range_end;
use crate::grpc::nodes::Link;
use futures_util::{StreamExt as _, stream};
use raft_kv_etcd_api::etcdserverpb as pb;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::lease_client::LeaseClient;
use raft_kv_etcd_api::etcdserverpb::request_op::Request;
use raft_kv_etcd_api::etcdserverpb::watch_client::WatchClient;
use raft_kv_etcd_api::etcdserverpb::watch_request::RequestUnion;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tonic::Status;

pub(super) const PREFIX: &str = "good/";
const LISTED: &str = "good/listed/";
const LISTED_KEYS: usize = 60;
const PAGE_KEYS: i64 = 20;

/// The lease at the first node. The others follow.
pub(super) const LEASE: i64 = 2 << 40;
const TTL_SECS: i64 = 5;

/// An operation that takes longer, with all its retries, is starved.
const STARVED: Duration = Duration::from_secs(5);

/// What the bystander repeats at each node, and the pause in between in milliseconds.
const DUTIES: [(Duty, u64); 3] = [(Duty::Write, 30), (Duty::List, 150), (Duty::Renewal, 300)];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Duty {
    /// Includes waiting for its event.
    Write,
    List,
    Renewal,
}

pub(super) struct Bystander {
    record: Rc<RefCell<Record>>,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Record {
    service: Service,
    /// When the latest completed operation of each node and duty began.
    served: BTreeMap<(usize, Duty), Instant>,
    failure: Option<String>,
}

/// How well the bystander was served.
#[derive(Default)]
pub(super) struct Service {
    latencies: Vec<Duration>,
    retries: u64,
}

/// The bystander at one node.
struct Client {
    node: usize,
    link: Link,
    record: Rc<RefCell<Record>>,
    /// The revision of the latest event.
    seen: watch::Sender<i64>,
}

impl Bystander {
    pub(super) async fn start(cluster: &AttackedCluster) -> Result<Self, String> {
        let (record, mut tasks) = (Rc::<RefCell<Record>>::default(), JoinSet::new());
        for node in 0..NODES {
            let (link, seen) = (cluster.link("bystander", node), watch::Sender::new(0));
            let client = Rc::new(Client { node, link, record: record.clone(), seen });
            let version = client.prepare().await?;
            for (duty, pause_ms) in DUTIES {
                record.borrow_mut().served.insert((node, duty), Instant::now());
                tasks.spawn_local(client.clone().repeat(duty, Duration::from_millis(pause_ms)));
            }
            tasks.spawn_local(client.watch(version));
        }
        Ok(Self { record, _tasks: tasks })
    }

    /// Waits until every duty has been done once more, and returns the first failure so far.
    pub(super) async fn check(&self) -> Result<(), String> {
        let began = Instant::now();
        while !self.has_failed() && self.record.borrow().served.values().any(|at| *at < began) {
            sleep(POLL_INTERVAL).await;
        }
        self.record.borrow().failure.clone().map_or(Ok(()), Err)
    }

    pub(super) fn has_failed(&self) -> bool {
        self.record.borrow().failure.is_some()
    }

    /// For how long some duty has not been done.
    pub(super) fn longest_wait(&self) -> Duration {
        self.record.borrow().served.values().map(Instant::elapsed).max().unwrap_or_default()
    }

    /// Returns the service since the last call.
    pub(super) fn take_service(&self) -> Service {
        let mut service = std::mem::take(&mut self.record.borrow_mut().service);
        service.latencies.sort();
        service
    }
}

impl Client {
    fn kv(&self) -> KvClient<Link> {
        KvClient::new(self.link.clone())
    }

    /// The write. Its key also keeps the attackers from revoking the lease.
    fn put(&self) -> pb::PutRequest {
        let (key, lease) = (format!("{PREFIX}{}", self.node).into(), LEASE + self.node as i64);
        pb::PutRequest { key, value: vec![b'v'; 100].into(), lease, ..Default::default() }
    }

    fn fail(&self, what: &str) {
        let failure = format!("at node {}, the bystander {what}", self.node + 1);
        self.record.borrow_mut().failure.get_or_insert(failure);
    }

    /// Creates the lease and the keys. Returns the version of the key that is written.
    async fn prepare(&self) -> Result<i64, String> {
        let grant = pb::LeaseGrantRequest { id: self.put().lease, ttl: TTL_SECS };
        let leases = LeaseClient::new(self.link.clone());
        retry("a grant", async || leases.clone().lease_grant(grant).await).await?;
        let listed = (0..LISTED_KEYS).map(|n| pb::PutRequest {
            key: format!("{LISTED}{n}").into(),
            lease: 0,
            ..self.put()
        });
        let success = listed.map(|put| pb::RequestOp { request: Some(Request::RequestPut(put)) });
        let txn = pb::TxnRequest { success: success.collect(), ..Default::default() };
        retry("a transaction", async || self.kv().txn(txn.clone()).await).await?;
        let put = pb::PutRequest { prev_kv: true, ..self.put() };
        let written = retry("a put", async || self.kv().put(put.clone()).await).await?;
        self.seen.send_replace(written.header.unwrap_or_default().revision);
        Ok(written.prev_kv.unwrap_or_default().version + 1)
    }

    async fn repeat(self: Rc<Self>, duty: Duty, pause: Duration) {
        let what = format!("was starved: a {duty:?}").to_lowercase();
        loop {
            let began = Instant::now();
            let attempt = async || {
                let result = match duty {
                    Duty::Write => self.write().await.map(Some),
                    Duty::List => self.list().await.map(|()| None),
                    Duty::Renewal => self.renew().await.map(|()| None),
                };
                result.inspect_err(|_| self.record.borrow_mut().service.retries += 1)
            };
            let served = async {
                let Some(revision) = retry_for(STARVED, &what, attempt).await? else {
                    return Ok(());
                };
                let mut seen = self.seen.subscribe();
                let event =
                    tokio::time::timeout(STARVED, seen.wait_for(|it| *it >= revision)).await;
                event
                    .map(drop)
                    .map_err(|_| format!("got no event for its write within {STARVED:?}"))
            };
            let result = served.await;
            self.record.borrow_mut().service.latencies.push(began.elapsed());
            if let Err(failure) = result {
                return self.fail(&failure);
            }
            self.record.borrow_mut().served.insert((self.node, duty), began);
            sleep(pause).await;
        }
    }

    /// Returns the revision of the write.
    async fn write(&self) -> Result<i64, Status> {
        Ok(self.kv().put(self.put()).await?.into_inner().header.unwrap_or_default().revision)
    }

    async fn list(&self) -> Result<(), Status> {
        let (key, range_end) = (LISTED.into(), range_end(LISTED).into());
        let mut next = pb::RangeRequest { key, range_end, limit: PAGE_KEYS, ..Default::default() };
        let mut count = 0;
        loop {
            let page = self.kv().range(next.clone()).await?.into_inner();
            count += page.kvs.len();
            let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
            next.key = [&last.key[..], &[0]].concat().into();
            if next.revision == 0 {
                next.revision = page.header.unwrap_or_default().revision;
            }
        }
        if count != LISTED_KEYS {
            self.fail(&format!("listed {count} of its {LISTED_KEYS} keys"));
        }
        Ok(())
    }

    async fn renew(&self) -> Result<(), Status> {
        let request = stream::iter([pb::LeaseKeepAliveRequest { id: self.put().lease }]);
        let mut answers = LeaseClient::new(self.link.clone()).lease_keep_alive(request).await?;
        let answer = answers.get_mut().message().await?;
        if answer.ok_or_else(|| Status::unavailable("the stream ended"))?.ttl <= 0 {
            self.fail("lost its lease");
        }
        // Dropping an open stream would reset it.
        answers.get_mut().message().await.map(drop)
    }

    /// Checks that each event has the next version of the key. Resumes after a broken stream.
    async fn watch(self: Rc<Self>, mut version: i64) {
        loop {
            let (key, start_revision) = (self.put().key, *self.seen.borrow() + 1);
            let create = pb::WatchCreateRequest { key, start_revision, ..Default::default() };
            let create =
                pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let requests = stream::iter([create]).chain(stream::pending());
            let mut answers = WatchClient::new(self.link.clone()).watch(requests).await;
            while let Ok(answers) = &mut answers
                && let Ok(Some(answer)) = answers.get_mut().message().await
            {
                if answer.compact_revision > 0 {
                    return self.fail("lost events: compaction cancelled its watch");
                }
                for item in answer.events.into_iter().filter_map(|event| event.kv) {
                    version += 1;
                    if item.version == 0 {
                        return self.fail("lost its lease");
                    } else if item.version != version {
                        return self.fail(&format!("got event {}, not {version}", item.version));
                    }
                    self.seen.send_replace(item.mod_revision);
                }
                if answer.canceled {
                    break;
                }
            }
            self.record.borrow_mut().service.retries += 1;
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Service {
    pub(super) fn percentile(&self, percent: usize) -> Duration {
        let rank = (self.latencies.len() * percent).div_ceil(100);
        self.latencies.get(rank.saturating_sub(1)).copied().unwrap_or_default()
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [p99, max] = [99, 100].map(|percent| self.percentile(percent).as_millis());
        write!(f, "p99 {p99} ms, max {max} ms, {} retries", self.retries)
    }
}
