//! A copy of consecutive bytes of a file, from which several blocks are read without the disk.

use crate::blocks::{Corrupt, ReadAt};
use crate::files::File;
use std::ops::Range;

/// The bytes that a reader has read ahead. They are not verified until a block is read from them.
#[derive(Clone, Debug, Default)]
pub(super) struct Window {
    /// The number of their file.
    file: u64,
    offset: u64,
    bytes: Vec<u8>,
}

impl Window {
    /// Replaces the content with these `bytes` of `file`. Blocks. If the read fails, the window is
    /// empty, and so each block is read by itself.
    pub(super) fn fill(&mut self, file: &File, bytes: Range<u64>) {
        (self.file, self.offset) = (file.entry.number, bytes.start);
        self.bytes.resize((bytes.end - bytes.start) as usize, 0);
        if !file.content.try_read(bytes.start, &mut self.bytes) {
            self.bytes.clear();
        }
    }

    /// A view of `file` that takes from the window whatever that has.
    pub(super) fn over<'a>(&'a self, file: &'a File) -> impl ReadAt {
        let bytes = if self.file == file.entry.number { &self.bytes[..] } else { &[] };
        View { file: &*file.content, offset: self.offset, bytes }
    }
}

struct View<'a> {
    file: &'a dyn ReadAt,
    offset: u64,
    bytes: &'a [u8],
}

impl ReadAt for View<'_> {
    fn length(&self) -> u64 {
        self.file.length()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Corrupt> {
        let start = offset.checked_sub(self.offset).and_then(|start| usize::try_from(start).ok());
        let Some(bytes) = start.and_then(|start| self.bytes.get(start..)?.get(..buffer.len()))
        else {
            return self.file.read(offset, buffer);
        };
        buffer.copy_from_slice(bytes);
        Ok(())
    }

    fn on_decompressed(&self, bytes: u64) {
        self.file.on_decompressed(bytes);
    }
}
