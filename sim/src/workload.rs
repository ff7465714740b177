//! Simulated clients, and the history of their operations.
//!
//! Each client has one operation in flight at a time, and leaves its retries to
//! [`raft_kv_protocol::client`]. Client 0, the scripted client, executes commands; the others
//! generate random operations.
//!
//! These clients set, delete and get single keys. The submodules have the clients that use the rest
//! of the store.

pub(crate) mod access;
pub(crate) mod applier;
pub(crate) mod archiver;
pub(crate) mod attempt;
pub(crate) mod contender;
pub(crate) mod follow_up;
pub(crate) mod fuzz_client;
pub(crate) mod lister;
pub mod lock_client;
pub(crate) mod observer;
pub(crate) mod renewer;
pub(crate) mod requests;
pub(crate) mod scripted_request;
pub(crate) mod scripted_watcher;
pub(crate) mod store_client;
pub(crate) mod undoer;
mod unusual;
pub(crate) mod visitor;
pub(crate) mod watch_client;

use crate::checker::{CheckFailure, Property};
use crate::client::{Api, Context, Requester};
use crate::linearizability::{Call, Operation, Outcome};
use crate::options::{Options, WorkloadOptions};
use crate::random::Random;
use crate::workload::lock_client::PREFIX;
use attempt::Attempt;
use raft_kv_consensus::internal::ChunkedVec;
use raft_kv_protocol::api::{Condition, Item, Session};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_protocol::request::{Reply, Request, Response};
use raft_kv_protocol::time::Instant;
use scripted_request::ScriptedRequest;
use std::collections::BTreeMap;
use std::time::Duration;

/// Capacity of the scripted client's queue. Further operations are dropped.
pub(crate) const SCRIPT_MAX: usize = 64;

/// The shortest think time, which keeps a client from spinning while all nodes are down.
const THINK_MIN: Duration = Duration::from_millis(1);

#[derive(Clone, Debug)]
pub(crate) struct Workload {
    options: WorkloadOptions,
    clients: Vec<Client>,
    history: ChunkedVec<Operation>,
    /// The requests that commands have made.
    pub(crate) requests: ChunkedVec<ScriptedRequest>,
    /// The positions of those that wait for the scripted client.
    queue: Vec<usize>,
    /// The latest revision of each key that any client has observed.
    newest: BTreeMap<Bytes, Revision>,
    /// Whether a command has told the scripted client to stop waiting for its attempt.
    retries_now: bool,
    /// The node that the scripted client tries first.
    preferred_node: Option<NodeId>,
}

#[derive(Clone, Debug)]
struct Client {
    requester: Requester,
    in_flight: Option<InFlight>,
    /// The last item that the client read, used to generate conditions.
    seen: Option<Item>,
}

#[derive(Clone, Debug)]
pub(crate) struct InFlight {
    /// The operation's position in the history.
    pub(crate) operation: usize,
    /// Its position among the scripted requests, if a command has made it.
    scripted: Option<usize>,
    request: Request,
    /// The key's latest revision that any client had observed when the operation started.
    pub(crate) newest: Revision,
}

/// The state of an operation that is in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingOperation {
    /// The operation's position in the history.
    pub operation: usize,
    /// Number of attempts sent.
    pub sent: u32,
    /// The node whose response the client awaits, or `None` between attempts.
    pub node: Option<NodeId>,
    /// The progress of the current attempt, or `None` between attempts.
    pub attempt: Option<Attempt>,
    /// When the client retries or gives up, unless a response arrives first.
    pub retry_at: Instant,
    /// Whether the client makes another attempt if this one fails.
    pub will_retry: bool,
    /// The error code of the last attempt, until the next is sent.
    pub error: Option<&'static str>,
    /// The session and sequence number, if the operation is a write that has been sent.
    pub session: Option<Session>,
}

impl PendingOperation {
    /// Describes the call of `requester`, given its latest `attempt`.
    pub(crate) fn of(
        requester: &Requester,
        in_flight: &InFlight,
        attempt: Option<Attempt>,
    ) -> Option<Self> {
        let current = requester.current.as_ref()?;
        Some(Self {
            operation: in_flight.operation,
            sent: current.sent,
            node: current.waiting.map(|(host, _)| host.node),
            attempt: current.waiting.and(attempt),
            retry_at: current.due_at,
            will_retry: requester.api == Api::Native,
            error: current.error,
            session: attempt.filter(|_| current.sent > 0).and_then(|it| it.session),
        })
    }
}

/// An operation that has just ended.
pub(crate) struct Completed {
    /// Its position in the history.
    pub(crate) operation: usize,
    /// The key's latest revision that any client had observed when it started.
    pub(crate) newest: Revision,
    pub(crate) response: Response,
}

