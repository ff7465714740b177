//! Detects files that another version of raft-kv wrote, and words the error for all of them.

use super::listing::Listing;
use super::read_prefix;
use crate::error::NodeError;
use raft_kv_log::wal::snapshot::{Decoder, FormatCheck};
use raft_kv_log::wal::{SEGMENT_HEADER_BYTES, SegmentHeader, Unsupported};
use raft_kv_protocol::config::ValueLimits;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// How much of a snapshot is decoded before the node starts. Decoding takes milliseconds.
const SNAPSHOT_PREFIX_BYTES: u64 = 1 << 20;

/// The error for a file or directory of another version.
pub fn unsupported_error(path: &Path, format: Unsupported) -> NodeError {
    NodeError::identity(format!(
        "{} was written by another version of raft-kv ({format}); the data is intact and was left \
         as it is; start the version that wrote it",
        path.display(),
    ))
}

/// Checks the start of every segment and snapshot. This precedes all checks for corruption, which
/// would lead to the quarantine of these files.
pub(super) fn check_headers(listing: &Listing) -> Result<(), NodeError> {
    for (_, file) in &listing.segments {
        SegmentHeader::check_format(&read_prefix(file, SEGMENT_HEADER_BYTES))
            .map_err(|format| unsupported_error(file, format))?;
    }
    for file in &listing.snapshots {
        // Corruption and read errors are reported when the snapshot is loaded.
        if Decoder::for_node(ValueLimits::default())
            .push(&read_prefix(file, SNAPSHOT_PREFIX_BYTES))
            .is_err()
            && let Ok(Some(format)) = File::open(file).and_then(|file| unsupported_snapshot(&file))
        {
            return Err(unsupported_error(file, format));
        }
    }
    Ok(())
}

/// The format of a snapshot that cannot be decoded, or `None` if it is corrupt.
pub(super) fn unsupported_snapshot(file: &File) -> io::Result<Option<Unsupported>> {
    let mut check = FormatCheck::default();
    let mut chunk = vec![0; 64 << 10];
    let mut offset = 0;
    loop {
        let length = file.read_at(&mut chunk, offset)?;
        if length == 0 {
            return Ok(check.finish());
        }
        check.push(&chunk[..length]);
        offset += length as u64;
    }
}
