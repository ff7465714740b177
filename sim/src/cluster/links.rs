//! The simulated driver of the core's [`Links`], for the runs whose network has connections.
//!
//! The ordinary faults apply to connections as they do to TCP. A cut holds frames back until it is
//! healed. A loss mostly delays a frame and all that follow, and sometimes breaks the connection or
//! corrupts the frame.

use crate::checker::{Check, CheckFailure, Property, ensure};
use crate::cluster::state::{Cluster, address, cluster_id};
use crate::connections::SocketId;
use crate::network::{Endpoint, Flight, Packet};
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_consensus::Event as RaftEvent;
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{Incarnation, NodeId, Process, StartId, Ticket};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::Instant;
use raft_kv_protocol::wire::{Frame, PeerId};
use raft_kv_replica::lifecycle::{self, Action, Restart};
use raft_kv_replica::link::{self, ConnectionId, Failure, Links, Output, Part, PeerFrame, Prefix};
use raft_kv_replica::{Envelope, Input, PeerBody, Replica};
use raft_kv_store::fair::Flow;
use std::time::Duration;

/// The fraction of the losses that break their connection.
const BREAK_PPM: u32 = 30_000;

impl Cluster {
    /// Creates the links of a node that has just started.
    pub(super) fn start_links(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(replica) = node.replica().filter(|_| self.options.network.has_connections) else {
            return;
        };
        let Process { incarnation, start } = node.process();
        let identity = PeerId {
            node: node.id,
            to: node.id,
            incarnation,
            start,
            address: address(node.id),
            requires_tls: false,
            cluster_version_max: node.cluster_version_max,
            capacity_bytes: Some(u64::MAX),
        };
        let mut links = Links::new(self.connections.settings, cluster_id(&self.members), identity);
        links.set_members(replica.raft().configuration());
        node.peer_processes.iter().for_each(|(peer, process)| links.recall(*peer, *process));
        node.links = Some(links);
        self.checker.on_links();
    }

    /// Closes the sockets of a node that has crashed. Unless crashes are reported, its whole host
    /// has vanished, and the other ends stay half-open.
    pub(super) fn stop_links(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.links = None;
        self.queue.cancel(node.links_wake.take());
        for socket in self.connections.select(|socket| socket.node == node.id) {
            if self.options.reports_crashes {
                self.close_socket(socket, None);
            }
            self.connections.sockets.remove(&socket);
            // An end that never gets its hello is unknown to the core. A real listener times out.
            let other = self.connections.sockets.get(&socket.other());
            if other.is_some_and(|it| it.connection.is_none() && it.incoming.is_empty()) {
                self.connections.sockets.remove(&socket.other());
            }
        }
    }

    /// Gives the messages of a node's step to its links.
    pub(super) fn send_on_links(
        &mut self,
        index: usize,
        mut envelopes: Vec<Envelope>,
        events: &[RaftEvent],
    ) {
        envelopes.retain(|envelope| !self.loses_silently(envelope));
        let node = &mut self.nodes[index];
        let now = node.time(self.now);
        let (Some(links), Some(replica)) = (&mut node.links, &node.replica) else { return };
        for envelope in &envelopes {
            let stamp = self.checker.on_send(envelope);
            self.counters.messages += 1;
            if links.is_linked(envelope.to) {
                let number = self.counters.messages;
                self.connections.on_sent(envelope, node.starts, number, self.now, stamp);
            }
        }
        links.send(now, replica, envelopes);
        for event in events {
            if let RaftEvent::ConfigurationAdopted { configuration, .. } = event {
                links.set_members(configuration);
            }
        }
        self.flush_links(index);
    }

    fn loses_silently(&mut self, envelope: &Envelope) -> bool {
        let is_lost = self.silent_loss.take_if(|loss| loss.applies_to(&envelope.body)).is_some();
        self.coverage.sometimes.hit_if(is_lost, Point::ForwardLostSilently);
        is_lost
    }

    /// Sends the frames that a node's links have ready, and schedules their timer.
    fn flush_links(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let (now, mut frames) = (node.time(self.now), Vec::new());
        let Some(links) = &mut node.links else { return };
        for connection in links.ready().collect::<Vec<_>>() {
            let Some(socket) = self.connections.find(node.id, connection) else { continue };
            frames
                .extend(std::iter::from_fn(|| Some((socket, links.next_frame(now, connection)?))));
        }
        let deadline = Some(links.deadline()).filter(|deadline| *deadline != Instant::MAX);
        if let Some(at) = deadline.map(|it| node.clock.true_time(it.max(now)).max(self.now))
            && node.links_wake.is_none_or(|(scheduled, _)| at < scheduled)
        {
            self.queue.cancel(node.links_wake);
            node.links_wake = Some(self.queue.at(at, Event::WakeLinks(node.id)));
        }
        frames.into_iter().for_each(|(socket, frame)| self.transmit(socket.other(), frame));
    }

