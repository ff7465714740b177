//! Locks and elections. They use etcd's key layout, so they exclude etcd's clients too.
//!
//! Each contender attaches the key `NAME/LEASE` to its lease, with the lease's ID in hexadecimal.
//! The key with the lowest `create_revision` holds the lock. Every other contender watches only the
//! key just before its own, so a release wakes one waiter. An election is a lock whose keys have
//! values.

use super::{BACKOFF_MAX, Client, ClientError, Lease};
use raft_core::bytes::Bytes;
use raft_core::error::Error;
use raft_core::id::Revision;
use raft_core::store::range::{Item, KeyRange, Range, RangeResult, RevisionBounds, SortBy};
use raft_core::store::txn::{Compare, Delete, Op, OpResult, Put, Relation, Target, Txn};
use raft_core::store::watch::Watch;
use tokio::time::sleep;

/// A held lock, or the leadership of an election. It lasts until it is released or its lease ends.
#[derive(Debug)]
pub struct Lock {
    client: Client,
    lease: Lease,
    key: Bytes,
    token: Revision,
}

/// Follows the leader of an election.
#[derive(Debug)]
pub struct Observer {
    client: Client,
    prefix: Bytes,
    /// The leader that was last reported, or `None` before the first report.
    reported: Option<Option<Item>>,
}

impl Client {
    /// Waits for the lock `name`. Contenders get it in the order of their arrival. Each needs its
    /// own lease, and stays in the queue until that lease ends, even if this call fails or is
    /// canceled.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease is lost first, and [`Error::NotFound`] if the
    /// contender's key is deleted. Once it is queued, the call outlasts outages of the cluster.
    pub async fn lock(
        &mut self,
        name: impl Into<Bytes>,
        lease: &Lease,
    ) -> Result<Lock, ClientError> {
        self.campaign(name, Bytes::new(), lease).await
    }

    /// Waits to become the leader of the election `name`. Observers then see `value`.
    ///
    /// # Errors
    /// As for [`Client::lock`].
    pub async fn campaign(
        &mut self,
        name: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: &Lease,
    ) -> Result<Lock, ClientError> {
        self.campaign_with_progress(name, value, lease, |_| ()).await
    }

    /// Like [`Client::campaign`], but calls `on_wait` with the key of the contender just ahead in
    /// the queue, whenever it starts to wait for that key to be deleted.
    ///
    /// # Errors
    /// As for [`Client::lock`].
    pub async fn campaign_with_progress(
        &mut self,
        name: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: &Lease,
        on_wait: impl FnMut(&Bytes),
    ) -> Result<Lock, ClientError> {
        let (prefix, value) = (prefix_of(&name.into()), value.into());
        let key = Bytes::from([&prefix[..], format!("{:x}", lease.id().0).as_bytes()].concat());
        let acquire = async {
            let put = Op::Put(Put { lease: Some(lease.id()), ..Put::new(key.clone(), value) });
            let success = vec![put, Op::Range(without_value(&key))];
            let result = self.txn(Txn { success, ..Txn::default() }).await?;
            let token = match &result.results[..] {
                [_, OpResult::Range(own)] if own.items.len() == 1 => own.items[0].create_revision,
                _ => return Err(ClientError::unexpected(&result)),
            };
            self.wait_for_turn(prefix, &key, token, on_wait).await.map(|()| token)
        };
        let token = tokio::select! {
            token = acquire => token?,
            () = lease.lost() => return Err(Error::LeaseNotFound.into()),
        };
        if lease.is_lost() {
            return Err(Error::LeaseNotFound.into());
        }
        Ok(Lock { client: self.fork(), lease: lease.clone(), key, token })
    }

    /// Starts to follow the leader of the election `name`.
    pub fn observe(&self, name: impl Into<Bytes>) -> Observer {
        Observer { client: self.fork(), prefix: prefix_of(&name.into()), reported: None }
    }

    /// Waits until `key`, which was created at `token`, is the oldest key with `prefix`.
    async fn wait_for_turn(
        &mut self,
        prefix: Bytes,
        key: &Bytes,
        token: Revision,
        mut on_wait: impl FnMut(&Bytes),
    ) -> Result<(), ClientError> {
        let predecessor = Range {
            limit: Some(1),
            sort_by: SortBy::CreateRevision,
            descending: true,
            keys_only: true,
            create_revision: RevisionBounds { min: Revision(0), max: Some(token.prev()) },
            ..Range::new(KeyRange::Prefix(prefix))
        };
        loop {
            let found =
                self.read_with_retries(Some(is_created_at(key, token)), &predecessor).await?;
            let Some(item) = found.items.first() else { return Ok(()) };
            on_wait(&item.key);
            let watch = Watch { no_puts: true, ..Watch::new(KeyRange::Key(item.key.clone())) };
            self.wait_for_change(watch, found.revision).await?;
        }
    }

