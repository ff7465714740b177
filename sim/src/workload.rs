//! Simulated clients, and the history of their operations.
//!
//! Each client has one operation in flight at a time. After a timeout, a retriable error or an
//! unknown outcome, it retries on a random node. A retried write keeps its session and sequence
//! number, which makes it idempotent. Client 0, the scripted client, executes commands; the others
//! generate random operations.
//!
//! These clients set, delete and get single keys. The submodules have the clients that use the rest
//! of the store.

pub(crate) mod access;
pub(crate) mod attempt;
pub(crate) mod fuzz_client;
pub mod lock_client;
pub(crate) mod requests;
pub mod scripted_watcher;
pub(crate) mod store_client;
pub(crate) mod watch_client;

use crate::linearizability::{Call, Operation, Outcome};
use crate::node::Node;
use crate::options::{Options, WorkloadOptions};
use crate::random::{Purpose, Random};
use crate::sometimes::{Point, Sometimes};
use crate::workload::lock_client::{LOCK_KEY, LockClientId, PROTECTED_KEY};
use attempt::{Attempt, session_of};
use raft_core::bytes::Bytes;
use raft_core::collections::chunked_vec::ChunkedVec;
use raft_core::error::Error;
use raft_core::id::{ClientId, Index, NodeId, Revision, Sequence, Ticket};
use raft_core::request::{Consistency, Reply, Request, Response};
use raft_core::store::command::{Condition, Read, Session, Write};
use raft_core::store::range::Item;
use raft_core::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// Capacity of the scripted client's queue. Further operations are dropped.
const SCRIPT_MAX: usize = 64;

/// A client's timeout grows with each attempt, up to this multiple of its initial value.
const TIMEOUT_FACTOR_MAX: u32 = 8;

#[derive(Clone, Debug)]
pub(crate) struct Workload {
    options: WorkloadOptions,
    random: Random,
    clients: Vec<Client>,
    history: ChunkedVec<Operation>,
    /// The positions in `history` of the scripted client's operations.
    pub(crate) scripted_operations: Vec<usize>,
    /// The latest revision of each key that any client has observed.
    newest: BTreeMap<Bytes, Revision>,
    tickets: u64,
    sessions: u64,
    /// The network may duplicate forwarded requests.
    may_duplicate: bool,
    /// Only the scripted client may still start operations.
    is_stopped: bool,
    /// The node that the scripted client tries first.
    preferred_node: Option<NodeId>,
    /// The scripted client's latest attempt.
    pub(crate) attempt: Option<Attempt>,
}

#[derive(Clone, Debug)]
struct Client {
    session: Option<Session>,
    sequence: Sequence,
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
    /// Number of attempts sent.
    sent: u32,
    /// Number of attempts rejected. If it equals `sent`, the operation was not executed.
    rejections: u32,
    /// The ticket and target of the attempt that awaits a response.
    waiting: Option<(Ticket, NodeId)>,
    /// Number of attempts that timed out, and the target of the last one.
    timeouts: u32,
    last_timed_out: Option<NodeId>,
    /// The error code of the last attempt, until the next is sent.
    error: Option<&'static str>,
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
    /// The session and sequence number, if the operation is a write.
    pub session: Option<Session>,
    /// Number of operations queued behind this one.
    pub queued: usize,
}

/// What the simulator must do on a client's behalf.
pub(crate) struct ClientAction {
    /// A request to send.
    pub(crate) send: Option<(NodeId, Ticket, Request)>,
    /// When to wake the client, unless a response arrives first.
    pub(crate) wake_at: Option<Instant>,
}

/// The result of delivering a response to a client.
pub(crate) struct ResponseOutcome {
    pub(crate) action: ClientAction,
    /// If the operation completed: its position in the history, and the key's latest revision that
    /// any client had observed when it started.
    pub(crate) ended: Option<(usize, Revision)>,
}

impl Workload {
    pub(crate) fn new(options: &Options) -> Self {
        let clients = options.workload.as_ref().map_or(0, |workload| workload.clients);
        let client = Client {
            session: None,
            sequence: Sequence(0),
            script: Vec::new(),
            in_flight: None,
            seen: None,
        };
        Self {
            random: Random::new(options.seed, Purpose::Workload),
            clients: vec![client; clients as usize + 1],
            history: ChunkedVec::default(),
            scripted_operations: Vec::new(),
            newest: BTreeMap::new(),
            tickets: 0,
            sessions: 0,
            may_duplicate: options.network.duplicate_ppm > 0,
            is_stopped: false,
            preferred_node: None,
            attempt: None,
            options: options.workload.clone().unwrap_or(WorkloadOptions {
                clients: 0,
                keys: 0,
                value_bytes_max: 0,
                think_max: Duration::ZERO,
                timeout: options.timing.election_timeout_max * 2,
                give_up_ppm: 0,
                read_ppm: 0,
                delete_ppm: 0,
                condition_ppm: 0,
                sessionless_ppm: 0,
                count_replicas_ppm: 0,
                store: None,
            }),
        }
    }

