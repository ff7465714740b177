//! Checks that peer messages survive an encoding round trip.

use crate::checker::{CheckFailure, Property};
use raft_kv_replica::Envelope;

/// Encodes a message for the simulated network.
pub(crate) fn encode(envelope: &Envelope) -> Vec<u8> {
    postcard::to_vec(envelope).expect("messages always encode")
}

/// Decodes `bytes` and checks that the result equals `sent`.
pub(crate) fn decode_sent(sent: &Envelope, bytes: &[u8]) -> Result<Envelope, CheckFailure> {
    match postcard::from_bytes(bytes) {
        Ok(decoded) if decoded == *sent => Ok(decoded),
        other => {
            let facts = format!("{sent:?} decodes as {other:?}");
            Err(CheckFailure { property: Property::Frames, facts })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_consensus::{Body, Message};
    use raft_kv_protocol::id::{Incarnation, NodeId, Term};
    use raft_kv_replica::PeerBody;

    #[test]
    fn a_message_that_changes_in_transit_is_reported() {
        let body = Body::ReadIndex { number: 7 };
        let sent = Envelope {
            from: NodeId(1),
            incarnation: Incarnation(1),
            to: NodeId(2),
            body: PeerBody::Raft(Message {
                term: Term(3),
                cluster_incarnation: Incarnation(1),
                recipient: Incarnation(2),
                body,
            }),
        };
        let bytes = encode(&sent);
        assert_eq!(decode_sent(&sent, &bytes), Ok(sent.clone()));
        for position in 0..8 * bytes.len() {
            let mut flipped = bytes.clone();
            flipped[position / 8] ^= 1 << (position % 8);
            let broken = decode_sent(&sent, &flipped).expect_err("a bit is flipped");
            assert_eq!(broken.property, Property::Frames);
        }
        let shorter = decode_sent(&sent, &bytes[..bytes.len() - 1]);
        assert_eq!(shorter.expect_err("a byte is missing").property, Property::Frames);
    }
}
