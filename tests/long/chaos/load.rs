//! Generates load through etcd's KV service and through the real client library, and records every
//! operation in the history.

use crate::cluster::{FaultyCluster, LONG_TIMEOUT};
use crate::grpc::kv::{Failure, Kv, PREFIX};
use crate::grpc::users::Users;
use crate::history::{Counts, History};
use crate::random::Random;
use crate::value;
use raft_kv_client::{Client, ClientError};
use raft_kv_protocol::api::{Condition, Read, Session, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClientId, Index, Revision, Sequence};
use raft_kv_protocol::request::{Consistency, Reply, Request};
use raft_kv_sim::linearizability::{Call, Operation, Outcome};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::Instant;

/// Probability that a client makes a call through gRPC.
const GRPC_PERCENT: u64 = 75;

/// Number of concurrent clients.
const CLIENTS: u64 = 16;
/// Half of the clients time out quickly, which produces writes of unknown outcome.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

/// Number of distinct register values. With so few, values recur and conditions on them often hold.
const VALUES: u64 = 5;

/// How a key is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// Read, set, compared and swapped, and deleted.
    Register,
    /// Incremented by read and compare-and-swap.
    Counter,
    /// Appended to by read and compare-and-swap.
    List,
    /// Large values.
    Blob,
    /// So many large values that each stays unchanged until it has left the memory.
    Cold,
}

impl Kind {
    /// Returns the key prefix and the number of keys in use at a time, which is mostly small to
    /// cause contention.
    fn name(self) -> (&'static str, u64) {
        match self {
            Self::Register => ("register", 4),
            Self::Counter => ("counter", 2),
            Self::List => ("list", 2),
            Self::Blob => ("blob", 2),
            Self::Cold => ("cold", 1_000),
        }
    }
}

/// A handle to the running clients.
pub(crate) struct Load {
    shared: Rc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

struct Shared {
    begin: Instant,
    is_stopped: Cell<bool>,
    history: RefCell<History>,
    /// Per kind and slot, the number of keys retired so far.
    generations: RefCell<BTreeMap<(Kind, u64), u64>>,
    /// The time of the last successful write, and the longest gap between two in this measurement.
    last: Cell<Instant>,
    longest: Cell<Duration>,
    /// Responses that a correct cluster never gives.
    anomalies: RefCell<Vec<String>>,
}

impl Load {
    /// With `has_stale_reads`, the reads through gRPC are local, so the checkers must object.
    pub(crate) fn start(
        cluster: &FaultyCluster,
        users: &mut Users,
        has_stale_reads: bool,
        random: &mut Random,
    ) -> Self {
        let shared = Rc::new(Shared {
            begin: Instant::now(),
            is_stopped: Cell::new(false),
            history: RefCell::default(),
            generations: RefCell::default(),
            last: Cell::new(Instant::now()),
            longest: Cell::default(),
            anomalies: RefCell::default(),
        });
        let mut start = |id| {
            let timeout = if id <= CLIENTS / 2 { LONG_TIMEOUT } else { SHORT_TIMEOUT };
            let grpc = Kv::new(users, timeout, has_stale_reads);
            let worker = Worker::new(id, cluster, grpc, timeout, shared.clone(), random.fork());
            spawn_local(worker.run())
        };
        let clients = (1..=CLIENTS).map(&mut start).collect();
        Self { shared, clients }
    }

    pub(crate) fn counts(&self) -> Counts {
        self.shared.history.borrow().counts
    }

    /// Starts a new measurement of unavailability.
    pub(crate) fn reset_unavailability(&self) {
        self.shared.longest.set(Duration::ZERO);
        self.shared.last.set(Instant::now());
    }

    /// Returns the longest time without a successful write since [`Load::reset_unavailability`],
    /// including the time since the last one.
    pub(crate) fn longest_unavailability(&self) -> Duration {
        self.shared.longest.get().max(self.shared.last.get().elapsed())
    }

