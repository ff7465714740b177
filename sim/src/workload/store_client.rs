//! A client that uses ranges, transactions, leases, compaction and local reads. It does not judge
//! the responses: the checker compares each with the model as it leaves its node.

use crate::client::{Api, Context, Requester};
use crate::sometimes::Point;
use crate::workload::requests::Generator;
use crate::workload::{THINK_MIN, access};
use raft_kv_protocol::api::{AuthChange, Caller, KeyRange, Op, Put, Range, Read, Txn, Write};
use raft_kv_protocol::client::{Call, LeaseTimer};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::{Consistency, Reply, Request, Response};
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// The part that a client plays in authentication.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// The run has no authentication.
    Anonymous,
    /// Sends each request as a random caller.
    User,
    /// Changes users and roles. Holds the number of completed steps of [`access::setup`].
    Administrator(usize),
}

#[derive(Clone, Debug)]
pub(crate) struct StoreClient {
    role: Role,
    think_max: Duration,
    requester: Requester,
    /// The call in progress.
    current: Option<(Caller, Request)>,
    /// When that call started, or else when the next one does.
    starts_at: Instant,
    lease: Option<LeaseTimer>,
}

impl StoreClient {
    pub(crate) fn new(role: Role, think_max: Duration, timeout: Duration) -> Self {
        let requester = Requester::new(Api::Native, timeout);
        Self { role, think_max, requester, current: None, starts_at: Instant(0), lease: None }
    }

    /// The call for which the client waits.
    ///
    /// A read of a change that the undo history has lost does not count. The client retries it,
    /// because another node may have the change, but none need have it (seed 136006552).
    pub(crate) fn awaited(&self) -> Option<&Request> {
        let call = &self.requester.current.as_ref()?.call;
        let is_lost = matches!(call.give_up(), Error::LostChange { .. });
        (!is_lost).then(|| call.request())
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if cx.is_stopped {
            return if cx.is_patient {
                _ = self.requester.poll(cx);
            } else {
                self.requester.cancel(cx);
            };
        }
        if self.current.is_none() && cx.is_due(self.starts_at) {
            self.start_next(cx);
        }
        while let Some(response) = self.requester.poll(cx)
            && let Some((caller, request)) = self.current.take()
        {
            self.on_result(cx.now, &request, &response);
            let reply = response.ok().filter(|_| cx.random.below(4) == 0);
            match reply.and_then(|reply| self.follow_up(cx, caller, request, &reply)) {
                Some((caller, request)) => {
                    let other = cx.connect_after(self.requester.last_node, Api::Native);
                    self.requester.preferred = other.map(|host| host.node);
                    let call = Call::new(request, deadline(cx));
                    self.start(cx, caller, call);
                }
                None => self.think(cx),
            }
        }
    }

    /// The setup has no pauses, so that most of the run has authentication on.
    fn think(&mut self, cx: &mut Context<'_>) {
        let is_setting_up =
            matches!(self.role, Role::Administrator(step) if step < access::setup().len());
        let is_hurried = is_setting_up && self.requester.preferred.is_some();
        let longest = if is_hurried { THINK_MIN } else { self.think_max };
        self.starts_at = cx.now + cx.random.duration(THINK_MIN, longest);
        cx.wake_at(self.starts_at);
    }

    fn start(&mut self, cx: &mut Context<'_>, caller: Caller, call: Call) {
        (self.current, self.starts_at) = (Some((caller.clone(), call.request().clone())), cx.now);
        self.requester.api = if cx.random.below(8) == 0 { Api::Plain } else { cx.random_api() };
        // Without a deadline, a deleted user would try to log in forever.
        let can_log_in = matches!(caller, Caller::User { password_revision: Some(_), .. })
            && call.deadline() != Instant::MAX
            && cx.random.below(4) > 0;
        let call = if can_log_in { call.with_login() } else { call };
        self.requester.start_as(cx, caller, call);
    }

