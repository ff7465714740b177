//! The node's ports. By default there is one, shared by clients and peers.

use crate::net::limits::{ConnectionLimits, ConnectionPermit};
use crate::net::unix::{self, UnixSocket};
use crate::options::Port;
use raft_kv_disk::error::NodeError;
use raft_kv_system::descriptors;
use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

/// The pause after a failed `accept`, for example when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How many connections are closed at a time when file descriptors run out.
const SHED_COUNT: usize = 32;

/// The listen backlog. All peers and many clients may reconnect at once.
const BACKLOG: u32 = 4_096;

/// Ports that are bound at startup, but listened on only once the node serves.
///
/// In between, connections are refused immediately, so nodes that start together do not wait for
/// each other's startup probes.
#[derive(Debug)]
pub struct Listener(Vec<Sockets>);

/// A socket for every local address that a port's host resolves to.
#[derive(Debug)]
struct Sockets {
    port: Port,
    /// Bound, not yet listening.
    bound: Vec<TcpSocket>,
    /// Kept as standard sockets, because they outlive the runtime of one incarnation.
    listening: Vec<TcpListener>,
    /// Instead of the others, if the port is a Unix socket.
    unix: Option<UnixSocket>,
}

impl Sockets {
    fn bind(port: &Port) -> Result<Self, NodeError> {
        let address = &port.address;
        let none =
            Self { port: port.clone(), bound: Vec::new(), listening: Vec::new(), unix: None };
        if port.is_unix {
            let unix = UnixSocket::bind(address.as_ref()).map_err(|error| {
                let advice = "check that no other process or file has that path";
                NodeError::other(format!(
                    "cannot listen on the socket {address} ({error}); {advice}"
                ))
            })?;
            return Ok(Self { unix: Some(unix), ..none });
        }
        let resolved = address.to_socket_addrs().map_err(|error| {
            NodeError::other(format!("cannot resolve {address} ({error}); check the host name"))
        })?;
        let (mut bound, mut failure) = (Vec::new(), None);
        // The resolver may return an address twice.
        let mut resolved: BTreeSet<SocketAddr> = resolved.collect();
        let wildcard =
            resolved.first().filter(|it| port.is_dual_stack && it.ip() == Ipv4Addr::UNSPECIFIED);
        let twin = wildcard.map(|it| SocketAddr::from((Ipv6Addr::UNSPECIFIED, it.port())));
        resolved.extend(twin);
        for resolved in resolved {
            match bind(resolved, Some(resolved) == twin) {
                Ok(socket) => bound.push(socket),
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                    return Err(port_in_use(address));
                }
                Err(error) => failure = Some(error),
            }
        }
        // One address is enough: `localhost` may resolve to ::1 on a machine without IPv6.
        match failure {
            Some(error) if bound.is_empty() => Err(cannot_listen(address, &error)),
            _ => Ok(Self { bound, ..none }),
        }
    }

    fn is_loopback_only(&self) -> bool {
        let bound = self.bound.iter().map(TcpSocket::local_addr);
        let mut addresses = bound.chain(self.listening.iter().map(TcpListener::local_addr));
        addresses.all(|address| address.is_ok_and(|address| address.ip().is_loopback()))
    }
}

impl Listener {
    /// Binds `ports`.
    ///
    /// # Errors
    /// A host does not resolve, a port is in use, or none of its addresses can be bound.
    pub fn bind(ports: &[Port]) -> Result<Self, NodeError> {
        ports.iter().map(Sockets::bind).collect::<Result<_, _>>().map(Self)
    }

    /// Whether only loopback addresses are bound for `port`.
    pub fn is_loopback_only(&self, port: &Port) -> bool {
        self.0.iter().any(|sockets| sockets.port == *port && sockets.is_loopback_only())
    }

    /// Accepts connections on the current runtime, and spawns its port's handler for each.
    ///
    /// # Errors
    /// A port cannot be listened on.
    pub fn serve<H, F>(
        &mut self,
        limits: &Arc<ConnectionLimits>,
        handler_for: impl Fn(&Port) -> H,
    ) -> Result<(), NodeError>
    where
        H: Fn(TcpStream, ConnectionPermit) -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        for Sockets { port, bound, listening, unix } in &mut self.0 {
            let failed = |error: io::Error| match error.kind() {
                io::ErrorKind::AddrInUse => port_in_use(&port.address),
                _ => cannot_listen(&port.address, &error),
            };
            for socket in bound.drain(..) {
                let listener = socket.listen(BACKLOG).and_then(tokio::net::TcpListener::into_std);
                let listener = listener.map_err(failed)?;
                if port.address.ends_with(":0") {
                    tracing::info!("listening on {}", listener.local_addr().map_err(failed)?);
                }
                listening.push(listener);
            }
            for listener in listening {
                let listener = listener.try_clone().and_then(tokio::net::TcpListener::from_std);
                let listener = Accepting::Tcp(listener.map_err(failed)?);
                tokio::spawn(accept_loop(listener, limits.clone(), handler_for(port)));
            }
            if let Some(socket) = unix {
                let listener = Accepting::Unix(socket.listen().map_err(failed)?);
                tokio::spawn(accept_loop(listener, limits.clone(), handler_for(port)));
            }
        }
        Ok(())
    }

    /// Lets the ports close as soon as the tasks that accept connections have ended.
    pub fn stop_listening(&mut self) {
        self.0.clear();
    }

    /// Closes the ports, so that new clients fail over at once, and waits up to `drain_timeout` for
    /// the requests in flight.
    pub async fn close(&mut self, limits: &ConnectionLimits, drain_timeout: Duration) {
        self.stop_listening();
        let _ = timeout(drain_timeout, limits.drain()).await;
    }
}

fn bind(address: SocketAddr, is_v6_only: bool) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Connections of the previous process may still be in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    if is_v6_only {
        socket2::SockRef::from(&socket).set_only_v6(true)?;
    }
    socket.bind(address)?;
    Ok(socket)
}

/// A socket that is registered with the current runtime.
enum Accepting {
    Tcp(tokio::net::TcpListener),
    Unix(unix::Acceptor),
}

impl Accepting {
    async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => listener.accept().await,
            Self::Unix(listener) => Ok((unix::accept(listener).await?, unix::CLIENT_ADDRESS)),
        }
    }
}

async fn accept_loop<F: Future<Output = ()> + Send + 'static>(
    listener: Accepting,
    limits: Arc<ConnectionLimits>,
    handler: impl Fn(TcpStream, ConnectionPermit) -> F,
) {
    loop {
        let accepted = tokio::select! {
            biased;
            () = limits.shutting_down() => return,
            () = descriptors::shortage() => None,
            accepted = listener.accept() => Some(accepted),
        };
        match accepted {
            Some(Ok((stream, source))) => {
                let permit = limits.register(source.ip()).await;
                tokio::spawn(handler(stream, permit));
                continue;
            }
            Some(Err(error)) if !descriptors::have_run_out(&error) => {
                tracing::debug!(%error, "cannot accept a connection");
            }
            Some(Err(_)) | None => limits.shed(SHED_COUNT),
        }
        // The pause also lets storage take the descriptors that were freed.
        sleep(ACCEPT_RETRY_DELAY).await;
    }
}

fn port_in_use(address: &str) -> NodeError {
    NodeError::other(format!(
        "port in use: {address} is taken by another process; stop it or choose another port"
    ))
}

fn cannot_listen(address: &str, error: &io::Error) -> NodeError {
    NodeError::other(format!(
        "cannot listen on {address} ({error}); give --bind, or the flag that names it, an address \
         of this machine, such as 0.0.0.0:8001"
    ))
}
