//! The segment header format.

use crate::wal::{Unsupported, record};
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId};
use raft_kv_store::checksum::crc32;

/// The default segment length in bytes: large enough that opening a segment is rare, and small
/// enough that recycling keeps disk usage low.
pub const SEGMENT_BYTES: u64 = 16 << 20;

/// The size of a segment header. The first record follows it.
pub const SEGMENT_HEADER_BYTES: u64 = 64;

const MAGIC: &[u8; 8] = b"RAFTKVWL";

/// The version and the reserved bytes after it.
const FORMAT: [u8; 8] = [record::VERSION, 0, 0, 0, 0, 0, 0, 0];

/// The node that a WAL belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The incarnation of the node's data directory.
    pub incarnation: Incarnation,
}

/// The start of a segment: identifies its owner and its position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The node that wrote the segment.
    pub owner: Owner,
    /// The segment's number.
    pub number: u64,
    /// The position of its first record in the whole log, in bytes.
    pub position: u64,
    /// The checksum of the last record in the previous segment.
    pub prev_crc: u32,
}

impl SegmentHeader {
    /// Encodes the header into [`SEGMENT_HEADER_BYTES`] bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SEGMENT_HEADER_BYTES as usize);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&FORMAT);
        let Owner { cluster, node, incarnation } = self.owner;
        let numbers = [cluster.0, node.0, incarnation.0, self.number, self.position];
        numbers.iter().for_each(|number| bytes.extend_from_slice(&number.to_le_bytes()));
        bytes.extend_from_slice(&self.prev_crc.to_le_bytes());
        bytes.extend_from_slice(&crc32(0, &bytes).to_le_bytes());
        bytes
    }

    /// Checks that `bytes` do not start with the header of another version. Every version keeps the
    /// magic number, the version and the checksum at the same offsets.
    ///
    /// # Errors
    ///
    /// If the checksum is valid but the format is unknown.
    pub fn check_format(bytes: &[u8]) -> Result<(), Unsupported> {
        match verified(bytes) {
            Some(bytes) if bytes[8..16] != FORMAT => {
                Err(Unsupported { found: bytes[8].into(), supported: record::VERSION.into() })
            }
            _ => Ok(()),
        }
    }

    /// Decodes the header at the start of `bytes`. Returns `None` if it is truncated, or if its
    /// magic number, version or checksum is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes = verified(bytes)?;
        let number =
            |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        (bytes[8..16] == FORMAT).then(|| Self {
            owner: Owner {
                cluster: ClusterId(number(16)),
                node: NodeId(number(24)),
                incarnation: Incarnation(number(32)),
            },
            number: number(40),
            position: number(48),
            prev_crc: u32::from_le_bytes(bytes[56..60].try_into().expect("four bytes")),
        })
    }
}

/// The header at the start of `bytes`, if it has the magic number and a valid checksum.
fn verified(bytes: &[u8]) -> Option<&[u8]> {
    let bytes = bytes.get(..SEGMENT_HEADER_BYTES as usize)?;
    let (content, crc) = bytes.split_at(SEGMENT_HEADER_BYTES as usize - 4);
    (content.starts_with(MAGIC) && crc == crc32(0, content).to_le_bytes()).then_some(bytes)
}
