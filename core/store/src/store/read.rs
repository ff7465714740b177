//! Evaluates reads against the store.

use crate::collections::key::Key;
use crate::store::Store;
use crate::store::budget::{ReadError, WorkBudget};
use crate::store::journal::Reader;
use crate::store::page::Page;
use crate::store::version::{Position, Version};
use crate::values::{CorruptFile, Outlook, ValueReader};
use raft_kv_protocol::api::{
    Item, KeyHistory, LeaseBatch, LeaseInfo, LeaseList, Range, RangeResult, Renewed,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use std::time::Duration;

/// This many keys of a lease share a buffer in a reply.
const PACKED_KEYS: usize = 64;

impl Store {
    /// Reads a range of keys.
    #[doc(hidden)]
    pub fn read_range(
        &self,
        range: &Range,
        budget: &mut WorkBudget,
    ) -> Result<RangeResult, ReadError> {
        range.revision.map_or(Ok(()), |revision| self.mvcc.check_readable(revision))?;
        self.mvcc.range(range, self.mvcc.head(), &self.values, budget)
    }

    pub(crate) fn lease_list(
        &self,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<LeaseList, ReadError> {
        Error::check_size(limits.reply_bytes_max, self.lease_count() * LeaseList::ID_BYTES)?;
        budget.spend(self.lease_count())?;
        let ids = self.leases.by_expiry().collect();
        Ok(LeaseList { revision: self.revision(), ids })
    }

    /// The current item for `key`.
    ///
    /// # Panics
    ///
    /// If its value is in a corrupt file. Use [`Store::read`] for a store with files on a real
    /// disk.
    pub fn get(&self, key: &[u8]) -> Option<Item> {
        let item = self.item_of(self.mvcc.get(key)?, &mut ValueReader::default());
        Some(item.expect("the files are intact"))
    }

    /// Iterates over the current items in key order.
    ///
    /// # Panics
    ///
    /// As [`Store::get`] does.
    pub fn items(&self) -> impl Iterator<Item = Item> {
        self.try_items().map(|item| item.expect("the files are intact"))
    }

    /// Like [`Store::items`], with an error for each value that is in a corrupt file.
    pub fn try_items(&self) -> impl Iterator<Item = Result<Item, CorruptFile>> {
        let versions = self.mvcc.all_newest();
        let mut reader = ValueReader::default();
        versions
            .filter(|newest| newest.is_live())
            .map(move |newest| self.item_of(newest, &mut reader))
    }

    /// The item of `version`. Blocks if its value is cold.
    pub(super) fn item_of(
        &self,
        version: Version<'_>,
        reader: &mut ValueReader,
    ) -> Result<Item, CorruptFile> {
        let value = version.value.as_ref().map(|value| self.values.read(value, reader));
        Ok(version.item_with(value.transpose()?))
    }

    /// Reads a page of the versions of a key.
    #[doc(hidden)]
    pub fn history(
        &self,
        key: &[u8],
        before: Option<Revision>,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<KeyHistory, ReadError> {
        self.read_versions(Reader::new(self, limits), key, before, limits, budget)
    }

    /// Like [`Store::history`], without the undo history.
    pub(crate) fn uncompacted_history(
        &self,
        key: &[u8],
        before: Option<Revision>,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<KeyHistory, ReadError> {
        let reader = Reader::without_files(self, self.compact_revision());
        self.read_versions(reader, key, before, limits, budget)
    }

    fn read_versions(
        &self,
        mut undo: Reader<'_>,
        key: &[u8],
        before: Option<Revision>,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<KeyHistory, ReadError> {
        let oldest = undo.oldest.0;
        let boundary = undo.boundary;
        budget.spend_bytes(key.len())?;
        let mut page = Page::new(limits.list_keys_max.max(1) as u64, limits.list_bytes_max as u64);
        let mut stamps = Vec::new();
        let mut add = |version: Version<'_>, budget: &mut WorkBudget| {
            // A page of the undo history ends before a value that is lost.
            let is_erased = version.erased_at().is_some();
            let fits = page.push_loaded(&self.values, version, is_erased, budget);
            stamps.resize(page.len(), version.stamp.clone());
            fits
        };
        let mut next = self.mvcc.newest(key);
        if let Some((newest, before)) = next.zip(before) {
            let at = Position::start_of(before).max(Position::after(boundary));
            next = self.mvcc.version_at(newest, at, budget)?;
        }
        let before = before.unwrap_or(Revision(u64::MAX));
        let mut end = before.min(boundary.next());
        let mut has_room = true;
        let mut has_item = false;
        while let Some(version) = next.filter(|_| has_room) {
            budget.spend(1)?;
            let revision = version.position.revision;
            // Older versions may still be in memory, but that differs between nodes.
            let is_oldest = revision <= boundary;
            if revision < before && (version.is_live() || !is_oldest) {
                (end, has_room) = (end.min(revision), add(version, budget)?);
                has_item = true;
            }
            next = self.mvcc.previous(version).filter(|_| !is_oldest);
        }
        let pause = if has_room { undo.versions(key, (end, has_item), budget, add)? } else { None };
        let is_cut = page.is_cut;
        let items = page.into_items(&self.values, Outlook::default(), budget)?;
        let next = items.last().filter(|_| is_cut).map(|last| last.mod_revision).or(pause);
        let compact_revision = self.compact_revision();
        Ok(KeyHistory { items, stamps, next, compact_revision, oldest })
    }

    /// The result of a batch that this store has applied. A session has no room for it, so it is
    /// read from the leases: one that exists now has been renewed by the batch, or granted since.
    pub fn renewed(&self, batch: &LeaseBatch) -> Renewed {
        let ttl = |id: &LeaseId| self.leases.get(*id).map_or(0, |lease| lease.ttl);
        Renewed { revision: self.revision(), remaining: batch.ids().iter().map(ttl).collect() }
    }

    pub(crate) fn lease_info(
        &self,
        id: LeaseId,
        with_keys: bool,
        idle: Duration,
        budget: &mut WorkBudget,
    ) -> Result<LeaseInfo, ReadError> {
        let lease = self.leases.get(id).ok_or(Error::LeaseNotFound)?;
        let mut kept = Vec::new();
        for key in self.leases.keys(id).take_while(|_| with_keys).map(Key::as_bytes) {
            budget.spend(1)?;
            kept.extend(budget.keeps(key.len()).then_some(key));
        }
        // A result that is only measured needs none.
        let keys = if budget.shortfall().is_some() { Vec::new() } else { packed(&kept) };
        Ok(LeaseInfo {
            revision: self.revision(),
            id,
            ttl: lease.ttl,
            remaining: self.leases.remaining(lease, idle),
            keys,
        })
    }
}

/// Copies `keys` into a few buffers. To share each key with the store would cost three cache
/// misses: to count the reference, to encode the key, and to drop it.
fn packed(keys: &[&[u8]]) -> Vec<Bytes> {
    let mut packed = Vec::with_capacity(keys.len());
    for keys in keys.chunks(PACKED_KEYS) {
        let (buffer, mut end) = (Bytes::from(keys.concat()), 0);
        packed.extend(keys.iter().map(|key| {
            end += key.len();
            buffer.slice(end - key.len()..end)
        }));
    }
    packed
}