impl Workload {
    pub(crate) fn new(options: &Options) -> Self {
        let timeout = options.timing.election_timeout_max * 2;
        let idle = WorkloadOptions { timeout, ..WorkloadOptions::default() };
        let options = options.workload.clone().unwrap_or(idle);
        let requester = Requester::new(Api::Native, options.timeout);
        let client = Client { requester, in_flight: None, seen: None };
        Self {
            clients: vec![client; options.clients as usize + 1],
            history: ChunkedVec::default(),
            requests: ChunkedVec::default(),
            queue: Vec::new(),
            newest: BTreeMap::new(),
            retries_now: false,
            preferred_node: None,
            options,
        }
    }

    pub(crate) fn history(&self) -> &ChunkedVec<Operation> {
        &self.history
    }

    /// Returns the scripted client's current operation, if any, given its latest `attempt`.
    pub(crate) fn pending_operation(&self, attempt: Option<Attempt>) -> Option<PendingOperation> {
        let client = &self.clients[0];
        PendingOperation::of(&client.requester, client.in_flight.as_ref()?, attempt)
    }

    /// Returns the positions in the history of these clients' operations in flight.
    pub(crate) fn operations_in_flight(&self) -> impl Iterator<Item = usize> {
        self.clients.iter().filter_map(|client| Some(client.in_flight.as_ref()?.operation))
    }

    /// How long a client waits for the response to its first attempt.
    pub(crate) fn timeout(&self) -> Duration {
        self.options.timeout
    }

