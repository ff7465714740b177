//! A client that keeps taking and releasing a lock, or campaigning and resigning.
//!
//! An impatient one retries with the same lease. With etcd's API each call is a recipe that runs
//! inside a node, and goes on until that node learns that the client has given up. A patient one
//! waits for the result of each call, even if it has lost its lease.

use crate::checker::{Exemption, LOCK_NAME, LockReport, Report};
use crate::client::{Api, Context, Lease, Requester, Runner};
use crate::options::TTL_MAX;
use crate::sometimes::Point;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::lock::{Acquire, AwaitLoss, Place, Release};
use raft_kv_protocol::client::{Backoff, Call};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Availability;
use std::fmt::Debug;
use std::time::Duration;

/// Keeps the IDs of the leases apart from those that other clients revoke.
const LEASE_OFFSET: u64 = 3 << 40;

#[derive(Clone, Debug)]
pub(crate) struct Contender {
    timeout: Duration,
    lease: Lease,
    /// When the client revokes its lease, whatever it is doing then.
    revoke_at: Instant,
    /// The key of its latest attempt to acquire the lock, and whether no other has had that key.
    latest: (Bytes, bool),
    /// The lock that the client was told it holds, until it first tries to release it.
    held: Option<Place>,
    /// A lock whose release has no known result.
    unreleased: Option<Place>,
    awaited: Option<Task>,
    abandoned: Vec<Task>,
    /// When the client gives up on `awaited`, or else when it makes its next call.
    due_at: Instant,
}

/// One call of the client.
#[derive(Clone, Debug)]
struct Task {
    work: Work,
    runner: Runner,
    /// When the process that runs the task gets to it, and when it stops the current work.
    starts_at: Instant,
    ends_at: Instant,
}

#[derive(Clone, Debug)]
enum Work {
    Acquire(Acquire),
    AwaitLoss(AwaitLoss),
    Release(Release, Place),
    /// A release that sends no further write. Its node may still retry the one in flight.
    Linger,
    Proclaim(Place, LeaseId),
    Withdraw(Acquire),
    Done,
}

/// The result of a [`Task`].
enum Told {
    Held(Place),
    Lost(Place),
    Released,
    Proclaimed,
    /// The withdrawal of a call that had joined the queue with this key has been applied.
    Withdrawn(Bytes, Revision),
    Failed,
}

