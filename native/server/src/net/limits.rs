//! Connection limits, so that clients can neither exhaust the node's file descriptors and memory
//! nor lock out its peers, its operator or each other.
//!
//! Every connection holds a [`ConnectionPermit`]. It starts as *pending*, because clients and peers
//! share one port. Its first request then admits it as a client or a peer. If all client slots are
//! taken, it takes the slot of a client that has not logged in, of an idle one, or of the tenant
//! that has the most. Otherwise it stays pending, and is served for a few seconds only.
//!
//! The node never stops accepting. Some slots are reserved for pending connections, and once those
//! are taken too, a new connection replaces a pending one.
//!
//! The libraries' buffers of a connection can grow far beyond their usual size, and many never
//! shrink. Each connection reports that growth. Once all together exceed their part of the memory,
//! the largest ones are closed.

use hashbrown::HashMap;
use raft_kv_protocol::request::Resources;
use raft_kv_system::descriptors;
use raft_kv_system::throttle::Throttle;
use std::cmp::Reverse;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SetOnce, watch};
use tracing::warn;

/// The most slots reserved for pending connections. They can also use the free client slots.
pub const PENDING_MAX: usize = 256;

/// The usual memory of a connection apart from its calls, in bytes.
const CONNECTION_BYTES: usize = 64 << 10;

/// The memory that is set aside for each client slot, in bytes. It leaves room for some to grow.
pub(crate) const SLOT_BYTES: usize = 80 << 10;

/// A connection on which nobody has logged in is closed at this age.
pub const ANONYMOUS_AGE_MAX: Duration = Duration::from_secs(30);

/// A client counts as idle after this long without a request in flight.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// The tenant of all callers that have not logged in.
pub(crate) const NO_LOGIN: u64 = 1;

/// The connections of a node, their limits, and the shutdown signal for all of them.
#[derive(Debug)]
pub struct ConnectionLimits {
    clients_max: usize,
    /// The limit on [`ConnectionLimits::memory_bytes`].
    bytes_max: usize,
    /// One permit for each open socket that is not a peer's.
    sockets: Arc<Semaphore>,
    table: Mutex<Table>,
    /// Each connection that has sent a request as a client holds a receiver.
    served: watch::Sender<()>,
    shutdown: SetOnce<()>,
    throttles: [Throttle; 3],
}

#[derive(Debug, Default)]
struct Table {
    next_id: u64,
    /// Grouped by address.
    pending: Pool<IpAddr>,
    /// Grouped by tenant.
    clients: Pool<u64>,
}

#[derive(Debug)]
struct Pool<G> {
    by_id: HashMap<u64, (G, Arc<Activity>)>,
    count_by_group: HashMap<G, usize>,
    /// The memory of these connections.
    bytes: usize,
}

impl<G> Default for Pool<G> {
    fn default() -> Self {
        Self { by_id: HashMap::new(), count_by_group: HashMap::new(), bytes: 0 }
    }
}

/// What a connection is doing. It decides which connection is evicted.
#[derive(Debug)]
struct Activity {
    id: u64,
    source: IpAddr,
    accepted_at: Instant,
    is_client: AtomicBool,
    /// The first tenant that has logged in, and its name.
    owner: OnceLock<(u64, String)>,
    /// Changes whenever the client takes or delivers data.
    progress: AtomicU64,
    /// The bytes that the client has sent or asked for.
    traffic_bytes: AtomicU64,
    /// Its memory beyond [`CONNECTION_BYTES`]. It changes only while the table is locked.
    grown_bytes: AtomicUsize,
    /// The number of [`InUse`] guards, and its highest value.
    uses: AtomicUsize,
    uses_peak: AtomicUsize,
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

    fn tenant(&self) -> u64 {
        self.owner.get().map_or(NO_LOGIN, |(tenant, _)| *tenant)
    }

    fn name(&self) -> String {
        self.owner.get().map_or(self.source.to_string(), |(_, name)| name.clone())
    }

    /// Whether the connection has had time to log in, and has not.
    fn is_late(&self, now: Instant) -> bool {
        self.owner.get().is_none() && now - self.accepted_at >= IDLE_MIN
    }

