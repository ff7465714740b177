//! The network between the [hosts](crate::hosts), with faults for each direction of each link.
//!
//! The faults apply to IP packets, so the nodes see what real TCP makes of them: retransmissions,
//! backoff, a shrinking congestion window, and connections that only one end knows to be dead.

use crate::hosts::{Host, host_at};
use crate::random::Random;
use std::cell::RefCell;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::rc::Rc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until};

/// The devices' MTU.
const PACKET_BYTES_MAX: usize = 1_500;

/// A link with limited bandwidth drops a packet that would wait for longer than this.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(200);

/// The size of an IPv4 header, and of a TCP header, without options.
const HEADER_BYTES: usize = 20;

// IP's number for TCP, and TCP's flags.
const TCP: u8 = 6;
const RST: u8 = 0x04;
const PSH: u8 = 0x08;
const ACK: u8 = 0x10;

/// The faults on one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LinkState {
    /// Whether a firewall answers every packet with a reset.
    pub(crate) rejects: bool,
    /// Probability that it does so for a packet that ends a write. Only the sender learns of it.
    pub(crate) reset_percent: u64,
    pub(crate) loss_percent: u64,
    /// The range of the delay. Packets stay in order.
    pub(crate) delay: (Duration, Duration),
    /// The bandwidth limit, if any.
    pub(crate) bytes_per_second: Option<u32>,
}

impl LinkState {
    pub(crate) const OPEN: Self = Self {
        rejects: false,
        reset_percent: 0,
        loss_percent: 0,
        delay: (Duration::ZERO, Duration::ZERO),
        bytes_per_second: None,
    };
    pub(crate) const BLACK_HOLE: Self = Self { loss_percent: 100, ..Self::OPEN };
    pub(crate) const RESET: Self = Self { rejects: true, ..Self::OPEN };
}

/// One direction of a link.
#[derive(Clone)]
struct Link {
    state: LinkState,
    /// When the last packet has passed the bandwidth limit.
    busy_until: Instant,
}

#[derive(Debug, PartialEq, Eq)]
enum Fate {
    Arrives(Instant),
    Lost,
    Rejected,
}

impl Link {
    fn carry(&mut self, now: Instant, packet: &[u8], random: &mut Random) -> Fate {
        let LinkState { rejects, reset_percent, loss_percent, delay, bytes_per_second } =
            self.state;
        let flags = packet[HEADER_BYTES + 13];
        if rejects || (flags & PSH != 0 && random.chance(reset_percent)) {
            return if flags & RST == 0 { Fate::Rejected } else { Fate::Lost };
        }
        if random.chance(loss_percent) || self.busy_until > now + QUEUE_TIME_MAX {
            return Fate::Lost;
        }
        let time = bytes_per_second.map(|rate| Duration::from_secs(packet.len() as u64) / rate);
        self.busy_until = self.busy_until.max(now) + time.unwrap_or_default();
        Fate::Arrives(self.busy_until + random.duration(delay.0, delay.1))
    }
}

type Device = Rc<AsyncFd<File>>;

/// The hosts and their links.
pub(crate) struct Links {
    pub(crate) hosts: Vec<Host>,
    /// Indexed by sender and then receiver.
    links: Rc<RefCell<Vec<Vec<Link>>>>,
}

impl Links {
    /// Creates the hosts of `nodes` nodes and of their clients, and starts moving their packets.
    pub(crate) fn start(nodes: usize, random: &mut Random) -> Result<Self, String> {
        let (mut hosts, mut devices) = (Vec::new(), Vec::new());
        for number in 0..=nodes {
            let (host, device) = Host::create(number)?;
            hosts.push(host);
            devices.push(Rc::new(device));
        }
        let link = Link { state: LinkState::OPEN, busy_until: Instant::now() };
        let links = Rc::new(RefCell::new(vec![vec![link; nodes + 1]; nodes + 1]));
        for from in 0..=nodes {
            spawn_local(route(from, devices.clone(), links.clone(), random.fork()));
        }
        Ok(Self { hosts, links })
    }

    pub(crate) fn nodes(&self) -> usize {
        self.hosts.len() - 1
    }

