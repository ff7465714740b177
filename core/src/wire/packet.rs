//! What a link carries after its hellos.

use crate::bytes::Bytes;
use crate::collections::bounded;
use crate::config::REQUEST_BYTES_CEILING;
use crate::replica::{Lane, PeerBody};
use serde::{Deserialize, Deserializer, Serialize};

/// The most that one lane adds to a packet, in bytes.
pub(crate) const PIECE_BYTES_MAX: usize = 128 << 10;

/// The most parts that one lane adds to a packet.
pub(crate) const LANE_PARTS_MAX: usize = 1024;

/// The size of the largest frame between peers, in bytes.
pub const PACKET_BYTES_MAX: usize = (Lane::ALL.len() + 1) * PIECE_BYTES_MAX;

/// The size of the largest message in bytes: the largest request, and the other fields of all its
/// operations.
pub(crate) const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_CEILING + (8 << 20);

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
