//! The way back from the driver to the task that made a request.

use super::{CallContext, Format};
use crate::budget::Charge;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::id::Ticket;
use raft_kv_protocol::request::Response;
use raft_kv_replica::{Checked, Input};
use raft_kv_store::fair::Flow;
use tokio::sync::{mpsc, oneshot};

/// Where the response to one request goes. It keeps the request charged until then.
#[derive(Debug)]
pub enum Responder {
    /// To a task that wants the node to retry, for a client or for the node itself.
    Call(oneshot::Sender<Response>, Option<CallContext>),
    /// To one of the node's own tasks that wants a single attempt.
    Attempt(oneshot::Sender<Response>),
    /// To a WebSocket client, which retries by itself, under the ID that it chose.
    Socket(u64, mpsc::UnboundedSender<Box<Ready>>, Charge, Format),
}

/// A response for a WebSocket client.
#[derive(Debug)]
pub struct Ready {
    pub(crate) id: u64,
    pub(crate) response: Response,
    /// The charges for the request, and for the reply if that is large.
    pub(crate) charges: (Charge, Option<Charge>),
}

impl Responder {
    /// The request's charge and the format of its reply, unless the node itself has made it.
    pub(crate) fn payer(&self) -> Option<(&Charge, Format)> {
        match self {
            Self::Call(_, context) => context.as_ref().map(|it| (it.charge(), it.format)),
            Self::Attempt(_) => None,
            Self::Socket(_, _, charge, format) => Some((charge, *format)),
        }
    }

    /// Whose share of the node the request takes.
    pub(crate) fn flow(&self) -> Flow {
        self.payer().map(|(charge, _)| charge.account().flow()).unwrap_or_default()
    }

    pub(crate) fn charged_bytes(&self) -> usize {
        self.payer().map_or(0, |(charge, _)| charge.bytes())
    }

    /// Whether the node retries the request.
    pub(crate) fn is_call(&self) -> bool {
        matches!(self, Self::Call(..))
    }

    /// The replica's input for the request.
    pub fn input(&self, ticket: Ticket, caller: Caller, request: Checked) -> Input {
        let flow = self.flow();
        if self.is_call() {
            Input::Call { ticket, flow, caller, request }
        } else {
            Input::Client { ticket, flow, caller, request }
        }
    }

    /// Delivers the response with the charge for it, unless nobody waits for it.
    pub fn send(self, response: Response, charge: Option<Charge>) {
        match self {
            Self::Call(sender, Some(context)) if charge.is_some() => {
                *context.reply() = charge;
                drop(sender.send(response));
            }
            Self::Call(sender, _) | Self::Attempt(sender) => drop(sender.send(response)),
            Self::Socket(id, sender, request, _) => {
                drop(sender.send(Box::new(Ready { id, response, charges: (request, charge) })));
            }
        }
    }

    /// Whether nobody waits for the response.
    pub fn is_abandoned(&self) -> bool {
        match self {
            Self::Call(_, Some(context)) if context.is_cancelled() => true,
            Self::Call(sender, _) | Self::Attempt(sender) => sender.is_closed(),
            Self::Socket(_, sender, ..) => sender.is_closed(),
        }
    }
}