    /// Returns the keys of the random workload, plus `key-0`, which only the scripted client
    /// writes.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Bytes> + use<> {
        (0..=self.options.keys).map(key)
    }

    /// Records a command's request, and returns its position. The lock clients' keys are reserved,
    /// because the history must contain every write to the keys that it covers.
    pub(crate) fn accept(&mut self, request: ScriptedRequest) -> Option<usize> {
        (!request.key.starts_with(PREFIX.as_bytes())).then(|| {
            self.requests.push(request);
            self.requests.len() - 1
        })
    }

    /// Queues a request for the scripted client.
    pub(crate) fn script(&mut self, request: ScriptedRequest) {
        if self.queue.len() < SCRIPT_MAX {
            let position = self.accept(request);
            self.queue.extend(position);
        }
    }

    /// Returns whether the scripted client has no operation in flight, and so needs to be woken.
    pub(crate) fn is_idle(&self) -> bool {
        self.clients[0].in_flight.is_none()
    }

    /// Makes the scripted client stop waiting for a response. Returns whether it was waiting.
    pub(crate) fn abandon_attempt(&mut self) -> bool {
        self.retries_now = self.pending_operation(None).is_some_and(|it| it.node.is_some());
        self.retries_now
    }

    pub(crate) fn prefer_node(&mut self, node: Option<NodeId>) {
        self.preferred_node = node;
    }

    pub(crate) fn preferred_node(&self) -> Option<NodeId> {
        self.preferred_node
    }

    /// Returns whether all operations have completed.
    pub(crate) fn has_ended(&self) -> bool {
        self.queue.is_empty() && self.operations_in_flight().next().is_none()
    }

    /// Returns the operator's client number, which follows those of the single-key clients.
    pub(crate) fn operator(&self) -> u64 {
        self.clients.len() as u64
    }

    /// Polls the client of `cx`. Fails on a result that a correct cluster cannot give.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Result<Option<Completed>, CheckFailure> {
        let client = cx.client as usize;
        if self.clients[client].in_flight.is_none() {
            self.start_operation(cx);
        }
        let Client { requester, in_flight, seen, .. } = &mut self.clients[client];
        let (Some(current), Some(in_flight)) = (&mut requester.current, in_flight) else {
            return Ok(None);
        };
        if client == 0 && std::mem::take(&mut self.retries_now) {
            current.disconnect(cx);
        }
        let sent = current.sent;
        if client == 0 && sent == 0 {
            requester.preferred = self.preferred_node;
        }
        let Some(response) = requester.poll(cx) else { return Ok(None) };
        let unexpected = || CheckFailure {
            property: Property::ExactlyOnce,
            facts: format!("client {client} got an unexpected result: {response:?}"),
        };
        let (returned, result) = match &response {
            Ok(reply) => {
                if let Reply::Range(range) = reply
                    && let [item] = &range.items[..]
                {
                    *seen = Some(item.clone());
                }
                (Some(cx.now), Some(Outcome::of(reply).ok_or_else(unexpected)?))
            }
            Err(Error::OutcomeUnknown) => (None, None),
            // The page shows one operation that waits for space, instead of many failed ones.
            Err(error @ Error::DiskFull) if client == 0 => {
                requester.start(cx, client::Call::new(in_flight.request.clone(), Instant::MAX));
                let again = requester.current.as_mut().expect("a call has started");
                again.due_at = cx.pause(self.options.timeout / 4);
                (again.sent, again.error) = (sent, Some(error.code()));
                return Ok(None);
            }
            Err(Error::QuotaExceeded { .. } | Error::Alarm { .. } | Error::DiskFull) => {
                (Some(cx.now), None)
            }
            Err(error) if error.is_retriable() => (Some(cx.now), None),
            Err(_) => return Err(unexpected()),
        };
        let InFlight { operation, newest, .. } = *in_flight;
        self.finish(cx, returned, result, &response);
        Ok(Some(Completed { operation, newest, response }))
    }

    /// Starts the client's next operation, if it has one.
    fn start_operation(&mut self, cx: &mut Context<'_>) {
        let client = cx.client as usize;
        let scripted = (client == 0 && !self.queue.is_empty()).then(|| self.queue.remove(0));
        let (key, call) = match scripted.map(|position| &self.requests[position]) {
            Some(request) => (request.key.clone(), request.call.clone()),
            None if client == 0 || cx.is_stopped => return,
            None => self.random_operation(client, cx.random),
        };
        let count_replicas = cx.random.chance(self.options.count_replicas_ppm);
        let request = call.to_request(&key, None, count_replicas);
        let requester = &mut self.clients[client].requester;
        if client > 0 {
            let is_plain = cx.random.chance(self.options.sessionless_ppm);
            requester.api = if is_plain { Api::Plain } else { cx.random_api() };
        }
        let is_impatient =
            client > 0 && !cx.is_patient && cx.random.chance(self.options.give_up_ppm);
        let deadline = if is_impatient { cx.random_deadline() } else { Instant::MAX };
        requester.start(cx, client::Call::new(request.clone(), deadline));
        self.clients[client].in_flight = Some(self.invoke(cx, key, call, request, scripted));
    }

    /// Adds an operation of the client of `cx` to the history.
    pub(crate) fn invoke(
        &mut self,
        cx: &Context<'_>,
        key: Bytes,
        call: Call,
        request: Request,
        scripted: Option<usize>,
    ) -> InFlight {
        let operation = self.history.len();
        if let Some(request) = scripted.and_then(|position| self.requests.get_mut(position)) {
            request.operation = Some(operation);
        }
        let newest = self.newest.get(&key).copied().unwrap_or_default();
        let (client, invoked) = (cx.client, cx.now.0);
        self.history.push(Operation { client, key, call, invoked, returned: None, result: None });
        InFlight { operation, scripted, request, newest }
    }

    /// Generates a client's next random operation.
    fn random_operation(&self, client: usize, random: &mut Random) -> (Bytes, Call) {
        let key = key(random.between(1, self.options.keys));
        if random.chance(self.options.read_ppm) {
            return (key, Call::Get);
        }
        let condition = if random.chance(self.options.condition_ppm) {
            let seen = self.clients[client].seen.as_ref().filter(|seen| seen.key == key);
            match (random.below(3), seen) {
                (0, _) | (_, None) => Condition::Absent,
                (1, Some(seen)) => Condition::Revision(seen.mod_revision),
                (_, Some(seen)) => Condition::Value(seen.value.clone().unwrap_or_default()),
            }
        } else {
            Condition::Any
        };
        if random.chance(self.options.delete_ppm) {
            return (key, Call::Delete { condition });
        }
        // Values are unique, so that a read identifies the write that it saw.
        let mut value = self.history.len().to_string().into_bytes();
        let size = random.between(0, self.options.value_bytes_max) as usize;
        value.resize(value.len().max(size), b'.');
        (key, Call::Set { value: Bytes::from(value), condition })
    }

    fn finish(
        &mut self,
        cx: &mut Context<'_>,
        returned: Option<Instant>,
        result: Option<Outcome>,
        response: &Response,
    ) {
        let client = cx.client as usize;
        let in_flight = self.clients[client].in_flight.take().expect("an operation is in flight");
        match in_flight.scripted {
            // A scripted operation must complete, so retry it as a new operation.
            Some(position) if result.is_none() => self.queue.insert(0, position),
            Some(position) => self.end_request(position, cx.now, response),
            None => {}
        }
        self.record_result(in_flight.operation, returned, result);
        // The scripted client has no think time.
        let think_max = if client == 0 { Duration::ZERO } else { self.options.think_max };
        cx.pause(think_max);
    }

    /// Notes the final response to the scripted request at `position`.
    pub(crate) fn end_request(&mut self, position: usize, now: Instant, response: &Response) {
        let request = self.requests.get_mut(position).expect("it was accepted");
        (request.ended_at, request.error) = (Some(now), response.as_ref().err().map(Error::code));
    }

    /// Completes the operation at `position` in the history.
    pub(crate) fn record_result(
        &mut self,
        position: usize,
        returned: Option<Instant>,
        result: Option<Outcome>,
    ) {
        let operation = self.history.get_mut(position).expect("recorded when it started");
        operation.returned = returned.map(|at| at.0);
        operation.result = result;
        // Deleting an absent key reports a revision that is not the key's.
        let is_noop = matches!(operation.call, Call::Delete { .. })
            && matches!(operation.result, Some(Outcome::Written { existed: false, .. }));
        if let Some(Outcome::Written { revision, .. } | Outcome::Value { revision, .. }) =
            operation.result
            && !is_noop
        {
            let newest = self.newest.entry(operation.key.clone()).or_default();
            *newest = revision.max(*newest);
        }
    }
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("key-{number}"))
}