impl Contender {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            lease: Lease::new(Requester::in_turn(Api::Native, timeout)),
            revoke_at: Instant::MAX,
            latest: (Bytes::new(), false),
            held: None,
            unreleased: None,
            awaited: None,
            abandoned: Vec::new(),
            due_at: Instant(0),
        }
    }

    /// The call to lock or unlock for which the client waits.
    pub(crate) fn awaited(&self) -> Option<&impl Debug> {
        let work = self.awaited.as_ref().map(|task| &task.work);
        work.filter(|work| matches!(work, Work::Acquire(_) | Work::Release(..)))
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        let is_waiting = cx.is_patient && self.awaited().is_some();
        if cx.is_stopped && cx.is_patient && self.held.is_some() {
            self.due_at = cx.now;
        } else if cx.is_stopped && !is_waiting {
            self.lease.abandon(cx);
            let tasks = self.abandoned.drain(..).chain(self.awaited.take());
            return tasks.for_each(|mut task| task.runner.cancel(cx));
        }
        if cx.is_due(self.revoke_at) {
            (self.revoke_at, self.held) = (Instant::MAX, None);
            self.lease.revoke(cx);
        }
        self.lease.poll(cx);
        if self.lease.id().is_none() {
            if !is_waiting {
                self.give_up(cx);
            }
            cx.sometimes.hit_if(self.held.is_some(), Point::LockLostWithLease);
            (self.held, self.unreleased) = (None, None);
        }
        if cx.is_due(self.due_at) {
            let pauses = self.awaited().is_some() && cx.random.below(4) == 0;
            self.give_up(cx);
            if pauses {
                self.due_at = cx.pause(self.timeout);
            } else {
                self.call(cx);
            }
        }
        if let Some(told) = self.awaited.as_mut().and_then(|task| task.poll(cx)) {
            cx.sometimes.hit_if(is_waiting && cx.is_stopped, Point::LockCallOutlastedFaults);
            let has_failed = matches!(told, Told::Failed) && self.lease.id().is_none();
            cx.sometimes.hit_if(is_waiting && has_failed, Point::WaiterLostLease);
            self.abandoned.extend(self.awaited.take());
            self.due_at = cx.pause(self.timeout / 4);
            self.on_result(cx, told);
        }
        self.abandoned.retain_mut(|task| {
            let was_withdrawing = matches!(task.work, Work::Withdraw(_));
            if let Some(Told::Withdrawn(key, revision)) = task.poll(cx)
                && self.latest == (key.clone(), true)
            {
                cx.report(Report::Lock(LockReport::Withdrawn(key, revision)));
            }
            let is_done = matches!(task.work, Work::Done);
            let is_late = was_withdrawing && is_done && self.held.is_some();
            cx.sometimes.hit_if(is_late, Point::WithdrawalAfterRetry);
            !is_done
        });
    }

    fn on_result(&mut self, cx: &mut Context<'_>, told: Told) {
        match (told, self.lease.id()) {
            (Told::Held(place), Some(lease)) => {
                cx.report(Report::Locked(lease, place.clone()));
                let longest = self.timeout * cx.random.pick(&[1, 1, 1, 2, 12]) / 2;
                (self.held, self.due_at) = (Some(place.clone()), cx.pause(longest));
                match cx.random.below(4) {
                    0 => self.spawn(cx, Api::Native, Work::AwaitLoss(AwaitLoss(place))),
                    1 => self.spawn(cx, Api::Native, Work::Proclaim(place, lease)),
                    _ => {}
                }
            }
            (Told::Lost(place), _) => cx.report(Report::Lock(LockReport::Gone(place))),
            (Told::Released, _) => self.unreleased = None,
            _ => {}
        }
    }

    /// Stops waiting for the current call. A node learns of that later.
    fn give_up(&mut self, cx: &mut Context<'_>) {
        let Some(mut task) = self.awaited.take() else { return };
        let is_remote = task.runner.requester.api != Api::Native;
        task.ends_at = if is_remote { cx.random_deadline() } else { cx.now };
        self.abandoned.push(task);
    }

    fn call(&mut self, cx: &mut Context<'_>) {
        let unique = cx.connections.unique();
        let Some(lease) = self.lease.id() else {
            if self.lease.is_absent() {
                self.lease.requester.api = cx.random_api();
                self.lease.grant(cx, LeaseId(LEASE_OFFSET + unique), TTL_MAX);
                let longest = self.timeout * cx.random.pick(&[4, 16, 100]);
                self.revoke_at = cx.pause(longest);
            }
            self.due_at = cx.pause(self.timeout / 4);
            return;
        };
        let is_election = cx.random.below(3) == 0;
        let retried = self.unreleased.take().filter(|_| cx.random.below(2) == 0);
        self.unreleased = self.held.take().or(retried);
        let work = if let Some(place) = self.unreleased.clone() {
            cx.report(Report::Unlocking(lease));
            Work::Release(
                Release::new(place.key.clone(), is_election.then_some(place.token)),
                place,
            )
        } else {
            for task in &mut self.abandoned {
                if Exemption::UnlockAfterNextLock.applies_if(matches!(task.work, Work::Release(..)))
                {
                    cx.sometimes.hit_if(!task.runner.requester.is_idle(), Point::LockDuringUnlock);
                    task.work = Work::Linger;
                }
            }
            let value = is_election.then(|| cx.random.pick(&["x", "y"]).into());
            let acquire = Acquire::new(LOCK_NAME, lease, value, unique);
            self.latest = (acquire.key().clone(), self.latest.0 != *acquire.key());
            Work::Acquire(acquire)
        };
        let (api, node) = (cx.random_api(), cx.random_node());
        let host = cx.connect_after(node, api).filter(|_| api == Api::Etcd);
        self.spawn(cx, host.map_or(Api::Native, Api::Local), work);
        self.due_at = match cx.random.below(3) {
            _ if cx.is_patient => Instant::MAX,
            0 => cx.now + self.timeout * 4,
            _ => cx.random_deadline(),
        };
        cx.wake_at(self.due_at);
    }

    fn spawn(&mut self, cx: &mut Context<'_>, api: Api, work: Work) {
        let is_delayed = api != Api::Native && cx.random.below(8) == 0;
        let starts_at = cx.pause(if is_delayed { self.timeout } else { Duration::ZERO });
        let mut runner = Runner::new(Requester::in_turn(api, self.timeout));
        runner.requester.last_node = cx.random_node();
        self.awaited = Some(Task { work, runner, starts_at, ends_at: Instant::MAX });
    }
}

