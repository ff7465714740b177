//! Two scripted clients that share a lock, to demonstrate leases and fencing tokens.
//!
//! The lock is [`LOCK_KEY`], attached to its holder's lease, and it protects [`PROTECTED_KEY`]. The
//! fencing token is the revision that created the lock key, as in etcd's lock recipe.

use raft_core::bytes::Bytes;
use raft_core::error::Error;
use raft_core::id::{ClientId, Index, LeaseId, Revision, Sequence, Ticket};
use raft_core::request::{Reply, Request, Response};
use raft_core::store::command::{Session, Write};
use raft_core::store::range::KeyRange;
use raft_core::store::txn::{Compare, Op, Put, Relation, Target, Txn};
use raft_core::text;
use raft_core::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// The key that exists while the lock is held. Its value is the holder's name.
pub const LOCK_KEY: &str = "demo/lock";

/// The key that only the lock's holder should write.
pub const PROTECTED_KEY: &str = "demo/file";

/// The time to live of a client's lease, in seconds.
pub const LEASE_TTL: u64 = 8;

/// The time from one acknowledged renewal to the next request.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a client waits for a result before it repeats its request.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Capacity of a client's queue. Further operations are dropped.
const QUEUE_MAX: usize = 16;

/// A ticket holds the client's number above this many bits. Other clients never count that high.
const TICKET_BITS: u32 = 48;

/// Identifies a lock client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockClientId {
    /// The first client.
    A,
    /// The second client.
    B,
}

impl LockClientId {
    /// Both clients.
    pub const ALL: [Self; 2] = [Self::A, Self::B];

    /// Returns "A" or "B".
    pub fn name(self) -> &'static str {
        ["A", "B"][self as usize]
    }

    /// The inverse of [`Self::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|id| id.name() == name)
    }

    /// Returns the lock client with this [`Endpoint::Client`](crate::Endpoint::Client) number.
    pub(crate) fn from_number(number: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|id| id.number() == number)
    }

    /// Returns the lock client that issued `ticket`, if one did.
    pub(crate) fn from_ticket(ticket: Ticket) -> Option<Self> {
        Self::from_number(ticket.0 >> TICKET_BITS)
    }

    /// Returns the client's number, which is above those of all other clients.
    pub(crate) fn number(self) -> u64 {
        10_000 + self as u64
    }

    fn lease(self) -> LeaseId {
        LeaseId(1 + self as u64)
    }
}

/// A command for a lock client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockAction {
    /// Obtains a lease if necessary, then tries once to take the lock.
    Acquire,
    /// Writes [`PROTECTED_KEY`]. Ignored unless the client believes that it holds the lock.
    Write {
        /// The new value.
        #[serde(with = "text")]
        value: Bytes,
        /// Whether the write is conditional on the client's fencing token.
        is_fenced: bool,
    },
    /// Stops the client's process, as a long garbage collection does.
    Pause,
    /// Continues the process.
    Resume,
}

/// A request of a lock client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockOperation {
    /// Creates the client's lease.
    Grant,
    /// Renews the lease.
    KeepAlive,
    /// Creates the lock key, unless it exists.
    Acquire,
    /// Writes the protected key.
    Write {
        /// The new value.
        value: Bytes,
        /// The fencing token, if the write is conditional on one.
        token: Option<Revision>,
    },
}

/// A client that sends one request at a time, and renews its lease while it is idle.
#[derive(Clone, Debug)]
pub struct LockClient {
    id: LockClientId,
    /// The operation in progress, followed by the waiting ones.
    queue: VecDeque<LockOperation>,
    session: Option<Session>,
    attempts: u64,
    /// When to repeat the operation in progress, if it has been attempted.
    retry_at: Option<Instant>,
    /// When to renew the lease, if the client believes that it has one.
    renew_at: Option<Instant>,
    /// The response to the last attempt, until the process runs and handles it.
    response: Option<Response>,
    is_paused: bool,
    token: Option<Revision>,
    last_result: Option<(LockOperation, bool)>,
}

impl LockClient {
    pub(crate) fn new(id: LockClientId) -> Self {
        Self {
            id,
            queue: VecDeque::new(),
            session: None,
            attempts: 0,
            retry_at: None,
            renew_at: None,
            response: None,
            is_paused: false,
            token: None,
            last_result: None,
        }
    }

    /// Returns whether the client's process is paused.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns the fencing token while the client believes that it holds the lock.
    pub fn token(&self) -> Option<Revision> {
        self.token
    }

    /// Returns the oldest unfinished operation.
    pub fn pending(&self) -> Option<&LockOperation> {
        self.queue.front()
    }

    /// Returns the last finished `Acquire` or `Write`, and whether it succeeded. Queuing another
    /// clears it.
    pub fn last_result(&self) -> Option<&(LockOperation, bool)> {
        self.last_result.as_ref()
    }

