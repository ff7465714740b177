//! A fault-injecting TCP proxy on every link. Endpoint 0 stands for all clients; the others are
//! nodes. Each endpoint has its own `/etc/hosts`, in which the name of a peer resolves to the proxy
//! for that pair of endpoints.
//!
//! Faults apply per direction, regardless of which side opened the connection. A direction can be
//! delayed, throttled, reset or black-holed. It remains TCP: bytes arrive in order or not at all.

use crate::random::Random;
use std::cell::RefCell;
use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use std::{fs, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, sleep_until};

/// The port of every node. Each node has its own loopback address.
pub(crate) const PORT: u16 = 8000;

/// Maximum number of bytes read at once. Delays and resets are drawn per chunk.
const CHUNK_BYTES: usize = 16 << 10;

/// Maximum chunks in flight per direction. With the TCP buffers, this approximates a long-distance
/// link.
const CHUNKS_MAX: usize = 64;

/// The faults on one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LinkState {
    pub(crate) gate: Gate,
    /// The range of the delay added to each chunk.
    pub(crate) delay: (Duration, Duration),
    /// The bandwidth limit, if any.
    pub(crate) bytes_per_second: Option<u64>,
    /// Probability that the connection is reset partway through a chunk.
    pub(crate) reset_percent: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gate {
    Open,
    /// Connections stay open, but no data passes until the gate reopens.
    BlackHole,
    /// Existing and new connections are reset.
    Reset,
}

impl LinkState {
    pub(crate) const OPEN: Self = Self {
        gate: Gate::Open,
        delay: (Duration::ZERO, Duration::ZERO),
        bytes_per_second: None,
        reset_percent: 0,
    };
    pub(crate) const BLACK_HOLE: Self = Self { gate: Gate::BlackHole, ..Self::OPEN };
    pub(crate) const RESET: Self = Self { gate: Gate::Reset, ..Self::OPEN };
}

/// The state of every link, indexed by sender and then receiver.
pub(crate) struct Links {
    states: Vec<Vec<watch::Sender<LinkState>>>,
}

/// Returns the address on which a node listens.
pub(crate) fn node_address(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 1, node as u8)
}

/// Returns the address of the proxy through which endpoint `from` reaches node `to`.
pub(crate) fn proxy_address(from: usize, to: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 1, from as u8, to as u8)
}

impl Links {
    /// Starts the proxies for `nodes` nodes and their clients.
    pub(crate) async fn start(nodes: usize, random: &mut Random) -> io::Result<Self> {
        let row = || (0..=nodes).map(|_| watch::Sender::new(LinkState::OPEN)).collect();
        let links = Self { states: (0..=nodes).map(|_| row()).collect() };
        for from in 0..=nodes {
            for to in (1..=nodes).filter(|to| *to != from) {
                let listener = TcpListener::bind((proxy_address(from, to), PORT)).await?;
                let link = Link {
                    to: (node_address(to), PORT).into(),
                    forward: links.states[from][to].subscribe(),
                    back: links.states[to][from].subscribe(),
                    random: Rc::new(RefCell::new(random.fork())),
                };
                spawn_local(link.serve(listener));
            }
        }
        Ok(links)
    }

    pub(crate) fn nodes(&self) -> usize {
        self.states.len() - 1
    }

    pub(crate) fn set(&self, from: usize, to: usize, state: LinkState) {
        self.states[from][to].send_replace(state);
    }

    pub(crate) fn set_both(&self, one: usize, other: usize, state: LinkState) {
        self.set(one, other, state);
        self.set(other, one, state);
    }

    pub(crate) fn heal(&self) {
        self.states.iter().flatten().for_each(|state| {
            state.send_replace(LinkState::OPEN);
        });
    }
}

#[derive(Clone)]
struct Link {
    to: SocketAddr,
    forward: watch::Receiver<LinkState>,
    back: watch::Receiver<LinkState>,
    random: Rc<RefCell<Random>>,
}

