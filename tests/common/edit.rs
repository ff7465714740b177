//! Mutations that turn valid input into almost valid input.

use crate::tape::Tape;

/// Consumes the rest of the tape.
pub(crate) fn rest(tape: &mut Tape) -> Vec<u8> {
    std::iter::from_fn(|| (!tape.is_empty()).then(|| tape.byte())).collect()
}

/// Mutates `bytes` at one offset. The mutations are chosen to stress varint decoding.
pub(crate) fn edit(bytes: &mut Vec<u8>, tape: &mut Tape) {
    let offset = tape.below(bytes.len().max(1));
    let kind = tape.below(7);
    if kind == 6 || bytes.is_empty() {
        return bytes.insert(offset, tape.byte());
    }
    match kind {
        0 => bytes[offset] = bytes[offset].wrapping_add(1),
        1 => bytes[offset] = bytes[offset].wrapping_sub(1),
        2 => bytes[offset] ^= 1 << tape.below(8),
        3 => bytes[offset] = tape.byte(),
        4 => drop(bytes.remove(offset)),
        // The varint for `u64::MAX`.
        _ => drop(bytes.splice(offset..=offset, [[0xff; 9].as_slice(), &[1]].concat())),
    }
}
