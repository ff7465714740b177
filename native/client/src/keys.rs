//! Typed reads and writes of keys. Reads are linearizable, and every method can fail as
//! [`Client::request`] does.

use crate::client::Client;
use crate::error::ClientError;
use raft_kv_protocol::api::{
    Condition, Delete, Item, KeyHistory, KeyRange, Op, OpResult, Put, Range, RangeResult, Read,
    Stamp, Txn, TxnResult, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::{Pages, Probe};
use raft_kv_protocol::config::Limits;
#[cfg(doc)]
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Consistency, Request};

pub use raft_kv_protocol::api::Written;

/// The result of deleting a range of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// The store's revision after the delete.
    pub revision: Revision,
    /// The number of keys deleted.
    pub count: u64,
}

/// Reads a range of any size page by page, in key order and at one revision.
#[derive(Clone, Debug)]
pub struct Scan {
    keys: KeyRange,
    /// Set by the first read.
    pages: Option<Pages>,
    /// The revision to read. If it is `None`, the first page sets it to the current one.
    pub revision: Option<Revision>,
    /// The maximum number of items to read.
    pub limit: u64,
    /// Whether to omit the values.
    pub keys_only: bool,
    /// The consistency of each page's read.
    pub consistency: Consistency,
}

impl Scan {
    /// Prepares a linearizable read of all current items in `keys`.
    pub fn new(keys: KeyRange) -> Self {
        let (pages, consistency) = (None, Consistency::Linearizable);
        Self { keys, pages, revision: None, limit: u64::MAX, keys_only: false, consistency }
    }

    /// Reads the next page, or returns `None` after the last one.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the revision is compacted before the scan ends.
    pub async fn next_page(&mut self, client: &Client) -> Result<Option<Vec<Item>>, ClientError> {
        let pages = self.pages.get_or_insert_with(|| {
            let (revision, limit, keys_only) = (self.revision, Some(self.limit), self.keys_only);
            let range = Range { revision, limit, keys_only, ..Range::new(self.keys.clone()) };
            Pages::new(Range { skip_count: true, ..range }, &Limits::default())
                .expect("it is in key order")
        });
        let Some(read) = pages.next_read().map(Read::Range) else { return Ok(None) };
        let page: RangeResult =
            client.call(Request::Read { read, consistency: self.consistency }).await?;
        self.revision.get_or_insert(page.revision);
        Ok(Some(pages.on_page(page).items))
    }
}

impl Client {
    /// Reads a key, or returns `None` if it does not exist.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Item>, ClientError> {
        Ok(self.range(Range::new(KeyRange::Key(key.into()))).await?.items.pop())
    }

    /// Reads a range in one response. For a large range, use [`Client::list`] or a [`Scan`].
    ///
    /// # Errors
    /// [`Error::Compacted`] or [`Error::FutureRevision`] if the range's revision is not readable,
    /// and [`Error::TooLarge`] if the result does not fit into one frame.
    pub async fn range(&self, range: Range) -> Result<RangeResult, ClientError> {
        self.call(Read::Range(range)).await
    }

    /// Reads all items in `keys` with a [`Scan`], and returns them with the revision that they were
    /// read at. A watch from the next revision reports exactly the changes since.
    pub async fn list(&self, keys: KeyRange) -> Result<(Vec<Item>, Revision), ClientError> {
        let (mut scan, mut items) = (Scan::new(keys), Vec::new());
        while let Some(page) = scan.next_page(self).await? {
            items.extend(page);
        }
        Ok((items, scan.revision.unwrap_or_default()))
    }

    /// Reads the retained versions of a key, oldest first, each with its time and its author.
    /// A delete has no value.
    pub async fn history(&self, key: impl Into<Bytes>) -> Result<Vec<(Item, Stamp)>, ClientError> {
        let (key, mut before, mut items) = (key.into(), None, Vec::new());
        loop {
            let page: KeyHistory = self.call(Read::History { key: key.clone(), before }).await?;
            items.extend(page.items.into_iter().zip(page.stamps));
            before = page.next;
            if before.is_none() {
                items.reverse();
                return Ok(items);
            }
        }
    }

    /// Reads the store's current revision.
    pub async fn revision(&self) -> Result<Revision, ClientError> {
        Ok(self.call::<TxnResult>(Probe::request()).await?.revision)
    }

    /// Sets a key, and detaches it from its lease.
    pub async fn set(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Written, ClientError> {
        self.put(Put::new(key.into(), value.into()), Condition::Any).await
    }

    /// Executes `put`, which may name a lease, provided that `condition` holds for its key.
    ///
    /// # Errors
    /// [`Error::ConditionFailed`] or [`Error::LeaseNotFound`].
    pub async fn put(&self, put: Put, condition: Condition) -> Result<Written, ClientError> {
        Ok(self.txn(condition.put(put)).await?.written()?)
    }

    /// Deletes a key, a prefix or any other range, in one revision.
    pub async fn delete(&self, keys: KeyRange) -> Result<Deleted, ClientError> {
        let result = self.txn(Op::Delete(Delete { keys, previous: false }).into()).await?;
        match result.results[..] {
            [OpResult::Delete { revision, deleted, .. }] => {
                Ok(Deleted { revision, count: deleted })
            }
            _ => Err(ClientError::unexpected(&result)),
        }
    }

    /// Executes a transaction. A failed comparison is not an error; see [`TxnResult::succeeded`].
    pub async fn txn(&self, txn: Txn) -> Result<TxnResult, ClientError> {
        self.call(txn).await
    }

    /// Discards the history before `revision`, which itself stays readable.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the store is already compacted that far, or
    /// [`Error::FutureRevision`].
    pub async fn compact(&self, revision: Revision) -> Result<(), ClientError> {
        self.request(Write::Compact { revision }.into()).await.map(drop)
    }

    /// Discards all history, and has every node remove its bytes from its files. Returns the
    /// revision at which the history now starts. A node's status says when it has finished.
    ///
    /// # Errors
    /// The caller is not an administrator.
    pub async fn purge(&self) -> Result<Revision, ClientError> {
        self.call(Write::Purge).await
    }

    /// Erases all values of `keys` but the current ones, and has every node remove their bytes from
    /// its files. Returns the store's revision. A node's status says when it has finished.
    ///
    /// # Errors
    /// The caller is not an administrator.
    pub async fn purge_keys(&self, keys: KeyRange) -> Result<Revision, ClientError> {
        self.call(Write::PurgeKeys(keys)).await
    }
}
