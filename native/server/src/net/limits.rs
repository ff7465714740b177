//! Connection limits, so that clients can neither exhaust the node's file descriptors and memory
//! nor lock out its peers, its operator or each other.
//!
//! Every connection holds a [`ConnectionPermit`]. It starts as *pending*, because clients and peers
//! share one port. Its first request then admits it as a client or a peer. If all client slots are
//! taken, it takes the slot of a client that has not logged in, of an idle one, or of the address
//! that has the most. Otherwise it stays pending, and is served for a few seconds only.
//!
//! The node never stops accepting. Some slots are reserved for pending connections, and once those
//! are taken too, a new connection replaces a pending one.

mod anonymous;
mod buffers;

pub(crate) use buffers::{Charge, UNCHARGED_BYTES_MAX};

use crate::descriptors;
use crate::throttle::Throttle;
use anonymous::AnonymousCalls;
use buffers::Buffers;
use hashbrown::HashMap;
use raft_core::request::Resources;
use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SetOnce, watch};
use tracing::warn;

/// The most slots reserved for pending connections. They can also use the free client slots.
const PENDING_MAX: usize = 256;

/// A client counts as idle after this long without a request in flight.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// The number of requests that a connection may have in flight whatever other connections do.
const STREAMS_GUARANTEED: usize = 4;

/// What the connections of a node may use in total.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// Maximum number of client connections. The limit on open files may lower it.
    pub clients_max: usize,
    /// Maximum number of HTTP requests and gRPC calls in flight. Callers that have not logged in
    /// share half as many again.
    pub streams_max: usize,
    /// Maximum bytes of large requests being received and large responses being sent.
    pub buffer_bytes_max: usize,
}

impl Default for Capacity {
    /// What fits a small machine.
    fn default() -> Self {
        Self { clients_max: 1_024, streams_max: 1_024, buffer_bytes_max: 64 << 20 }
    }
}

/// The connections of a node, their limits, and the shutdown signal for all of them.
#[derive(Debug)]
pub struct ConnectionLimits {
    capacity: Capacity,
    /// One permit for each open socket that is not a peer's.
    sockets: Arc<Semaphore>,
    table: Mutex<Table>,
    /// Each connection that has sent a request as a client holds a receiver.
    served: watch::Sender<()>,
    streams: AtomicUsize,
    buffers: Buffers,
    shutdown: SetOnce<()>,
    throttles: [Throttle; 3],
}

#[derive(Debug, Default)]
struct Table {
    next_id: u64,
    pending: Pool,
    clients: Pool,
    anonymous: AnonymousCalls,
}

#[derive(Debug, Default)]
struct Pool {
    by_id: HashMap<u64, Arc<Activity>>,
    count_by_source: HashMap<IpAddr, usize>,
}

/// What a connection is doing. It decides which connection is evicted.
#[derive(Debug)]
struct Activity {
    id: u64,
    source: IpAddr,
    accepted_at: Instant,
    is_client: AtomicBool,
    is_peer: AtomicBool,
    has_anonymous_calls: AtomicBool,
    has_logged_in: AtomicBool,
    /// The number of [`InUse`] guards.
    uses: AtomicUsize,
    /// The connection's age in milliseconds when it was last used.
    used_at_ms: AtomicU64,
    evicted: SetOnce<()>,
}

impl Activity {
    /// The time since the last request ended. Zero while one is in flight.
    fn idle_time(&self, now: Instant) -> Duration {
        let used_at = self.accepted_at + Duration::from_millis(self.used_at_ms.load(Relaxed));
        if self.uses.load(Relaxed) > 0 { Duration::ZERO } else { now.duration_since(used_at) }
    }

    fn evict(&self) {
        let _ = self.evicted.set(());
    }
}

impl Pool {
    fn count(&self, source: IpAddr) -> usize {
        self.count_by_source.get(&source).copied().unwrap_or(0)
    }

    fn insert(&mut self, connection: Arc<Activity>) {
        *self.count_by_source.entry(connection.source).or_default() += 1;
        self.by_id.insert(connection.id, connection);
    }