    fn evict(&self) {
        let _ = self.evicted.set(());
    }
}

impl<G: Copy + Eq + Hash> Pool<G> {
    fn count(&self, group: G) -> usize {
        self.count_by_group.get(&group).copied().unwrap_or(0)
    }

    fn insert(&mut self, group: G, connection: Arc<Activity>) {
        *self.count_by_group.entry(group).or_default() += 1;
        self.bytes += CONNECTION_BYTES + connection.grown_bytes.load(Relaxed);
        self.by_id.insert(connection.id, (group, connection));
    }

    fn remove(&mut self, id: u64) -> Option<Arc<Activity>> {
        let (group, connection) = self.by_id.remove(&id)?;
        self.bytes -= CONNECTION_BYTES + connection.grown_bytes.load(Relaxed);
        match self.count(group) {
            1 => self.count_by_group.remove(&group),
            count => self.count_by_group.insert(group, count - 1),
        };
        Some(connection)
    }

    fn set_grown_bytes(&mut self, id: u64, bytes: usize) {
        if let Some((_, connection)) = self.by_id.get(&id) {
            self.bytes = self.bytes + bytes - connection.grown_bytes.swap(bytes, Relaxed);
        }
    }

    /// Names the group with the most connections.
    fn largest(&self) -> String {
        let largest = self.by_id.values().max_by_key(|(group, _)| self.count(*group));
        largest.map(|(_, connection)| connection.name()).unwrap_or_default()
    }

    /// Evicts the connection with the highest rank, which may depend on the size of its group.
    /// Returns `false` if none has a rank.
    fn evict<R: Ord>(&mut self, rank: impl Fn(usize, &Activity) -> Option<R>) -> bool {
        let ranked = self.by_id.values();
        let ranked =
            ranked.filter_map(|(group, it)| Some((rank(self.count(*group), it)?, Reverse(it.id))));
        let victim = ranked.max().and_then(|(_, Reverse(id))| self.remove(id));
        victim.inspect(|victim| victim.evict()).is_some()
    }

    /// Evicts a connection of the group that has the most: the oldest, preferably an unused one.
    fn evict_any(&mut self) -> bool {
        self.evict(|count, it| Some((count, it.uses.load(Relaxed) == 0)))
    }
}

impl Pool<u64> {
    /// Evicts the oldest client that has had time to log in and has not. For a `tenant` that has
    /// logged in, it may instead evict an idle client of a tenant that has no fewer, or any client
    /// of the tenant that has the most, if that leaves it with no fewer.
    fn make_room_for(&mut self, tenant: u64) -> bool {
        let (now, own) = (Instant::now(), self.count(tenant));
        let idle = |count, it: &Activity| {
            Some((count, it.idle_time(now))).filter(|(_, idle)| count >= own && *idle >= IDLE_MIN)
        };
        let is_outnumbered = self.count_by_group.values().any(|count| *count > own + 1);
        self.evict(|_, it| it.is_late(now).then_some(()))
            || (tenant != NO_LOGIN && (self.evict(idle) || (is_outnumbered && self.evict_any())))
    }
}

impl Table {
    fn bytes(&self) -> usize {
        self.pending.bytes + self.clients.bytes
    }

    /// All connections, except those of peers.
    fn connections(&self) -> impl Iterator<Item = &Activity> {
        let pending = self.pending.by_id.values().map(|(_, it)| &**it);
        pending.chain(self.clients.by_id.values().map(|(_, it)| &**it))
    }

    fn evict(&mut self, id: u64) -> Option<Arc<Activity>> {
        self.pending.remove(id).or_else(|| self.clients.remove(id)).inspect(|it| it.evict())
    }

