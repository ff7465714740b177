//! Drives a [`Call`] for each request, so that a sequence of reads can be an `async fn`.
//!
//! There is no executor: the model polls its few futures after every input.

use raft_kv_admin::health::capitalize;
use raft_kv_protocol::api::{Item, RangeResult, Read, WatchRequest};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::{Call, Next, SessionPool};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::id::Index;
use raft_kv_protocol::request::{Consistency, Request, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_protocol::wire::Frame;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub(super) const PERMISSION_DENIED: Error = Error::Auth { reason: AuthError::PermissionDenied };

/// How often the model's clock ticks.
pub(super) const TICKS_PER_SECOND: u32 = 4;

/// For how long a call is retried. The heartbeat leaves a silent node well before that.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Requests in progress. Dropping the task discards their responses.
pub(super) type Task<T> = Pin<Box<dyn Future<Output = Result<T, Error>>>>;

/// Advances a task. Once it has finished, removes it and returns its result.
pub(super) fn poll<T>(task: &mut Option<Task<T>>) -> Option<Result<T, Error>> {
    let mut context = Context::from_waker(Waker::noop());
    let Poll::Ready(result) = task.as_mut()?.as_mut().poll(&mut context) else { return None };
    *task = None;
    Some(result)
}

/// The error for a reply of the wrong type.
pub(super) fn unexpected_reply() -> Error {
    Error::Invalid { reason: "the node sent an unexpected reply; reload the page".to_owned() }
}

/// An error as a sentence for the user.
pub(super) fn describe(error: &Error) -> String {
    match error {
        Error::Invalid { reason } => capitalize(&format!("{reason}.")),
        _ => capitalize(&format!("{error}.")),
    }
}

/// The client side of the protocol. Clones share their state.
#[derive(Clone)]
pub(super) struct Client(Rc<RefCell<State>>);

struct State {
    /// Advances with each tick.
    now: Instant,
    /// The commit index that the node reported in the handshake, while the connection is open.
    known_commit: Option<Index>,
    should_reconnect: bool,
    last_id: u64,
    sessions: SessionPool,
    calls: BTreeMap<u64, Pending>,
    outbox: Vec<Frame>,
}

/// A call. Its attempts share one ID, because a connection carries only one of them at a time.
struct Pending {
    call: Call,
    /// `None` while an attempt is in flight.
    next: Option<Next>,
}

impl Client {
    /// `seed` must be random, because it determines the IDs of the sessions.
    pub(super) fn new(seed: u64) -> Self {
        Self(Rc::new(RefCell::new(State {
            now: Instant(0),
            known_commit: None,
            should_reconnect: false,
            last_id: 0,
            sessions: SessionPool::new(seed),
            calls: BTreeMap::new(),
            outbox: Vec::new(),
        })))
    }

    pub(super) fn now(&self) -> Instant {
        self.0.borrow().now
    }

    pub(super) fn is_open(&self) -> bool {
        self.0.borrow().known_commit.is_some()
    }

    /// A new ID for a request or a watch.
    pub(super) fn next_id(&self) -> u64 {
        let mut state = self.0.borrow_mut();
        state.last_id += 1;
        state.last_id
    }

    /// Sends a request now, or when the connection opens.
    pub(super) fn call(&self, request: Request) -> ResponseFuture {
        let (id, now) = (self.next_id(), self.now());
        let call = Call::new(request, now + CALL_TIMEOUT);
        let next = Some(Next::Retry { at: now, same_node_at: now });
        self.0.borrow_mut().calls.insert(id, Pending { call, next });
        ResponseFuture { client: self.clone(), id }
    }

    /// Completes once the clock has advanced by at least `duration`.
    pub(super) fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + use<> {
        let client = self.clone();
        let until = self.now() + duration;
        // The next tick may come at once, so it does not count.
        std::future::poll_fn(move |_| {
            if duration.is_zero() || client.now() > until { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    /// Reads the node's own state. This agrees with its watches, and works without a quorum.
    pub(super) fn read(&self, read: Read) -> ResponseFuture {
        self.call(Request::Read { read, consistency: Consistency::Local })
    }

    /// Executes a [`Read::Range`].
    pub(super) async fn read_range(&self, read: Read) -> Result<RangeResult, Error> {
        self.read(read).await?.try_into()
    }

    /// Reads a key, which need not exist.
    pub(super) async fn get(&self, key: Bytes) -> Result<Option<Item>, Error> {
        Ok(self.read_range(Read::get(key)).await?.items.pop())
    }

    pub(super) fn watch(&self, request: WatchRequest) {
        if self.is_open() {
            self.0.borrow_mut().outbox.push(Frame::Watch(request));
        }
    }

    /// The frames to send, including the attempts that are due.
    pub(super) fn take_frames(&self) -> Vec<Frame> {
        let State { now, known_commit, sessions, calls, outbox, .. } = &mut *self.0.borrow_mut();
        for (id, Pending { call, next }) in calls {
            if let (Some(commit), Some(Next::Retry { same_node_at, .. })) = (*known_commit, &next)
                && *same_node_at <= *now
            {
                outbox.push(Frame::Request { id: *id, request: call.attempt(sessions, commit) });
                *next = None;
            }
        }
        std::mem::take(outbox)
    }

    /// Advances the clock, and ends the writes that have timed out. Reads wait for a connection.
    /// Returns whether a call needs a new connection.
    pub(super) fn tick(&self) -> bool {
        let State { now, calls, should_reconnect, .. } = &mut *self.0.borrow_mut();
        *now = *now + Duration::from_secs(1) / TICKS_PER_SECOND;
        for Pending { call, next } in calls.values_mut() {
            let is_write = matches!(call.request(), Request::Write { .. });
            if is_write && *now >= call.deadline() && !matches!(next, Some(Next::Done(_))) {
                *next = Some(Next::Done(Err(call.give_up())));
            }
        }
        std::mem::take(should_reconnect)
    }

    pub(super) fn on_response(&self, id: u64, response: Response) {
        let state = &mut *self.0.borrow_mut();
        // An evicted session needs the recent commit index of a new handshake.
        state.should_reconnect |= response == Err(Error::SessionExpired);
        if let Some(Pending { call, next: next @ None }) = state.calls.get_mut(&id) {
            *next = Some(call.on_response(state.now, response));
        }
    }

    pub(super) fn on_opened(&self, commit_index: Index) {
        self.0.borrow_mut().known_commit = Some(commit_index);
    }

    pub(super) fn on_closed(&self) {
        let state = &mut *self.0.borrow_mut();
        (state.known_commit, state.should_reconnect) = (None, false);
        state.outbox.clear();
        for Pending { call, next } in state.calls.values_mut() {
            next.get_or_insert_with(|| call.on_no_response(state.now));
        }
    }
}

/// The result of one call. Dropping it ends the retries.
pub(super) struct ResponseFuture {
    client: Client,
    id: u64,
}

impl Future for ResponseFuture {
    type Output = Response;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Response> {
        match &self.client.0.borrow().calls[&self.id].next {
            Some(Next::Done(response)) => Poll::Ready(response.clone()),
            _ => Poll::Pending,
        }
    }
}

impl Drop for ResponseFuture {
    fn drop(&mut self) {
        let mut state = self.client.0.borrow_mut();
        if let Some(Pending { call, .. }) = state.calls.remove(&self.id) {
            state.sessions.release(call);
        }
    }
}
