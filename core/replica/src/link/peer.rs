//! The connections with one peer: dialing, the handshake, and the replacement of the link.

use crate::Input;
use crate::link::channel::Channel;
use crate::link::{
    ConnectionId, Failure, Local, Output, Packet, PeerFrame, Settings, is_namesake, violation,
};
use raft_kv_consensus::Member;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Process, Ticket};
use raft_kv_protocol::time::{Instant, micros};
use raft_kv_protocol::wire::{Frame, Hello, PeerId};
use rand_core::Rng as _;
use std::time::Duration;

/// The first backoff after the end of a link. A prompt refusal speeds up a failover.
const BACKOFF_AFTER_LOSS: Duration = Duration::from_micros(500);

#[derive(Clone, Debug)]
pub(super) struct Peer {
    id: NodeId,
    /// What the configuration says about the peer, if it is a member.
    pub(super) member: Option<Member>,
    /// The process of the latest link.
    process: Option<PeerId>,
    link: Option<Link>,
    /// The process of the latest link before this node's start.
    pub(super) recalled: Option<Process>,
    /// Between two links, it holds only their incomplete bulk messages.
    channel: Box<Channel>,
    /// The handshakes in progress, by who has begun them.
    dialed: Option<Handshake>,
    accepted: Option<Handshake>,
    dial_at: Instant,
    /// `None` until a dial or a link has failed.
    backoff: Option<Duration>,
}

#[derive(Clone, Debug)]
struct Link {
    connection: ConnectionId,
    since: Instant,
}

#[derive(Clone, Debug)]
struct Handshake {
    connection: ConnectionId,
    deadline: Instant,
    /// Set once the other side's hello has arrived.
    process: Option<PeerId>,
    owes: Option<Step>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Hello,
    Offer,
}

impl Peer {
    pub(super) fn new(id: NodeId, settings: Settings) -> Self {
        Self {
            id,
            member: None,
            process: None,
            link: None,
            recalled: None,
            channel: Box::new(Channel::new(settings, Instant(0))),
            dialed: None,
            accepted: None,
            dial_at: Instant(0),
            backoff: None,
        }
    }

    pub(super) fn is_linked(&self) -> bool {
        self.link.is_some()
    }

    pub(super) fn is_unused(&self) -> bool {
        self.member.is_none() && self.link.is_none() && self.handshakes().next().is_none()
    }

    pub(super) fn process(&self) -> Option<&PeerId> {
        self.process.as_ref()
    }

    /// The channel of the link, if there is one.
    pub(super) fn channel(&mut self) -> Option<&mut Channel> {
        self.link.is_some().then_some(&mut *self.channel)
    }

    pub(super) fn cancel_data(&mut self) {
        self.channel.cancel_data();
    }

    pub(super) fn withdraw(&mut self, ticket: Ticket) {
        self.channel.withdraw(ticket);
    }

    pub(super) fn has_padding(&self) -> bool {
        self.channel.has_padding()
    }

    /// The memory of the peer's incomplete messages in bytes, or 0 if it is a member.
    pub(super) fn non_member_memory(&self) -> usize {
        if self.member.is_some() { 0 } else { self.channel.received_memory() }
    }

    fn handshakes(&self) -> impl Iterator<Item = &Handshake> {
        self.dialed.iter().chain(&self.accepted)
    }

    fn handshake(&mut self, connection: ConnectionId) -> Option<&mut Handshake> {
        self.dialed.iter_mut().chain(&mut self.accepted).find(|it| it.connection == connection)
    }

    fn is_linked_to_namesake(&self) -> bool {
        let (Some(member), Some(process)) = (&self.member, &self.process) else { return false };
        self.link.is_some() && is_namesake(member, &process.address, process.incarnation)
    }

    /// A process at the address of its predecessor takes over as soon as that one misses a ping.
    /// One at another address may be a copy that was started by mistake, so it must wait until the
    /// link has failed. A [namesake](is_namesake) yields at once to the member's own address.
    pub(super) fn check_vacancy(&mut self, now: Instant, new: &PeerId) -> Result<(), Error> {
        let is_expected = self.member.as_ref().is_some_and(|member| member.address == new.address);
        if is_expected && self.is_linked_to_namesake() {
            return Ok(());
        }
        if let Some(old) = self.process.as_ref().filter(|old| old.process() != new.process())
            && self.link.is_some()
            && !(old.address == new.address && self.channel.is_overdue(now))
        {
            self.channel.ping(now);
            return Err(Error::NodeTaken { node: self.id });
        }
        Ok(())
    }

