//! Stores a whole snapshot as it arrives, with its large values in value files.
//!
//! A whole snapshot has its values before compression. A node that stored it as it is would need
//! room for that file and for the value files made from it, so a cluster could not replace a member
//! once its disks were half full. The receiver needs room only for the result, and holds no keys.

use crate::wal::snapshot::{
    HEADER_BYTES, LENGTH_BYTES, MAGIC, NO_MORE_PARTS, PART_BYTES_MAX, RECEIVED_VERSION, VERSION,
};
use raft_kv_protocol::binary;
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::Index;
use raft_kv_store::blocks::NoSpace;
use raft_kv_store::checksum::crc32;
use raft_kv_store::files::Directory;
use raft_kv_store::journal::StoreFiles;
use raft_kv_store::state::Part;
use raft_kv_store::values::Values;

/// Converts a whole snapshot into a *received* one, chunk by chunk.
///
/// The caller verifies the input, and writes the output to a file. Input that is malformed all the
/// same yields a file that fails to load.
#[derive(Clone, Debug)]
pub struct Receiver {
    /// Input that has not been converted yet.
    rest: Vec<u8>,
    next: Next,
    values: Values,
    /// The checksum of the output so far.
    crc: u32,
}

/// What the receiver expects next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Header,
    /// The first part has the metadata, and no values.
    FirstPart,
    Part,
    /// The parts have ended.
    Checksum,
    /// The input is malformed, so the rest is dropped.
    Nothing,
}

impl Receiver {
    /// Starts a snapshot whose values are stored within `limits`.
    pub fn new(limits: ValueLimits) -> Self {
        Self { rest: Vec::new(), next: Next::Header, values: Values::new(limits, Index(0)), crc: 0 }
    }

    /// Takes the next chunk, and returns the bytes to append to the file. Chunks may be split at
    /// any byte. [`Receiver::spill`] should follow.
    pub fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut input = std::mem::take(&mut self.rest);
        input.extend_from_slice(chunk);
        let mut output = Vec::new();
        let mut consumed = 0;
        while let Some(length) = self.convert_next(&input[consumed..], &mut output) {
            consumed += length;
        }
        if !matches!(self.next, Next::Checksum | Next::Nothing) {
            input.drain(..consumed);
            self.rest = input;
        }
        self.crc = crc32(self.crc, &output);
        output
    }

    /// Converts the header or the part with which `input` begins, if that is complete. Returns its
    /// length.
    fn convert_next(&mut self, input: &[u8], output: &mut Vec<u8>) -> Option<usize> {
        match self.next {
            Next::Header => {
                let header: &[u8; HEADER_BYTES] = input.first_chunk()?;
                let is_whole = header.strip_prefix(MAGIC) == Some(&[VERSION]);
                self.next = if is_whole { Next::FirstPart } else { Next::Nothing };
                output.extend_from_slice(MAGIC);
                output.push(RECEIVED_VERSION);
                Some(HEADER_BYTES)
            }
            Next::FirstPart | Next::Part => {
                let (length, rest) = input.split_first_chunk()?;
                let length = u32::from_le_bytes(*length) as usize;
                self.next = match length {
                    0 => Next::Checksum,
                    _ if length > PART_BYTES_MAX => Next::Nothing,
                    _ => self.convert_part(rest.get(..length)?, output),
                };
                (self.next == Next::Part).then_some(LENGTH_BYTES + length)
            }
            Next::Checksum | Next::Nothing => None,
        }
    }

    fn convert_part(&mut self, encoded: &[u8], output: &mut Vec<u8>) -> Next {
        if self.next == Next::FirstPart {
            append_framed(encoded, output);
            return Next::Part;
        }
        let Ok((mut part, stamps)) = postcard::take_from_bytes::<Part>(encoded) else {
            return Next::Nothing;
        };
        if !part.intern_values(&mut self.values) {
            return Next::Nothing;
        }
        let mut converted = binary::encode(&[], &part);
        converted.extend_from_slice(stamps);
        append_framed(&converted, output);
        Next::Part
    }

    /// Moves the values so far to files, if they take much memory. Blocks.
    ///
    /// # Errors
    ///
    /// A file cannot be written. The call may then be repeated.
    pub fn spill(&mut self, directory: &mut dyn Directory) -> Result<(), NoSpace> {
        self.values.spill(directory)
    }

    /// Moves the remaining values to files. Returns the last bytes of the snapshot's file, and the
    /// files that it lists. Blocks.
    ///
    /// # Errors
    ///
    /// A file cannot be written. The call may then be repeated.
    pub fn finish(
        &mut self,
        directory: &mut dyn Directory,
    ) -> Result<(Vec<u8>, StoreFiles), NoSpace> {
        self.values.flush(directory)?;
        let mut output = Vec::new();
        if self.next == Next::Checksum {
            output.extend_from_slice(&NO_MORE_PARTS);
            append_framed(&binary::encode(&[], &self.values.manifest()), &mut output);
            output.extend(crc32(self.crc, &output).to_le_bytes());
        }
        Ok((output, StoreFiles::of_values(self.values.files().clone())))
    }
}

fn append_framed(part: &[u8], output: &mut Vec<u8>) {
    let length = u32::try_from(part.len()).expect("a part is far below 4 GiB");
    output.extend(length.to_le_bytes());
    output.extend_from_slice(part);
}
