//! The messages between replicas.

use crate::ClockMessage;
use crate::QuotaMessage;
use crate::SpeedMessage;
use crate::StateCheckMessage;
use crate::Testimony;
use crate::storage::{BackfillMessage, RepairMessage};
use raft_kv_consensus::{Message, Profile};
use raft_kv_protocol::api::{Caller, Session, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Incarnation, NodeId, Term, Ticket};
use raft_kv_protocol::request::{Applied, Request};
use raft_kv_protocol::{binary, bounded};
use raft_kv_store::fair::Flow;
use serde::{Deserialize, Deserializer, Serialize};

/// The most tickets in an inquiry.
pub(crate) const INQUIRY_LEN_MAX: usize = 16_384;

/// The most bytes of a message that are not in commands, chunks or names. A full AppendEntries has
/// less than a fifth of that.
const STRUCTURE_BYTES_MAX: usize = 512 << 10;

/// The first byte of an encoded [`PeerBody::Forward`].
const FORWARD_TAG: u8 = 1;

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
        /// The forwarding node's term. The leader proposes the write in no later one, because the
        /// node may have given up on it and sent later writes to another leader.
        term: Term,
        /// Who sent the request, as verified by the forwarding node.
        caller: Caller,
        /// The request, boxed to keep the other variants small.
        #[serde(deserialize_with = "deserialize_write")]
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
        /// The tickets of their [`PeerBody::Forward`] messages.
        #[serde(deserialize_with = "deserialize_tickets")]
        tickets: Vec<Ticket>,
    },
    /// A follower has given up on a forwarded write. The leader drops it unless it is in the log,
    /// so that it cannot take effect after the writes that follow this message.
    Withdraw {
        /// The ticket of the [`PeerBody::Forward`] message.
        ticket: Ticket,
    },
    /// A request for values that the sender's disk has lost, or the answer.
    Repair(RepairMessage),
    /// A follower that has not seen the lease clock run asks its leader for a tick.
    RequestTick,
    /// A node that waits for its storage asks how fast another one is, or the answer.
    Speed(SpeedMessage),
    /// What the sender knows about the committed history.
    Testimony(Box<Testimony>),
    /// A question about the recipient's wall clock, or the answer.
    Clock(ClockMessage),
    /// A request for undo history that the sender lacks, or the answer.
    Backfill(BackfillMessage),
}

impl PeerBody {
    /// Decodes a message that has arrived in pieces. However large it is, the result takes at most
    /// a few tens of megabytes more than `bytes`.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        // A transaction can have more structure, and bounds its own lists.
        let is_forward = bytes.first() == Some(&FORWARD_TAG);
        binary::decode_bounded(bytes, if is_forward { usize::MAX } else { STRUCTURE_BYTES_MAX })
    }
}

/// Only writes are forwarded. Any other request is rejected before its content is read.
fn deserialize_write<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Box<Request>, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Forwardable {
        Write { session: Option<Session>, write: Write, count_replicas: bool },
    }
    let Forwardable::Write { session, write, count_replicas } =
        Forwardable::deserialize(deserializer)?;
    Ok(Box::new(Request::Write { session, write, count_replicas }))
}

fn deserialize_tickets<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Ticket>, D::Error> {
    bounded::list(deserializer, INQUIRY_LEN_MAX)
}
