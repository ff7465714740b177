//! The hash of the keys and their history, which etcd's API calls HashKV.

use crate::checksum::{concatenate, crc32};
use crate::store::Store;
use crate::store::budget::{ReadError, WorkBudget};
use crate::store::version::{Change, Position, Version, VersionData};
use raft_kv_protocol::api::StoreHash;
use raft_kv_protocol::binary;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::order::Order as _;

impl Store {
    /// Hashes the keys as of the [intact revision](Store::intact_revision), then the changes up to
    /// `revision`. It reads no file.
    pub(crate) fn checksum(
        &self,
        revision: Revision,
        budget: &mut WorkBudget,
    ) -> Result<StoreHash, ReadError> {
        self.mvcc.check_readable(revision)?;
        budget.spend(self.mvcc.history().len() + self.mvcc.index_len())?;
        let compact_revision = self.intact_revision();
        if revision < compact_revision {
            return Err(Error::Compacted { compact_revision }.into());
        }
        // Values can be large, so the work is proportional to their size.
        budget.spend(self.footprint().data_bytes() >> 8)?;

        let first = Position::after(compact_revision);
        let changes = || self.mvcc.history().iter_from(first);
        let is_base = |version: &Version<'_>| version.is_live() && version.position < first;
        let mut replaced = Vec::from_iter(changes().filter_map(Change::replaced).filter(is_base));
        replaced.order_by(|version| version.key.as_bytes());
        let mut replaced = replaced.into_iter().peekable();
        // The index has every key that has changed since, at least as a tombstone.
        let base = self.mvcc.all_newest().filter_map(|newest| {
            replaced.next_if(|old| *old.key == *newest.key).or(Some(newest).filter(is_base))
        });
        let later = changes().map(|change| change.new);
        let later = later.take_while(|version| version.position.revision <= revision);

        let (mut hash, mut buffer) = (0, Vec::new());
        for version in base.chain(later) {
            budget.spend(version.work())?;
            hash = self.extend_hash(hash, version, &mut buffer);
        }
        Ok(StoreHash {
            revision: self.revision(),
            hashed_revision: revision,
            compact_revision,
            hash,
        })
    }

    /// Extends `hash` over the encoding of `version`. The handle of a cold value has its checksum.
    fn extend_hash(&self, mut hash: u32, version: Version<'_>, buffer: &mut Vec<u8>) -> u32 {
        let VersionData { value, position, create_revision, version: number, lease, .. } =
            version.data;
        buffer.clear();
        match value.as_ref().map(|value| self.values.peek(value)).transpose() {
            Ok(bytes) => binary::append(&(version.key, bytes), buffer),
            Err(handle) => {
                binary::append(&(version.key, Some(handle.length)), buffer);
                hash = concatenate(crc32(hash, buffer), handle.checksum, handle.length.into());
                buffer.clear();
            }
        }
        binary::append(&(position, create_revision, number, lease), buffer);
        crc32(hash, buffer)
    }
}