    /// Takes the descriptions of the invalid responses seen so far.
    pub(crate) fn anomalies(&self) -> Vec<String> {
        self.shared.anomalies.take()
    }

    pub(crate) fn with_history<T>(&self, read: impl FnOnce(&History) -> T) -> T {
        read(&self.shared.history.borrow())
    }

    /// Stops the clients, waits for their in-flight requests, and returns the history and the
    /// remaining anomalies.
    pub(crate) async fn stop(self) -> (History, Vec<String>) {
        self.shared.is_stopped.set(true);
        for client in self.clients {
            client.await.expect("a client does not panic");
        }
        (self.shared.history.take(), self.shared.anomalies.take())
    }
}

impl Shared {
    fn now(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_nanos()).expect("a run is shorter than centuries")
    }

    fn record_write(&self) {
        let now = Instant::now();
        self.longest.set(self.longest.get().max(now - self.last.replace(now)));
    }

    /// Returns the current key of a slot, first replacing it if it should be retired.
    fn key(&self, kind: Kind, slot: u64) -> Bytes {
        let mut generations = self.generations.borrow_mut();
        let generation = generations.entry((kind, slot)).or_default();
        let name =
            |generation: u64| Bytes::from(format!("{PREFIX}{}-{slot}-{generation}", kind.name().0));
        let mut history = self.history.borrow_mut();
        if history.is_full(&name(*generation)) {
            history.retire(&name(*generation));
            *generation += 1;
        }
        name(*generation)
    }
}

/// A request's result: `Ok(Some(_))` if executed, `Ok(None)` if certainly not, `Err` if unknown.
type Classified = Result<Option<Outcome>, ()>;

/// One client, with its own random number generator.
struct Worker {
    id: u64,
    grpc: Kv,
    client: Client,
    /// Sends duplicates of the first client's requests, starting at another node.
    second: Client,
    /// The session of the writes that are sent twice.
    session: Session,
    shared: Rc<Shared>,
    random: Random,
    writes: u64,
    /// The last value and revision that this client saw for each key.
    seen: BTreeMap<Bytes, (Bytes, Revision)>,
}

impl Worker {
    fn new(
        id: u64,
        cluster: &FaultyCluster,
        grpc: Kv,
        timeout: Duration,
        shared: Rc<Shared>,
        mut random: Random,
    ) -> Self {
        let client = |first: u64| {
            let mut addresses = cluster.addresses.clone();
            let nodes = addresses.len();
            addresses.rotate_left(first as usize % nodes);
            Client::new(addresses, timeout).with_options(cluster.options.clone())
        };
        let name = ClientId(random.below(u64::MAX));
        Self {
            id,
            grpc,
            client: client(id),
            second: client(id + 1),
            session: Session { client: name, opened: Index(0), sequence: Sequence(0) },
            shared,
            random,
            writes: 0,
            seen: BTreeMap::new(),
        }
    }

    async fn run(mut self) {
        while !self.shared.is_stopped.get() {
            match self.random.below(23) {
                0..=4 => drop(self.read(Kind::Register).await),
                5..=6 => self.set(|_| Condition::Any).await,
                7..=8 => self.set(|seen| seen.map_or(Condition::Absent, is_value)).await,
                9 => self.set(|seen| seen.map_or(Condition::Absent, is_revision)).await,
                10 => self.delete().await,
                11..=12 => self.increment().await,
                13..=14 => self.append().await,
                15 => drop(self.read(Kind::Blob).await),
                16 => self.write_large(Kind::Blob).await,
                17..=18 => self.write_unique().await,
                19..=20 => drop(self.read(Kind::Cold).await),
                21 => self.write_large(Kind::Cold).await,
                _ => self.set_twice().await,
            }
        }
    }

    async fn read(&mut self, kind: Kind) -> Option<Outcome> {
        let key = self.draw_key(kind);
        self.perform(key, Call::Get).await
    }

