//! A client that keeps taking and releasing a lock, or campaigning and resigning.
//!
//! It is impatient, and retries with the same lease. With etcd's API each call is a recipe that
//! runs inside a node, and goes on until that node learns that the client has given up.

use crate::checker::{Exemption, Report};
use crate::client::{Api, Context, Lease, Requester, Runner};
use crate::options::TTL_MAX;
use crate::sometimes::Point;
use raft_kv_core::client::lock::{Acquire, AwaitLoss, Place, Release};
use raft_kv_core::client::{Backoff, Call};
use raft_kv_core::id::LeaseId;
use raft_kv_core::request::Request;
use raft_kv_core::time::Instant;
use std::time::Duration;

/// The name of the lock. No other client writes keys with this prefix.
const NAME: &[u8] = b"lock";

/// Keeps the IDs of the leases apart from those that other clients revoke.
const LEASE_OFFSET: u64 = 3 << 40;

#[derive(Clone, Debug)]
pub(crate) struct Contender {
    timeout: Duration,
    lease: Lease,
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
    Release(Release),
    /// A release that sends no further write. Its node may still retry the one in flight.
    Linger,
    Withdraw(Request),
    Done,
}

/// The result of a [`Task`].
enum Told {
    Held(Place),
    Lost(Place),
    Released,
    Failed,
}

impl Contender {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            lease: Lease::new(Requester::in_turn(Api::Native, timeout)),
            held: None,
            unreleased: None,
            awaited: None,
            abandoned: Vec::new(),
            due_at: Instant(0),
        }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if cx.is_stopped {
            self.lease.abandon(cx);
            let tasks = self.abandoned.drain(..).chain(self.awaited.take());
            return tasks.for_each(|mut task| task.runner.cancel(cx));
        }
        self.lease.poll(cx);
        if self.lease.id().is_none() {
            self.give_up(cx);
            cx.sometimes.hit_if(self.held.is_some(), Point::LockLostWithLease);
            (self.held, self.unreleased) = (None, None);
        }
        if cx.is_due(self.due_at) {
            self.give_up(cx);
            self.call(cx);
        }
        if let Some(told) = self.awaited.as_mut().and_then(|task| task.poll(cx)) {
            self.abandoned.extend(self.awaited.take());
            self.due_at = cx.pause(self.timeout / 4);
            self.on_result(cx, told);
        }
        self.abandoned.retain_mut(|task| {
            let was_withdrawing = matches!(task.work, Work::Withdraw(_));
            task.poll(cx);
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
                if cx.random.below(4) == 0 {
                    self.spawn(cx, Api::Native, Work::AwaitLoss(AwaitLoss(place)));
                }
            }
            (Told::Lost(place), _) => cx.report(Report::LockLost(place)),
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
            }
            self.due_at = cx.pause(self.timeout / 4);
            return;
        };
        let is_election = cx.random.below(3) == 0;
        let retried = self.unreleased.take().filter(|_| cx.random.below(2) == 0);
        self.unreleased = self.held.take().or(retried);
        let work = if let Some(Place { key, token }) = self.unreleased.clone() {
            cx.report(Report::Unlocking(lease));
            Work::Release(Release::new(key, is_election.then_some(token)))
        } else {
            for task in &mut self.abandoned {
                if Exemption::UnlockAfterNextLock.applies_if(matches!(task.work, Work::Release(_)))
                {
                    cx.sometimes.hit_if(!task.runner.requester.is_idle(), Point::LockDuringUnlock);
                    task.work = Work::Linger;
                }
            }
            let value = is_election.then(|| cx.random.pick(&["x", "y"]).into());
            Work::Acquire(Acquire::new(NAME, lease, value, unique))
        };
        let (api, node) = (cx.random_api(), cx.random_node());
        let host = cx.connect_after(node, api).filter(|_| api == Api::Etcd);
        self.spawn(cx, host.map_or(Api::Native, Api::Local), work);
        let is_patient = cx.random.below(3) == 0;
        self.due_at = if is_patient { cx.now + self.timeout * 4 } else { cx.random_deadline() };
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
        }
        if cx.is_due(self.ends_at) {
            return Some(self.end(cx, Told::Failed));
        }
        if !cx.is_due(self.starts_at) {
            return None;
        }
        let runner = &mut self.runner;
        let result = match &mut self.work {
            Work::Acquire(it) => runner.poll(cx, it).transpose()?.map(|it| Told::Held(it.place)),
            Work::AwaitLoss(it) => {
                runner.poll(cx, it).transpose()?.map(|()| Told::Lost(it.0.clone()))
            }
            Work::Release(it) => runner.poll(cx, it).transpose()?.map(|_| Told::Released),
            Work::Withdraw(request) => {
                if runner.requester.is_idle() {
                    runner.requester.start(cx, Call::new(request.clone(), Instant::MAX));
                }
                if runner.requester.poll(cx)?.is_err_and(|error| error.is_transient()) {
                    self.starts_at = cx.now + Backoff::MAX;
                    cx.wake_at(self.starts_at);
                    return None;
                }
                Ok(Told::Failed)
            }
            Work::Linger | Work::Done => return None,
        };
        Some(self.end(cx, result.unwrap_or(Told::Failed)))
    }

    /// Ends the current work. A call that has not acquired its lock goes on to withdraw.
    fn end(&mut self, cx: &mut Context<'_>, told: Told) -> Told {
        self.runner.cancel(cx);
        self.work = match (&self.work, &told) {
            (Work::Acquire(recipe), Told::Failed) => {
                cx.wake_at(cx.now);
                self.ends_at = cx.now + cx.options.timing.election_timeout_max * 4;
                Work::Withdraw(recipe.withdrawal())
            }
            _ => Work::Done,
        };
        told
    }
}