    /// Returns the number of clients, including the scripted one.
    pub(crate) fn len(&self) -> usize {
        self.clients.len()
    }

    pub(crate) fn history(&self) -> &ChunkedVec<Operation> {
        &self.history
    }

    /// Returns the scripted client's current operation, if any.
    pub(crate) fn pending_operation(&self, retry_at: Instant) -> Option<PendingOperation> {
        let client = &self.clients[0];
        let in_flight = client.in_flight.as_ref()?;
        Some(PendingOperation {
            operation: in_flight.operation,
            sent: in_flight.sent,
            node: in_flight.waiting.map(|(_, node)| node),
            attempt: in_flight.waiting.and(self.attempt),
            retry_at,
            error: in_flight.error,
            session: session_of(&in_flight.request),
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
        let is_reserved = [LOCK_KEY, PROTECTED_KEY].map(str::as_bytes).contains(&&key[..]);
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
        self.clients[0].in_flight.as_mut().and_then(|in_flight| in_flight.waiting.take()).is_some()
    }

    pub(crate) fn prefer_node(&mut self, node: Option<NodeId>) {
        self.preferred_node = node;
    }

    pub(crate) fn preferred_node(&self) -> Option<NodeId> {
        self.preferred_node
    }

    /// Stops generating random operations. Operations in flight are retried until they complete.
    pub(crate) fn stop(&mut self) {
        self.is_stopped = true;
    }

    /// Records that requests may be duplicated from now on.
    pub(crate) fn expect_duplicates(&mut self) {
        self.may_duplicate = true;
    }

    /// Returns whether the workload was stopped and all operations have completed.
    pub(crate) fn has_ended(&self) -> bool {
        let done = |client: &Client| client.in_flight.is_none() && client.script.is_empty();
        self.is_stopped && self.clients.iter().all(done)
    }

    /// Returns the operator's client number, which follows those of all clients.
    pub(crate) fn operator(&self) -> u64 {
        self.clients.len() as u64
    }

    /// Returns how many client numbers there are. Those of the store clients follow the operator's.
    fn endpoints(&self) -> u64 {
        self.operator() + 1 + self.options.store.map_or(0, |store| u64::from(store.clients))
    }

    /// Returns the client that a ticket was issued to.
    pub(crate) fn client_of(&self, ticket: Ticket) -> u64 {
        LockClientId::from_ticket(ticket).map_or(ticket.0 % self.endpoints(), LockClientId::number)
    }

    /// Returns a unique ticket that encodes the client's number.
    pub(crate) fn ticket(&mut self, client: u64) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets * self.endpoints() + client)
    }

    /// Handles a client's timer: starts the next operation, retries the current one, or gives up.
    pub(crate) fn on_timer(
        &mut self,
        client: usize,
        now: Instant,
        nodes: &[Node],
        sometimes: &mut Sometimes,
    ) -> ClientAction {
        if self.clients[client].in_flight.is_none() && !self.start_operation(client, now) {
            return ClientAction { send: None, wake_at: None };
        }
        let in_flight = self.clients[client].in_flight.as_mut().expect("an operation is in flight");
        in_flight.last_timed_out =
            in_flight.waiting.map(|(_, node)| node).or(in_flight.last_timed_out);
        let timed_out = in_flight.waiting.take().is_some();
        in_flight.timeouts += u32::from(timed_out);
        let gives_up =
            timed_out && !self.is_stopped && self.random.chance(self.options.give_up_ppm);
        sometimes.hit_if(gives_up, Point::GaveUp);
        if gives_up || (timed_out && is_non_idempotent(&in_flight.request)) {
            return self.finish(client, now, None, None);
        }
        let is_write = matches!(in_flight.request, Request::Write { .. });
        sometimes.hit_if(is_write && in_flight.sent > 0, Point::WriteRetried);
        self.send_attempt(client, now, nodes)
    }

