//! Bounds the work and the memory of one operation on the store.

use crate::store::failure::Failure;
use crate::store::version::Version;
use crate::values::{CorruptFile, Handle, Outlook, Value, ValueId, ValueReader, Values};
use raft_kv_protocol::api::Item;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Comparing this many bytes is one unit of work.
pub const BYTES_PER_UNIT: usize = 512;

/// An operation keeps this many bytes of the cold values that it compares, because its result often
/// needs them too.
const COMPARED_BYTES_KEPT: usize = 2 << 20;

/// An operation that can be cancelled looks at its flag after this many units of work.
const CANCEL_INTERVAL: usize = 4_096;

/// Lets a driver stop an operation that runs on another thread. Clones share the flag.
#[derive(Clone, Debug, Default)]
pub struct CancelFlag(Arc<AtomicBool>);

impl CancelFlag {
    /// Makes the operation end soon, without a result.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Limits the work of an operation, and the items that its result keeps. A unit of work is a visit
/// to one key or version, or a comparison of 512 bytes.
#[derive(Debug)]
pub struct WorkBudget {
    work: usize,
    work_max: usize,
    /// Up to this much work, [`WorkBudget::spend`] has nothing to check.
    unchecked_until: usize,
    cancel_flag: Option<CancelFlag>,
    items: usize,
    items_max: usize,
    item_bytes: usize,
    sorted_bytes: usize,
    peak_bytes: usize,
    /// Whether the result lacks an item or a value.
    is_short: bool,
    /// Whether the operation may wait for the disk.
    may_block: bool,
    /// `None` until it reads a cold value. Most operations never do.
    cold: Option<Box<ColdValues>>,
    /// How many more bytes of cold values the result may have, and the comparisons may keep.
    load_bytes_left: usize,
    compared_bytes_left: usize,
}

/// What an operation has read from value files.
#[derive(Debug, Default)]
struct ColdValues {
    reader: ValueReader,
    /// The values that it has kept, so that none is read twice. Unlike the others, they take memory
    /// of their own.
    loaded: BTreeMap<ValueId, Bytes>,
}

/// Why a read has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The read has failed.
    Failed(Error),
    /// The read needs a larger [`WorkBudget`], or has been [cancelled](CancelFlag).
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
        Self { may_block: true, ..Self::in_memory(work_max) }
    }

    /// Allows `work_max` units of work, and nothing that waits for the disk.
    pub fn in_memory(work_max: usize) -> Self {
        Self {
            work: 0,
            work_max,
            unchecked_until: work_max,
            cancel_flag: None,
            items: 0,
            items_max: usize::MAX,
            item_bytes: 0,
            sorted_bytes: 0,
            peak_bytes: 0,
            is_short: false,
            may_block: false,
            cold: None,
            load_bytes_left: usize::MAX,
            compared_bytes_left: COMPARED_BYTES_KEPT,
        }
    }

    /// Allows any work and reading cold values, until `flag` is cancelled.
    pub fn until(flag: CancelFlag) -> Self {
        Self { unchecked_until: 0, cancel_flag: Some(flag), ..Self::new(usize::MAX) }
    }

    /// A fresh budget like [`WorkBudget::new`], for another operation of the same job. It reads
    /// into the buffers of this one, and shares its room for compared values.
    pub fn renewed(self, work_max: usize) -> Self {
        let renew = |cold: Box<ColdValues>| {
            Box::new(ColdValues { reader: cold.reader.renewed(), loaded: BTreeMap::new() })
        };
        Self {
            cold: self.cold.map(renew),
            compared_bytes_left: self.compared_bytes_left,
            ..Self::new(work_max)
        }
    }

    /// Whether the operation may wait for the disk.
    pub(super) fn may_block(&self) -> bool {
        self.may_block
    }

    fn cold(&mut self) -> &mut ColdValues {
        self.cold.get_or_insert_default()
    }

    fn loaded(&self, id: ValueId) -> Option<&Bytes> {
        self.cold.as_ref()?.loaded.get(&id)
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
    pub fn limit_result(&mut self, items_max: usize, load_bytes_max: usize) {
        (self.items_max, self.load_bytes_left) = (items_max, load_bytes_max);
    }

    /// The units of work so far.
    pub fn spent(&self) -> usize {
        self.work.min(self.work_max)
    }

    /// The units of work that it still allows.
    pub(super) fn left(&self) -> usize {
        self.work_max - self.spent()
    }

    /// Counts `units` of work, and fails if they exceed the budget.
    pub fn spend(&mut self, units: usize) -> Result<(), ReadError> {
        self.work = self.work.saturating_add(units);
        if self.work > self.unchecked_until { self.check() } else { Ok(()) }
    }

    /// Fails if the work exceeds its limit, or if the operation has been cancelled.
    #[cold]
    fn check(&mut self) -> Result<(), ReadError> {
        if self.work > self.work_max || self.is_cancelled() {
            return Err(ReadError::OverBudget);
        }
        self.unchecked_until = self.work.saturating_add(CANCEL_INTERVAL).min(self.work_max);
        Ok(())
    }

    fn is_cancelled(&self) -> bool {
        self.cancel_flag.as_ref().is_some_and(CancelFlag::is_cancelled)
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
        if !self.may_block && values.peek(value).is_err() { Err(ReadError::Cold) } else { Ok(()) }
    }

    /// The bytes of a value that the result does not keep.
    ///
    /// Reading a cold one is no work, so that the cache cannot decide whether an operation exceeds
    /// a limit.
    pub(super) fn read(&mut self, values: &Values, value: &Value) -> Result<Bytes, ReadError> {
        let handle = match values.peek(value) {
            Ok(bytes) => return Ok(bytes.clone()),
            Err(handle) => handle,
        };
        if let Some(bytes) = self.loaded(handle.id) {
            return Ok(bytes.clone());
        }
        if self.is_cancelled() {
            return Err(ReadError::OverBudget);
        }
        if !self.may_block {
            return Err(ReadError::Cold);
        }
        Ok(values.files().read(handle, &mut self.cold().reader)?)
    }

    /// Does as [`Values::read_ahead`], if the operation may wait for the disk.
    pub(super) fn read_ahead(
        &mut self,
        values: &Values,
        upcoming: impl Iterator<Item = Handle> + Clone,
        outlook: Outlook,
    ) {
        if self.may_block {
            values.read_ahead(upcoming, outlook, &mut self.cold().reader);
        }
    }

    /// Keeps the `bytes` of a cold value that has been compared, if there is room for them.
    pub(super) fn keep_compared(&mut self, id: ValueId, bytes: Bytes) {
        if let Some(left) = self.compared_bytes_left.checked_sub(bytes.len()) {
            self.compared_bytes_left = left;
            self.cold().loaded.insert(id, bytes);
        }
    }

    /// Adds values of `bytes` to those that the operation sorts, and returns the sum.
    pub(super) fn count_sorted(&mut self, bytes: usize) -> usize {
        self.sorted_bytes = self.sorted_bytes.saturating_add(bytes);
        self.sorted_bytes
    }

    /// Whether a sort may hold large values of `bytes`, of which `cold_bytes` have to be read. If
    /// not, the result is only measured.
    pub(super) fn has_room_to_sort(&mut self, bytes: usize, cold_bytes: usize) -> bool {
        self.is_short |= cold_bytes > self.load_bytes_left;
        self.peak_bytes = self.peak_bytes.max(self.item_bytes.saturating_add(bytes));
        !self.is_short
    }

    /// The most memory that the result so far and a sort have needed together, had all values been
    /// cold. This counts against the limit on a reply, so the cache never decides that.
    pub fn peak_bytes(&self) -> usize {
        self.peak_bytes
    }

    /// Keeps the `bytes` of a cold value that a sort has selected. It [had
    /// room](WorkBudget::has_room_to_sort) for them.
    pub(super) fn keep_sorted(&mut self, id: ValueId, bytes: Bytes) {
        let length = bytes.len();
        if self.cold().loaded.insert(id, bytes).is_none() {
            self.load_bytes_left -= length;
        }
    }

    /// Like [`WorkBudget::item`], but an erased version gives a [purged](Item::is_purged) item.
    pub(super) fn past_item(
        &mut self,
        values: &Values,
        version: Version<'_>,
    ) -> Result<Item, ReadError> {
        match version.erased_at() {
            Some(_) => Ok(version.item_with(None)),
            None => self.item(values, version),
        }
    }

    /// The item of `version` for the result, which [`WorkBudget::keeps`] must have measured. Fails
    /// as compacted if its value is erased.
    pub(super) fn item(
        &mut self,
        values: &Values,
        version: Version<'_>,
    ) -> Result<Item, ReadError> {
        let (mut item, cold) = self.item_in_memory(values, version)?;
        if let Some(handle) = cold {
            item.value = Some(self.load(values, handle)?);
        }
        Ok(item)
    }

    /// Like [`WorkBudget::item`], but leaves a cold value out. If the result has room for that, it
    /// returns the handle to [load](WorkBudget::load).
    #[inline]
    pub(super) fn item_in_memory(
        &mut self,
        values: &Values,
        version: Version<'_>,
    ) -> Result<(Item, Option<Handle>), ReadError> {
        let value = match &version.value {
            None => return Ok((version.item_with(None), None)),
            &Some(Value::Erased { at: compact_revision, .. }) => {
                return Err(Failure::Compacted { compact_revision }.into());
            }
            Some(value) => value,
        };
        let handle = match values.peek(value) {
            Ok(bytes) => return Ok((version.item_with(Some(bytes.clone())), None)),
            Err(handle) => handle,
        };
        if let Some(bytes) = self.loaded(handle.id) {
            return Ok((version.item_with(Some(bytes.clone())), None));
        }
        self.is_short |= handle.len() > self.load_bytes_left;
        if self.is_short {
            return Ok((version.item_with(None), None));
        }
        self.load_bytes_left -= handle.len();
        Ok((version.item_with(None), Some(handle)))
    }

    /// Reads a cold value for the result, and keeps it.
    pub(super) fn load(&mut self, values: &Values, handle: Handle) -> Result<Bytes, ReadError> {
        let bytes = self.read(values, &Value::Stored(handle))?;
        self.cold().loaded.insert(handle.id, bytes.clone());
        Ok(bytes)
    }

    /// Takes the cold values that have been read and kept.
    pub fn take_loaded(&mut self) -> Vec<(ValueId, Bytes)> {
        let Some(cold) = &mut self.cold else { return Vec::new() };
        Vec::from_iter(std::mem::take(&mut cold.loaded))
    }

    /// How many cold values were read, and the units of work that this was like.
    pub fn cold_reads(&self) -> (u64, usize) {
        let reader = self.cold.as_ref().map(|cold| &cold.reader);
        reader.map_or((0, 0), |reader| (reader.values, reader.block_bytes / BYTES_PER_UNIT))
    }

    /// The number of items that were measured.
    pub fn items(&self) -> usize {
        self.items
    }

    /// The memory that those items need, if any of them was dropped.
    pub fn shortfall(&self) -> Option<usize> {
        self.is_short.then_some(self.item_bytes.max(self.peak_bytes))
    }
}

/// The [work](WorkBudget) of visiting and comparing `key`.
pub(super) fn key_work(key: &[u8]) -> usize {
    1 + key.len() / BYTES_PER_UNIT
}

impl Version<'_> {
    /// The work of visiting this version and comparing its key.
    pub(crate) fn work(self) -> usize {
        key_work(&self.key)
    }
}
