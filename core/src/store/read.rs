//! Evaluates reads against the store.

use crate::binary;
use crate::bytes::Bytes;
use crate::checksum::crc32;
use crate::config::Limits;
use crate::error::Error;
use crate::id::{LeaseId, Revision};
use crate::store::Store;
use crate::store::command::{Found, History, LeaseList, Read, StoreHash};
use crate::store::key::Key;
use crate::store::lease::LeaseInfo;
use crate::store::mvcc::{Budget, Position, ReadError};
use crate::store::range::{Item, RangeResult};

impl Store {
    /// Serves a read from the current state.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] for a get of a missing key, [`Error::LeaseNotFound`],
    /// [`Error::Compacted`], [`Error::FutureRevision`], or [`ReadError::OverBudget`].
    pub fn read(
        &self,
        read: &Read,
        limits: &Limits,
        budget: &mut Budget,
    ) -> Result<Found, ReadError> {
        Ok(match read {
            Read::Get { key } => Found::Item(self.get(key).ok_or(Error::NotFound)?),
            Read::List { prefix, after, limit, keys_only } => {
                let mut page = Page::new((*limit as usize).max(1), limits);
                self.list(prefix, after.as_ref(), *keys_only, &mut page, budget)?;
                let next = page.last_if_cut().map(|last| last.key.clone());
                Found::Page { items: page.items, next }
            }
            Read::Range(range) => {
                range.revision.map_or(Ok(()), |revision| self.mvcc.check_readable(revision))?;
                Found::Range(self.mvcc.range(range, self.mvcc.head(), budget)?)
            }
            Read::Txn(txn) => Found::Txn(self.read_txn(txn, budget)?),
            Read::History { key, before } => {
                Found::History(self.history(key, *before, limits, budget)?)
            }
            Read::Lease { id, keys } => Found::Lease(self.lease_info(*id, *keys, budget)?),
            Read::Leases => {
                budget.spend(self.lease_count())?;
                let ids = self.leases.by_id().iter().map(|(id, _)| *id).collect();
                Found::Leases(LeaseList { revision: self.revision(), ids })
            }
            Read::Hash { revision } => {
                Found::Hash(self.checksum(revision.unwrap_or(self.revision()), budget)?)
            }
            Read::Auth(query) => Found::Auth(self.auth.query(query).map_err(Error::from)?),
            Read::Scan { keys, revision, limit, keys_only } => {
                revision.map_or(Ok(()), |revision| self.mvcc.check_readable(revision))?;
                let at = revision.map_or(self.mvcc.head(), Position::after);
                let mut page = Page::new((*limit as usize).max(1), limits);
                let entries = self.mvcc.index().iter_from(&Key::new(keys.start()));
                for (_, newest) in entries.take_while(|(key, _)| keys.contains(key.as_bytes())) {
                    budget.spend(1)?;
                    let version = self.mvcc.version_at(newest, at, budget)?;
                    if version.is_some_and(|version| !page.push(version.item(*keys_only))) {
                        break;
                    }
                }
                let (count, more) = (page.items.len() as u64, page.is_cut);
                let (revision, items) = (self.revision(), page.items);
                Found::Range(RangeResult { revision, items, count, more })
            }
        })
    }

    /// The current item for `key`.
    pub fn get(&self, key: &[u8]) -> Option<Item> {
        self.mvcc.get(key).map(|version| version.item(false))
    }

    /// Iterates over the current items in key order.
    pub fn items(&self) -> impl Iterator<Item = Item> {
        let versions = self.mvcc.index().iter().map(|(_, newest)| newest);
        versions.filter(|newest| newest.is_live()).map(|newest| newest.item(false))
    }

    fn list(
        &self,
        prefix: &Bytes,
        after: Option<&Bytes>,
        keys_only: bool,
        page: &mut Page,
        budget: &mut Budget,
    ) -> Result<(), ReadError> {
        let entries = match after {
            Some(after) if after >= prefix => self.mvcc.index().iter_after(Some(&Key::new(after))),
            _ => self.mvcc.index().iter_from(&Key::new(prefix)),
        };
        for (_, newest) in entries.take_while(|(key, _)| key.as_bytes().starts_with(prefix)) {
            budget.spend(1)?;
            if newest.is_live() && !page.push(newest.item(keys_only)) {
                break;
            }
        }
        Ok(())
    }

