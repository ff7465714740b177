//! What a link carries after its hellos.

use crate::bytes::Bytes;
use crate::collections::bounded;
use crate::config::REQUEST_BYTES_CEILING;
use crate::id::Index;
use crate::raft::message::Body;
use crate::replica::PeerBody;
use crate::request::Request;
use crate::store::command::Write;
use serde::{Deserialize, Deserializer, Serialize};

/// The most that one lane adds to a packet, in bytes.
pub(super) const PIECE_BYTES_MAX: usize = 128 << 10;

/// The most parts that one lane adds to a packet.
pub(super) const LANE_PARTS_MAX: usize = 1024;

/// The size of the largest frame between peers, in bytes.
pub const PACKET_BYTES_MAX: usize = (Lane::ALL.len() + 1) * PIECE_BYTES_MAX;

/// The size of the largest message in bytes: the largest request, and the other fields of all its
/// operations.
pub(super) const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_CEILING + (8 << 20);

/// A forwarded write with more bytes of keys and values takes [`Lane::Bulk`].
const SMALL_WRITE_BYTES_MAX: usize = 16 << 10;

/// One frame of a link. Without parts, it is a ping or an acknowledgement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packet {
    /// How many bytes the sender has sent on this connection, including this packet.
    pub position: u64,
    /// The `position` of the latest packet that the sender has received.
    pub acknowledged: u64,
    /// Whether the receiver must send a packet at once, even if it has no messages.
    pub wants_acknowledgement: bool,
    /// The content.
    #[serde(deserialize_with = "deserialize_parts")]
    pub parts: Vec<Part>,
}

fn deserialize_parts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Part>, D::Error> {
    bounded::list(deserializer, Lane::ALL.len() * LANE_PARTS_MAX)
}

/// A message or a piece of one. It names no sender, because the handshake has established that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// A whole message.
    Message(PeerBody),
    /// The next bytes of an encoded message.
    Piece {
        /// The message's lane. Each lane has at most one incomplete message.
        lane: Lane,
        /// How many bytes follow. 0 in the last piece.
        remaining_bytes: u32,
        /// The bytes.
        data: Bytes,
    },
    /// The lane's incomplete message will not be continued.
    Cancel(Lane),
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