    pub(crate) fn wake_links(&mut self, index: usize) -> Check {
        let node = &mut self.nodes[index];
        let (now, later) = (node.time(self.now), self.now + self.options.timing.heartbeat_interval);
        node.links_wake = node.is_paused().then(|| self.queue.at(later, Event::WakeLinks(node.id)));
        let Some(links) = node.links.as_mut().filter(|_| node.paused.is_none()) else {
            return Ok(());
        };
        links.wake(now);
        self.handle_link_outputs(index, 0)
    }

    /// Executes what a node's links have decided. Their messages are from the process with the
    /// count `sender_start`.
    fn handle_link_outputs(&mut self, index: usize, sender_start: u64) -> Check {
        let node = &mut self.nodes[index];
        let (id, start) = (node.id, node.starts);
        let outputs: Vec<Output> = node.links.iter_mut().flat_map(Links::take_outputs).collect();
        for output in outputs {
            if !self.nodes[index].is_up() || self.nodes[index].starts != start {
                break;
            }
            match output {
                Output::Dial(connection, _) => self.dial((id, start), connection),
                Output::Close(connection, goodbye) => {
                    self.check_goodbye(index, goodbye.as_ref())?;
                    if let Some(socket) = self.connections.find(id, connection) {
                        self.close_socket(socket, goodbye);
                    }
                }
                Output::Step(Input::Peer(envelope)) => {
                    self.deliver_from_link(envelope, sender_start)?;
                }
                Output::Step(input) => self.deliver(id, input)?,
                Output::Linked(peer) => {
                    let known = self.nodes[index].peer_processes.get(&peer.node);
                    let is_stale = known.is_some_and(|it| {
                        *it != peer.process() && peer.process().is_stale_copy_of(*it)
                    });
                    ensure(!is_stale, Property::Frames, || {
                        format!("node {id} links with a stale copy of node {}", peer.node)
                    })?;
                    let is_one_way = self.connections.blocked.contains(&(id, peer.node));
                    self.coverage.sometimes.hit_if(is_one_way, Point::LinkedOneWay);
                    self.nodes[index].peer_processes.insert(peer.node, peer.process());
                }
                Output::StaleDirectory(peer) => self.report_stale_directory(id, peer)?,
                Output::Unlinked(..) | Output::RoundTrip(..) => {}
            }
        }
        self.flush_links(index);
        Ok(())
    }

    /// Lets a process that is no member link with a node, forward a write, and say that the node's
    /// directory is stale. The checker notices the write, since no client has asked for it. And a
    /// node that knows of other voters must not give up its vote.
    pub(crate) fn visit_as_non_member(&mut self, id: NodeId, request: Request) -> Check {
        let (index, caller) = (self.index_of(id), self.options.trusted_caller());
        let node = &mut self.nodes[index];
        let now = node.time(self.now);
        let (Some(links), Some(replica)) = (&node.links, &node.replica) else { return Ok(()) };
        let (from, incarnation) = (NodeId(99), Incarnation(99));
        let non_member = PeerId {
            node: from,
            to: id,
            incarnation,
            start: StartId::new(1, 0),
            address: address(from),
            requires_tls: false,
            cluster_version_max: u32::MAX,
            capacity_bytes: Some(u64::MAX),
        };
        let (ticket, term, flow) = (Ticket(1), replica.raft().term(), Flow::default());
        let forward = PeerBody::Forward { ticket, term, caller, request: Box::new(request), flow };
        let parts = vec![Part::start(&non_member, Prefix::default()), Part::Message(forward)];
        // The non-member has no socket, so it visits a copy of the links.
        let mut links = links.clone();
        let connection = links.accept(now, non_member).expect("a non-member may be a new leader");
        links.receive(
            now,
            connection,
            PeerFrame::Packet(link::Packet { parts, ..Default::default() }),
        );
        links.receive(now, connection, Frame::Goodbye(Error::OlderCopy { node: id }).into());
        let (standing, mut running) = (replica.standing(), node.running.clone());
        let may_doubt = standing.configuration.all_voters().all(|voter| voter == id);
        for output in links.take_outputs() {
            if let (Output::StaleDirectory(peer), Some(running)) = (&output, &mut running) {
                running.report(lifecycle::Event::OlderCopy(*peer));
                let doubts = running.poll(&standing, Vec::new()).iter().any(|action| {
                    matches!(action, Action::Restart(Restart::OlderCopy { is_doubted: true }))
                });
                ensure(may_doubt || !doubts, Property::NoLoss, || {
                    format!("node {id} doubts its data on the word of a non-member")
                })?;
            }
            if let Output::Step(input @ Input::Peer(_)) = output {
                self.coverage.sometimes.hit(Point::NonMemberIgnored);
                self.deliver(id, input)?;
            }
        }
        Ok(())
    }