impl Link {
    async fn serve(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((dialled, _)) => drop(spawn_local(self.clone().proxy(dialled))),
                // Probably out of file descriptors. Back off; the dialler will retry.
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// Proxies one connection until either side closes it or a fault resets it.
    async fn proxy(self, mut dialled: TcpStream) {
        let Self { to, forward, back, random } = self;
        let connected = async {
            // The TCP handshake needs both directions.
            wait_unblocked(&mut forward.clone()).await;
            wait_unblocked(&mut back.clone()).await;
            TcpStream::connect(to).await
        };
        let cut = async {
            tokio::select! {
                () = wait_for_reset(forward.clone()) => (),
                () = wait_for_reset(back.clone()) => (),
            }
        };
        tokio::pin!(cut);
        let upstream = tokio::select! {
            biased;
            () = &mut cut => None,
            upstream = connected => upstream.ok(),
        };
        let Some(mut upstream) = upstream else { return reset(&dialled) };
        if dialled.set_nodelay(true).and(upstream.set_nodelay(true)).is_err() {
            return reset(&dialled);
        }
        let result = {
            let ((from_dialler, to_dialler), (from_node, to_node)) =
                (dialled.split(), upstream.split());
            let both = async {
                tokio::try_join!(
                    proxy_one_direction(from_dialler, to_node, forward.clone(), &random),
                    proxy_one_direction(from_node, to_dialler, back.clone(), &random),
                )
            };
            tokio::select! {
                biased;
                () = &mut cut => None,
                result = both => result.ok(),
            }
        };
        if result.is_none() {
            reset(&dialled);
            reset(&upstream);
        }
    }
}

/// Makes the stream send RST instead of FIN when it is dropped.
fn reset(stream: &TcpStream) {
    // If this fails, the connection is closed normally, which ends it too.
    let _ = stream.set_zero_linger();
}

/// Waits until the direction is not a black hole.
async fn wait_unblocked(state: &mut watch::Receiver<LinkState>) {
    let _ = state.wait_for(|state| state.gate != Gate::BlackHole).await;
}

/// Waits until the direction is set to reset connections.
async fn wait_for_reset(mut state: watch::Receiver<LinkState>) {
    if state.wait_for(|state| state.gate == Gate::Reset).await.is_err() {
        // The sender is gone because the run is over.
        pending::<()>().await;
    }
}

async fn proxy_one_direction(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut state: watch::Receiver<LinkState>,
    random: &RefCell<Random>,
) -> io::Result<()> {
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let delays = state.clone();
    let read = async move {
        let mut due = Instant::now();
        loop {
            let mut chunk = vec![0; CHUNK_BYTES];
            let length = from.read(&mut chunk).await?;
            if length == 0 {
                return Ok::<(), io::Error>(());
            }
            chunk.truncate(length);
            let (min, max) = delays.borrow().delay;
            due = due.max(Instant::now() + random.borrow_mut().duration(min, max));
            if queue.send((due, chunk)).await.is_err() {
                return Ok(());
            }
        }
    };
    let write = async {
        while let Some((due, chunk)) = queued.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            wait_unblocked(&mut state).await;
            let now = *state.borrow();
            if random.borrow_mut().chance(now.reset_percent) {
                let length = random.borrow_mut().below(chunk.len() as u64) as usize;
                to.write_all(&chunk[..length]).await?;
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            match now.bytes_per_second {
                None => to.write_all(&chunk).await?,
                Some(rate) => write_throttled(&mut to, &chunk, rate).await?,
            }
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(|_| ())
}

/// Writes `chunk` in packet-sized steps at `rate` bytes per second.
async fn write_throttled(to: &mut WriteHalf<'_>, chunk: &[u8], rate: u64) -> io::Result<()> {
    for step in chunk.chunks(1_400) {
        to.write_all(step).await?;
        sleep(Duration::from_secs(step.len() as u64) / rate.max(1) as u32).await;
    }
    Ok(())
}

/// Writes each endpoint's hosts file. A node's own name resolves to its listening address, and
/// other names resolve to proxies.
pub(crate) fn write_hosts(dir: &Path, nodes: usize) -> Result<(), String> {
    for endpoint in 0..=nodes {
        let line = |node: usize| {
            if node == endpoint {
                format!("{} node{node}\n", node_address(node))
            } else {
                format!("{} node{node}\n", proxy_address(endpoint, node))
            }
        };
        let hosts = format!("127.0.0.1 localhost\n{}", (1..=nodes).map(line).collect::<String>());
        fs::write(dir.join(format!("hosts-{endpoint}")), hosts)
            .map_err(|error| format!("{}: {error}", dir.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    /// How long to wait for an event that must happen.
    const TIMEOUT: Duration = Duration::from_secs(10);
    /// How long to wait for an event that must not happen.
    const QUIET_PERIOD: Duration = Duration::from_millis(200);

    type Control = watch::Sender<LinkState>;

    /// Runs a test with both ends of a proxied connection and the controls of both directions.
    fn with_link<F: Future<Output = ()>>(
        test: impl FnOnce(TcpStream, TcpStream, Control, Control) -> F,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        tokio::task::LocalSet::new().block_on(&runtime, async {
            let (forward, back) =
                (watch::Sender::new(LinkState::OPEN), watch::Sender::new(LinkState::OPEN));
            let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = proxy.local_addr().unwrap();
            let link = Link {
                to: node.local_addr().unwrap(),
                forward: forward.subscribe(),
                back: back.subscribe(),
                random: Rc::new(RefCell::new(Random::new(1))),
            };
            spawn_local(link.serve(proxy));
            let dialled = TcpStream::connect(address).await.unwrap();
            let (accepted, _) = node.accept().await.unwrap();
            test(dialled, accepted, forward, back).await;
        });
    }

    async fn receives(stream: &mut TcpStream, expected: &[u8]) -> bool {
        let mut bytes = vec![0; expected.len()];
        timeout(TIMEOUT, stream.read_exact(&mut bytes)).await.unwrap().unwrap();
        bytes == expected
    }

    #[test]
    fn black_hole_stalls_one_direction_and_loses_nothing() {
        with_link(|mut dialled, mut accepted, forward, _back| async move {
            forward.send_replace(LinkState::BLACK_HOLE);
            dialled.write_all(b"hello").await.unwrap();
            accepted.write_all(b"welcome").await.unwrap();
            assert!(receives(&mut dialled, b"welcome").await);
            assert!(timeout(QUIET_PERIOD, accepted.peek(&mut [0; 8])).await.is_err());
            forward.send_replace(LinkState::OPEN);
            assert!(receives(&mut accepted, b"hello").await);
        });
    }

    #[test]
    fn cut_link_resets_its_connections() {
        with_link(|mut dialled, mut accepted, _forward, back| async move {
            dialled.write_all(b"hello").await.unwrap();
            assert!(receives(&mut accepted, b"hello").await);
            back.send_replace(LinkState::RESET);
            for stream in [&mut dialled, &mut accepted] {
                let read = timeout(TIMEOUT, stream.read(&mut [0; 8])).await.unwrap();
                assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
            }
        });
    }

    #[test]
    fn random_reset_delivers_part_of_a_chunk() {
        with_link(|mut dialled, mut accepted, forward, _back| async move {
            forward.send_replace(LinkState { reset_percent: 100, ..LinkState::OPEN });
            dialled.write_all(&[7; 1_000]).await.unwrap();
            let mut received = Vec::new();
            let read = timeout(TIMEOUT, accepted.read_to_end(&mut received)).await.unwrap();
            assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
            assert!(received.len() < 1_000 && received.iter().all(|byte| *byte == 7));
        });
    }

    #[test]
    fn delayed_link_preserves_order() {
        with_link(|mut dialled, mut accepted, forward, _back| async move {
            let delay = (Duration::from_millis(50), Duration::from_millis(60));
            forward.send_replace(LinkState { delay, ..LinkState::OPEN });
            let begin = Instant::now();
            dialled.write_all(b"one").await.unwrap();
            dialled.write_all(b"two").await.unwrap();
            assert!(receives(&mut accepted, b"onetwo").await);
            assert!(begin.elapsed() >= Duration::from_millis(50));
        });
    }
}
