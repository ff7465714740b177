//! What a driver provides for the value files.

use crate::blocks::{NoSpace, ReadAt, Sink};
use crate::bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The content of a value file. Reading it must keep working for as long as this exists.
pub type SharedFile = Arc<dyn ReadAt + Send + Sync>;

/// Where a node keeps its value files. The methods block.
pub trait ValueDirectory {
    /// The file with this number. If it is missing, then reading it fails.
    fn open(&self, number: u64) -> SharedFile;

    /// Durably creates a file with the bytes that `write` passes to its sink, and returns it with
    /// its number. No file that is still in use has had that number.
    ///
    /// # Errors
    ///
    /// `write` has failed, or the file cannot be written.
    fn create(
        &mut self,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace>;

    /// Reports that this many `bytes` have been passed to the compressor for a new file.
    fn on_compressed(&self, _bytes: u64) {}
}

/// Value files in memory, by number.
pub type MemoryValues = BTreeMap<u64, Bytes>;

impl ValueDirectory for MemoryValues {
    fn open(&self, number: u64) -> SharedFile {
        Arc::new(self.get(&number).cloned().unwrap_or_default())
    }

    fn create(
        &mut self,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        let number = self.last_key_value().map_or(1, |(last, _)| last + 1);
        let mut bytes = Vec::new();
        write(&mut |block| {
            bytes.extend_from_slice(block);
            Ok(())
        })?;
        self.insert(number, bytes.into());
        Ok((number, self.open(number)))
    }
}
