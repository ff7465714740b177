//! Leases, and their renewal in the background.
//!
//! The cluster counts a lease's time to live from when the leader receives a renewal. The client
//! counts from when it sent that renewal, and gives up the lease a fifth of the time early. A
//! holder therefore knows of the loss before the cluster deletes its keys, even if it can reach no
//! node.

use super::{BACKOFF_MAX, Client, ClientError};
use raft_core::error::Error;
use raft_core::id::{LeaseId, Revision};
use raft_core::request::Reply;
use raft_core::store::command::{Read, Write};
use raft_core::store::lease::{LeaseInfo, TTL_MAX, TTL_MIN};
use raft_core::time::Instant;
use raft_net::clock::Clock;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The longest sleep between two readings of the clock. Timers stop while the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_millis(200);

/// A lease that a background task renews every third of its time to live. Renewal stops when the
/// lease is lost or its last clone is dropped; [`Client::revoke`] ends it at once.
#[derive(Clone, Debug)]
pub struct Lease {
    id: LeaseId,
    ttl: Duration,
    clock: Clock,
    /// When the lease counts as lost. Once this has passed, it never changes.
    deadline: watch::Receiver<Instant>,
}

impl Client {
    /// Grants a lease of `ttl` seconds (at least 2), and renews it in the background.
    pub async fn lease(&mut self, ttl: u64) -> Result<Lease, ClientError> {
        self.start_renewing(Write::Grant { id: None, ttl }).await
    }

    /// Renews an existing lease now, and from then on in the background.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease has ended.
    pub async fn adopt_lease(&mut self, id: LeaseId) -> Result<Lease, ClientError> {
        self.start_renewing(Write::KeepAlive { id }).await
    }

    /// Grants a lease of `ttl` seconds (at least 2), without renewing it.
    pub async fn grant(&mut self, ttl: u64) -> Result<LeaseInfo, ClientError> {
        lease_info(self.write(Write::Grant { id: None, ttl }).await?)
    }

    /// Renews a lease once.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease has ended.
    pub async fn keep_alive(&mut self, id: LeaseId) -> Result<LeaseInfo, ClientError> {
        lease_info(self.write(Write::KeepAlive { id }).await?)
    }

    /// Ends a lease and deletes its keys. Returns the store's revision after that.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease has already ended.
    pub async fn revoke(&mut self, id: LeaseId) -> Result<Revision, ClientError> {
        match self.write(Write::Revoke { id }).await? {
            Reply::Done { revision } => Ok(revision),
            reply => Err(ClientError::unexpected(&reply)),
        }
    }

    /// Reads a lease's remaining time and its keys.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease has ended.
    pub async fn lease_info(&mut self, id: LeaseId) -> Result<LeaseInfo, ClientError> {
        lease_info(self.read(Read::Lease { id, keys: true }).await?)
    }

    /// Lists all leases in ID order.
    pub async fn leases(&mut self) -> Result<Vec<LeaseId>, ClientError> {
        match self.read(Read::Leases).await? {
            Reply::Leases(list) => Ok(list.ids),
            reply => Err(ClientError::unexpected(&reply)),
        }
    }

    async fn start_renewing(&mut self, write: Write) -> Result<Lease, ClientError> {
        let clock = Clock::start();
        let sent_at = clock.now();
        let LeaseInfo { id, ttl, .. } = lease_info(self.write(write).await?)?;
        let ttl = Duration::from_secs(ttl.clamp(TTL_MIN, TTL_MAX));
        let (sender, deadline) = watch::channel(sent_at + validity(ttl));
        // A silent node must not use up the time that is left for a renewal.
        let mut client = Self { timeout: self.timeout.min(ttl / 2), ..self.fork() };
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = renew(&mut client, id, ttl, clock, sent_at, &sender) => {}
            }
        });
        Ok(Lease { id, ttl, clock, deadline })
    }
}

impl Lease {
    /// The ID to attach keys to.
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// The granted time to live.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Whether the lease may have expired or is about to. Once true, it stays true. If another
    /// client revokes the lease, the next renewal discovers that.
    pub fn is_lost(&self) -> bool {
        // Reading the clock under the lock orders this check with a concurrent renewal.
        let deadline = self.deadline.borrow();
        self.clock.now() >= *deadline
    }

    /// Waits until [`Lease::is_lost`]. Cancel safe.
    pub async fn lost(&self) {
        while !self.is_lost() {
            let deadline = *self.deadline.borrow();
            sleep((deadline - self.clock.now()).min(SLEEP_MAX)).await;
        }
    }
}

/// How long a lease counts as held after a successful renewal was sent.
fn validity(ttl: Duration) -> Duration {
    ttl - ttl / 5
}

/// Renews a lease and moves its deadline, until it is lost.
async fn renew(
    client: &mut Client,
    id: LeaseId,
    ttl: Duration,
    clock: Clock,
    granted_at: Instant,
    deadline: &watch::Sender<Instant>,
) {
    let mut due = granted_at + ttl / 3;
    loop {
        while clock.now() < due {
            sleep((due - clock.now()).min(SLEEP_MAX)).await;
        }
        let sent_at = clock.now();
        if sent_at >= *deadline.borrow() {
            return;
        }
        match client.keep_alive(id).await {
            Ok(_) => {
                due = sent_at + ttl / 3;
                deadline.send_modify(|deadline| {
                    if clock.now() < *deadline {
                        *deadline = sent_at + validity(ttl);
                    }
                });
            }
            Err(ClientError::Api(Error::LeaseNotFound)) => {
                return deadline.send_modify(|deadline| *deadline = sent_at);
            }
            Err(_) => due = sent_at + BACKOFF_MAX,
        }
    }
}

fn lease_info(reply: Reply) -> Result<LeaseInfo, ClientError> {
    match reply {
        Reply::Lease(info) => Ok(info),
        reply => Err(ClientError::unexpected(&reply)),
    }
}