    pub(crate) fn set(&self, from: usize, to: usize, state: LinkState) {
        self.links.borrow_mut()[from][to].state = state;
    }

    pub(crate) fn set_both(&self, one: usize, other: usize, state: LinkState) {
        self.set(one, other, state);
        self.set(other, one, state);
    }

    pub(crate) fn heal(&self) {
        self.links.borrow_mut().iter_mut().flatten().for_each(|link| link.state = LinkState::OPEN);
    }
}

/// Moves the packets that host `from` sends.
async fn route(
    from: usize,
    devices: Vec<Device>,
    links: Rc<RefCell<Vec<Vec<Link>>>>,
    mut random: Random,
) {
    let queues: Vec<_> = devices.iter().cloned().map(start_queue).collect();
    let mut buffer = [0; PACKET_BYTES_MAX];
    while let Ok(length) =
        devices[from].async_io(Interest::READABLE, |mut it| it.read(&mut buffer)).await
    {
        // Only TCP over IPv4 without options is routed.
        let (packet, to) = (&buffer[..length], host_at(&buffer[16..20]));
        if length < 2 * HEADER_BYTES || packet[0] != 0x45 || packet[9] != TCP || to >= queues.len()
        {
            continue;
        }
        let _ = match links.borrow_mut()[from][to].carry(Instant::now(), packet, &mut random) {
            Fate::Arrives(at) => queues[to].send((at, packet.to_vec())),
            Fate::Rejected => queues[from].send((Instant::now(), reset_for(packet))),
            Fate::Lost => continue,
        };
    }
}

/// Returns a queue whose packets reach `device` in order, each no earlier than its time.
fn start_queue(device: Device) -> mpsc::UnboundedSender<(Instant, Vec<u8>)> {
    let (queue, mut queued) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    spawn_local(async move {
        while let Some((at, packet)) = queued.recv().await {
            if at > Instant::now() {
                sleep_until(at).await;
            }
            let _ = device.get_ref().write(&packet);
        }
    });
    queue
}

/// Builds the reset with which a closed port would answer `packet` (RFC 9293 §3.10.7.1).
fn reset_for(packet: &[u8]) -> Vec<u8> {
    let (ip, tcp) = packet.split_at(HEADER_BYTES);
    let addresses = [&ip[16..20], &ip[12..16]].concat();
    let after_syn = u32::from_be_bytes([tcp[4], tcp[5], tcp[6], tcp[7]]).wrapping_add(1);
    let flags = if tcp[13] & ACK == 0 { RST | ACK } else { RST };
    let rest = [0x50, flags, 0, 0, 0, 0, 0, 0];
    let mut tcp = [&tcp[2..4], &tcp[..2], &tcp[8..12], &after_syn.to_be_bytes(), &rest].concat();
    let sum = checksum(&[&addresses, &[0, TCP, 0, HEADER_BYTES as u8][..], &tcp].concat());
    tcp[16..18].copy_from_slice(&sum);
    let mut ip =
        [&[0x45, 0, 0, 2 * HEADER_BYTES as u8, 0, 0, 0, 0, 64, TCP, 0, 0], &*addresses].concat();
    let sum = checksum(&ip);
    ip[10..12].copy_from_slice(&sum);
    [ip, tcp].concat()
}

/// The Internet checksum of an even number of bytes (RFC 1071).
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let add = |sum: u16, word: &[u8; 2]| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    };
    (!bytes.as_chunks().0.iter().fold(0, add)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limited_link_spaces_packets_and_drops_what_does_not_fit_its_queue() {
        let (now, random) = (Instant::now(), &mut Random::new(1));
        let state = LinkState { bytes_per_second: Some(10_000), ..LinkState::OPEN };
        let mut link = Link { state, busy_until: now };
        let after = |millis| Fate::Arrives(now + Duration::from_millis(millis));
        let fates = [(); 4].map(|()| link.carry(now, &[0; 1_000], random));
        assert_eq!(fates, [after(100), after(200), after(300), Fate::Lost]);
    }

    #[test]
    fn checksum_matches_the_example_of_rfc_1071() {
        assert_eq!(checksum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]), [0x22, 0x0d]);
    }
}
