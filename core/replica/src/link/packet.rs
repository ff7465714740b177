//! What a link carries after its hellos.

use crate::PeerBody;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::REQUEST_BYTES_CEILING;
use raft_kv_protocol::wire::PeerId;
use raft_kv_protocol::{binary, bounded};
use serde::{Deserialize, Deserializer, Serialize};

const LANES: usize = 3;

/// The most that one lane adds to a packet, in bytes.
pub(crate) const PIECE_BYTES_MAX: usize = 128 << 10;

/// The most parts that one lane adds to a packet.
pub(crate) const LANE_PARTS_MAX: usize = 1024;

/// The size of the largest frame between peers, in bytes.
pub const PACKET_BYTES_MAX: usize = (LANES + 1) * PIECE_BYTES_MAX;

/// The most that a message adds to the keys and values of a write, in bytes: the other fields of
/// all its operations.
pub(crate) const MESSAGE_OVERHEAD_BYTES: usize = 8 << 20;

/// The size of the largest message in bytes.
pub(crate) const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_CEILING + MESSAGE_OVERHEAD_BYTES;

/// A class of messages. A message never waits for one in another lane to be complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lane {
    /// Entries and snapshots, in order, and large forwarded writes.
    Bulk,
    /// Small forwarded writes, and the responses, inquiries and withdrawals for all of them.
    Clients,
    /// Heartbeats, votes and Raft's replies, in order. Flow control never holds them back, so
    /// nothing in this lane grows with what clients send.
    Urgent,
}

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
    bounded::list(deserializer, (LANES + 1) * LANE_PARTS_MAX)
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
    /// Begins the first packet from each side.
    Start {
        /// The CRC-32 of the [`PeerId`] in the sender's hello, which has no checksum of its own.
        process_checksum: u32,
        /// What the sender has received of a message in [`Lane::Bulk`] on earlier connections.
        received: Prefix,
    },
    /// A leader that cannot send its entries asks a follower to send padding to the other voters.
    Trial {
        /// How much padding, in bytes.
        bytes: u64,
    },
    /// Bytes that only measure the link.
    Padding(Bytes),
    /// The follower's padding has reached a quorum in time.
    TrialWon,
}

impl Part {
    /// The [`Part::Start`] of the process whose hello has named `process`.
    pub fn start(process: &PeerId, received: Prefix) -> Self {
        Self::Start { process_checksum: process_checksum(process), received }
    }
}

impl Packet {
    /// What the sender has received on earlier connections, if this is a first packet that confirms
    /// the hello of `process`.
    pub(crate) fn start_of(&self, process: &PeerId) -> Option<Prefix> {
        match self.parts.first()? {
            Part::Start { process_checksum: found, received } => {
                (*found == process_checksum(process)).then_some(*received)
            }
            _ => None,
        }
    }
}

fn process_checksum(process: &PeerId) -> u32 {
    crc32fast::hash(&binary::encode(&[], process))
}

/// Identifies the beginning of an encoded message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prefix {
    /// Its length.
    pub bytes: u32,
    /// Its CRC-32.
    pub checksum: u32,
}

impl Prefix {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self { bytes: bytes.len() as u32, checksum: crc32fast::hash(bytes) }
    }
}