    fn remove(&mut self, id: u64) -> Option<Arc<Activity>> {
        let connection = self.by_id.remove(&id)?;
        match self.count(connection.source) {
            1 => self.count_by_source.remove(&connection.source),
            count => self.count_by_source.insert(connection.source, count - 1),
        };
        Some(connection)
    }

    /// Evicts the connection with the highest rank. Returns `false` if none has a rank.
    fn evict<R: Ord>(&mut self, rank: impl Fn(&Self, &Activity) -> Option<R>) -> bool {
        let ranked = self.by_id.values().filter_map(|it| Some((rank(self, it)?, Reverse(it.id))));
        let victim = ranked.max().and_then(|(_, Reverse(id))| self.remove(id));
        victim.inspect(|victim| victim.evict()).is_some()
    }

    /// Evicts a connection of the address that has the most: the oldest, preferably an unused one.
    fn evict_any(&mut self) -> bool {
        self.evict(|pool, it| Some((pool.count(it.source), it.uses.load(Relaxed) == 0)))
    }

    /// Evicts the oldest client that has had time to log in and has not, or else the one that has
    /// been idle longest. Failing that, evicts one of the address that has the most,
    /// if that leaves it with no fewer than `source`.
    fn make_room_for(&mut self, source: IpAddr) -> bool {
        let (now, share) = (Instant::now(), self.count(source) + 1);
        self.evict(|_, it| (it.is_anonymous() && now - it.accepted_at >= IDLE_MIN).then_some(()))
            || self.evict(|_, it| Some(it.idle_time(now)).filter(|idle| *idle >= IDLE_MIN))
            || (self.count_by_source.values().any(|count| *count > share) && self.evict_any())
    }
}

impl ConnectionLimits {
    /// Raises the limit on open files, and fits `capacity` into it.
    pub fn new(capacity: Capacity) -> Self {
        let files = descriptors::raise_limit();
        // Storage keeps every segment open, and each peer takes four connections.
        let sockets_max = files - (128 + files / 16).min(files / 2);
        let pending_max = PENDING_MAX.min(sockets_max / 4).max(1);
        let clients_max = capacity.clients_max.min(sockets_max.saturating_sub(pending_max));
        Self {
            capacity: Capacity { clients_max, ..capacity },
            sockets: Arc::new(Semaphore::new(clients_max + pending_max)),
            table: Mutex::default(),
            served: watch::Sender::default(),
            streams: AtomicUsize::new(0),
            buffers: Buffers::new(capacity.buffer_bytes_max),
            shutdown: SetOnce::new(),
            throttles: Default::default(),
        }
    }

    /// The limits in effect.
    pub fn capacity(&self) -> Capacity {
        self.capacity
    }

    /// The current use of connections and buffers. The disk's field is left empty.
    pub fn resources(&self) -> Resources {
        let table = self.table();
        Resources {
            connections: table.clients.by_id.len() as u64,
            connections_max: self.capacity.clients_max as u64,
            pending_connections: table.pending.by_id.len() as u64,
            buffer_bytes: self.buffers.bytes() as u64,
            buffer_bytes_max: self.capacity.buffer_bytes_max as u64,
            disk_free_bytes: None,
        }
    }

    /// Registers a connection that has just been accepted from `source`. If there is no slot,
    /// evicts a pending connection and waits until it has closed.
    pub async fn register(self: &Arc<Self>, source: IpAddr) -> ConnectionPermit {
        if self.sockets.available_permits() == 0 {
            self.table().pending.evict_any();
            if self.throttles[0].allows() {
                warn!(
                    "too many connections, so new ones replace those that are not admitted; look \
                     for a client that floods the node (the latest is {source})"
                );
            }
        }
        let socket = self.sockets.clone().acquire_owned().await.ok();
        let mut table = self.table();
        table.next_id += 1;
        let activity = Arc::new(Activity {
            id: table.next_id,
            source,
            accepted_at: Instant::now(),
            is_client: AtomicBool::new(false),
            is_peer: AtomicBool::new(false),
            has_anonymous_calls: AtomicBool::new(false),
            has_logged_in: AtomicBool::new(false),
            uses: AtomicUsize::new(0),
            used_at_ms: AtomicU64::new(0),
            evicted: SetOnce::new(),
        });
        table.pending.insert(activity.clone());
        let usage = Usage { limits: self.clone(), activity };
        ConnectionPermit { usage, socket: Mutex::new(socket), served: SetOnce::new() }
    }