    /// Finds the tenant with the highest sum of weights. If that exceeds `weight_min`, evicts its
    /// heaviest connections until a quarter of the sum is gone, and returns one of them.
    fn evict_heaviest(
        &mut self,
        weight_min: u64,
        weight: impl Fn(&Activity) -> u64,
    ) -> Option<Arc<Activity>> {
        let mut tenants = HashMap::<u64, (u64, Vec<_>)>::new();
        for connection in self.connections() {
            let ((sum, ranked), weight) =
                (tenants.entry(connection.tenant()).or_default(), weight(connection));
            *sum += weight;
            ranked.push((weight, Reverse(connection.id)));
        }
        let (sum, mut ranked) = tenants.into_values().max().filter(|(sum, _)| *sum > weight_min)?;
        ranked.sort_unstable();
        let (mut gone, mut victim) = (0, None);
        while gone < sum.div_ceil(4)
            && let Some((weight, Reverse(id))) = ranked.pop()
        {
            (gone, victim) = (gone + weight, self.evict(id));
        }
        victim
    }
}

impl ConnectionLimits {
    /// Raises the limit on open files, and fits `clients_max` into it. Their buffers get `bytes`,
    /// or what that many clients need.
    pub fn new(clients_max: usize, bytes: usize) -> Self {
        let files = descriptors::raise_limit();
        // Storage keeps every segment open, and each peer takes four connections.
        let sockets_max = files - (128 + files / 16).min(files / 2);
        let pending_max = PENDING_MAX.min(sockets_max / 4).max(1);
        let clients_max = clients_max.min(sockets_max.saturating_sub(pending_max));
        Self {
            clients_max,
            bytes_max: bytes.max(clients_max * SLOT_BYTES) + pending_max * CONNECTION_BYTES,
            sockets: Arc::new(Semaphore::new(clients_max + pending_max)),
            table: Mutex::default(),
            served: watch::Sender::default(),
            shutdown: SetOnce::new(),
            throttles: Default::default(),
        }
    }

    /// The limit on clients that is in effect.
    pub fn clients_max(&self) -> usize {
        self.clients_max
    }