impl Task {
    fn poll(&mut self, cx: &mut Context<'_>) -> Option<Told> {
        if let Api::Local(host) = self.runner.requester.api {
            let Some(node) = host.find(cx.nodes) else {
                cx.sometimes.hit(Point::RecipeDiedWithNode);
                self.work = Work::Done;
                return Some(self.end(cx, Told::Failed));
            };
            if node.is_paused() {
                cx.pause(cx.options.timing.election_timeout_min);
                return None;
            }
            // An isolated node keeps its watches, so a call without a timeout requires a leader.
            if cx.is_patient && self.runner.is_waiting() {
                cx.wake_at(cx.now + cx.options.timing.election_timeout_max);
                if node.replica().is_some_and(|it| it.availability() == Availability::Isolated) {
                    return Some(self.end(cx, Told::Failed));
                }
            }
        }
        if cx.is_due(self.ends_at) {
            return Some(self.end(cx, Told::Failed));
        }
        if !cx.is_due(self.starts_at) {
            return None;
        }
        if let Some(result) = self.advance(cx) {
            return Some(self.end(cx, result.unwrap_or(Told::Failed)));
        }
        let wait = match &self.work {
            _ if !self.runner.is_waiting() => return None,
            Work::Acquire(it) => LockReport::Queued(it.key().clone()),
            Work::AwaitLoss(it) => LockReport::Holding(it.0.clone()),
            _ => return None,
        };
        cx.report(Report::Waiting(self.runner.watches(), wait));
        None
    }

    /// Advances the current work, and returns its result once it has one.
    fn advance(&mut self, cx: &mut Context<'_>) -> Option<Result<Told, Error>> {
        let runner = &mut self.runner;
        Some(match &mut self.work {
            Work::Acquire(it) => runner.poll(cx, it).transpose()?.map(|held| {
                cx.report(Report::Lock(LockReport::First(held.place.clone(), held.revision)));
                Told::Held(held.place)
            }),
            Work::AwaitLoss(it) => {
                runner.poll(cx, it).transpose()?.map(|()| Told::Lost(it.0.clone()))
            }
            Work::Release(it, place) => runner.poll(cx, it).transpose()?.map(|_| {
                cx.report(Report::Lock(LockReport::Gone(place.clone())));
                Told::Released
            }),
            Work::Proclaim(place, lease) => {
                if runner.requester.is_idle() {
                    let txn = place.proclaim("z".into(), Some(*lease));
                    runner.requester.start(cx, Call::new(txn.into(), Instant::MAX));
                }
                if let Ok(Reply::Txn(result)) = runner.requester.poll(cx)? {
                    cx.report(Report::Lock(if result.succeeded {
                        LockReport::Proclaimed(place.clone(), *lease, result.revision)
                    } else {
                        LockReport::Gone(place.clone())
                    }));
                }
                Ok(Told::Proclaimed)
            }
            Work::Withdraw(it) => {
                if runner.requester.is_idle() {
                    runner.requester.start(cx, Call::new(it.withdrawal(), Instant::MAX));
                }
                match runner.requester.poll(cx)? {
                    Err(error) if error.is_transient() => {
                        self.starts_at = cx.now + Backoff::MAX;
                        cx.wake_at(self.starts_at);
                        return None;
                    }
                    Ok(Reply::Txn(result)) if it.has_joined() => {
                        Ok(Told::Withdrawn(it.key().clone(), result.revision))
                    }
                    _ => Ok(Told::Failed),
                }
            }
            Work::Linger | Work::Done => return None,
        })
    }

    /// Ends the current work. A call that has not acquired its lock goes on to withdraw.
    fn end(&mut self, cx: &mut Context<'_>, told: Told) -> Told {
        self.runner.cancel(cx);
        self.work = match (&self.work, &told) {
            (Work::Acquire(recipe), Told::Failed) => {
                cx.wake_at(cx.now);
                self.ends_at = cx.now + cx.options.timing.election_timeout_max * 4;
                Work::Withdraw(recipe.clone())
            }
            _ => Work::Done,
        };
        told
    }
}
