//! The frames on a connection between peers, and their binary encoding.

use crate::link::packet::Packet;
use raft_kv_protocol::binary;
use raft_kv_protocol::wire::{BASE_VERSION, DecodeError, Frame};

/// The protocol version of a packet, and the variant number of [`Frame::Peer`].
const PACKET_HEADER: [u8; 2] = [BASE_VERSION, 3];

/// One message on a connection between peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerFrame {
    /// Messages between replicas, or pieces of them. The binary frame ends with a CRC-32, because
    /// TCP's checksum lets corruption through (etcd #12850), and the log's is computed too late.
    Packet(Packet),
    /// A frame that clients know too. Only a hello and a goodbye are valid on a link.
    Common(Box<Frame>),
}

impl From<Frame> for PeerFrame {
    fn from(frame: Frame) -> Self {
        Self::Common(Box::new(frame))
    }
}

impl PeerFrame {
    /// Encodes the frame as a binary message.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with_headroom(0)
    }

    /// Encodes the frame after `headroom` zero bytes, where the caller can put a header without
    /// copying the frame.
    pub fn encode_with_headroom(&self, headroom: usize) -> Vec<u8> {
        let packet = match self {
            Self::Packet(packet) => packet,
            Self::Common(frame) => return [vec![0; headroom], frame.encode()].concat(),
        };
        let length = PACKET_HEADER.len() + binary::length(packet) + size_of::<u32>();
        let mut bytes = Vec::with_capacity(headroom + length);
        bytes.resize(headroom, 0);
        bytes.extend(PACKET_HEADER);
        binary::append(packet, &mut bytes);
        bytes.extend(crc32fast::hash(&bytes[headroom..]).to_le_bytes());
        bytes
    }

    /// Decodes a binary message. Memory use is proportional to the length of `bytes`.
    ///
    /// # Errors
    ///
    /// As for [`Frame::decode`], or the checksum of a packet does not match.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let Some(body) = bytes.strip_prefix(&PACKET_HEADER) else {
            return Frame::decode(bytes).map(Self::from);
        };
        let (packet, checksum) = binary::take(body).ok_or(DecodeError::Malformed)?;
        let expected = crc32fast::hash(&bytes[..bytes.len() - checksum.len()]);
        let is_intact = checksum == expected.to_le_bytes();
        is_intact.then_some(Self::Packet(packet)).ok_or(DecodeError::Corrupt)
    }
}