    fn deliver_from_link(&mut self, envelope: Envelope, start: u64) -> Check {
        let Some(sent) = self.connections.on_delivered(&envelope, start) else {
            let facts = format!("a link has altered, repeated or reordered {envelope:?}");
            return Err(CheckFailure { property: Property::Frames, facts });
        };
        self.deliver_flight(Flight {
            id: sent.number,
            from: Endpoint::Node(envelope.from),
            start,
            to: Endpoint::Node(envelope.to),
            packet: Packet::Peer(envelope),
            sent_at: sent.at,
            arrives_at: self.now,
            lost: false,
            held: false,
            progress_ppm: 0,
            since: sent.at,
            stamp: sent.stamp,
        })?;
        Ok(())
    }

    fn dial(&mut self, from: (NodeId, u64), connection: ConnectionId) {
        let Some(to) = self.nodes.iter().find(|node| node.id == connection.peer) else { return };
        let socket = self.connections.open(from, (to.id, to.starts), connection);
        let is_blocked = self.connections.blocked.contains(&(from.0, to.id));
        if is_blocked || !to.is_up() {
            self.connections.sockets.remove(&socket.other());
            if !is_blocked && self.options.reports_crashes {
                self.enqueue(
                    socket,
                    self.now + self.options.network.delay_max,
                    Err(Failure::Refused),
                );
            }
        }
    }

    fn close_socket(&mut self, socket: SocketId, goodbye: Option<Error>) {
        if let Some(error) = goodbye {
            self.transmit(socket.other(), Frame::Goodbye(error).into());
        }
        self.connections.sockets.remove(&socket);
        // An end whose hello was lost has no timer in the core, so it must learn of this.
        let other = self.connections.sockets.get(&socket.other());
        if other.is_some_and(|it| !it.is_black_hole || it.connection.is_none()) {
            self.reset(socket.other(), self.options.network.delay_max);
        }
    }

    fn reset(&mut self, socket: SocketId, delay: Duration) {
        self.enqueue(socket, self.now + delay, Err(Failure::Network("reset".to_owned())));
    }

    /// Loses all further frames of a connection. The first `told` of its two ends are reset after
    /// `delay`, and the others are left half-open.
    pub(crate) fn break_connection(&mut self, socket: SocketId, told: usize, delay: Duration) {
        let points = [Point::ConnectionVanished, Point::ConnectionHalfOpen, Point::ConnectionReset];
        self.coverage.sometimes.hit(points[told]);
        for (number, id) in [socket, socket.other()].into_iter().enumerate() {
            self.connections.sockets.entry(id).and_modify(|it| it.is_black_hole = true);
            if number < told {
                self.reset(id, delay);
            }
        }
    }

    /// Sends a frame to the socket `to`.
    fn transmit(&mut self, to: SocketId, mut frame: PeerFrame) {
        let sender = self.connections.sockets.get(&to).map(|socket| socket.remote.0);
        let rate = sender.and_then(|sender| self.connections.bandwidth_from(sender));
        let socket = self.connections.sockets.get_mut(&to);
        let Some(socket) = socket.filter(|socket| !socket.is_black_hole) else { return };
        let (ends, heartbeat) =
            ((socket.remote.0, socket.node), self.options.timing.heartbeat_interval);
        let (from, node) = (Endpoint::Node(ends.0), Endpoint::Node(ends.1));
        socket.busy_until = socket.busy_until.max(self.now);
        if let Some(rate) = rate {
            socket.busy_until = socket.busy_until + heartbeat * frame.encode().len() as u32 / rate;
        }
        let mut at = socket.busy_until + self.network.draw_delay(from, node);
        if self.network.draw_loss(from, node) {
            let random = &mut self.connections.random;
            let delay = random.duration(Duration::ZERO, heartbeat * 2);
            if random.chance(BREAK_PPM) {
                let told = random.pick(&[0, 1, 1, 2, 2, 2]);
                if told < 2 || !matches!(frame, PeerFrame::Packet(_)) {
                    return self.break_connection(to, told, delay);
                }
                // A driver resets the connection if it cannot decode a frame.
                let mut bytes = frame.encode();
                let bit = random.below(8 * bytes.len() as u64) as usize;
                bytes[bit / 8] ^= 1 << (bit % 8);
                self.coverage.sometimes.hit(Point::PacketCorrupt);
                match PeerFrame::decode(&bytes) {
                    Ok(corrupt) => frame = corrupt,
                    Err(_) => return self.break_connection(to, told, delay),
                }
            }
            at = at + delay;
        }
        self.enqueue(to, at, Ok(frame));
    }

