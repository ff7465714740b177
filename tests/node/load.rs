//! Concurrent clients that keep a cluster busy and record a history for the linearizability check.

use crate::harness::{WAIT_TIMEOUT, wait_until};
use futures_util::future::join_all;
use raft_kv_client::{Client, ClientError};
use raft_kv_protocol::api::{Condition, Read, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::{Consistency, Reply, Request};
use raft_kv_sim::linearizability::{Call, Operation, Outcome, check};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Number of concurrent clients.
const CLIENTS: u64 = 8;
/// Timeout for half of the clients. Their requests survive a leader change.
const LONG_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for the other half. They give up early, leaving writes whose outcome is unknown.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

/// Number of keys that all clients read and write. Kept small to cause contention.
const SHARED_KEYS: u64 = 4;

/// Runs a future on this thread.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("cannot start a runtime").block_on(future)
}

/// An unconditional write.
pub(crate) async fn set(client: &Client, key: &str, value: &str) -> Result<Reply, ClientError> {
    client.request(set_request(key, value, Condition::Any)).await
}

pub(crate) fn set_request(key: &str, value: &str, condition: Condition) -> Request {
    let (key, value) = (Bytes::from(key.to_owned()), Bytes::from(value.to_owned()));
    let write = Write::set(key, value, condition);
    Request::Write { session: None, write, count_replicas: false }
}

pub(crate) fn get_request(key: &str) -> Request {
    let read = Read::get(key.to_owned().into());
    Request::Read { read, consistency: Consistency::Linearizable }
}

/// Writes 150 MiB, which triggers several snapshots, and is more than compaction retains.
pub(crate) fn write_enough_for_snapshot(addresses: &[String]) {
    block_on(async {
        let clients = (0..16).map(async |first| {
            let client = Client::new(addresses.to_vec(), WAIT_TIMEOUT);
            let value = "x".repeat(128 << 10);
            for number in (first..1_200).step_by(16) {
                set(&client, &format!("key-{number}"), &value).await.unwrap();
            }
        });
        join_all(clients).await;
    });
}

/// Clients running on a background thread.
pub(crate) struct Load {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
    addresses: Vec<String>,
}

struct Shared {
    start: Instant,
    stopped: AtomicBool,
    acknowledged: AtomicU64,
    /// The requests that have failed in spite of the long timeout.
    failures: AtomicU64,
    history: Mutex<Vec<Operation>>,
    /// Acknowledged writes to keys that are written only once.
    unique_writes: Mutex<BTreeMap<Bytes, Bytes>>,
}

impl Load {
    pub(crate) fn start(addresses: &[String]) -> Self {
        let shared = Arc::new(Shared {
            start: Instant::now(),
            stopped: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            history: Mutex::default(),
            unique_writes: Mutex::default(),
        });
        let thread = std::thread::spawn({
            let (shared, addresses) = (shared.clone(), addresses.to_vec());
            move || {
                block_on(async {
                    let clients = (1..=CLIENTS).map(|id| LoadClient::new(id, &addresses, &shared));
                    join_all(clients.map(LoadClient::run)).await;
                });
            }
        });
        Self { shared, thread, addresses: addresses.to_vec() }
    }

    /// The number of completed requests, over all clients.
    fn acknowledged(&self) -> u64 {
        assert!(!self.thread.is_finished(), "a client has panicked");
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// The number of requests that have failed although their client has the long timeout.
    pub(crate) fn failures(&self) -> u64 {
        self.shared.failures.load(Ordering::Relaxed)
    }

    /// Waits until `count` more requests have completed.
    pub(crate) fn wait_for_requests(&self, count: u64) {
        let target = self.acknowledged() + count;
        wait_until("the clients make progress", || self.acknowledged() >= target);
    }

    /// Stops the load and reads every key. Asserts that no acknowledged write is missing and that
    /// the history is linearizable.
    pub(crate) fn stop_and_check(self) {
        self.shared.stopped.store(true, Ordering::Relaxed);
        self.thread.join().expect("a client panicked");
        let shared = &self.shared;
        let unique_writes = std::mem::take(&mut *shared.unique_writes.lock().unwrap());
        assert!(!unique_writes.is_empty(), "the load wrote nothing");
        block_on(async {
            let mut reader = LoadClient::new(CLIENTS + 1, &self.addresses, shared);
            for number in 0..SHARED_KEYS {
                reader.perform(shared_key(number), Call::Get).await.expect("final read failed");
            }
            for (key, value) in unique_writes {
                let read = Read::get(key.clone());
                let consistency = Consistency::Linearizable;
                let reply = reader.client.request(Request::Read { read, consistency }).await;
                let Ok(Some(Outcome::Value { value: found, .. })) = reply.as_ref().map(Outcome::of)
                else {
                    panic!("the acknowledged write of {key:?} is lost: {reply:?}");
                };
                assert_eq!(found, value, "{key:?}");
            }
        });
        let history = std::mem::take(&mut *shared.history.lock().unwrap());
        let unknown = history.iter().filter(|operation| operation.returned.is_none()).count();
        println!("{} operations, {unknown} with unknown outcome", history.len());
        if let Err(violation) = check(&history) {
            panic!("{violation}");
        }
    }
}

/// One client, with its own random number generator.
struct LoadClient<'a> {
    id: u64,
    client: Client,
    is_long: bool,
    shared: &'a Shared,
    rng_state: u64,
    writes: u64,
    /// The last value that this client saw for each shared key.
    seen: BTreeMap<Bytes, Bytes>,
}

