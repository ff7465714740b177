//! The messages between replicas.

use crate::error::Error;
use crate::fair::Flow;
use crate::id::{Incarnation, Index, NodeId, Ticket};
use crate::raft::{Body, Message, Profile};
use crate::replica::{QuotaMessage, StateCheckMessage};
use crate::request::{Applied, Request};
use crate::store::auth::Caller;
use crate::store::command::Write;
use serde::{Deserialize, Serialize};

/// A forwarded write with more bytes of keys and values takes [`Lane::Bulk`].
const SMALL_WRITE_BYTES_MAX: usize = 16 << 10;

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The sender.
    pub from: NodeId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The recipient.
    pub to: NodeId,
    /// The message.
    pub body: PeerBody,
}

/// The content of an [`Envelope`]. Variant order is part of the wire format: only append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerBody {
    /// A Raft protocol message.
    Raft(Message),
    /// A client write forwarded to the leader. It always has a session, because the network may
    /// duplicate it.
    Forward {
        /// The forwarding node's ID for the request.
        ticket: Ticket,
        /// Who sent the request, as verified by the forwarding node.
        caller: Caller,
        /// The request, boxed to keep the other variants small.
        request: Box<Request>,
        /// Whose share of the leader it takes.
        flow: Flow,
    },
    /// The leader's response to a forwarded request.
    Forwarded {
        /// The ticket of the [`PeerBody::Forward`] message.
        ticket: Ticket,
        /// The response.
        response: Result<Applied, Error>,
    },
    /// A follower with watches asks its leader to announce commits without delay, for a few
    /// seconds.
    Subscribe,
    /// A step in the comparison of the members' stores.
    StateCheck(StateCheckMessage),
    /// A report of disk space, or the refusal of a learner.
    Quota(QuotaMessage),
    /// A member asks its leader to publish its profile.
    Profile(Profile),
    /// A follower asks after forwarded writes that have had no response. The leader answers
    /// [`Error::OutcomeUnknown`] for each that it is not working on.
    Inquire {
        /// The lane of those writes. The inquiry takes it too, so it cannot overtake them.
        lane: Lane,
        /// The tickets of their [`PeerBody::Forward`] messages.
        tickets: Vec<Ticket>,
    },
}

/// A class of messages. Those of one lane arrive in order, and never wait for a message in another
/// lane to be complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lane {
    /// Entries, snapshots and large forwarded writes.
    Bulk,
    /// Small forwarded writes.
    Writes,
    /// Heartbeats, votes, replies and renewals of leases. Flow control never holds them back.
    Urgent,
}

impl Lane {
    /// In the order of a packet's parts. A reply comes after the entries to which it may refer.
    pub(crate) const ALL: [Self; 3] = [Self::Bulk, Self::Writes, Self::Urgent];

    /// The lane that carries `body`.
    pub fn of(body: &PeerBody) -> Self {
        match body {
            PeerBody::Raft(message) => match &message.body {
                // Index 0 matches every log, so this heartbeat may overtake entries.
                Body::AppendEntries { prev, entries, .. }
                    if prev.index == Index(0) && entries.is_empty() =>
                {
                    Self::Urgent
                }
                Body::AppendEntries { .. } | Body::InstallSnapshot { .. } => Self::Bulk,
                _ => Self::Urgent,
            },
            PeerBody::Forward { request, .. } => match &**request {
                Request::Write { write, .. } => Self::of_write(write),
                _ => Self::Writes,
            },
            PeerBody::Inquire { lane, .. } => *lane,
            PeerBody::Forwarded { .. }
            | PeerBody::Subscribe
            | PeerBody::StateCheck(_)
            | PeerBody::Quota(_)
            | PeerBody::Profile(_) => Self::Urgent,
        }
    }

    /// The lane in which `write` is forwarded.
    pub(crate) fn of_write(write: &Write) -> Self {
        if write.is_renewal() {
            Self::Urgent
        } else if write.size() > SMALL_WRITE_BYTES_MAX {
            Self::Bulk
        } else {
            Self::Writes
        }
    }
}