    /// Sets a register, with a condition derived from its last seen state.
    async fn set(&mut self, condition: impl Fn(Option<(Bytes, Revision)>) -> Condition) {
        let key = self.draw_key(Kind::Register);
        let condition = condition(self.seen.get(&key).cloned());
        let value = self.draw_value();
        self.perform(key, Call::Set { value, condition }).await;
    }

    async fn delete(&mut self) {
        let key = self.draw_key(Kind::Register);
        self.perform(key, Call::Delete { condition: Condition::Any }).await;
    }

    async fn increment(&mut self) {
        let key = self.draw_key(Kind::Counter);
        let (value, condition) = match self.perform(key.clone(), Call::Get).await {
            Some(Outcome::Value { value, revision }) => {
                let number = std::str::from_utf8(&value).ok().and_then(|text| text.parse().ok());
                (number.unwrap_or(0) + 1, Condition::Revision(revision))
            }
            Some(Outcome::NotFound) => (1_u64, Condition::Absent),
            _ => return,
        };
        self.perform(key, Call::Set { value: value.to_string().into(), condition }).await;
    }

    async fn append(&mut self) {
        let key = self.draw_key(Kind::List);
        let (list, condition) = match self.perform(key.clone(), Call::Get).await {
            Some(Outcome::Value { value, .. }) => (value.clone(), Condition::Value(value)),
            Some(Outcome::NotFound) => (Bytes::new(), Condition::Absent),
            _ => return,
        };
        let value = [&list[..], b",", &self.new_name()].concat().into();
        self.perform(key, Call::Set { value, condition }).await;
    }

    async fn write_large(&mut self, kind: Kind) {
        let key = self.draw_key(kind);
        let value = value::large(&self.new_name());
        self.perform(key, Call::Set { value, condition: Condition::Any }).await;
    }

    /// Writes a unique key that is never written again, so that the audit detects its loss.
    async fn write_unique(&mut self) {
        let name = self.new_name();
        let key = Bytes::from([PREFIX.as_bytes(), b"kept-", &name[..]].concat());
        self.perform(key.clone(), Call::Set { value: name, condition: Condition::Absent }).await;
        self.shared.history.borrow_mut().retire(&key);
    }

    /// Sets a register, then resends the request through another node. Sessions make the write
    /// idempotent, so both responses must be equal.
    async fn set_twice(&mut self) {
        let key = self.draw_key(Kind::Register);
        let condition = self.seen.get(&key).cloned().map_or(Condition::Absent, is_value);
        let call = Call::Set { value: self.draw_value(), condition };
        self.session.sequence = self.session.sequence.next();
        let request = request(&key, &call, Some(self.session));
        if !self.shared.history.borrow_mut().begin(&key) {
            return;
        }
        let invoked = self.shared.now();
        let first = self.client.request(request.clone()).await;
        let second = self.second.request(request).await;
        let (first, second) = (self.classify(first), self.classify(second));
        if let (Ok(Some(first)), Ok(Some(second))) = (&first, &second)
            && first != second
        {
            let anomaly = format!("a write returned {first:?}, but its retry {second:?}");
            self.shared.anomalies.borrow_mut().push(anomaly);
        }
        let result = match (first, second) {
            (Ok(Some(outcome)), _) | (_, Ok(Some(outcome))) => Ok(Some(outcome)),
            (Ok(None), Ok(None)) => Ok(None),
            _ => Err(()),
        };
        self.record(key, call, invoked, result);
    }

