//! The one port of a node: HTTP, and what upgrades from it. Binds what its address says, bounds how many
//! connections there are, and lets none keep what it does not use.

use crate::api::http;
use crate::error::Refusal;
use crate::net::websocket::HANDSHAKE_TIMEOUT;
use crate::node::Node;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::collections::BTreeSet;
use std::future::pending;
use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SetOnce};
use tokio::time::{sleep, timeout};

/// How many files a node has open at most, connections among them: as many as a process usually may have.
const FILES_MAX: u64 = 1_024;

/// Most connections of clients, WebSocket and HTTP, if there may be so many files. The rest is for the arriving ones, the
/// other nodes and the disk, which must never want for one.
const CLIENTS_MAX: u64 = 768;

/// Places for connections that have not said yet whose they are; each has [`HANDSHAKE_TIMEOUT`] to say it. Other nodes arrive
/// through these, so clients cannot shut them out. A crowd borrows what clients leave free: to end the silent ones
/// sooner would hit those who connect ahead of their first request.
const ARRIVING_MAX: usize = 128;

/// The largest head of a request in bytes: a key of the largest size, every byte of it escaped, and room
/// for the headers.
const HEAD_BYTES_MAX: usize = 32 << 10;

/// Most headers of a request.
const HEADERS_MAX: usize = 64;

/// How long a client's HTTP connection may lie idle. Proxies keep theirs for a minute, and one that is closed just when
/// a request comes loses it.
const HTTP_IDLE_MAX: Duration = Duration::from_secs(75);

/// How long an HTTP connection is used before it ends with the next answer, and how long that may then take: what a
/// client that reads slowly can hold.
const HTTP_AGE_MAX: Duration = Duration::from_secs(300);
const HTTP_END_MAX: Duration = Duration::from_secs(30);

/// How long a connection waits for that answer when the node stops: one that is closed between two requests loses the
/// second if that is on its way.
const LAST_ANSWER_MAX: Duration = Duration::from_millis(100);

/// How long to wait when no more connections can be accepted, as when files run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How many connections may wait to be accepted: all nodes and many clients may come back at once.
const BACKLOG: u32 = 1_024;

/// How long requests under way may take when the node stops.
const STOP_MAX: Duration = Duration::from_secs(2);

/// The node's port: taken at first, and listened on once the node serves. Until then whoever dials is
/// turned away at once, so that nodes which start together do not wait for each other.
#[derive(Debug)]
pub struct Port {
    address: String,
    taken: Vec<TcpSocket>,
    listeners: Vec<TcpListener>,
}

impl Port {
    /// Takes the port: every address that the host of `at` stands for on this machine, and no other.
    pub fn take(at: &str) -> Result<Self, Refusal> {
        let resolved = at.to_socket_addrs().map_err(|error| {
            Refusal::other(format!("{at} leads nowhere ({error}); check the host name"))
        })?;
        let (mut taken, mut failure) = (Vec::new(), None);
        // A host may be listed twice.
        for address in resolved.collect::<BTreeSet<SocketAddr>>() {
            match take(address) {
                Ok(socket) => taken.push(socket),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(in_use(at)),
                Err(error) => failure = Some(error),
            }
        }
        // A host may stand for an address of a kind that this machine does not have, as ::1 without IPv6.
        match failure {
            Some(error) if taken.is_empty() => Err(cannot_listen(at, &error)),
            _ => Ok(Self { address: at.to_owned(), taken, listeners: Vec::new() }),
        }
    }

    /// Whether only this machine can connect.
    pub fn is_local(&self) -> bool {
        let mut addresses = self.taken.iter().map(TcpSocket::local_addr);
        addresses.all(|address| address.is_ok_and(|address| address.ip().is_loopback()))
    }

    /// Accepts connections for `node` from now on, as long as its runtime is there.
    pub fn serve(&mut self, node: &Arc<Node>) -> Result<(), Refusal> {
        let cannot = |error: io::Error| match error.kind() {
            io::ErrorKind::AddrInUse => in_use(&self.address),
            _ => cannot_listen(&self.address, &error),
        };
        for socket in self.taken.drain(..) {
            let listener = socket.listen(BACKLOG).and_then(tokio::net::TcpListener::into_std);
            self.listeners.push(listener.map_err(cannot)?);
        }
        for listener in &self.listeners {
            let listener = listener.try_clone().and_then(tokio::net::TcpListener::from_std);
            tokio::spawn(accept(node.clone(), listener.map_err(cannot)?));
        }
        Ok(())
    }

    /// Accepts no more, and lets `node` answer what it was asked: whoever asks now turns to another node at once.
    pub async fn close(&mut self, node: &Node) {
        self.listeners.clear();
        let Budget { clients, clients_max, ends, .. } = &node.budget;
        let _ = ends.set(());
        let _ = timeout(STOP_MAX, clients.acquire_many(*clients_max)).await;
    }
}