    /// Also checks for a stale directory. That verdict makes the peer restart, so a
    /// handshake postpones it until a packet has shown that the hello was not corrupt.
    pub(super) fn check_process(&mut self, now: Instant, new: &PeerId) -> Result<(), Error> {
        self.check_vacancy(now, new)?;
        let old = self.process.as_ref().map(PeerId::process).or(self.recalled);
        if old.is_some_and(|old| new.process().is_stale_copy_of(old)) {
            return Err(Error::OlderCopy { node: self.id });
        }
        Ok(())
    }

    fn begin_handshake(
        &self,
        local: &mut Local,
        now: Instant,
        process: Option<PeerId>,
    ) -> Handshake {
        let deadline = now + local.settings.handshake_timeout();
        let connection = local.new_connection(self.id);
        Handshake { connection, deadline, process, owes: Some(Step::Hello) }
    }

    pub(super) fn accept(
        &mut self,
        local: &mut Local,
        now: Instant,
        process: PeerId,
    ) -> ConnectionId {
        let handshake = self.begin_handshake(local, now, Some(process));
        let connection = handshake.connection;
        if let Some(earlier) = self.accepted.replace(handshake) {
            local.outputs.push(Output::Close(earlier.connection, None));
        }
        connection
    }

    pub(super) fn receive(
        &mut self,
        local: &mut Local,
        now: Instant,
        connection: ConnectionId,
        frame: PeerFrame,
    ) {
        let is_link = self.link.as_ref().is_some_and(|link| link.connection == connection);
        if !is_link && self.handshake(connection).is_none() {
            return;
        }
        let handled = match frame {
            PeerFrame::Packet(packet) if is_link => self.on_packet(local, now, packet),
            PeerFrame::Packet(packet) => self.on_first_packet(local, now, connection, packet),
            PeerFrame::Common(frame) => match *frame {
                Frame::Goodbye(error) => {
                    if error == (Error::OlderCopy { node: local.identity.node }) {
                        local.outputs.push(Output::StaleDirectory(self.id));
                    }
                    return self.end(local, now, connection, Failure::Rejected(error), None);
                }
                Frame::Hello(hello) => self.on_hello(local, now, connection, hello),
                _ => Err(violation("unexpected frame between peers")),
            },
        };
        if let Err(error) = handled {
            self.end(local, now, connection, Failure::Rejected(error.clone()), Some(error));
        }
    }

    /// Handles the response to this node's hello.
    fn on_hello(
        &mut self,
        local: &Local,
        now: Instant,
        connection: ConnectionId,
        hello: Hello,
    ) -> Result<(), Error> {
        let process = local.check_hello(hello)?;
        if process.node != self.id {
            let reason =
                format!("the address belongs to node {}; check the addresses", process.node);
            return Err(Error::Denied { reason });
        }
        // What has seemed a namesake is the member, which has another name for its address.
        if self.link.is_some() && self.process.as_ref() == Some(&process) {
            return Err(Error::NodeTaken { node: self.id });
        }
        self.check_vacancy(now, &process)?;
        let handshake = self.handshake(connection).filter(|it| it.process.is_none());
        let handshake = handshake.ok_or_else(|| violation("a second hello"))?;
        (handshake.process, handshake.owes) = (Some(process), Some(Step::Offer));
        Ok(())
    }

    /// Handles an offer, or the response to this node's offer.
    fn on_first_packet(
        &mut self,
        local: &mut Local,
        now: Instant,
        connection: ConnectionId,
        packet: Packet,
    ) -> Result<(), Error> {
        let process = self.handshake(connection).and_then(|it| it.process.clone());
        let process = process.ok_or_else(|| violation("a packet before the hello"))?;
        let received = packet.start_of(&process);
        let received =
            received.ok_or_else(|| violation("the first packet contradicts the hello"))?;
        let offers_cross = self.dialed.as_ref().is_some_and(|own| {
            own.connection != connection && own.process.as_ref() == Some(&process)
        });
        if offers_cross && local.identity.node < self.id {
            self.accepted = None;
            local.outputs.push(Output::Close(connection, None));
            return Ok(());
        }
        self.check_process(now, &process)?;

        self.channel.resume(now, &local.process(self.id), received);
        let replaced = self.link.replace(Link { connection, since: now });
        let handshakes = [self.dialed.take(), self.accepted.take()].into_iter().flatten();
        let ended = handshakes.map(|it| it.connection).chain(replaced.map(|it| it.connection));
        local
            .outputs
            .extend(ended.filter(|it| *it != connection).map(|it| Output::Close(it, None)));
        local.outputs.push(Output::Linked(process.clone()));
        local.outputs.push(Output::Step(Input::PeerLinked(self.id)));
        self.process = Some(process);
        self.on_packet(local, now, packet)
    }

    fn on_packet(&mut self, local: &mut Local, now: Instant, packet: Packet) -> Result<(), Error> {
        let Some(process) = &self.process else { return Ok(()) };
        self.channel.receive(now, process, packet, &mut local.outputs)?;
        self.vouch(local, now);
        Ok(())
    }