    pub(crate) fn on_action(&mut self, action: LockAction) {
        match action {
            LockAction::Pause => self.is_paused = true,
            LockAction::Resume => self.is_paused = false,
            _ if self.queue.len() >= QUEUE_MAX => {}
            LockAction::Acquire if self.token.is_none() => {
                self.queue.extend(self.renew_at.is_none().then_some(LockOperation::Grant));
                self.queue.push_back(LockOperation::Acquire);
                self.last_result = None;
            }
            LockAction::Write { value, is_fenced } if self.token.is_some() => {
                let token = self.token.filter(|_| is_fenced);
                self.queue.push_back(LockOperation::Write { value, token });
                self.last_result = None;
            }
            LockAction::Acquire | LockAction::Write { .. } => {}
        }
    }

    /// Stores a response for [`Self::poll`], unless it is outdated or calls for a retry.
    pub(crate) fn on_response(&mut self, ticket: Ticket, response: Response) {
        let needs_retry = |error: &Error| error.is_retriable() || *error == Error::OutcomeUnknown;
        if ticket == self.ticket() && !response.as_ref().is_err_and(needs_retry) {
            self.response = Some(response);
        }
    }

    /// Returns when [`Self::poll`] must be called next.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.retry_at.or(self.renew_at).filter(|_| !self.is_paused)
    }

    /// Runs the client and returns the request to send, if any. A new session is opened at the
    /// index `committed`.
    pub(crate) fn poll(&mut self, now: Instant, committed: Index) -> Option<(Ticket, Request)> {
        if self.is_paused {
            return None;
        }
        if let Some(response) = self.response.take() {
            self.finish(now, &response);
        }
        if self.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        if self.queue.is_empty() && self.renew_at.is_some_and(|at| at <= now) {
            self.queue.push_back(LockOperation::KeepAlive);
        }
        let write = self.write_for(self.queue.front()?);
        self.attempts += 1;
        let client = ClientId(self.ticket().0);
        let new_session = Session { client, opened: committed, sequence: Sequence(0) };
        let session = self.session.get_or_insert(new_session);
        if self.retry_at.replace(now + RETRY_INTERVAL).is_none() {
            session.sequence = session.sequence.next();
        }
        let request = Request::Write { session: self.session, write, count_replicas: false };
        Some((self.ticket(), request))
    }

    /// Returns the ticket of the last attempt.
    fn ticket(&self) -> Ticket {
        Ticket(self.id.number() << TICKET_BITS | self.attempts)
    }

    fn write_for(&self, operation: &LockOperation) -> Write {
        let lease = self.id.lease();
        match operation {
            LockOperation::Grant => Write::Grant { id: Some(lease), ttl: LEASE_TTL },
            LockOperation::KeepAlive => Write::KeepAlive { id: lease },
            LockOperation::Acquire => {
                let put = Put::new(LOCK_KEY.into(), self.id.name().into());
                // The create revision of an absent key is 0.
                guarded_put(Put { lease: Some(lease), ..put }, Some(Revision(0)))
            }
            LockOperation::Write { value, token } => {
                guarded_put(Put::new(PROTECTED_KEY.into(), value.clone()), *token)
            }
        }
    }

    fn finish(&mut self, now: Instant, response: &Response) {
        let Some(operation) = self.queue.pop_front() else { return };
        self.retry_at = None;
        match (&operation, response) {
            (_, Ok(Reply::Lease(_))) => self.renew_at = Some(now + RENEWAL_INTERVAL),
            (_, Err(Error::SessionExpired)) => self.session = None,
            (_, Err(Error::LeaseNotFound)) => (self.renew_at, self.token) = (None, None),
            (LockOperation::Acquire, Ok(Reply::Txn(txn))) if txn.succeeded => {
                self.token = Some(txn.revision);
            }
            (LockOperation::Write { .. }, Ok(Reply::Txn(txn))) if !txn.succeeded => {
                self.token = None;
            }
            _ => {}
        }
        if matches!(operation, LockOperation::Acquire | LockOperation::Write { .. }) {
            let succeeded = matches!(response, Ok(Reply::Txn(txn)) if txn.succeeded);
            self.last_result = Some((operation, succeeded));
        }
    }
}

/// Returns a transaction that executes `put` if the lock key was created at `lock_revision`, or
/// unconditionally if that is `None`.
fn guarded_put(put: Put, lock_revision: Option<Revision>) -> Write {
    let compare = Vec::from_iter(lock_revision.map(|revision| Compare {
        keys: KeyRange::Key(LOCK_KEY.into()),
        relation: Relation::Equal,
        target: Target::CreateRevision(revision.0 as i64),
    }));
    Write::Txn(Txn { compare, success: vec![Op::Put(put)], failure: Vec::new() })
}
