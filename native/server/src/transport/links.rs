//! Runs the core's [`Links`] on real sockets.
//!
//! Each connection has a task, which moves frames between its socket and the links. The driver
//! queues messages, runs the timers and takes the inputs. All of them are on one thread, so the
//! lock is uncontended.

use crate::inbox::{Inbound, Inbox};
use crate::life::Life;
use crate::metrics::Metrics;
use crate::settings::Settings;
use crate::transport::dial;
use crate::transport::handshake::introduction;
use crate::transport::proofs::Proofs;
use crate::transport::readiness::Readiness;
use crate::transport::resolver::Resolver;
use crate::transport::state::{Connection, State, Task, Transport};
use crate::view::ReplicaView;
use futures_util::SinkExt as _;
use raft_kv_net::clock::Clock;
use raft_kv_net::websocket::{self, ConnectionError, Encoding, Socket, invalid};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_protocol::wire::PeerId;
use raft_kv_replica::Input;
use raft_kv_replica::lifecycle::Event;
use raft_kv_replica::link::{self, ConnectionId, Failure, Links, Output, PeerFrame};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::sync::{Notify, oneshot};
use tokio::task::yield_now;
use tokio_tungstenite::tungstenite::{self, Message};
use tracing::{info, warn};

/// After moving this many bytes, a connection lets the driver and the other connections run.
const TURN_BYTES: usize = 512 << 10;

