//! The size of a reply before it is encoded.

use crate::api::{Item, KeyHistory, LeaseList, Name, OpResult, StampedChange, TxnResult};
use crate::binary;
use crate::error::Error;
use crate::request::Reply;
use raft_kv_consensus::Entry;

/// An upper bound on the encoded size of an operation's result, without its items.
const RESULT_BYTES: usize = 40;

/// The approximate size of a reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplySize {
    /// The size of its keys, values and lists in a binary encoding.
    pub encoded_bytes: usize,
    /// The memory of the reply itself, which shares its values with the store.
    pub own_bytes: usize,
    /// The encoded size of its largest item.
    pub largest_item_bytes: usize,
}

impl ReplySize {
    /// The memory that the reply takes while it is encoded.
    pub fn memory(self) -> usize {
        self.encoded_bytes.saturating_add(self.own_bytes)
    }

    fn add(&mut self, bytes: usize) {
        self.encoded_bytes = self.encoded_bytes.saturating_add(bytes);
        self.own_bytes += Item::OVERHEAD_BYTES;
    }

    fn add_owned(&mut self, owner: Option<&Name>) {
        self.add(RESULT_BYTES + owner.map_or(0, |name| name.len()));
    }

    fn add_items(&mut self, items: &[Item]) {
        self.add_each(items.iter().map(Item::size));
        self.own_bytes += items.iter().map(|item| Item::key_copy_bytes(&item.key)).sum::<usize>();
    }

    fn add_each(&mut self, sizes: impl Iterator<Item = usize>) {
        for bytes in sizes {
            self.add(bytes);
            self.largest_item_bytes = self.largest_item_bytes.max(bytes);
        }
    }

    fn add_txn(&mut self, txn: &TxnResult) {
        for result in &txn.results {
            self.add(RESULT_BYTES);
            match result {
                OpResult::Range(range) => self.add_items(&range.items),
                OpResult::Put { previous, .. } => self.add_items(previous.as_slice()),
                OpResult::Delete { previous, .. } => self.add_items(previous),
                OpResult::Txn(nested) => self.add_txn(nested),
                OpResult::Claim => {}
            }
        }
    }
}

impl Reply {
    /// Measures the reply, in time proportional to the number of its items.
    pub fn size(&self) -> ReplySize {
        let mut size = ReplySize::default();
        match self {
            Self::History(KeyHistory { items, stamps, .. }) => {
                size.add_each(items.iter().zip(stamps).map(|(item, it)| item.size() + it.size()));
            }
            Self::Changes(page) => size.add_each(page.changes.iter().map(StampedChange::size)),
            Self::Usage(usage) => {
                let parts = usage.parts.iter().chain([&usage.total]);
                parts.for_each(|part| size.add(part.prefix.len() + RESULT_BYTES));
            }
            Self::Log(page) => {
                size.add_each(page.segment.iter().flat_map(|it| &it.entries).map(Entry::size));
            }
            Self::Range(range) => size.add_items(&range.items),
            Self::Txn(txn) => size.add_txn(txn),
            Self::Lease(lease) => lease.keys.iter().for_each(|key| size.add(key.len() + 4)),
            Self::Leases(leases) => size.add(leases.ids.len() * LeaseList::ID_BYTES),
            Self::LeasePage(page) => {
                page.leases.iter().for_each(|it| size.add_owned(it.owner.as_ref()));
            }
            Self::LeaseUsage(usage) => {
                usage.owners.iter().for_each(|it| size.add_owned(it.owner.as_ref()));
            }
            Self::Auth(info) => size.add(2 * binary::length(info)),
            _ => {}
        }
        size
    }

    /// The error that replaces this reply if it cannot be sent. For a read that is the `reason`. A
    /// write has been executed, and its client must not conclude otherwise.
    pub fn omitted(&self, is_write: bool, reason: Error) -> Error {
        match *self {
            Self::Txn(TxnResult { revision, succeeded, .. }) if is_write => {
                Error::ResultOmitted { revision, succeeded }
            }
            _ => reason,
        }
    }
}
