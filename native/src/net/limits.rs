//! Connection limits: backpressure on accepting, so that clients can neither exhaust the node's
//! file descriptors nor lock out its peers.
//!
//! Every connection holds a [`ConnectionPermit`]. It starts as *pending*, because clients and
//! peers share one port. The first request then moves it to the client pool, or releases it if
//! the connection belongs to a peer.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SetOnce};

/// The number of file descriptors that a node plans for: the usual soft limit of a process.
const FILES_MAX: u64 = 1_024;

/// Maximum number of client connections, WebSocket and HTTP, if [`FILES_MAX`] descriptors are
/// available. The rest is reserved for pending connections, peers and storage.
const CLIENTS_MAX: u64 = 768;

/// Permits reserved for pending connections, which have the handshake timeout to identify
/// themselves. Peers connect through these, so established clients cannot lock them out.
///
/// A burst of connections borrows unused client permits. Closing silent connections sooner
/// instead would break clients that connect ahead of their first request.
const PENDING_MAX: usize = 128;

/// The pools of connection permits, and the shutdown signal for all connections.
#[derive(Debug)]
pub struct ConnectionLimits {
    pending: Arc<Semaphore>,
    clients: Arc<Semaphore>,
    clients_max: u32,
    shutdown: SetOnce<()>,
}

impl Default for ConnectionLimits {
    /// Sizes the client pool to fit the process's file descriptor limit.
    fn default() -> Self {
        let missing = FILES_MAX.saturating_sub(raise_open_files_limit());
        let clients_max = CLIENTS_MAX.saturating_sub(missing).max(1) as u32;
        Self {
            pending: Arc::new(Semaphore::new(PENDING_MAX)),
            clients: Arc::new(Semaphore::new(clients_max as usize)),
            clients_max,
            shutdown: SetOnce::new(),
        }
    }
}

impl ConnectionLimits {
    /// Waits until another connection may be accepted. Returns `None` on shutdown.
    pub async fn reserve(&self) -> Option<Reservation> {
        let permit = tokio::select! {
            biased;
            () = self.shutting_down() => return None,
            reserved = self.pending.clone().acquire_owned() => reserved,
            borrowed = self.clients.clone().acquire_owned() => borrowed,
        };
        permit.ok().map(Reservation)
    }

    /// Signals shutdown and waits until all client connections have closed.
    pub async fn drain(&self) {
        let _ = self.shutdown.set(());
        let _ = self.clients.acquire_many(self.clients_max).await;
    }

    /// Resolves on shutdown. Connections then finish the requests in flight and read no more.
    pub async fn shutting_down(&self) {
        self.shutdown.wait().await;
    }

    /// Whether shutdown has begun.
    pub fn is_shutting_down(&self) -> bool {
        self.shutdown.initialized()
    }
}

/// Capacity for one connection that has not been accepted yet.
#[derive(Debug)]
pub struct Reservation(OwnedSemaphorePermit);

/// A connection's share of the [`ConnectionLimits`], returned on drop.
#[derive(Debug)]
pub struct ConnectionPermit {
    state: Mutex<PermitState>,
    accepted_at: Instant,
}

#[derive(Debug)]
enum PermitState {
    /// The connection has not identified itself. The permit may be borrowed from the client pool.
    Pending(OwnedSemaphorePermit),
    Client {
        _permit: OwnedSemaphorePermit,
    },
    Released,
}

impl ConnectionPermit {
    /// The pending permit of a connection that has just been accepted.
    pub fn new(Reservation(permit): Reservation) -> Self {
        Self { state: Mutex::new(PermitState::Pending(permit)), accepted_at: Instant::now() }
    }

    /// The time since the connection was accepted.
    pub fn age(&self) -> Duration {
        self.accepted_at.elapsed()
    }

    /// Whether the connection has yet to be admitted as a client or a peer.
    pub fn is_pending(&self) -> bool {
        matches!(*self.state(), PermitState::Pending(_))
    }

    /// Whether the connection has been admitted as a client.
    pub fn is_client(&self) -> bool {
        matches!(*self.state(), PermitState::Client { .. })
    }

    /// Moves the connection to the client pool. Returns `false` if that pool is full.
    pub fn admit_as_client(&self, limits: &ConnectionLimits) -> bool {
        let mut state = self.state();
        if let PermitState::Pending(permit) = &mut *state {
            let is_borrowed = Arc::ptr_eq(permit.semaphore(), &limits.clients);
            let permit = if is_borrowed {
                permit.split(1)
            } else {
                limits.clients.clone().try_acquire_owned().ok()
            };
            if let Some(_permit) = permit {
                *state = PermitState::Client { _permit };
            }
        }
        matches!(*state, PermitState::Client { .. })
    }

    /// Releases the permit of a peer connection. The peer registry bounds those.
    pub fn release(&self) {
        *self.state() = PermitState::Released;
    }

    fn state(&self) -> MutexGuard<'_, PermitState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Tries to raise the soft limit on open files to [`FILES_MAX`], and returns the limit in effect.
fn raise_open_files_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.unwrap_or(FILES_MAX);
    let wanted = maximum.map_or(FILES_MAX, |maximum| maximum.min(FILES_MAX));
    let raised = Rlimit { current: Some(wanted), maximum };
    if current < wanted && setrlimit(Resource::Nofile, raised).is_ok() { wanted } else { current }
}