    /// Handles a response. Returns `None` if the client no longer waits for it, and an error
    /// message if a correct cluster could not have sent it.
    pub(crate) fn handle_response(
        &mut self,
        client: usize,
        now: Instant,
        ticket: Ticket,
        response: &Response,
    ) -> Result<Option<ResponseOutcome>, String> {
        let Some(in_flight) = &mut self.clients[client].in_flight else { return Ok(None) };
        if in_flight.waiting.take_if(|(waiting, _)| *waiting == ticket).is_none() {
            return Ok(None);
        }
        let ended = Some((in_flight.operation, in_flight.newest));
        let no_retry = is_non_idempotent(&in_flight.request);
        let certainly_once = in_flight.sent == 1 && !self.may_duplicate;
        let is_read = matches!(in_flight.request, Request::Read { .. });
        let known = |outcome: Outcome| (Some(now), Some(outcome));
        let is_rejected = matches!(response, Err(error) if is_rejection(error));
        in_flight.rejections += u32::from(is_rejected);
        let (returned, result) = match response {
            Ok(reply) => {
                if let Reply::Range(range) = reply
                    && let [item] = &range.items[..]
                {
                    self.clients[client].seen = Some(item.clone());
                }
                known(Outcome::of(reply).ok_or_else(|| format!("client {client} gets {reply:?}"))?)
            }
            // The write had no effect, and a retry in its session would get the same result.
            Err(Error::QuotaExceeded { .. }) => (Some(now), None),
            Err(Error::OutcomeUnknown) if no_retry => (None, None),
            Err(Error::SessionExpired) => {
                self.clients[client].session = None;
                // The write certainly had no effect only if there was no earlier copy of it.
                (certainly_once.then_some(now), None)
            }
            // Stop after a rejection if the write has no session. Sometimes also stop when every
            // attempt was rejected, to check that a rejected write never takes effect.
            Err(_)
                if is_rejected
                    && !is_read
                    && (no_retry
                        || (in_flight.rejections == in_flight.sent
                            && !self.is_stopped
                            && self.random.chance(self.options.give_up_ppm))) =>
            {
                (Some(now), None)
            }
            Err(error) if is_rejected || *error == Error::OutcomeUnknown => {
                in_flight.error = Some(error.code());
                let pause = self.random.duration(Duration::ZERO, self.options.timeout / 4);
                let action = ClientAction { send: None, wake_at: Some(now + pause) };
                return Ok(Some(ResponseOutcome { action, ended: None }));
            }
            other => return Err(format!("client {client} got an unexpected response: {other:?}")),
        };
        Ok(Some(ResponseOutcome { action: self.finish(client, now, returned, result), ended }))
    }

    /// Returns the clients that await a response from `node`. They notice at once when it crashes.
    pub(crate) fn clients_waiting_for(&self, node: NodeId) -> Vec<usize> {
        let waits = |client: &Client| {
            let waiting = client.in_flight.as_ref().and_then(|in_flight| in_flight.waiting);
            waiting.is_some_and(|(_, target)| target == node)
        };
        (0..self.clients.len()).filter(|client| waits(&self.clients[*client])).collect()
    }

    /// Starts the client's next operation. Returns `false` if there is none.
    fn start_operation(&mut self, client: usize, now: Instant) -> bool {
        let script = &mut self.clients[client].script;
        let scripted = (!script.is_empty()).then(|| script.remove(0));
        let Some((key, call)) = scripted.or_else(|| self.random_operation(client)) else {
            return false;
        };
        let read =
            Request::Read { read: Read::get(key.clone()), consistency: Consistency::Linearizable };
        let count_copies = self.random.chance(self.options.count_replicas_ppm);
        let write = |write| Request::Write { session: None, write, count_replicas: count_copies };
        let mut request = match call.clone() {
            Call::Get => read,
            Call::Set { value, condition } => write(Write::set(key.clone(), value, condition)),
            Call::Delete { condition } => write(Write::delete(key.clone(), condition)),
        };
        if let Request::Write { session, .. } = &mut request
            && (client == 0 || !self.random.chance(self.options.sessionless_ppm))
        {
            let client = &mut self.clients[client];
            client.sequence = client.sequence.next();
            // The session's identity is filled in when the first attempt is sent.
            *session =
                Some(Session { client: ClientId(0), opened: Index(0), sequence: client.sequence });
        }
        let newest = self.newest.get(&key).copied().unwrap_or_default();
        self.clients[client].in_flight = Some(InFlight {
            operation: self.history.len(),
            request,
            newest,
            sent: 0,
            rejections: 0,
            waiting: None,
            timeouts: 0,
            last_timed_out: None,
            error: None,
        });
        if client == 0 {
            self.scripted_operations.push(self.history.len());
        }
        self.history.push(Operation {
            client: client as u64,
            key,
            call,
            invoked: now.0,
            returned: None,
            result: None,
        });
        true
    }

