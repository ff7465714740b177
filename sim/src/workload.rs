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
use raft_kv_protocol::api::{Condition, Item, Read, Session, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_protocol::request::{Reply, Request, Response};
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// Capacity of the scripted client's queue. Further operations are dropped.
const SCRIPT_MAX: usize = 64;

/// The shortest think time, which keeps a client from spinning while all nodes are down.
const THINK_MIN: Duration = Duration::from_millis(1);

#[derive(Clone, Debug)]
pub(crate) struct Workload {
    options: WorkloadOptions,
    clients: Vec<Client>,
    history: ChunkedVec<Operation>,
    /// The positions in `history` of the scripted client's operations.
    pub(crate) scripted_operations: Vec<usize>,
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
    /// Queued operations, which run before any random ones.
    script: Vec<(Bytes, Call)>,
    in_flight: Option<InFlight>,
    /// The last item that the client read, used to generate conditions.
    seen: Option<Item>,
}

#[derive(Clone, Debug)]
struct InFlight {
    /// The operation's position in the history.
    operation: usize,
    request: Request,
    /// The key's latest revision that any client had observed when the operation started.
    newest: Revision,
}

/// The state of the scripted client's current operation.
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
    /// When the client retries, unless a response arrives first.
    pub retry_at: Instant,
    /// The error code of the last attempt, until the next is sent.
    pub error: Option<&'static str>,
    /// The session and sequence number, if the operation is a write that has been sent.
    pub session: Option<Session>,
    /// Number of operations queued behind this one.
    pub queued: usize,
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
        let client = Client { requester, script: Vec::new(), in_flight: None, seen: None };
        Self {
            clients: vec![client; options.clients as usize + 1],
            history: ChunkedVec::default(),
            scripted_operations: Vec::new(),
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
        let current = client.requester.current.as_ref()?;
        Some(PendingOperation {
            operation: client.in_flight.as_ref()?.operation,
            sent: current.sent,
            node: current.waiting.map(|(host, _)| host.node),
            attempt: current.waiting.and(attempt),
            retry_at: current.due_at,
            error: current.error,
            session: attempt.filter(|_| current.sent > 0).and_then(|it| it.session),
            queued: client.script.len(),
        })
    }

    /// Returns the keys of the random workload, plus `key-0`, which only the scripted client
    /// writes.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Bytes> + use<> {
        (0..=self.options.keys).map(key)
    }

    /// Queues an operation for the scripted client. The lock clients' keys are reserved, because
    /// the history must contain every write to the keys that it covers.
    pub(crate) fn script(&mut self, key: Bytes, call: Call) {
        let is_reserved = key.starts_with(PREFIX.as_bytes());
        if !is_reserved && self.clients[0].script.len() < SCRIPT_MAX {
            self.clients[0].script.push((key, call));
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
        let done = |client: &Client| client.in_flight.is_none() && client.script.is_empty();
        self.clients.iter().all(done)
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
        self.finish(cx, returned, result);
        Ok(Some(Completed { operation, newest, response }))
    }

    /// Starts the client's next operation, if it has one.
    fn start_operation(&mut self, cx: &mut Context<'_>) {
        let client = cx.client as usize;
        let (key, call) = match &mut self.clients[client].script {
            script if !script.is_empty() => script.remove(0),
            _ if client == 0 || cx.is_stopped => return,
            _ => self.random_operation(client, cx.random),
        };
        let count_replicas = cx.random.chance(self.options.count_replicas_ppm);
        let write = |write| Request::Write { session: None, write, count_replicas };
        let request = match call.clone() {
            Call::Get => Read::get(key.clone()).into(),
            Call::Set { value, condition } => write(Write::set(key.clone(), value, condition)),
            Call::Delete { condition } => write(Write::delete(key.clone(), condition)),
        };
        let Client { requester, in_flight, .. } = &mut self.clients[client];
        if client > 0 {
            let is_plain = cx.random.chance(self.options.sessionless_ppm);
            requester.api = if is_plain { Api::Plain } else { cx.random_api() };
        }
        let is_impatient =
            client > 0 && !cx.is_patient && cx.random.chance(self.options.give_up_ppm);
        let deadline = if is_impatient { cx.random_deadline() } else { Instant::MAX };
        requester.start(cx, client::Call::new(request.clone(), deadline));
        let newest = self.newest.get(&key).copied().unwrap_or_default();
        *in_flight = Some(InFlight { operation: self.history.len(), request, newest });
        if client == 0 {
            self.scripted_operations.push(self.history.len());
        }
        self.history.push(Operation {
            client: client as u64,
            key,
            call,
            invoked: cx.now.0,
            returned: None,
            result: None,
        });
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

    fn finish(&mut self, cx: &mut Context<'_>, returned: Option<Instant>, result: Option<Outcome>) {
        let client = cx.client as usize;
        let in_flight = self.clients[client].in_flight.take().expect("an operation is in flight");
        let operation =
            self.history.get_mut(in_flight.operation).expect("recorded when it started");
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
        if client == 0 && operation.result.is_none() {
            // A scripted operation must complete, so retry it as a new operation.
            let again = (operation.key.clone(), operation.call.clone());
            self.clients[0].script.insert(0, again);
        }
        // The scripted client has no think time.
        let think_max = if client == 0 { Duration::ZERO } else { self.options.think_max };
        cx.pause(think_max);
    }
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("key-{number}"))
}
