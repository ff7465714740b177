//! The way back from the driver to the task that made a request.

use crate::net::limits::Charge;
use raft_core::id::Ticket;
use raft_core::replica::Input;
use raft_core::request::{ReplySize, Request, Response};
use raft_core::store::auth::Caller;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// A response, with its share of the reply window if it is large.
pub(crate) type Answer = (Response, Option<Hold>);

/// Where the response to one request goes.
#[derive(Debug)]
pub enum Responder {
    /// To a task that wants the node to retry.
    Call(oneshot::Sender<Answer>),
    /// To a task that wants a single attempt.
    Attempt(oneshot::Sender<Answer>),
    /// To a WebSocket client, which retries by itself, under the ID that it chose.
    Socket(u64, Arc<Replies>),
}

/// The queues of a WebSocket connection. The driver never waits, so each must have the capacity for
/// all requests in flight.
#[derive(Debug)]
pub struct Replies {
    /// The responses that can be sent.
    pub ready: mpsc::Sender<Ready>,
    /// The large responses, which the connection has to charge for first.
    pub large: mpsc::Sender<Box<(u64, Response, Hold)>>,
}

/// A request's ID and its response. A large response also has its size and its charge.
pub(crate) type Ready = (u64, Response, Option<Box<(ReplySize, Charge)>>);

impl Responder {
    /// The replica's input for the request.
    pub fn input(&self, ticket: Ticket, caller: Caller, request: Request) -> Input {
        match self {
            Self::Call(_) => Input::Call { ticket, caller, request },
            Self::Attempt(_) | Self::Socket(..) => Input::Client { ticket, caller, request },
        }
    }

    /// Delivers the response, unless nobody waits for it.
    pub fn send(self, response: Response, hold: Option<Hold>) {
        match (self, hold) {
            (Self::Call(sender) | Self::Attempt(sender), hold) => {
                drop(sender.send((response, hold)));
            }
            (Self::Socket(id, replies), None) => drop(replies.ready.try_send((id, response, None))),
            (Self::Socket(id, replies), Some(hold)) => {
                drop(replies.large.try_send(Box::new((id, response, hold))));
            }
        }
    }

    /// Whether nobody waits for the response.
    pub fn is_abandoned(&self) -> bool {
        match self {
            Self::Call(sender) | Self::Attempt(sender) => sender.is_closed(),
            Self::Socket(_, replies) => replies.ready.is_closed(),
        }
    }
}

/// A [large reply](raft_core::replica::Replica::large_reply)'s share of the reply window, until the
/// last clone is dropped. Other clients wait for it, so it must not be held while a client reads.
#[derive(Clone, Debug)]
pub struct Hold {
    /// The size of the reply.
    pub size: ReplySize,
    pub(super) _release: Arc<Release>,
}

#[derive(Debug)]
pub(super) struct Release(pub(super) Ticket, pub(super) mpsc::UnboundedSender<Ticket>);

impl Drop for Release {
    fn drop(&mut self) {
        // Sending fails only while the node shuts down.
        let _ = self.1.send(self.0);
    }
}
