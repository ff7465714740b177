//! Keys and ranges at the edges of what the store handles.

use crate::random::Random;
use raft_kv_protocol::api::KeyRange;
use raft_kv_protocol::bytes::Bytes;

/// The empty key, the lowest and highest bytes, and the direct neighbours of other keys.
const UNUSUAL_KEYS: [&[u8]; 9] =
    [b"", b"\0", b"\0\0", b"a\0", b"a\xff", b"a\xff\xff", b"\xfe\xff", b"\xff", b"\xff\xff"];

/// A binary key, or a long one. Long keys differ only at their end, and have lengths on both sides
/// of what the store keeps inline.
pub(super) fn unusual_key(random: &mut Random) -> Bytes {
    if random.below(3) > 0 {
        return Bytes::copy_from_slice(random.pick(&UNUSUAL_KEYS));
    }
    let any = random.between(1, 130) as usize;
    let mut key = vec![b'b'; random.pick(&[15, 16, 21, 22, any])];
    key.push(random.pick(&[0, b'b', 0xff]));
    key.into()
}

/// Any kind of range with unusual bounds. It may be empty or reversed.
pub(super) fn unusual_keys(random: &mut Random) -> KeyRange {
    let start = unusual_key(random);
    match random.below(5) {
        0 => KeyRange::Key(start),
        1 => KeyRange::Prefix(start),
        2 => KeyRange::From(start),
        _ => KeyRange::Between { start, end: unusual_key(random) },
    }
}