    fn history(
        &self,
        key: &[u8],
        before: Option<Revision>,
        limits: &Limits,
        budget: &mut Budget,
    ) -> Result<History, ReadError> {
        let compact_revision = self.compact_revision();
        let mut page = Page::new(usize::MAX, limits);
        let mut next = self.mvcc.index().get(&Key::new(key));
        while let Some(version) = next {
            budget.spend(1)?;
            let revision = version.position.revision;
            // Older versions may still be in memory, but that differs between nodes.
            let is_oldest = revision <= compact_revision;
            let is_shown =
                before.is_none_or(|before| revision < before) && (version.is_live() || !is_oldest);
            if is_shown && !page.push(version.item(false)) {
                break;
            }
            next = self.mvcc.previous(version).filter(|_| !is_oldest);
        }
        let next = page.last_if_cut().map(|last| last.mod_revision);
        Ok(History { items: page.items, next, compact_revision })
    }

    fn lease_info(
        &self,
        id: LeaseId,
        with_keys: bool,
        budget: &mut Budget,
    ) -> Result<LeaseInfo, ReadError> {
        let lease = self.leases.get(id).ok_or(Error::LeaseNotFound)?;
        let keys = self.leases.keys(id).take_while(|_| with_keys);
        let keys = keys.map(|key| budget.spend(1).map(|()| key.to_bytes()));
        Ok(LeaseInfo {
            revision: self.revision(),
            id,
            ttl: lease.ttl,
            remaining: self.leases.remaining(lease),
            keys: keys.collect::<Result<_, _>>()?,
        })
    }

    /// Hashes the keys as of the compacted revision, then the changes up to `revision`.
    fn checksum(&self, revision: Revision, budget: &mut Budget) -> Result<StoreHash, ReadError> {
        self.mvcc.check_readable(revision)?;
        let compact_revision = self.compact_revision();
        let (mut hash, mut buffer) = (0, Vec::new());
        let mut add = |version: &_| {
            buffer.clear();
            binary::append(version, &mut buffer);
            hash = crc32(hash, &buffer);
        };
        // Values can be large, so the work is proportional to their size.
        budget.spend(self.bytes() >> 8)?;
        let first = Position::after(compact_revision);
        for (_, newest) in self.mvcc.index().iter() {
            if let Some(version) = self.mvcc.version_at(newest, first, budget)? {
                add(version);
            }
        }
        let changes = self.mvcc.history().iter_from(&first);
        for (_, change) in changes.take_while(|(position, _)| position.revision <= revision) {
            add(&change.new);
        }
        Ok(StoreHash {
            revision: self.revision(),
            hashed_revision: revision,
            compact_revision,
            hash,
        })
    }
}

/// Collects items up to the node's limits on one page. The first item always fits.
struct Page {
    items: Vec<Item>,
    items_max: usize,
    bytes: usize,
    bytes_max: usize,
    is_cut: bool,
}

impl Page {
    fn new(limit: usize, limits: &Limits) -> Self {
        let (items_max, bytes_max) = (limit.min(limits.list_keys_max), limits.list_bytes_max);
        Self { items: Vec::new(), items_max, bytes: 0, bytes_max, is_cut: false }
    }

    /// Adds `item`, or returns `false` if the page is full.
    fn push(&mut self, item: Item) -> bool {
        self.bytes += item.key.len() + item.value.as_ref().map_or(0, |value| value.len());
        let is_full = self.items.len() >= self.items_max || self.bytes > self.bytes_max;
        self.is_cut = is_full && !self.items.is_empty();
        if !self.is_cut {
            self.items.push(item);
        }
        !self.is_cut
    }

    fn last_if_cut(&self) -> Option<&Item> {
        self.items.last().filter(|_| self.is_cut)
    }
}