impl Transport {
    pub(crate) fn new(
        settings: Arc<Settings>,
        view: Arc<ReplicaView>,
        inbox: Inbox,
        metrics: Arc<Metrics>,
        clock: Clock,
    ) -> Self {
        let Settings { options, identity, start, .. } = &*settings;
        let process = PeerId {
            requires_tls: settings.tls.is_required_of_peers(),
            capacity_bytes: Some(settings.capacity_bytes),
            ..introduction(identity, *start, &options.address, options.cluster_version_max)
        };
        let link_settings = link::Settings::new(&options.timing)
            .with_capacity(settings.capacity_bytes)
            .with_local_peers(options.is_local());
        let links = Links::new(link_settings, identity.cluster, process);
        let state = Mutex::new(State { links, tasks: BTreeMap::new(), inputs: Vec::new() });
        Self {
            state,
            clock,
            changed: Notify::new(),
            resolver: Resolver::default(),
            life: Life::new(settings.running.clone()),
            proofs: Proofs::default(),
            settings,
            view,
            inbox,
            metrics,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the replica and all future peers that this node's memory can now hold `bytes`.
    pub(crate) fn set_capacity(&self, bytes: u64) {
        let State { links, inputs, .. } = &mut *self.lock();
        links.set_capacity(bytes);
        let identity = &self.settings.identity;
        inputs.push(Inbound::Peer(Input::Capacity(identity.node, identity.incarnation, bytes)));
        self.changed.notify_one();
    }

    /// Reads the links, from any thread.
    pub(crate) fn inspect<T>(&self, read: impl FnOnce(&Links) -> T) -> T {
        read(&self.lock().links)
    }

    /// Waits until the driver must take the inputs and look at the deadline. Cancel safe.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Moves the inputs for the replica to `batch`.
    pub(crate) fn take_inputs(&self, batch: &mut Vec<Inbound>) {
        batch.append(&mut self.lock().inputs);
    }

    /// Calls `change` with the links and the time, and executes what they decide. It must run on
    /// the driver's thread.
    pub(crate) fn update_links<T>(
        self: &Arc<Self>,
        change: impl FnOnce(&mut Links, Instant) -> T,
    ) -> T {
        let State { links, tasks, inputs } = &mut *self.lock();
        let result = change(links, self.clock.now());
        let mut has_changed = false;
        for output in links.take_outputs() {
            has_changed = true;
            match output {
                Output::Step(input) => inputs.push(Inbound::Peer(input)),
                Output::Dial(id, address) => {
                    tokio::spawn(dial::run(Connection::register(self, id, tasks), address));
                }
                Output::Close(id, goodbye) => {
                    let _ = tasks.remove(&id).map(|task| task.close.send(goodbye));
                }
                Output::Linked(peer) => {
                    self.report_link(&peer);
                    inputs.push(Inbound::PeerProcess(peer));
                }
                Output::Unlinked(node, failure) => self.report_failure(node, failure),
                Output::RoundTrip(node, time) => self.metrics.peers.on_round_trip(node, time),
                Output::StaleDirectory(peer) => self.life.report(Event::OlderCopy(peer)),
            }
        }
        links.ready().for_each(|id| {
            if let Some(waker) = tasks.get_mut(&id).and_then(|task| task.waker.take()) {
                waker.wake();
            }
        });
        if has_changed {
            self.changed.notify_one();
        }
        result
    }

    fn report_link(&self, peer: &PeerId) {
        info!(node = %peer.node, address = %peer.address, "connected to peer");
        if self.settings.runs_as_etcd {
            // Bitnami's entry point reads the log until it finds this line of etcd.
            info!(node = %peer.node, "established TCP streaming connection with remote peer");
        }
        self.metrics.peers.on_linked(peer.node);
        self.view.recollection.send_if_modified(|known| known.on_linked(peer.node, peer.process()));
        self.life.report_contact(|fence| fence.on_linked(peer.node, &peer.address));
    }

    /// Logs each outage once, rather than every failed dial.
    fn report_failure(&self, node: NodeId, failure: Failure) {
        if matches!(failure, Failure::Rejected(Error::ClusterMismatch { .. }))
            && let Some(address) = self.resolver.address_of(node)
        {
            self.life.report_contact(|fence| fence.on_mismatch(&address));
        }
        if self.metrics.peers.on_unlinked(node, &failure) {
            let address = self.resolver.address_of(node);
            warn!(%node, address, reason = failure.to_string(), "no connection to peer; retrying");
        }
    }
}

impl Connection {
    fn register(
        transport: &Arc<Transport>,
        id: ConnectionId,
        tasks: &mut BTreeMap<ConnectionId, Task>,
    ) -> Self {
        let (close, closed) = oneshot::channel();
        tasks.insert(id, Task { waker: None, close });
        Self { transport: transport.clone(), id, closed }
    }

    /// Hands a connection that `peer` has dialed to the links.
    ///
    /// # Errors
    /// As for [`Links::accept`].
    pub(super) fn accept(transport: &Arc<Transport>, peer: PeerId) -> Result<Self, Error> {
        let id = transport.update_links(|links, now| links.accept(now, peer))?;
        Ok(Self::register(transport, id, &mut transport.lock().tasks))
    }

    pub(super) fn fail(&self, failure: Failure) {
        self.transport.update_links(|links, now| links.closed(now, self.id, failure));
    }

    /// Moves frames until the socket fails or the links end the connection.
    pub(super) async fn serve(mut self, mut socket: Socket) {
        let goodbye = tokio::select! {
            biased;
            goodbye = &mut self.closed => goodbye.ok().flatten(),
            error = move_frames(&self.transport, self.id, &mut socket) => {
                let (failure, goodbye) = match error {
                    ConnectionError::Closed(reason) => (Failure::Network(reason), None),
                    ConnectionError::Protocol(it) => (Failure::Rejected(it.clone()), Some(it)),
                };
                self.fail(failure);
                // The frame before the error may have ended the connection already.
                self.closed.try_recv().ok().flatten().or(goodbye)
            }
        };
        match goodbye {
            Some(error) => websocket::close_with_error(socket, Encoding::Binary, error).await,
            // The kernel would otherwise go on sending, and take bandwidth from the next link.
            None => drop(socket.get_ref().connection().tcp().set_zero_linger()),
        }
    }
}

async fn move_frames(
    transport: &Arc<Transport>,
    id: ConnectionId,
    socket: &mut Socket,
) -> ConnectionError {
    let (traffic, readiness) = (transport.metrics.peers.traffic(id.peer), Readiness::new());
    let mut is_flushed = false;
    loop {
        let turn = poll_fn(|context| {
            let mut moved = 0;
            while moved < TURN_BYTES {
                // A packet may call for an acknowledgement, so sending and receiving alternate.
                let sent = poll_send(transport, id, socket, &mut is_flushed, context)?;
                let received = poll_receive(transport, id, socket, &readiness, context)?;
                if sent.is_pending() && received.is_pending() {
                    return Poll::Pending;
                }
                for (poll, total) in
                    [(sent, &traffic.sent_bytes), (received, &traffic.received_bytes)]
                {
                    if let Poll::Ready(bytes) = poll {
                        total.fetch_add(bytes as u64, Ordering::Relaxed);
                        moved += bytes + websocket::HEADER_BYTES_MAX;
                    }
                }
            }
            Poll::Ready(Ok(()))
        });
        if let Err(error) = turn.await {
            return error;
        }
        yield_now().await;
    }
}

/// Sends one frame, and returns its size. Each is flushed by itself, because TLS would join small
/// pieces into a record that the peer can read only once all of it has arrived.
fn poll_send(
    transport: &Transport,
    id: ConnectionId,
    socket: &mut Socket,
    is_flushed: &mut bool,
    context: &mut Context<'_>,
) -> Poll<Result<usize, ConnectionError>> {
    let closed = |error: tungstenite::Error| ConnectionError::Closed(error.to_string());
    if !*is_flushed {
        ready!(socket.poll_flush_unpin(context)).map_err(closed)?;
        *is_flushed = true;
    }
    let frame = {
        let State { links, tasks, .. } = &mut *transport.lock();
        let task = tasks.get_mut(&id);
        if task.as_ref().is_some_and(|task| task.waker.is_some()) {
            return Poll::Pending;
        }
        let frame = links.next_frame(transport.clock.now(), id);
        if let Some(task) = task.filter(|_| frame.is_none()) {
            task.waker = Some(context.waker().clone());
        }
        frame
    };
    let Some(frame) = frame else { return Poll::Pending };
    let message = encode(&frame);
    let bytes = message.len();
    socket.start_send_unpin(message).map_err(closed)?;
    *is_flushed = socket.poll_flush_unpin(context).map_err(closed)?.is_ready();
    Poll::Ready(Ok(bytes))
}

/// Receives one frame, and returns its size.
fn poll_receive(
    transport: &Arc<Transport>,
    id: ConnectionId,
    socket: &mut Socket,
    readiness: &Readiness,
    context: &Context<'_>,
) -> Poll<Result<usize, ConnectionError>> {
    let received = ready!(readiness.poll_next(socket, context));
    let Some(message) = websocket::data(received)? else { return Poll::Ready(Ok(0)) };
    let Message::Binary(bytes) = message else { return Poll::Ready(Err(json_error())) };
    let frame = PeerFrame::decode(&bytes).map_err(|error| websocket::undecodable(&bytes, error))?;
    transport.update_links(|links, now| links.receive(now, id, frame));
    Poll::Ready(Ok(bytes.len()))
}

pub(super) fn json_error() -> ConnectionError {
    ConnectionError::Protocol(invalid("peers cannot use JSON; send binary frames"))
}

/// Leaves headroom, so that the frame has about the same page offset as its copy behind the
/// WebSocket header. On AMD Zen 3, a copy whose destination is a few bytes further into a page than
/// its source is 20 times slower.
fn encode(frame: &PeerFrame) -> Message {
    let headroom = websocket::HEADER_BYTES_MAX;
    Message::Binary(
        tungstenite::Bytes::from(frame.encode_with_headroom(headroom)).slice(headroom..),
    )
}