    /// Executes and records a call. Returns `None` if it was not executed or its outcome is
    /// unknown.
    async fn perform(&mut self, key: Bytes, call: Call) -> Option<Outcome> {
        let is_grpc = self.random.chance(GRPC_PERCENT);
        let node = if is_grpc { Some(self.grpc.connect().await?) } else { None };
        if !self.shared.history.borrow_mut().begin(&key) {
            return None;
        }
        let invoked = self.shared.now();
        let result = match node {
            None => self.classify(self.client.request(request(&key, &call, None)).await),
            Some(node) => match self.grpc.perform(node, &key, &call).await {
                Ok(outcome) => {
                    self.shared.history.borrow_mut().counts.through_grpc += 1;
                    self.shorten(outcome)
                }
                Err(Failure::NotExecuted) => Ok(None),
                Err(Failure::Unknown) => Err(()),
                Err(Failure::Unexpected(anomaly)) => self.report_anomaly(&anomaly),
            },
        };
        self.record(key, call, invoked, result)
    }

    fn record(
        &mut self,
        key: Bytes,
        call: Call,
        invoked: u64,
        result: Classified,
    ) -> Option<Outcome> {
        let returned = result.is_ok().then(|| self.shared.now());
        let result = result.unwrap_or_default();
        if matches!(result, Some(Outcome::Written { .. })) {
            self.shared.record_write();
        }
        match (&result, &call) {
            (Some(Outcome::Value { value, revision }), _)
            | (Some(Outcome::Written { revision, .. }), Call::Set { value, .. }) => {
                self.seen.insert(key.clone(), (value.clone(), *revision));
            }
            _ => drop(self.seen.remove(&key)),
        }
        if self.seen.len() > 100 {
            // Most of these keys have been retired.
            self.seen.clear();
        }
        let client = self.id;
        let operation = Operation { client, key, call, invoked, returned, result: result.clone() };
        self.shared.history.borrow_mut().end(operation);
        result
    }

    /// Classifies a response as executed, not executed or unknown.
    fn classify(&self, response: Result<Reply, ClientError>) -> Classified {
        match response {
            Ok(reply) => match Outcome::of(&reply) {
                Some(outcome) => self.shorten(outcome),
                None => self.report_anomaly(&format!("unexpected reply: {reply:?}")),
            },
            Err(ClientError::Api(Error::OutcomeUnknown)) => Err(()),
            Err(
                ClientError::Unreachable { .. }
                | ClientError::Api(Error::DiskFull | Error::QuotaExceeded { .. }),
            ) => Ok(None),
            Err(ClientError::Api(error)) if error.is_retriable() => Ok(None),
            other => self.report_anomaly(&format!("unexpected response: {other:?}")),
        }
    }

    /// Replaces a large value that was read by its name.
    fn shorten(&self, outcome: Outcome) -> Classified {
        let Outcome::Value { value, revision } = outcome else { return Ok(Some(outcome)) };
        match value::short(&value) {
            Some(value) => Ok(Some(Outcome::Value { value, revision })),
            None => self.report_anomaly(&format!("read a value that no client wrote: {value:?}")),
        }
    }

    fn report_anomaly(&self, anomaly: &str) -> Classified {
        self.shared.anomalies.borrow_mut().push(anomaly.to_owned());
        Err(())
    }

    fn new_name(&mut self) -> Bytes {
        self.writes += 1;
        format!("{}.{}", self.id, self.writes).into()
    }

    fn draw_key(&mut self, kind: Kind) -> Bytes {
        let slot = self.random.below(kind.name().1);
        self.shared.key(kind, slot)
    }

    fn draw_value(&mut self) -> Bytes {
        format!("value {}", self.random.below(VALUES)).into()
    }
}

fn is_value((value, _): (Bytes, Revision)) -> Condition {
    Condition::Value(value)
}

fn is_revision((_, revision): (Bytes, Revision)) -> Condition {
    Condition::Revision(revision)
}

fn request(key: &Bytes, call: &Call, session: Option<Session>) -> Request {
    let key = key.clone();
    let write = match call.clone() {
        Call::Set { value, condition } => Write::set(key, value::full(&value), condition),
        Call::Delete { condition } => Write::delete(key, condition),
        Call::Get => {
            let consistency = Consistency::Linearizable;
            return Request::Read { read: Read::get(key), consistency };
        }
    };
    Request::Write { session, write, count_replicas: false }
}