impl<'a> LoadClient<'a> {
    fn new(id: u64, addresses: &[String], shared: &'a Shared) -> Self {
        let is_long = id.is_multiple_of(2) || id > CLIENTS;
        let timeout = if is_long { LONG_TIMEOUT } else { SHORT_TIMEOUT };
        let mut addresses = addresses.to_vec();
        let nodes = addresses.len();
        addresses.rotate_left(id as usize % nodes);
        let client = Client::new(addresses, timeout);
        Self { id, client, is_long, shared, rng_state: id, writes: 0, seen: BTreeMap::new() }
    }

    async fn run(mut self) {
        while !self.shared.stopped.load(Ordering::Relaxed) {
            match self.draw(10) {
                0..=3 => {
                    let key = self.draw_key();
                    self.perform(key, Call::Get).await;
                }
                4..=5 => self.set(|_| Condition::Any).await,
                6 => self.set(|seen| seen.map_or(Condition::Absent, Condition::Value)).await,
                7 => {
                    let key = self.draw_key();
                    self.perform(key, Call::Delete { condition: Condition::Any }).await;
                }
                _ => self.write_unique().await,
            }
        }
    }

    /// Writes a shared key, with a condition derived from the last value seen.
    async fn set(&mut self, condition: impl Fn(Option<Bytes>) -> Condition) {
        let key = self.draw_key();
        let condition = condition(self.seen.get(&key).cloned());
        let value = self.new_value();
        self.perform(key, Call::Set { value, condition }).await;
    }

    /// Writes a new key that is never written again.
    async fn write_unique(&mut self) {
        let value = self.new_value();
        let key = Bytes::from(format!("kept-{}-{}", self.id, self.writes));
        let write = Write::set(key.clone(), value.clone(), Condition::Absent);
        let request = Request::Write { session: None, write, count_replicas: false };
        if self.request(request).await.is_ok() {
            self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            self.shared.unique_writes.lock().unwrap().insert(key, value);
        }
    }

    /// Executes a call and records it in the history. Returns `None` if the call was not executed
    /// or its outcome is unknown.
    async fn perform(&mut self, key: Bytes, call: Call) -> Option<Outcome> {
        let request = request(&key, &call);
        let invoked = self.now();
        let response = self.request(request).await;
        let known = outcome(response);
        let result = known.clone().unwrap_or_default();
        if result.is_some() {
            self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        match (&result, &call) {
            (Some(Outcome::Value { value, .. }), _) => self.seen.insert(key.clone(), value.clone()),
            (Some(Outcome::Written { .. }), Call::Set { value, .. }) => {
                self.seen.insert(key.clone(), value.clone())
            }
            _ => self.seen.remove(&key),
        };
        let returned = known.is_ok().then(|| self.now());
        let operation = Operation { client: self.id, key, call, invoked, returned, result };
        self.shared.history.lock().unwrap().push(operation.clone());
        operation.result
    }

    async fn request(&self, request: Request) -> Result<Reply, ClientError> {
        let response = self.client.request(request).await;
        self.shared
            .failures
            .fetch_add((self.is_long && response.is_err()).into(), Ordering::Relaxed);
        response
    }

    fn new_value(&mut self) -> Bytes {
        self.writes += 1;
        format!("{}-{}", self.id, self.writes).into()
    }

    fn draw_key(&mut self) -> Bytes {
        shared_key(self.draw(SHARED_KEYS))
    }

    /// A number below `bound` (splitmix64).
    fn draw(&mut self, bound: u64) -> u64 {
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.rng_state ^ (self.rng_state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn now(&self) -> u64 {
        u64::try_from(self.shared.start.elapsed().as_nanos()).expect("timestamp overflow")
    }
}

fn shared_key(number: u64) -> Bytes {
    format!("shared-{number}").into()
}

fn request(key: &Bytes, call: &Call) -> Request {
    let key = key.clone();
    let write = match call.clone() {
        Call::Set { value, condition } => Write::set(key, value, condition),
        Call::Delete { condition } => Write::delete(key, condition),
        Call::Get => {
            let consistency = Consistency::Linearizable;
            return Request::Read { read: Read::get(key), consistency };
        }
    };
    Request::Write { session: None, write, count_replicas: false }
}

/// Classifies a response: `Ok(None)` if not executed, `Err` if the outcome is unknown.
fn outcome(response: Result<Reply, ClientError>) -> Result<Option<Outcome>, ()> {
    match response {
        Ok(reply) => Ok(Some(Outcome::of(&reply).expect("unexpected reply"))),
        Err(ClientError::Api(Error::OutcomeUnknown)) => Err(()),
        Err(ClientError::Unreachable { .. }) => Ok(None),
        Err(ClientError::Api(error)) if error.is_retriable() => Ok(None),
        other => panic!("unexpected response: {other:?}"),
    }
}
