//! Two scripted clients that share a lock, to demonstrate leases and fencing tokens.
//!
//! The lock is [`LOCK_NAME`], and it protects [`PROTECTED_KEY`]. A client that finds the lock taken
//! withdraws instead of waiting.

pub use crate::faults::lock::{LockAction, LockClientId};

use crate::client::{Api, Context, Lease, Requester, Runner};
use raft_kv_protocol::api::{Op, Put, Txn};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::Call;
use raft_kv_protocol::client::lock::{Acquire, Place};
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// The prefix of all keys that these clients write.
pub(super) const PREFIX: &str = "demo/";

/// The name of the lock. The value of each contender's key is its name.
pub const LOCK_NAME: &str = "demo/lock";

/// The key that only the lock's holder should write.
pub const PROTECTED_KEY: &str = "demo/file";

/// The time to live of a client's lease, in seconds.
pub const LEASE_TTL: u64 = 8;

/// How long a client waits for a result before it repeats its request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Capacity of a client's queue. Further operations are dropped.
const QUEUE_MAX: usize = 16;

/// A request of a lock client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockOperation {
    /// Creates the client's lease.
    Grant,
    /// Renews the lease.
    KeepAlive,
    /// Tries to take the lock.
    Acquire,
    /// Writes the protected key.
    Write {
        /// The new value.
        value: Bytes,
        /// The place in the lock's queue on which the write is conditional, if any.
        fence: Option<Place>,
    },
}

/// A client that executes one command at a time, and renews its lease meanwhile.
#[derive(Clone, Debug)]
pub struct LockClient {
    id: LockClientId,
    /// The operation in progress, followed by the waiting ones.
    queue: VecDeque<LockOperation>,
    lease: Lease,
    grants: u64,
    runner: Runner,
    /// The attempt to take the lock, until it succeeds or withdraws.
    acquire: Option<Acquire>,
    is_paused: bool,
    place: Option<Place>,
    last_result: Option<(LockOperation, bool)>,
}

impl LockClient {
    pub(crate) fn new(id: LockClientId) -> Self {
        Self {
            id,
            queue: VecDeque::new(),
            lease: Lease::new(Requester::in_turn(Api::Native, TIMEOUT)),
            grants: 0,
            runner: Runner::new(Requester::in_turn(Api::Native, TIMEOUT)),
            acquire: None,
            is_paused: false,
            place: None,
            last_result: None,
        }
    }

    /// Returns whether the client's process is paused.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns the fencing token while the client believes that it holds the lock.
    pub fn token(&self) -> Option<Revision> {
        self.place.as_ref().map(|place| place.token)
    }

    /// Returns the oldest unfinished operation.
    pub fn pending(&self) -> Option<&LockOperation> {
        self.queue
            .front()
            .or((!self.lease.requester.is_idle()).then_some(&LockOperation::KeepAlive))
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
            LockAction::Acquire if self.place.is_none() => {
                self.queue.extend(self.lease.id().is_none().then_some(LockOperation::Grant));
                self.queue.push_back(LockOperation::Acquire);
                self.last_result = None;
            }
            LockAction::Write { value, is_fenced } if self.place.is_some() => {
                let fence = self.place.clone().filter(|_| is_fenced);
                self.queue.push_back(LockOperation::Write { value, fence });
                self.last_result = None;
            }
            LockAction::Acquire | LockAction::Write { .. } => {}
        }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if self.is_paused {
            return;
        }
        // Requests go straight to the leader, so that a viewer has fewer messages to follow.
        let leaders = cx.nodes.iter().filter(|node| node.is_leader());
        let leader = leaders.max_by_key(|node| node.replica().map(|it| it.raft().term()));
        self.lease.requester.preferred = leader.map(|node| node.id);
        self.runner.requester.preferred = leader.map(|node| node.id);
        if self.queue.front() == Some(&LockOperation::Grant) && self.lease.is_absent() {
            self.lease.grant(cx, LeaseId(1 + self.id as u64 + 2 * self.grants), LEASE_TTL);
            self.grants += 1;
        }
        self.lease.poll(cx);
        self.place.take_if(|_| self.lease.id().is_none());
        let Some(operation) = self.queue.front().cloned() else { return };
        let result = match &operation {
            LockOperation::Acquire => self.try_lock(cx),
            LockOperation::Write { value, fence } => self.write(cx, value, fence.as_ref()),
            _ => self.lease.requester.is_idle().then_some(true),
        };
        let Some(succeeded) = result else { return };
        self.queue.pop_front();
        self.last_result = (operation != LockOperation::Grant).then_some((operation, succeeded));
        cx.wake_at(cx.now);
    }

    /// Returns whether the client has the lock, once that is decided.
    fn try_lock(&mut self, cx: &mut Context<'_>) -> Option<bool> {
        if self.acquire.is_none() && self.runner.requester.is_idle() {
            let Some(lease) = self.lease.id() else { return Some(false) };
            let (name, unique) = (self.id.name().into(), cx.connections.unique());
            self.acquire = Some(Acquire::new(LOCK_NAME.as_bytes(), lease, Some(name), unique));
        }
        if let Some(acquire) = &mut self.acquire {
            match self.runner.poll(cx, acquire) {
                Ok(None) if !self.runner.is_waiting() => return None,
                Ok(Some(held)) => {
                    (self.acquire, self.place) = (None, Some(held.place));
                    return Some(true);
                }
                Ok(None) | Err(_) => self.runner.cancel(cx),
            }
            self.runner.requester.start(cx, Call::new(acquire.withdrawal(), Instant::MAX));
            self.acquire = None;
        }
        self.runner.requester.poll(cx).map(|_| false)
    }

    /// Returns whether the store has accepted the write, once that is known.
    fn write(
        &mut self,
        cx: &mut Context<'_>,
        value: &Bytes,
        fence: Option<&Place>,
    ) -> Option<bool> {
        let requester = &mut self.runner.requester;
        if requester.is_idle() {
            let put = Op::Put(Put::new(PROTECTED_KEY.into(), value.clone()));
            let txn = Txn { compare: fence.map(Place::guard).into_iter().collect(), ..put.into() };
            requester.start(cx, Call::new(txn.into(), Instant::MAX));
        }
        Some(matches!(requester.poll(cx)?, Ok(Reply::Txn(txn)) if txn.succeeded))
    }
}
