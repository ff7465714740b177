//! Drives the [recipes](raft_kv_protocol::client::lock) for locks and elections.

use crate::client::{Client, random};
use crate::error::ClientError;
use crate::lease::Lease;
use futures_util::future::select_all;
use raft_kv_protocol::api::{Compare, Item, RangeResult, Watch};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::Call;
use raft_kv_protocol::client::lock::{Acquire, AwaitLoss, Place, Recipe, Release, Step, Tenure};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::Instant;
use std::sync::atomic::Ordering;

/// A held lock, or the leadership of an election. It lasts until it is released or its lease ends.
#[derive(Debug)]
pub struct Lock {
    client: Client,
    lease: Lease,
    place: Place,
}

/// Follows the leader of an election.
#[derive(Debug)]
pub struct Observer {
    client: Client,
    name: Bytes,
    /// The leader that was last reported, or `None` before the first report.
    reported: Option<Option<Item>>,
}

/// A call in a queue. It withdraws if it is dropped before it holds the lock.
struct Contender<'a> {
    client: &'a Client,
    lease: &'a Lease,
    recipe: Acquire,
    is_held: bool,
}

impl Drop for Contender<'_> {
    fn drop(&mut self) {
        if !self.is_held
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            // The lease would not survive a longer outage.
            let deadline = self.client.clock.now() + self.lease.ttl();
            let (client, call) =
                (self.client.clone(), Call::new(self.recipe.withdrawal(), deadline));
            runtime.spawn(async move { client.execute(call).await });
        }
    }
}

impl Client {
    /// Waits for the lock `name`. Contenders get it in the order of their arrival. Each needs its
    /// own lease. If this call fails or is canceled, the contender leaves the queue in the
    /// background, and it is safe to call again at once.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease is lost first. Once it is queued, the call outlasts
    /// outages of the cluster.
    pub async fn lock(&self, name: impl Into<Bytes>, lease: &Lease) -> Result<Lock, ClientError> {
        self.campaign(name, Bytes::new(), lease).await
    }

    /// Waits to become the leader of the election `name`. Observers then see `value`.
    ///
    /// # Errors
    /// As for [`Client::lock`].
    pub async fn campaign(
        &self,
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
        &self,
        name: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: &Lease,
        on_wait: impl FnMut(&Bytes),
    ) -> Result<Lock, ClientError> {
        if lease.is_lost() {
            return Err(Error::LeaseNotFound.into());
        }
        lease.has_lock.store(true, Ordering::Relaxed);
        let recipe = Acquire::new(&name.into(), lease.id(), Some(value.into()), random());
        let mut contender = Contender { client: self, lease, recipe, is_held: false };
        let held = tokio::select! {
            held = self.run(&mut contender.recipe, on_wait) => held?,
            () = lease.lost() => return Err(Error::LeaseNotFound.into()),
        };
        if lease.is_lost() {
            return Err(Error::LeaseNotFound.into());
        }
        contender.is_held = true;
        Ok(Lock { client: self.clone(), lease: lease.clone(), place: held.place })
    }

    /// Starts to follow the leader of the election `name`.
    pub fn observe(&self, name: impl Into<Bytes>) -> Observer {
        Observer { client: self.clone(), name: name.into(), reported: None }
    }

    /// Runs a recipe. Its reads and waits outlast outages of the cluster.
    async fn run<R: Recipe>(
        &self,
        recipe: &mut R,
        mut on_wait: impl FnMut(&Bytes),
    ) -> Result<R::Output, ClientError> {
        let mut reply = None;
        loop {
            match recipe.advance(reply.take())? {
                Step::Call(read @ Request::Read { .. }) => {
                    reply = Some(self.execute(Call::new(read, Instant::MAX)).await?);
                }
                Step::Call(write) => reply = Some(self.request(write).await?),
                Step::Wait(watches) => {
                    on_wait(watches[0].keys.start());
                    let waits = watches.into_iter().map(|it| Box::pin(self.wait_for_change(it)));
                    select_all(waits).await.0?;
                }
                Step::Done(output) => return Ok(output),
            }
        }
    }

    /// Waits until the watched keys may have changed.
    async fn wait_for_change(&self, watch: Watch) -> Result<(), ClientError> {
        match self.watch(watch).await?.next().await {
            Ok(_) | Err(ClientError::Api(Error::Compacted { .. })) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Lock {
    /// The holder's key.
    pub fn key(&self) -> &Bytes {
        &self.place.key
    }

    /// The fencing token: the `create_revision` of the key. Every later holder has a higher one. A
    /// holder can be paused past the end of its lease, so a protected resource should reject tokens
    /// below the highest that it has seen.
    pub fn token(&self) -> Revision {
        self.place.token
    }

    /// A comparison that holds only while this lock is held. It fences a transaction in the store.
    pub fn guard(&self) -> Compare {
        self.place.guard()
    }

    /// Replaces the value of the holder's key, and attaches the key to `lease`. With another lease
    /// than its own, the lock stays taken until that one ends.
    ///
    /// # Errors
    /// [`Error::ConditionFailed`] if the lock is no longer held.
    pub async fn proclaim(
        &self,
        value: impl Into<Bytes>,
        lease: LeaseId,
    ) -> Result<(), ClientError> {
        let result = self.client.txn(self.place.proclaim(value.into(), Some(lease))).await?;
        Ok(result.written().map(drop)?)
    }

    /// Waits until the lock can no longer be relied on: its lease is lost, its key is deleted, or
    /// the nodes reject this client. Cancel safe.
    pub async fn lost(&self) {
        let mut recipe = AwaitLoss(self.place.clone());
        tokio::select! {
            () = self.lease.lost() => {}
            _ = self.client.run(&mut recipe, |_| ()) => {}
        }
    }

    /// Releases the lock, or resigns the leadership. The lease continues.
    pub async fn release(self) -> Result<(), ClientError> {
        let mut recipe = Release::new(self.place.key, Some(self.place.token));
        self.client.run(&mut recipe, |_| ()).await.map(drop)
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
        loop {
            let read = Call::new(Tenure::read(&self.name), Instant::MAX);
            let found = RangeResult::try_from(self.client.execute(read).await?)?;
            let leader = found.items.first().cloned();
            if self.reported.as_ref() != Some(&leader) {
                self.reported = Some(leader.clone());
                return Ok(leader);
            }
            self.client.wait_for_change(Tenure::new(&self.name, &found).1).await?;
        }
    }
}