    /// The approximate memory of all connections apart from their calls, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.table().bytes()
    }

    /// The current use of connections. The other fields are left empty.
    pub fn resources(&self) -> Resources {
        let table = self.table();
        Resources {
            connections: table.clients.by_id.len() as u64,
            connections_max: self.clients_max as u64,
            pending_connections: table.pending.by_id.len() as u64,
            ..Resources::default()
        }
    }

    /// Registers a connection that has just been accepted from `source`. If there is no slot,
    /// evicts a pending connection and waits until it has closed.
    pub async fn register(self: &Arc<Self>, source: IpAddr) -> ConnectionPermit {
        if self.sockets.available_permits() == 0 {
            self.table().pending.evict_any();
            if self.throttles[0].allows() {
                warn!(
                    "too many connections, so new ones replace those that are not admitted; check \
                     {}, which has the most of those",
                    self.table().pending.largest()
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
            owner: OnceLock::new(),
            progress: AtomicU64::new(0),
            traffic_bytes: AtomicU64::new(0),
            grown_bytes: AtomicUsize::new(0),
            uses: AtomicUsize::new(0),
            uses_peak: AtomicUsize::new(0),
            used_at_ms: AtomicU64::new(0),
            evicted: SetOnce::new(),
        });
        table.pending.insert(source, activity.clone());
        let usage = Usage { limits: self.clone(), activity };
        ConnectionPermit { usage, socket: Mutex::new(socket), served: SetOnce::new() }
    }

    /// Evicts up to `count` connections to free their descriptors: idle clients first.
    pub fn shed(&self, count: usize) {
        let (mut table, now) = (self.table(), Instant::now());
        for _ in 0..count {
            let idle = |_, it: &Activity| Some(it.idle_time(now)).filter(|t| *t >= IDLE_MIN);
            let _ = table.pending.evict(idle)
                || table.clients.evict(idle)
                || table.clients.evict_any()
                || table.pending.evict_any();
        }
    }

    /// Closes the connections that have had a second to log in, and have not. The younger ones
    /// may be peers, probes or an operator.
    pub fn close_anonymous(&self, now: Instant) {
        let mut table = self.table();
        let late: Vec<_> =
            table.connections().filter(|it| it.is_late(now)).map(|it| it.id).collect();
        late.into_iter().for_each(|id| drop(table.evict(id)));
    }

    /// Closes some connections of the largest tenant, if it may hold more than `bytes_min`.
    /// `estimate` gives the memory of a connection's calls, from its ID and its traffic in bytes.
    pub fn close_largest(&self, bytes_min: u64, estimate: impl Fn(u64, u64) -> u64) {
        let victim = self.table().evict_heaviest(bytes_min, |it| {
            it.grown_bytes.load(Relaxed) as u64 + estimate(it.id, it.traffic_bytes.load(Relaxed))
        });
        self.warn_of_closing(victim);
    }

    fn warn_of_closing(&self, victim: Option<Arc<Activity>>) {
        if let Some(victim) = victim.filter(|_| self.throttles[2].allows()) {
            warn!(
                "closing connections of {} to free their memory; check that client",
                victim.name()
            );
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

    /// Counts the connection as that of `tenant`, unless another one has logged in on it before.
    pub fn set_owner(&self, tenant: u64, name: String) {
        let Usage { limits, activity } = &self.usage;
        if tenant != NO_LOGIN && activity.owner.set((tenant, name)).is_ok() {
            let clients = &mut limits.table().clients;
            if let Some(activity) = clients.remove(activity.id) {
                clients.insert(tenant, activity);
            }
        }
    }

    /// Gives the connection a client slot. Returns `false` if there is none, and none can be freed.
    pub fn admit_as_client(&self) -> bool {
        if self.is_client() {
            return true;
        }
        let Usage { limits, activity } = &self.usage;
        let _ = self.served.set(limits.served.subscribe());
        let Table { pending, clients, .. } = &mut *limits.table();
        let clients_max = limits.clients_max;
        let is_full = clients.by_id.len() >= clients_max;
        if is_full && limits.throttles[1].allows() {
            warn!(
                "all {clients_max} client connections are in use, so idle ones are closed and new \
                 ones may be served only briefly; raise --max-connections and the limit on open \
                 files, or check {}, which has the most",
                clients.largest()
            );
        }
        let tenant = activity.tenant();
        if pending.by_id.contains_key(&activity.id)
            && (!is_full || clients.make_room_for(tenant))
            && let Some(activity) = pending.remove(activity.id)
        {
            activity.is_client.store(true, Relaxed);
            clients.insert(tenant, activity);
        }
        self.is_client()
    }

    /// Exempts a peer's connection from all limits. The peer registry bounds those.
    pub fn admit_as_peer(&self) {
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

/// Records what one connection is doing.
#[derive(Clone, Debug)]
pub struct Usage {
    limits: Arc<ConnectionLimits>,
    activity: Arc<Activity>,
}

impl Usage {
    /// Keeps the connection from counting as idle until the guard is dropped.
    pub fn start(&self) -> InUse {
        let uses = self.activity.uses.fetch_add(1, Relaxed) + 1;
        self.activity.uses_peak.fetch_max(uses, Relaxed);
        InUse(self.activity.clone())
    }

    /// The most calls that the connection has had at once.
    pub fn calls_peak(&self) -> usize {
        self.activity.uses_peak.load(Relaxed)
    }

    /// Records that the client has sent or asked for `bytes`.
    pub fn record_traffic(&self, bytes: usize) {
        self.activity.traffic_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Records by how many bytes the connection's buffers exceed their usual size. If there is no
    /// room for that, closes the connections that have grown most, first those without a log-in.
    pub fn set_grown_bytes(&self, bytes: usize) {
        if self.activity.grown_bytes.load(Relaxed) == bytes {
            return;
        }
        let mut table = self.limits.table();
        table.pending.set_grown_bytes(self.id(), bytes);
        table.clients.set_grown_bytes(self.id(), bytes);
        let grown = |it: &Activity| it.grown_bytes.load(Relaxed) as u64;
        let anonymous = |it: &Activity| {
            if it.tenant() == NO_LOGIN { CONNECTION_BYTES as u64 + grown(it) } else { 0 }
        };
        // A few clients that are logging in are not the cause.
        let anonymous_min = self.limits.bytes_max as u64 / 32;
        while table.bytes() > self.limits.bytes_max
            && let victim @ Some(_) = table
                .evict_heaviest(anonymous_min, anonymous)
                .or_else(|| table.evict_heaviest(0, grown))
        {
            self.limits.warn_of_closing(victim);
        }
    }

    /// The connection's number on this node.
    pub fn id(&self) -> u64 {
        self.activity.id
    }

    /// Whether anyone has logged in on the connection.
    pub fn has_owner(&self) -> bool {
        self.activity.owner.get().is_some()
    }

    /// The client's address.
    pub fn source(&self) -> IpAddr {
        self.activity.source
    }

    /// Records that the client has taken or delivered data.
    pub fn record_progress(&self) {
        self.activity.progress.fetch_add(1, Relaxed);
    }

    /// A number that changes with every [`Usage::record_progress`].
    pub fn progress(&self) -> u64 {
        self.activity.progress.load(Relaxed)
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
pub struct InUse(Arc<Activity>);

impl Drop for InUse {
    fn drop(&mut self) {
        let Self(activity) = self;
        activity.used_at_ms.store(activity.accepted_at.elapsed().as_millis() as u64, Relaxed);
        activity.uses.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use futures_util::FutureExt;

    pub(crate) fn connect(limits: &Arc<ConnectionLimits>, host: u8) -> ConnectionPermit {
        limits.register([10, 0, 0, host].into()).now_or_never().unwrap()
    }

    #[test]
    fn many_pending_connections_neither_wait_nor_evict_each_other() {
        let limits = Arc::new(ConnectionLimits::new(1, 0));
        // `connect` panics if it would have to wait for a slot.
        let pending = [(); 200].map(|()| connect(&limits, 1));
        assert!(connect(&limits, 1).admit_as_client());
        assert!(pending.iter().all(|permit| !permit.usage().is_evicted()));
    }

    #[test]
    fn growth_closes_connections_without_a_login_and_then_those_of_the_largest_tenant() {
        let limits = Arc::new(ConnectionLimits::new(8, 100 << 20));
        let all = [0, 1, 2, 2, 2].map(|tenant| {
            let permit = connect(&limits, 1);
            permit.set_owner(NO_LOGIN + tenant, String::new());
            permit
        });
        let grow = |percents: [usize; 5]| {
            for (permit, percent) in all.iter().zip(percents) {
                permit.usage().set_grown_bytes(limits.bytes_max / 100 * percent);
            }
            all.each_ref().map(|permit| u8::from(permit.usage().is_evicted()))
        };
        assert_eq!(grow([10, 40, 10, 30, 5]), [0; 5]);
        assert_eq!(grow([10, 40, 10, 30, 15]), [1, 0, 0, 0, 0]);
        assert_eq!(grow([10, 50, 10, 30, 15]), [1, 0, 0, 1, 0]);
        drop(all);
        assert_eq!(limits.memory_bytes(), 0);
    }

    #[test]
    fn idle_connections_without_a_login_make_way_for_a_users_growth() {
        let limits = Arc::new(ConnectionLimits::new(8, 0));
        let [user, idle @ ..] = [(); 30].map(|()| connect(&limits, 1));
        user.set_owner(NO_LOGIN + 1, String::new());
        user.usage().set_grown_bytes(limits.bytes_max - limits.memory_bytes() + 1);
        assert!(idle[0].usage().is_evicted() && !user.usage().is_evicted());
    }

    #[test]
    fn shortage_spares_peers_users_and_new_connections() {
        let limits = Arc::new(ConnectionLimits::new(8, 0));
        let (start, all) = (Instant::now(), [(); 3].map(|()| connect(&limits, 1)));
        all[0].admit_as_peer();
        all[1].set_owner(NO_LOGIN + 1, String::new());
        for (now, is_late) in [(start, false), (Instant::now() + IDLE_MIN, true)] {
            limits.close_anonymous(now);
            assert_eq!(all.each_ref().map(|it| it.usage().is_evicted()), [false, false, is_late]);
        }
    }

    #[test]
    fn busy_clients_make_way_only_for_a_tenant_with_fewer_connections() {
        let limits = Arc::new(ConnectionLimits::new(4, 0));
        let admit = |tenant| {
            let permit = connect(&limits, 1);
            permit.set_owner(NO_LOGIN + tenant, String::new());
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
}