fn take(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Connections of a process before this one may still be on their way out.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

fn in_use(address: &str) -> Refusal {
    Refusal::other(format!(
        "port in use: {address} is taken by another process; stop that one or choose another port"
    ))
}

fn cannot_listen(address: &str, error: &io::Error) -> Refusal {
    Refusal::other(format!(
        "cannot listen at {address} ({error}); give --bind an address of this machine, such as 0.0.0.0:8001"
    ))
}

async fn accept(node: Arc<Node>, listener: tokio::net::TcpListener) {
    loop {
        let place = tokio::select! {
            biased;
            () = node.budget.ends() => return,
            own = node.budget.arriving.clone().acquire_owned() => own,
            borrowed = node.budget.clients.clone().acquire_owned() => borrowed,
        };
        let Ok(arriving) = place else { return };
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = node.budget.ends() => return,
        };
        match accepted {
            Ok((stream, _)) => {
                tokio::spawn(serve_connection(node.clone(), stream, arriving));
            }
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn serve_connection(node: Arc<Node>, stream: TcpStream, arriving: OwnedSemaphorePermit) {
    // Answers are small and waited for.
    if stream.set_nodelay(true).is_err() {
        return;
    }
    let place =
        Arc::new(Place { held: Mutex::new(Held::Arriving(arriving)), since: Instant::now() });
    let answer = service_fn(|request| http::answer(node.clone(), place.clone(), request));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HTTP_IDLE_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        // Some say that they have no more to ask as soon as they have asked.
        .half_close(true)
        .serve_connection(TokioIo::new(stream), answer)
        .with_upgrades();
    let mut connection = pin!(connection);
    let is_nobody_s = async {
        sleep(HANDSHAKE_TIMEOUT).await;
        if !place.is_arriving() {
            pending::<()>().await;
        }
    };
    tokio::select! {
        _ = connection.as_mut() => return,
        () = is_nobody_s => return,
        () = sleep(HTTP_AGE_MAX + HTTP_IDLE_MAX) => {}
        () = async { node.budget.ends().await; sleep(LAST_ANSWER_MAX).await } => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = timeout(HTTP_END_MAX, connection).await;
}

/// How many files this process may have open, after it has asked for as many as it needs.
fn open_files_max() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.unwrap_or(FILES_MAX);
    let wanted = maximum.map_or(FILES_MAX, |maximum| maximum.min(FILES_MAX));
    let raised = Rlimit { current: Some(wanted), maximum };
    if current < wanted && setrlimit(Resource::Nofile, raised).is_ok() { wanted } else { current }
}

/// How many connections there may be, and for how long.
#[derive(Debug)]
pub struct Budget {
    arriving: Arc<Semaphore>,
    clients: Arc<Semaphore>,
    clients_max: u32,
    /// Set when the node stops.
    ends: SetOnce<()>,
}

impl Budget {
    /// Returns when the node stops: what was asked is answered, and no more is taken in.
    pub async fn ends(&self) {
        self.ends.wait().await;
    }

    /// Whether it stops.
    pub fn has_ended(&self) -> bool {
        self.ends.initialized()
    }
}

impl Default for Budget {
    fn default() -> Self {
        let missing = FILES_MAX.saturating_sub(open_files_max());
        let clients_max = CLIENTS_MAX.saturating_sub(missing).max(1) as u32;
        Self {
            arriving: Arc::new(Semaphore::new(ARRIVING_MAX)),
            clients: Arc::new(Semaphore::new(clients_max as usize)),
            clients_max,
            ends: SetOnce::new(),
        }
    }
}

/// A connection's place in the [`Budget`]: among the arriving at first.
#[derive(Debug)]
pub struct Place {
    held: Mutex<Held>,
    since: Instant,
}

#[derive(Debug)]
enum Held {
    /// One of the arriving, or one that is borrowed from the clients.
    Arriving(OwnedSemaphorePermit),
    Client {
        _permit: OwnedSemaphorePermit,
    },
    Nothing,
}

impl Place {
    /// Whether it is among the clients.
    pub fn is_of_a_client(&self) -> bool {
        matches!(*self.held(), Held::Client { .. })
    }

    /// Whether the connection is to end with the next answer.
    pub fn is_to_end(&self, budget: &Budget) -> bool {
        budget.has_ended() || self.since.elapsed() > HTTP_AGE_MAX
    }

    fn is_arriving(&self) -> bool {
        matches!(*self.held(), Held::Arriving(_))
    }

    /// Moves to the clients; `false` if they are too many.
    pub fn move_to_clients(&self, budget: &Budget) -> bool {
        let mut held = self.held();
        if let Held::Arriving(permit) = &mut *held {
            let permit = if Arc::ptr_eq(permit.semaphore(), &budget.clients) {
                permit.split(1)
            } else {
                budget.clients.clone().try_acquire_owned().ok()
            };
            if let Some(_permit) = permit {
                *held = Held::Client { _permit };
            }
        }
        matches!(*held, Held::Client { .. })
    }

    /// Gives the place up: the connection is another node's, and those are few by themselves.
    pub fn give_up(&self) {
        *self.held() = Held::Nothing;
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
