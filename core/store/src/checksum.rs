//! The checksum used by all on-disk formats: CRC-32 (IEEE), as in gzip.

/// Extends the checksum `before` over `bytes`. Pass 0 to start a new checksum.
pub fn crc32(before: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    hasher.update(bytes);
    hasher.finalize()
}

/// Extends the checksum `before` over `length` bytes whose own checksum is `after`.
pub(crate) fn concatenate(before: u32, after: u32, length: u64) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    hasher.combine(&crc32fast::Hasher::new_with_initial_len(after, length));
    hasher.finalize()
}