    fn vouch(&mut self, local: &mut Local, now: Instant) {
        if let (Some(_), Some(process)) = (&self.link, &self.process)
            && self.channel.vouches(now)
        {
            local.outputs.push(Output::Step(Input::PeerBusy(self.id, process.incarnation)));
        }
    }

    /// Closes `connection`, and schedules the next dial.
    pub(super) fn end(
        &mut self,
        local: &mut Local,
        now: Instant,
        connection: ConnectionId,
        failure: Failure,
        goodbye: Option<Error>,
    ) {
        if self.accepted.take_if(|it| it.connection == connection).is_some() {
            return local.outputs.push(Output::Close(connection, goodbye));
        }
        let link = self.link.take_if(|it| it.connection == connection);
        if link.is_none() && self.dialed.take_if(|it| it.connection == connection).is_none() {
            return;
        }
        local.outputs.push(Output::Close(connection, goodbye));
        if link.is_some() {
            self.channel.interrupt(now);
            self.forget_non_member(local, now);
        }

        let backoff_max = local.settings.backoff_max;
        let backoff = match &link {
            Some(link) if now - link.since > backoff_max => BACKOFF_AFTER_LOSS,
            _ => self.backoff.map_or(backoff_max / 4, |last| backoff_max.min(2 * last)),
        };
        let is_refused = failure == Failure::Refused;
        let backoff =
            if is_refused { backoff.min(local.settings.refused_backoff_max) } else { backoff };
        // The jitter keeps two nodes from dialing each other in lockstep.
        let jitter = Duration::from_micros(local.rng.next_u64() % micros(backoff).max(1));
        (self.backoff, self.dial_at) = (Some(backoff), now + backoff / 2 + jitter);

        // A dial that has lost against the peer's own is no sign of trouble.
        if link.is_some() || (self.accepted.is_none() && self.link.is_none()) {
            if is_refused && self.process.is_some() {
                local.outputs.push(Output::Step(Input::PeerGone(self.id)));
            }
            local.outputs.push(Output::Unlinked(self.id, failure));
        }
    }

    /// A non-member may never return to complete its messages.
    fn forget_non_member(&mut self, local: &Local, now: Instant) {
        if self.member.is_none() && self.link.is_none() {
            *self.channel = Channel::new(local.settings, now);
        }
    }

    pub(super) fn ready(&self) -> impl Iterator<Item = ConnectionId> {
        let link = self.link.iter().filter(|_| self.channel.has_packet()).map(|it| it.connection);
        link.chain(self.handshakes().filter(|it| it.owes.is_some()).map(|it| it.connection))
    }

    pub(super) fn next_frame(
        &mut self,
        local: &Local,
        now: Instant,
        connection: ConnectionId,
    ) -> Option<PeerFrame> {
        if self.link.as_ref().is_some_and(|link| link.connection == connection) {
            return self.channel.next_packet(now).map(PeerFrame::Packet);
        }
        Some(match self.handshake(connection)?.owes.take()? {
            Step::Hello => local.hello(self.id).into(),
            Step::Offer => {
                let parts = vec![self.channel.start(&local.process(self.id))];
                PeerFrame::Packet(Packet { parts, ..Packet::default() })
            }
        })
    }

    fn address_to_dial(&self) -> Option<&String> {
        let is_vacant = self.link.is_none() || self.is_linked_to_namesake();
        let member = self.member.as_ref().filter(|_| is_vacant && self.dialed.is_none())?;
        Some(&member.address)
    }

    pub(super) fn wake(&mut self, local: &mut Local, now: Instant) {
        if let Some(link) = &self.link
            && !self.channel.wake(now)
        {
            let (connection, reason) = (link.connection, "the peer is silent".to_owned());
            self.end(local, now, connection, Failure::Network(reason), None);
        }
        self.forget_non_member(local, now);
        self.vouch(local, now);
        let late = self.handshakes().filter(|it| now >= it.deadline).map(|it| it.connection);
        for connection in late.collect::<Vec<_>>() {
            let reason = "handshake timed out".to_owned();
            self.end(local, now, connection, Failure::Network(reason), None);
        }
        if let Some(address) = self.address_to_dial().filter(|_| now >= self.dial_at) {
            let handshake = self.begin_handshake(local, now, None);
            local.outputs.push(Output::Dial(handshake.connection, address.clone()));
            self.dialed = Some(handshake);
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        let link = self.link.as_ref().map_or(Instant::MAX, |_| self.channel.deadline());
        let dial = self.address_to_dial().map_or(Instant::MAX, |_| self.dial_at);
        self.handshakes().map(|it| it.deadline).fold(link.min(dial), Instant::min)
    }
}
