//! Bounds the work and the memory of one operation on the store.

use crate::api::{Failure, Item, Key};
use crate::bytes::Bytes;
use crate::error::Error;
use crate::store::version::Version;
use crate::values::{CorruptFile, Value, ValueId, ValueReader, Values};

/// Comparing this many bytes is one unit of work.
pub(crate) const BYTES_PER_UNIT: usize = 512;

/// Limits the work of an operation, and the items that its result keeps. A unit of work is a visit
/// to one key or version, or a comparison of 512 bytes.
#[derive(Debug)]
pub struct WorkBudget {
    work: usize,
    work_max: usize,
    items: usize,
    items_max: usize,
    item_bytes: usize,
    /// Whether the result lacks an item or a value.
    is_short: bool,
    /// `None` if the operation must not wait for the disk.
    reader: Option<ValueReader>,
    /// The cold values in the result. Unlike the others, they take memory of their own.
    loaded: Vec<(ValueId, Bytes)>,
    /// How many more bytes of them it may have.
    load_bytes_left: usize,
}

/// Why a read has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The read has failed.
    Failed(Error),
    /// The read needs a larger [`WorkBudget`].
    OverBudget,
    /// The [journal](super::journal) file with this number is corrupt or gone.
    CorruptJournal(u64),
    /// The read needs a [cold value](crate::values), and its budget does not let it block.
    Cold,
    /// A value cannot be read.
    CorruptValue(CorruptFile),
}

impl From<CorruptFile> for ReadError {
    fn from(corruption: CorruptFile) -> Self {
        Self::CorruptValue(corruption)
    }
}

impl From<Error> for ReadError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl From<Failure> for ReadError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure.into())
    }
}

impl WorkBudget {
    /// Allows `work_max` units of work, and reading cold values.
    pub fn new(work_max: usize) -> Self {
        Self { reader: Some(ValueReader::default()), ..Self::in_memory(work_max) }
    }

    /// Allows `work_max` units of work, and nothing that waits for the disk.
    pub(crate) fn in_memory(work_max: usize) -> Self {
        Self {
            work: 0,
            work_max,
            items: 0,
            items_max: usize::MAX,
            item_bytes: 0,
            is_short: false,
            reader: None,
            loaded: Vec::new(),
            load_bytes_left: usize::MAX,
        }
    }

    /// A fresh budget like [`WorkBudget::new`], which reads into the buffers of this one.
    pub(crate) fn renewed(self, work_max: usize) -> Self {
        Self {
            reader: Some(self.reader.unwrap_or_default().renewed()),
            ..Self::in_memory(work_max)
        }
    }

    /// Whether the operation may wait for the disk.
    pub(super) fn may_block(&self) -> bool {
        self.reader.is_some()
    }

    /// Runs `read` without a limit on its work.
    ///
    /// # Errors
    ///
    /// The error with which `read` has failed.
    pub fn unlimited<T>(read: impl FnOnce(&mut Self) -> Result<T, ReadError>) -> Result<T, Error> {
        read(&mut Self::new(usize::MAX)).map_err(|error| match error {
            ReadError::Failed(error) => error,
            ReadError::CorruptJournal(_) | ReadError::CorruptValue(_) => Error::CorruptValue,
            ReadError::OverBudget | ReadError::Cold => unreachable!("the budget is unlimited"),
        })
    }

    /// Makes the result drop its items beyond `items_max`, or once its cold values would exceed
    /// `load_bytes_max`. They are still measured.
    pub(crate) fn limit_result(&mut self, items_max: usize, load_bytes_max: usize) {
        (self.items_max, self.load_bytes_left) = (items_max, load_bytes_max);
    }

    /// The units of work so far.
    pub fn spent(&self) -> usize {
        self.work.min(self.work_max)
    }

    pub(crate) fn spend(&mut self, units: usize) -> Result<(), ReadError> {
        self.work = self.work.saturating_add(units);
        if self.work > self.work_max { Err(ReadError::OverBudget) } else { Ok(()) }
    }

    /// Spends the work of copying or comparing `bytes`.
    pub(super) fn spend_bytes(&mut self, bytes: usize) -> Result<(), ReadError> {
        self.spend(bytes / BYTES_PER_UNIT)
    }

    /// Measures an item of the result with this encoded size. Returns whether to keep it.
    pub(super) fn keeps(&mut self, bytes: usize) -> bool {
        self.items += 1;
        self.item_bytes = self.item_bytes.saturating_add(bytes + Item::OVERHEAD_BYTES);
        self.is_short |= self.items > self.items_max;
        !self.is_short
    }

    /// Fails if `value` is cold, and the operation must not wait for the disk.
    pub(super) fn check_readable(&self, values: &Values, value: &Value) -> Result<(), ReadError> {
        if self.reader.is_none() && values.peek(value).is_err() {
            Err(ReadError::Cold)
        } else {
            Ok(())
        }
    }

    /// Runs `read`, which may read cold values that the result does not keep. That is no work, so
    /// that the cache cannot decide whether an operation exceeds a limit.
    pub(super) fn with_reader<T>(
        &mut self,
        read: impl FnOnce(&mut ValueReader) -> Result<T, CorruptFile>,
    ) -> Result<T, ReadError> {
        Ok(read(self.reader.as_mut().ok_or(ReadError::Cold)?)?)
    }

    /// The bytes of a value that the result does not keep.
    pub(super) fn read(&mut self, values: &Values, value: &Value) -> Result<Bytes, ReadError> {
        let cold = |handle| self.with_reader(|reader| values.files().read(handle, reader));
        values.peek(value).cloned().or_else(cold)
    }

    /// The item of `version` for the result, which [`WorkBudget::keeps`] must have measured.
    #[inline]
    pub(super) fn item(&mut self, values: &Values, version: &Version) -> Result<Item, ReadError> {
        let Some(value) = &version.value else { return Ok(version.item_with(None)) };
        let handle = match values.peek(value) {
            Ok(bytes) => return Ok(version.item_with(Some(bytes.clone()))),
            Err(handle) => handle,
        };
        self.is_short |= handle.len() > self.load_bytes_left;
        if self.is_short {
            return Ok(version.item_with(None));
        }
        self.load_bytes_left -= handle.len();
        let bytes = self.with_reader(|reader| values.files().read(handle, reader))?;
        self.loaded.push((handle.id, bytes.clone()));
        Ok(version.item_with(Some(bytes)))
    }

    /// Takes the cold values in the result.
    pub(crate) fn take_loaded(&mut self) -> Vec<(ValueId, Bytes)> {
        std::mem::take(&mut self.loaded)
    }

    /// How many cold values were read, and the units of work that this was like.
    pub(crate) fn cold_reads(&self) -> (u64, usize) {
        self.reader
            .as_ref()
            .map_or((0, 0), |reader| (reader.values, reader.block_bytes / BYTES_PER_UNIT))
    }

    /// The number of items that were measured.
    pub(crate) fn items(&self) -> usize {
        self.items
    }

    /// The memory that those items need, if any of them was dropped.
    pub(crate) fn shortfall(&self) -> Option<usize> {
        self.is_short.then_some(self.item_bytes)
    }
}

impl Key {
    /// The [work](WorkBudget) of visiting and comparing this key.
    pub(crate) fn work(&self) -> usize {
        1 + self.as_bytes().len() / BYTES_PER_UNIT
    }
}
