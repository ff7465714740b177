//! Tells a corrupt last record from a torn one, where its bytes show the difference.
//!
//! No later record proves the last one durable, so recovery discards it either way. But a torn
//! record was never acknowledged, while a corrupt one may have been.
//!
//! A power cut leaves each sector either written or with its previous content. A record is
//! therefore corrupt if the fault is in a sector that is known to be written. In any doubt it
//! counts as torn, because an ordinary power cut must not need an operator.
//!
//! The previous content of a recycled segment can be anything, even the new content but for one
//! bit, and a write can stop inside a sector. There, a record is corrupt only if its header is
//! damaged, or a single bit is wrong in the header's sector and before the record's last bytes.

use crate::wal::record::{self, Body, HEADER_BYTES, POSITION_OFFSET, VERSION};
use crate::wal::tail::Tail;

/// The smallest unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// A write that stops this close to its end may leave stale bytes that differ in a single bit.
const TRAILER_BYTES: usize = 8;

/// The polynomial of CRC-32, in the bit order of its register.
const POLYNOMIAL: u32 = 0xedb8_8320;

/// Whether `rest`, the part of the last segment after `tail`, starts with a corrupt record.
pub(super) fn is_corrupt(rest: &[u8], salt: u32, tail: &Tail) -> bool {
    let Some(header) = rest.first_chunk::<HEADER_BYTES>() else { return false };
    let first_sector_bytes = SECTOR_BYTES - tail.offset as usize % SECTOR_BYTES;
    let has_whole_header = first_sector_bytes >= HEADER_BYTES;
    if has_whole_header && is_valid_with_expected_header(rest, salt, tail) {
        return true;
    }
    if expected_header(header, tail) != *header {
        return false;
    }
    let end = HEADER_BYTES.checked_add(u32_at(header, 0) as usize);
    let Some((record, behind)) = end.and_then(|end| rest.split_at_checked(end)) else {
        return false;
    };
    if may_be_cut_short(record) {
        return false;
    }
    let (first, others) = record.split_at(first_sector_bytes.min(record.len()));
    let is_written_over_zeros = || {
        let mut sectors = others.chunks(SECTOR_BYTES).chain([first]);
        is_never_recycled(tail) && sectors.all(|it| !is_blank(it)) && is_blank(behind)
    };
    let end = first.len().min(record.len() - TRAILER_BYTES);
    others.is_empty() && is_never_recycled(tail)
        || is_written_over_zeros()
        || has_whole_header && has_one_flipped_bit(record, end, salt)
}

/// Whether the log still has its first segment, so that all segments were zero-filled.
pub(super) fn is_never_recycled(tail: &Tail) -> bool {
    tail.segments.first().is_some_and(|(number, _)| *number == 1)
}

/// Whether `bytes` are all zero.
pub(super) fn is_blank(bytes: &[u8]) -> bool {
    bytes.chunks(SECTOR_BYTES).all(|chunk| *chunk == [0; SECTOR_BYTES][..chunk.len()])
}

/// Whether a write may have stopped inside a sector, as a short write can. A whole record ends with
/// the commit index, whose last byte is 0 only before the first commit.
fn may_be_cut_short(record: &[u8]) -> bool {
    record.last() == Some(&0)
}

/// `header` with the fields that follow from `tail`.
fn expected_header(header: &[u8; HEADER_BYTES], tail: &Tail) -> [u8; HEADER_BYTES] {
    let mut expected = *header;
    expected[8..16].copy_from_slice(&tail.position.to_le_bytes());
    expected[24..28].copy_from_slice(&tail.prev_crc.to_le_bytes());
    expected[28..].copy_from_slice(&[VERSION, 0, 0, 0]);
    expected
}

/// Whether the checksum holds once the header has the expected fields, and the length of the body
/// that follows it. The fault is then in those fields.
fn is_valid_with_expected_header(rest: &[u8], salt: u32, tail: &Tail) -> bool {
    let Some((header, body)) = rest.split_first_chunk() else { return false };
    let mut expected = expected_header(header, tail);
    // Either half identifies the record. Stale bytes are not worth decoding.
    if expected[8..16] != header[8..16] && expected[24..] != header[24..] {
        return false;
    }
    let Ok((_, behind)) = postcard::take_from_bytes::<Body<'_>>(body) else { return false };
    let body = &body[..body.len() - behind.len()];
    expected[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
    let repaired = [&expected, body].concat();
    !may_be_cut_short(&repaired) && record::checksum(salt, &repaired) == u32_at(header, 4)
}

/// Whether flipping one bit of `record[..end]` makes its checksum valid.
///
/// A CRC is linear: a flip changes it by a value that depends only on the distance from the end,
/// and one step of the register gives the value for the bit before. A torn record matches by chance
/// with a probability of 2^-32 per bit, which is below one in a million for a sector.
fn has_one_flipped_bit(record: &[u8], end: usize, salt: u32) -> bool {
    let actual = record::checksum(salt, record);
    let syndrome = actual ^ u32_at(record, 4);
    let mut flipped = record.to_vec();
    flipped[end - 1] ^= 0x80;
    let of_last_bit = actual ^ record::checksum(salt, &flipped);
    let step = |change: &u32| Some((change >> 1) ^ ((change & 1) * POLYNOMIAL));
    let mut changes =
        std::iter::successors(Some(of_last_bit), step).take(8 * (end - POSITION_OFFSET));
    let is_in_checksum = syndrome.is_power_of_two();
    is_in_checksum || changes.any(|change| change == syndrome)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("a record has a header"))
}

#[cfg(test)]
mod tests;
