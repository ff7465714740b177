//! Leases, and a background task that drives their [`LeaseTimer`].

use crate::client::Client;
use crate::error::ClientError;
use raft_kv_net::clock::Clock;
use raft_kv_protocol::api::{
    LeaseInfo, LeaseList, LeasePage, LeaseUsage, Name, OwnedLeases, OwnerFilter, Read, Write,
};
use raft_kv_protocol::client::LeaseTimer;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The longest sleep between two readings of the clock. Timers stop while the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_millis(200);

/// A lease that a background task renews every third of its time to live, also after an outage.
/// Renewal stops when the lease has [ended](Lease::ended) or its last clone is dropped;
/// [`Client::revoke`] ends it at once. The lease of a lock is renewed only until it is
/// [lost](Lease::lost), so that the lock passes on.
#[derive(Clone, Debug)]
pub struct Lease {
    clock: Clock,
    timer: watch::Receiver<LeaseTimer>,
    /// Whether it has been used for a lock or an election.
    pub(crate) has_lock: Arc<AtomicBool>,
}

impl Client {
    /// Grants a lease of `ttl` seconds (at least 2), and renews it in the background.
    pub async fn lease(&self, ttl: u64) -> Result<Lease, ClientError> {
        self.start_renewing(Write::Grant { id: None, ttl }).await
    }

    /// Renews an existing lease now, and from then on in the background.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease has ended.
    pub async fn adopt_lease(&self, id: LeaseId) -> Result<Lease, ClientError> {
        self.start_renewing(Write::KeepAlive { id }).await
    }

    /// Grants a lease of `ttl` seconds (at least 2), without renewing it.
    pub async fn grant(&self, ttl: u64) -> Result<LeaseInfo, ClientError> {
        self.call(Write::Grant { id: None, ttl }).await
    }

    /// Renews a lease once.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease has ended.
    pub async fn keep_alive(&self, id: LeaseId) -> Result<LeaseInfo, ClientError> {
        self.call(Write::KeepAlive { id }).await
    }

    /// Ends a lease and deletes its keys. Returns the store's revision after that.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease has already ended.
    pub async fn revoke(&self, id: LeaseId) -> Result<Revision, ClientError> {
        self.call(Write::Revoke { id }).await
    }

    /// Reads a lease's remaining time and its keys.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease has ended.
    pub async fn lease_info(&self, id: LeaseId) -> Result<LeaseInfo, ClientError> {
        self.call(Read::Lease { id, keys: true }).await
    }

    /// Lists all leases in the order in which they expire.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if they do not fit into one reply; use [`Client::lease_page`].
    pub async fn leases(&self) -> Result<Vec<LeaseId>, ClientError> {
        Ok(self.call::<LeaseList>(Read::Leases).await?.ids)
    }

    /// Reads one page of leases in the order of their IDs. Pass its `next` as `after` to continue.
    /// Without the role `root`, users may list only their own.
    pub async fn lease_page(
        &self,
        owner: OwnerFilter,
        after: Option<LeaseId>,
    ) -> Result<LeasePage, ClientError> {
        self.call(Read::LeasePage { owner, after }).await
    }

    /// Counts the leases of each owner. Needs the role `root`.
    pub async fn lease_usage(&self) -> Result<LeaseUsage, ClientError> {
        self.call(Read::LeaseUsage).await
    }

    /// Ends the leases of `owner`, or those without an owner, and deletes their keys. Needs the
    /// role `root`. Returns how many it has found.
    ///
    /// Each page of leases is one write, after which `progress` gets the numbers of leases ended
    /// and left. Leases that are granted meanwhile may survive. After an error, call it again.
    pub async fn revoke_owned(
        &self,
        owner: Option<Name>,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<u64, ClientError> {
        let (mut ended, mut after) = (0, None);
        loop {
            let page = self.lease_page(OwnerFilter::Only(owner.clone()), after).await?;
            if let Some((first, last)) = page.leases.first().zip(page.leases.last()) {
                let leases = OwnedLeases { owner: owner.clone(), first: first.id, last: last.id };
                self.call::<Revision>(Write::RevokeOwned(leases)).await?;
                ended += page.leases.len() as u64;
                progress(ended, page.count.saturating_sub(page.leases.len() as u64));
            }
            after = page.next;
            if after.is_none() {
                return Ok(ended);
            }
        }
    }

    async fn start_renewing(&self, write: Write) -> Result<Lease, ClientError> {
        let started_at = self.clock.now();
        let first = LeaseTimer::new(&self.call(write).await?, started_at);
        let (sender, timer) = watch::channel(first);
        // A silent node must not use up the time that is left for a renewal.
        let client = self.clone().with_timeout(self.timeout.min(first.ttl() / 2));
        let lease = Lease { clock: self.clock, timer, has_lock: Arc::default() };
        let has_lock = lease.has_lock.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = renew(&client, &sender, &has_lock) => {}
            }
        });
        Ok(lease)
    }
}

impl Lease {
    /// The ID to attach keys to.
    pub fn id(&self) -> LeaseId {
        self.timer.borrow().id()
    }

    /// The granted time to live.
    pub fn ttl(&self) -> Duration {
        self.timer.borrow().ttl()
    }

    /// Whether the lease may have expired or is about to. Once true, it stays true. If another
    /// client revokes the lease, the next renewal discovers that.
    pub fn is_lost(&self) -> bool {
        // Reading the clock under the lock orders this check with a concurrent renewal.
        self.timer.borrow().is_lost(self.clock.now())
    }

    /// How long it takes until [`Lease::is_lost`], unless a renewal succeeds first.
    pub fn time_left(&self) -> Duration {
        self.timer.borrow().lost_at() - self.clock.now()
    }

    /// Waits until the next renewal has succeeded or failed. Cancel safe.
    pub async fn changed(&mut self) {
        if self.timer.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until [`Lease::is_lost`]. Cancel safe.
    pub async fn lost(&self) {
        while !self.is_lost() {
            let deadline = self.timer.borrow().lost_at();
            sleep((deadline - self.clock.now()).min(SLEEP_MAX)).await;
        }
    }

    /// Waits until the lease is no longer renewed: the cluster has said that it is gone, or refuses
    /// this client. Unlike [`Lease::lost`], it outlasts an outage, unless the lease is that of a
    /// lock. Cancel safe.
    pub async fn ended(&self) {
        let mut timer = self.timer.clone();
        while timer.changed().await.is_ok() {}
    }
}

/// Renews a lease until it has ended or, if it `has_lock`, is lost.
async fn renew(client: &Client, shared: &watch::Sender<LeaseTimer>, has_lock: &AtomicBool) {
    let (clock, mut timer) = (client.clock, *shared.borrow());
    while !(timer.has_ended() || has_lock.load(Ordering::Relaxed) && timer.is_lost(clock.now())) {
        let Some(call) = timer.renew_until_ended(clock.now()) else {
            sleep((timer.renew_at() - clock.now()).min(SLEEP_MAX)).await;
            continue;
        };
        let response = client.execute(call).await.map_err(|error| match error {
            ClientError::Api(error) => error,
            ClientError::Unreachable { .. } => Error::NoQuorum,
        });
        shared.send_modify(|shared| {
            timer.on_response(clock.now(), &response);
            *shared = timer;
        });
    }
}