    fn enqueue(&mut self, to: SocketId, at: Instant, item: Result<PeerFrame, Failure>) {
        let Some(socket) = self.connections.sockets.get_mut(&to) else { return };
        if socket.incoming.is_empty() {
            self.queue.at(at, Event::Readable(to));
        }
        socket.incoming.push_back((at, item));
    }

    /// Passes the next frame of a socket to its node, unless a cut or a pause holds it back.
    pub(crate) fn read_socket(&mut self, id: SocketId) -> Check {
        let Some(socket) = self.connections.sockets.get(&id) else { return Ok(()) };
        let (index, (peer, peer_start)) = (self.index_of(socket.node), socket.remote);
        if self.is_cut(peer, socket.node) || self.nodes[index].is_paused() {
            self.queue.at(self.now + self.options.timing.heartbeat_interval, Event::Readable(id));
            return Ok(());
        }
        let socket = self.connections.sockets.get_mut(&id).expect("it was just found");
        let (_, item) = socket.incoming.pop_front().expect("a readable socket has an item");
        if let Some((at, _)) = socket.incoming.front() {
            self.queue.at(self.now.max(*at), Event::Readable(id));
        }
        let (node, sometimes) = (&mut self.nodes[index], &mut self.coverage.sometimes);
        let now = node.time(self.now);
        let links = node.links.as_mut().expect("a crash closes the node's sockets");
        match (socket.connection, item) {
            (Some(connection), Ok(frame)) => {
                if let PeerFrame::Packet(packet) = &frame {
                    let has = |test: fn(&Part) -> bool| packet.parts.iter().any(test);
                    let is_mixed = has(|it| matches!(it, Part::Piece { remaining_bytes: 1.., .. }))
                        && has(|it| matches!(it, Part::Message(_)));
                    sometimes.hit_if(is_mixed, Point::MessageBesidePiece);
                    sometimes
                        .hit_if(has(|it| matches!(it, Part::Cancel(_))), Point::TransferCanceled);
                    let resumes =
                        has(|it| matches!(it, Part::Start { received, .. } if received.bytes > 0));
                    sometimes.hit_if(resumes, Point::TransferResumed);
                    let withdraws =
                        has(|it| matches!(it, Part::Message(PeerBody::Withdraw { .. })));
                    sometimes.hit_if(withdraws, Point::ForwardWithdrawn);
                }
                let is_offer = matches!(&frame, PeerFrame::Packet(packet) if packet.position == 0);
                let linked = |links: &Links| {
                    links.process_of(peer).filter(|_| links.is_linked(peer)).map(PeerId::process)
                };
                let before = linked(links);
                links.receive(now, connection, frame);
                match (before, linked(links)) {
                    _ if !is_offer => {}
                    (None, None) => sometimes.hit(Point::OfferDeclined),
                    (Some(old), Some(new)) if old == new => sometimes.hit(Point::LinkReplaced),
                    (Some(_), Some(_)) => sometimes.hit(Point::ProcessReplaced),
                    _ => {}
                }
            }
            (Some(connection), Err(failure)) => links.closed(now, connection, failure),
            (None, Ok(PeerFrame::Common(ref frame))) if let Frame::Hello(hello) = &**frame => {
                match links
                    .check_hello(hello.clone())
                    .and_then(|process| links.accept(now, process))
                {
                    Ok(connection) => socket.connection = Some(connection),
                    Err(error) => {
                        self.check_goodbye(index, Some(&error))?;
                        self.close_socket(id, Some(error));
                    }
                }
            }
            (None, _) => self.close_socket(id, None),
        }
        self.handle_link_outputs(index, peer_start)
    }

    /// Checks the reason for which a node ends a connection. Simulated members follow the protocol,
    /// so it can only be a second process or an old build.
    fn check_goodbye(&self, index: usize, goodbye: Option<&Error>) -> Check {
        let own = &self.nodes[index];
        let is_justified = match goodbye {
            None | Some(Error::NodeTaken { .. } | Error::OlderCopy { .. }) => true,
            // The version must never exceed what a member supports. But a cut link can hold back
            // the handshake of a process from before its upgrade (seed 145120369).
            Some(Error::Refused {
                reason: ConfChangeError::TooOld { node, supported, required },
            }) => {
                let present = self.nodes[node.0 as usize - 1].cluster_version_max;
                let is_removed =
                    |replica: &Replica| !replica.raft().configuration().members.contains_key(node);
                (*supported + 1..=present).contains(required)
                    || own.replica().is_some_and(is_removed)
            }
            Some(_) => false,
        };
        ensure(is_justified, Property::Frames, || {
            format!("node {} rejects a peer: {goodbye:?}", own.id)
        })
    }
}
