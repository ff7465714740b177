//! Matches responses to requests, so that a sequence of reads can be an `async fn`.
//!
//! There is no executor: the model polls its few futures after every input.

use raft_core::bytes::Bytes;
use raft_core::error::{AuthError, Error};
use raft_core::request::{Consistency, Request, Response};
use raft_core::store::command::Read;
use raft_core::store::range::{Item, RangeResult};
use raft_core::store::watch::WatchRequest;
use raft_core::wire::Frame;
use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

pub(super) const PERMISSION_DENIED: Error = Error::Auth { reason: AuthError::PermissionDenied };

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
    let mut text = format!("{error}.");
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// The client side of the protocol. Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Client(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    is_open: bool,
    last_id: u64,
    pending: Vec<Pending>,
    outbox: Vec<Frame>,
}

struct Pending {
    id: u64,
    request: Request,
    response: Option<Response>,
}

impl Client {
    pub(super) fn is_open(&self) -> bool {
        self.0.borrow().is_open
    }

    /// A new ID for a request or a watch.
    pub(super) fn next_id(&self) -> u64 {
        let mut state = self.0.borrow_mut();
        state.last_id += 1;
        state.last_id
    }

    /// Sends a request now, or when the connection opens.
    pub(super) fn call(&self, request: Request) -> Call {
        let id = self.next_id();
        self.send(Frame::Request { id, request: request.clone() });
        self.0.borrow_mut().pending.push(Pending { id, request, response: None });
        Call { client: self.clone(), id }
    }

    /// Reads the node's own state. This agrees with its watches, and works without a quorum.
    pub(super) fn read(&self, read: Read) -> Call {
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
        self.send(Frame::Watch(request));
    }

    fn send(&self, frame: Frame) {
        if self.is_open() {
            self.0.borrow_mut().outbox.push(frame);
        }
    }

    /// The frames to send.
    pub(super) fn take_frames(&self) -> Vec<Frame> {
        std::mem::take(&mut self.0.borrow_mut().outbox)
    }

    pub(super) fn on_response(&self, id: u64, response: Response) {
        if let Some(pending) = self.0.borrow_mut().pending.iter_mut().find(|it| it.id == id) {
            pending.response = Some(response);
        }
    }

    /// Resends the reads that the last connection left unanswered.
    pub(super) fn on_opened(&self) {
        let state = &mut *self.0.borrow_mut();
        state.is_open = true;
        for pending in state.pending.iter().filter(|pending| pending.response.is_none()) {
            state.outbox.push(Frame::Request { id: pending.id, request: pending.request.clone() });
        }
    }

    /// Fails the writes in flight. They have no session, so they are never resent.
    pub(super) fn on_closed(&self) {
        let mut state = self.0.borrow_mut();
        state.is_open = false;
        state.outbox.clear();
        for pending in &mut state.pending {
            if matches!(pending.request, Request::Write { .. }) {
                pending.response.get_or_insert(Err(Error::OutcomeUnknown));
            }
        }
    }
}

/// The future response to one request.
pub(super) struct Call {
    client: Client,
    id: u64,
}

impl Future for Call {
    type Output = Response;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Response> {
        let mut state = self.client.0.borrow_mut();
        let pending = state.pending.iter_mut().find(|pending| pending.id == self.id);
        pending.and_then(|pending| pending.response.take()).map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.client.0.borrow_mut().pending.retain(|pending| pending.id != self.id);
    }
}