    fn start_next(&mut self, cx: &mut Context<'_>) {
        // Staying with a node makes local reads follow the client's own writes.
        let same = self.requester.preferred.take().filter(|_| cx.random.below(4) > 0);
        let node = same.unwrap_or_else(|| cx.random_node());
        let Some(replica) = cx.connect(node, Api::Native).and_then(|host| cx.replica(host)) else {
            return self.think(cx);
        };
        self.requester.preferred = Some(node);
        let caller = match self.role {
            Role::Anonymous => Caller::Anonymous,
            Role::Administrator(_) if cx.random.below(8) > 0 => access::root(),
            Role::User | Role::Administrator(_) => {
                access::caller(replica.store().auth(), cx.random)
            }
        };
        let renewal = self.lease.as_mut().and_then(|timer| timer.renew(cx.now));
        let lease = self.lease.map(|timer| timer.id());
        // Some leases are abandoned, and must expire. A lost one may have outlived an outage.
        let lost = self.lease.take_if(|timer| timer.is_lost(cx.now));
        self.lease.take_if(|_| renewal.is_some() && cx.random.below(5) == 0);
        let call = renewal.filter(|_| self.lease.is_some()).unwrap_or_else(|| {
            let request = match lost {
                Some(timer) => Write::KeepAlive { id: timer.id() }.into(),
                None => self.next_request(Generator::new(cx.random, replica.store(), lease)),
            };
            Call::new(request, deadline(cx))
        });
        self.start(cx, caller, call);
    }

    fn next_request(&self, mut generator: Generator<'_>) -> Request {
        if let Role::Administrator(step) = self.role {
            let planned = access::setup().into_iter().nth(step);
            let any = || access::change(generator.store.auth(), generator.random);
            return Write::Auth(planned.unwrap_or_else(any)).into();
        }
        let is_user = matches!(self.role, Role::User);
        let consistency = match generator.random.below(5) {
            0 => Consistency::Local,
            1 => Consistency::Linearizable,
            2 if is_user => return generator.short_write().into(),
            _ => return generator.write().into(),
        };
        let is_query = is_user && generator.random.below(8) == 0;
        let read =
            if is_query { Read::Auth(access::query(generator.random)) } else { generator.read() };
        Request::Read { read, consistency }
    }

    fn on_result(&mut self, now: Instant, request: &Request, response: &Response) {
        let is_served = !response.as_ref().is_err_and(Error::is_transient);
        self.requester.preferred = is_served.then_some(self.requester.last_node);
        let Request::Write { write, .. } = request else { return };
        match (write, response, &mut self.lease, &mut self.role) {
            (Write::KeepAlive { .. }, _, Some(timer), _) => timer.on_response(now, response),
            (_, Ok(Reply::Lease(lease)), ..) => {
                self.lease = Some(LeaseTimer::new(lease, self.starts_at));
            }
            (Write::Auth(change), _, _, Role::Administrator(step)) if is_served => {
                let is_off = *change == AuthChange::Disable && response.is_ok();
                *step = if is_off { 0 } else { *step + 1 };
            }
            _ => {}
        }
    }

    /// A request that relies on the revision, lease or user that a write has just created.
    fn follow_up(
        &self,
        cx: &mut Context<'_>,
        caller: Caller,
        request: Request,
        reply: &Reply,
    ) -> Option<(Caller, Request)> {
        use AuthChange::{AddUser, GrantRole, SetPassword};
        let Request::Write { write, .. } = request else { return None };
        let put = |lease| Txn::from(Op::Put(Put { lease, ..Put::new("b".into(), "x".into()) }));
        let range = |revision| Range { revision, ..Range::new(KeyRange::Key("a".into())) };
        let (point, caller, read, write) = match (write, reply) {
            (_, Reply::Txn(result)) => {
                let range = range(Some(result.revision));
                (
                    Point::RevisionUsedAtOnce,
                    caller,
                    Read::Range(range.clone()),
                    Op::Range(range).into(),
                )
            }
            (Write::Grant { .. }, Reply::Lease(lease)) => {
                let read = Read::Lease { id: lease.id, keys: true };
                (Point::LeaseUsedAtOnce, caller, read, put(Some(lease.id)))
            }
            (
                Write::Auth(
                    AddUser { user, .. } | SetPassword { user, .. } | GrantRole { user, .. },
                ),
                _,
            ) => {
                // The node that has answered issues the token.
                let replica = cx.replica(cx.connect(self.requester.last_node, Api::Native)?)?;
                let password_revision = Some(replica.store().auth().user(&user)?.password_revision);
                let caller = Caller::User { name: user, password_revision };
                (Point::UserUsedAtOnce, caller, Read::Range(range(None)), put(None))
            }
            _ => return None,
        };
        cx.sometimes.hit(point);
        Some((caller, if cx.random.below(2) == 0 { read.into() } else { Write::Txn(write).into() }))
    }
}

fn deadline(cx: &mut Context<'_>) -> Instant {
    match cx.random.below(8) {
        _ if cx.is_patient => Instant::MAX,
        0 => cx.random_deadline(),
        _ => cx.now + cx.options.timing.election_timeout_max * 4,
    }
}