    /// Reads `range`, retrying for as long as the cluster is unavailable. Fails with
    /// [`Error::NotFound`] unless `guard` holds.
    async fn read_with_retries(
        &mut self,
        guard: Option<Compare>,
        range: &Range,
    ) -> Result<RangeResult, ClientError> {
        let txn = Txn { compare: guard.into_iter().collect(), ..Op::Range(range.clone()).into() };
        loop {
            match self.txn(txn.clone()).await {
                Ok(mut result) => match result.results.pop() {
                    Some(OpResult::Range(found)) => return Ok(found),
                    _ => return Err(Error::NotFound.into()),
                },
                Err(error) if error.is_transient() => sleep(BACKOFF_MAX).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until the watched keys may have changed since `revision`.
    async fn wait_for_change(
        &mut self,
        watch: Watch,
        revision: Revision,
    ) -> Result<(), ClientError> {
        let mut watcher =
            self.watch(Watch { from_revision: Some(revision.next()), ..watch }).await?;
        match watcher.next().await {
            Ok(_) | Err(ClientError::Api(Error::Compacted { .. })) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Lock {
    /// The holder's key.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// The fencing token: the `create_revision` of the key. Every later holder has a higher one. A
    /// holder can be paused past the end of its lease, so a protected resource should reject tokens
    /// below the highest that it has seen.
    pub fn token(&self) -> Revision {
        self.token
    }

    /// A comparison that holds only while this lock is held. It fences a transaction in the store.
    pub fn guard(&self) -> Compare {
        is_created_at(&self.key, self.token)
    }

    /// Waits until the lock can no longer be relied on: its lease is lost, its key is deleted, or
    /// the nodes reject this client. Cancel safe.
    pub async fn lost(&mut self) {
        let (guard, own) = (self.guard(), without_value(&self.key));
        let watch = Watch { no_puts: true, ..Watch::new(own.keys.clone()) };
        let deleted = async {
            while let Ok(found) = self.client.read_with_retries(Some(guard.clone()), &own).await
                && self.client.wait_for_change(watch.clone(), found.revision).await.is_ok()
            {
            }
        };
        tokio::select! {
            () = self.lease.lost() => {}
            () = deleted => {}
        }
    }

    /// Releases the lock, or resigns the leadership. The lease continues.
    pub async fn release(mut self) -> Result<(), ClientError> {
        let compare = vec![self.guard()];
        let delete = Op::Delete(Delete { keys: KeyRange::Key(self.key), previous: false });
        self.client.txn(Txn { compare, ..delete.into() }).await.map(drop)
    }
}

impl Observer {
    /// Returns the leader's item, or `None` if there is no candidate: at once in the first call,
    /// and then whenever it differs from the last result. A brief leadership may be skipped. The
    /// item's `create_revision` is the leader's fencing token. Cancel safe.
    ///
    /// # Errors
    /// If the nodes reject this client. The call outlasts outages of the cluster.
    pub async fn next(&mut self) -> Result<Option<Item>, ClientError> {
        let keys = KeyRange::Prefix(self.prefix.clone());
        let oldest = Range { limit: Some(1), sort_by: SortBy::CreateRevision, ..Range::new(keys) };
        loop {
            let mut found = self.client.read_with_retries(None, &oldest).await?;
            let leader = found.items.pop();
            if self.reported.as_ref() != Some(&leader) {
                self.reported = Some(leader.clone());
                return Ok(leader);
            }
            self.client.wait_for_change(Watch::new(oldest.keys.clone()), found.revision).await?;
        }
    }
}

fn prefix_of(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

fn without_value(key: &Bytes) -> Range {
    Range { keys_only: true, ..Range::new(KeyRange::Key(key.clone())) }
}

fn is_created_at(key: &Bytes, revision: Revision) -> Compare {
    let target = Target::CreateRevision(revision.0.cast_signed());
    Compare { keys: KeyRange::Key(key.clone()), relation: Relation::Equal, target }
}
