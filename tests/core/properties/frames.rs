//! Any input to the binary or JSON frame decoder is handled in bounded memory, and any frame that
//! decodes also round-trips.

use crate::edit::{edit, rest};
use crate::heap::peak_of;
use crate::samples;
use crate::tape::Tape;
use raft_kv_protocol::wire::Frame;
use raft_kv_replica::link::PeerFrame;

/// The memory a decoder may use per input byte. Entries and envelopes are large in memory but can
/// be tiny on the wire.
const BYTES_PER_BYTE_MAX: usize = 100;

/// A fixed memory allowance, for what serde preallocates based on a declared length.
const BYTES_MAX: usize = 1 << 20;

/// Decodes either raw bytes or a mutated sample frame.
pub(crate) fn check(bytes: &[u8]) {
    let mut tape = Tape::new(bytes);
    match tape.below(8) {
        0 => binary(&rest(&mut tape)),
        1 => json(&rest(&mut tape)),
        mode => {
            let is_binary = mode % 2 == 0;
            let mut bytes = if is_binary {
                tape.pick(&samples::binary_frames()).1.encode()
            } else {
                serde_json::to_vec(&tape.pick(&samples::frames()).1).expect("frames encode")
            };
            while !tape.is_empty() {
                edit(&mut bytes, &mut tape);
            }
            if is_binary { binary(&bytes) } else { json(&bytes) }
        }
    }
}

fn binary(bytes: &[u8]) {
    let (frame, peak) = peak_of(|| PeerFrame::decode(bytes));
    assert_bounded(bytes, peak);
    match frame {
        Ok(PeerFrame::Common(frame)) => assert_round_trips(&frame),
        Ok(packet) => assert_eq!(PeerFrame::decode(&packet.encode()), Ok(packet)),
        Err(_) => {}
    }
}

fn json(bytes: &[u8]) {
    let (frame, peak) = peak_of(|| serde_json::from_slice::<Frame>(bytes));
    assert_bounded(bytes, peak);
    if let Ok(frame) = frame {
        assert_round_trips(&frame);
    }
}

fn assert_bounded(bytes: &[u8], peak: usize) {
    let bound = BYTES_MAX + BYTES_PER_BYTE_MAX * bytes.len();
    assert!(peak <= bound, "{} bytes took {peak} bytes of memory", bytes.len());
}

fn assert_round_trips(frame: &Frame) {
    assert_eq!(Frame::decode(&frame.encode()).as_ref(), Ok(frame));
    let json = serde_json::to_vec(frame).expect("frames encode");
    assert_eq!(serde_json::from_slice::<Frame>(&json).ok().as_ref(), Some(frame));
}