    /// Generates a client's next random operation.
    fn random_operation(&mut self, client: usize) -> Option<(Bytes, Call)> {
        if client == 0 || self.is_stopped {
            return None;
        }
        let random = &mut self.random;
        let key = key(random.between(1, self.options.keys));
        if random.chance(self.options.read_ppm) {
            return Some((key, Call::Get));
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
            return Some((key, Call::Delete { condition }));
        }
        // Values are unique, so that a read identifies the write that it saw.
        let mut value = self.history.len().to_string().into_bytes();
        let size = random.between(0, self.options.value_bytes_max) as usize;
        value.resize(value.len().max(size), b'.');
        Some((key, Call::Set { value: Bytes::from(value), condition }))
    }

    /// Sends an attempt of the current operation to a random node. After the fault phase, clients
    /// use only nodes that know a leader, because most other nodes may have been removed by then.
    fn send_attempt(&mut self, client: usize, now: Instant, nodes: &[Node]) -> ClientAction {
        let knows_a_leader =
            |node: &&Node| node.replica().is_some_and(|replica| replica.raft().leader().is_some());
        let is_recovered = |node: &&Node| self.is_stopped && !node.abandoned;
        let serving: Vec<&Node> =
            nodes.iter().filter(is_recovered).filter(knows_a_leader).collect();
        // Clients do not know about spares that have never started.
        let known: Vec<&Node> = if serving.is_empty() {
            nodes.iter().filter(|node| node.has_started()).collect()
        } else {
            serving
        };
        // The playground's only client should look sensible to a viewer: it avoids the node that
        // just timed out, and only timeouts increase its timeout. Test clients pick any node.
        let is_interactive = self.options.clients == 0;
        let current = self.clients[client].in_flight.as_ref().expect("an operation is in flight");
        let index = self.random.below(known.len() as u64) as usize;
        let skips = is_interactive && current.last_timed_out == Some(known[index].id());
        let any = known[(index + usize::from(skips)) % known.len()];
        let first = self.preferred_node.filter(|_| client == 0 && current.sent == 0);
        let node = first.and_then(|id| nodes.iter().find(|node| node.id() == id && node.is_up()));
        let node = node.unwrap_or(any);
        let Some(replica) = node.replica() else {
            // The connection is refused: back off without sending.
            let pause = self.random.duration(Duration::ZERO, self.options.timeout / 4);
            return ClientAction { send: None, wake_at: Some(now + pause) };
        };
        let ticket = self.ticket(client as u64);
        let Client { session, sequence, in_flight, .. } = &mut self.clients[client];
        let in_flight = in_flight.as_mut().expect("an operation is in flight");
        if let Request::Write { session: Some(request_session), .. } = &mut in_flight.request
            && in_flight.sent == 0
        {
            let sessions = &mut self.sessions;
            let opened = replica.raft().commit_index();
            let session = session.get_or_insert_with(|| {
                *sessions += 1;
                Session { client: ClientId(*sessions), opened, sequence: *sequence }
            });
            *request_session = Session { sequence: *sequence, ..*session };
        }
        in_flight.sent += 1;
        (in_flight.waiting, in_flight.error) = (Some((ticket, node.id())), None);
        if client == 0 {
            self.attempt = Some(Attempt::new(node.id(), ticket, &in_flight.request));
        }
        // Increase the timeout, so that retries do not overload a slow cluster.
        let factor = if is_interactive { in_flight.timeouts + 1 } else { in_flight.sent };
        let wake_at = Some(now + self.options.timeout * factor.min(TIMEOUT_FACTOR_MAX));
        ClientAction { send: Some((node.id(), ticket, in_flight.request.clone())), wake_at }
    }

    fn finish(
        &mut self,
        client: usize,
        now: Instant,
        returned: Option<Instant>,
        result: Option<Outcome>,
    ) -> ClientAction {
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
        let pause = self.random.duration(Duration::ZERO, think_max);
        ClientAction { send: None, wake_at: Some(now + pause) }
    }
}

fn key(number: u64) -> Bytes {
    Bytes::from(format!("key-{number}"))
}

/// Returns whether the request was not executed and may be retried later or on another node.
fn is_rejection(error: &Error) -> bool {
    error.is_retriable() || *error == Error::DiskFull
}

/// Returns whether a retry could take effect twice, because the write has no session.
fn is_non_idempotent(request: &Request) -> bool {
    matches!(request, Request::Write { session: None, .. })
}