    /// Evicts up to `count` connections to free their descriptors: idle clients first.
    pub fn shed(&self, count: usize) {
        let (mut table, now) = (self.table(), Instant::now());
        for _ in 0..count {
            let idle = |_: &Pool, it: &Activity| Some(it.idle_time(now)).filter(|t| *t >= IDLE_MIN);
            let _ = table.pending.evict(idle)
                || table.clients.evict(idle)
                || table.clients.evict_any()
                || table.pending.evict_any();
        }
    }

    /// Signals shutdown and waits until all client connections have closed.
    pub async fn drain(&self) {
        let _ = self.shutdown.set(());
        self.served.closed().await;
    }

    /// Resolves on shutdown. Connections then finish the requests in flight and read no more.
    pub async fn shutting_down(&self) {
        self.shutdown.wait().await;
    }

    /// Whether shutdown has begun.
    pub fn is_shutting_down(&self) -> bool {
        self.shutdown.initialized()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection's slot in the [`ConnectionLimits`], returned on drop.
#[derive(Debug)]
pub struct ConnectionPermit {
    usage: Usage,
    socket: Mutex<Option<OwnedSemaphorePermit>>,
    served: SetOnce<watch::Receiver<()>>,
}

impl ConnectionPermit {
    /// The handle through which the connection's requests account for what they use.
    pub fn usage(&self) -> &Usage {
        &self.usage
    }

    /// The time since the connection was accepted.
    pub fn age(&self) -> Duration {
        self.usage.activity.accepted_at.elapsed()
    }

    /// Whether the connection has been admitted as a client.
    pub fn is_client(&self) -> bool {
        self.usage.activity.is_client.load(Relaxed)
    }

    /// Gives the connection a client slot. Returns `false` if there is none, and none can be freed.
    pub fn admit_as_client(&self) -> bool {
        if self.is_client() {
            return true;
        }
        let Usage { limits, activity } = &self.usage;
        let _ = self.served.set(limits.served.subscribe());
        let Table { pending, clients, .. } = &mut *limits.table();
        let clients_max = limits.capacity.clients_max;
        let is_full = clients.by_id.len() >= clients_max;
        if is_full && limits.throttles[1].allows() {
            warn!(
                "all {clients_max} client connections are in use, so idle ones are closed and new \
                 ones may be served only briefly; raise --max-connections and the limit on open \
                 files, or close clients (the latest is {})",
                activity.source
            );
        }
        if pending.by_id.contains_key(&activity.id)
            && (!is_full || clients.make_room_for(activity.source))
            && let Some(activity) = pending.remove(activity.id)
        {
            activity.is_client.store(true, Relaxed);
            clients.insert(activity);
        }
        self.is_client()
    }

    /// Exempts a peer's connection from all limits. The peer registry bounds those.
    pub fn admit_as_peer(&self) {
        self.usage.activity.is_peer.store(true, Relaxed);
        self.release();
    }

    /// Runs `serve` until it ends or the connection is evicted.
    ///
    /// `serve` is boxed because an `async fn` holds a future argument twice. Nested wrappers once
    /// made an idle WebSocket connection take 140 KiB.
    pub async fn unless_evicted(&self, serve: impl Future<Output = ()> + Unpin) {
        tokio::select! {
            biased;
            _ = self.usage.activity.evicted.wait() => {}
            () = serve => {}
        }
    }

    fn release(&self) {
        let mut table = self.usage.limits.table();
        table.pending.remove(self.usage.activity.id);
        table.clients.remove(self.usage.activity.id);
        self.socket.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.release();
    }
}

/// Accounts for the requests and buffers of one connection.
#[derive(Clone, Debug)]
pub struct Usage {
    limits: Arc<ConnectionLimits>,
    activity: Arc<Activity>,
}

impl Usage {
    /// Keeps the connection from counting as idle until the guard is dropped.
    pub fn start(&self) -> InUse {
        self.activity.uses.fetch_add(1, Relaxed);
        InUse { usage: self.clone(), is_stream: false, anonymous_id: None }
    }

    /// Like [`Usage::start`], for an HTTP request or gRPC call. Returns `None` if the connection
    /// already has as many in flight as are left for the whole node, so it cannot take them all.
    pub fn start_stream(&self) -> Option<InUse> {
        let ConnectionLimits { capacity, streams, throttles, .. } = &*self.limits;
        let left = capacity.streams_max.saturating_sub(streams.load(Relaxed));
        let own = self.activity.uses.load(Relaxed);
        if own >= left.max(STREAMS_GUARANTEED) {
            if throttles[2].allows() {
                let source = self.activity.source;
                warn!(
                    "a connection from {source} has {own} calls in flight, and further ones are \
                     refused; check that client, or give the node more memory"
                );
            }
            return None;
        }
        streams.fetch_add(1, Relaxed);
        let mut in_use = self.start();
        in_use.is_stream = true;
        Some(in_use)
    }

    /// The limits of the node.
    pub fn limits(&self) -> &ConnectionLimits {
        &self.limits
    }

    /// Closes the connection.
    pub fn evict(&self) {
        self.activity.evict();
    }

    /// Whether the connection is being closed to free its resources.
    pub fn is_evicted(&self) -> bool {
        self.activity.evicted.initialized()
    }
}

/// Marks a connection as busy while it exists.
#[derive(Debug)]
pub struct InUse {
    usage: Usage,
    is_stream: bool,
    /// Set for a call in the pool of [`anonymous`] calls.
    anonymous_id: Option<u64>,
}

impl Drop for InUse {
    fn drop(&mut self) {
        let Usage { limits, activity } = &self.usage;
        activity.used_at_ms.store(activity.accepted_at.elapsed().as_millis() as u64, Relaxed);
        activity.uses.fetch_sub(1, Relaxed);
        if self.is_stream {
            limits.streams.fetch_sub(1, Relaxed);
        }
        if let Some(id) = self.anonymous_id {
            self.usage.end_anonymous(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    pub(super) fn connect(limits: &Arc<ConnectionLimits>, host: u8) -> ConnectionPermit {
        limits.register([10, 0, 0, host].into()).now_or_never().unwrap()
    }

    #[test]
    fn busy_clients_make_way_only_for_an_address_with_fewer_connections() {
        let limits =
            Arc::new(ConnectionLimits::new(Capacity { clients_max: 4, ..Capacity::default() }));
        let admit = |host| {
            let permit = connect(&limits, host);
            let in_use = permit.usage().start();
            (permit.admit_as_client(), permit, in_use)
        };
        let all = [1, 1, 1, 1, 1, 2, 2, 2].map(admit);
        let admitted = all.each_ref().map(|(is_admitted, ..)| u8::from(*is_admitted));
        let evicted = all.each_ref().map(|(_, permit, _)| u8::from(permit.usage().is_evicted()));
        assert_eq!((admitted, evicted), ([1, 1, 1, 1, 0, 1, 1, 0], [1, 1, 0, 0, 0, 0, 0, 0]));
        drop(all);
        assert_eq!(
            (limits.resources().connections, limits.resources().pending_connections),
            (0, 0)
        );
    }

    #[test]
    fn one_connection_gets_half_of_the_streams_that_are_left() {
        let limits =
            Arc::new(ConnectionLimits::new(Capacity { streams_max: 32, ..Capacity::default() }));
        let take_all = |host| {
            let permit = connect(&limits, host);
            std::iter::from_fn(|| permit.usage().start_stream()).collect::<Vec<_>>()
        };
        assert_eq!([1; 5].map(take_all).each_ref().map(Vec::len), [16, 8, 4, 4, 4]);
        assert_eq!(take_all(1).len(), 16);
    }
}
