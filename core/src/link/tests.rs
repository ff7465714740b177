use super::channel::Channel;
use super::*;
use crate::id::{EntryId, Incarnation, Index, Round, StartId, StreamId};
use crate::raft::{Body, Entry, Member, Message, Payload};
use crate::replica::PeerBody;
use crate::time::ClusterTime;
use crate::wire::Packet;
use std::collections::VecDeque;

fn settings() -> Settings {
    Settings::new(&Timing::default())
}

fn at(millis: u64) -> Instant {
    Instant(millis * 1_000)
}

/// The `count`-th start of node 1 or 2, as it greets the other.
fn process(node: u64, count: u32) -> PeerId {
    PeerId {
        node: NodeId(node),
        to: NodeId(3 - node),
        incarnation: Incarnation(node),
        start: StartId::new(count, 0),
        address: format!("node-{node}:1"),
        requires_tls: false,
        cluster_version_max: 1,
        quota_bytes: Some(1),
    }
}

fn links(node: u64) -> Links {
    let member =
        |id| Member { id: NodeId(id), address: String::new(), incarnation: Incarnation(id) };
    let mut links = Links::new(settings(), ClusterId(1), process(node, 1));
    links.set_members(&Configuration::initial(&[member(1), member(2)]));
    links
}

/// Two nodes that dial each other. `ends[node][dialer]` is the ID of a connection while it is open,
/// and what is on its way there: frames, and `None` for its end.
#[derive(Clone)]
struct Race {
    nodes: [Links; 2],
    ends: [[End; 2]; 2],
    links_made: usize,
}

type End = (Option<ConnectionId>, VecDeque<Option<Frame>>);

impl Race {
    fn flush(&mut self, node: usize) {
        for output in self.nodes[node].take_outputs() {
            match output {
                Output::Dial(id, _) => self.ends[node][node].0 = Some(id),
                Output::Close(id, _) => {
                    let dialer = self.ends[node].iter().position(|end| end.0 == Some(id)).unwrap();
                    self.ends[1 - node][dialer].1.push_back(None);
                }
                Output::Linked(_) => self.links_made += 1,
                Output::Unlinked(_, failure) => panic!("a healthy network reports {failure}"),
                _ => {}
            }
        }
        for dialer in 0..2 {
            while let Some(id) = self.ends[node][dialer].0
                && let Some(frame) = self.nodes[node].next_frame(at(0), id)
            {
                self.ends[1 - node][dialer].1.push_back(Some(frame));
            }
        }
    }

    /// Tries every order of arrivals, and returns their number.
    fn explore(&self) -> usize {
        let mut orders = 0;
        for (node, dialer) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let mut next = self.clone();
            let (links, (id, incoming)) = (&mut next.nodes[node], &mut next.ends[node][dialer]);
            match (*id, incoming.pop_front()) {
                (_, None) => continue,
                (Some(id), Some(Some(frame))) => links.receive(at(0), id, frame),
                (Some(id), Some(None)) => links.closed(at(0), id, Failure::Network(String::new())),
                (None, Some(_)) => *id = links.accept(at(0), process(2 - node as u64, 1)).ok(),
            }
            next.flush(node);
            orders += next.explore();
        }
        assert!(orders > 0 || self.links_made == 2, "{} links were made", self.links_made);
        orders.max(1)
    }
}

#[test]
fn simultaneous_dials_settle_on_one_connection_in_every_order() {
    let mut race = Race { nodes: [links(1), links(2)], ends: Default::default(), links_made: 0 };
    for node in 0..2 {
        race.nodes[node].wake(at(0));
        race.flush(node);
    }
    assert!(race.explore() > 100);
}

fn link_to(links: &mut Links, now: Instant, peer: PeerId) -> Result<ConnectionId, Error> {
    let connection = links.accept(now, peer)?;
    links.receive(now, connection, Frame::Peer(Packet::default()));
    Ok(connection)
}

#[test]
fn successor_takes_over_after_one_missed_ping_and_a_copy_elsewhere_does_not() {
    let (mut links, taken) = (links(1), Err(Error::NodeTaken { node: NodeId(2) }));
    let old = link_to(&mut links, at(0), process(2, 5)).unwrap();
    assert_eq!(link_to(&mut links, at(0), process(2, 6)), taken);
    links.receive(at(1), old, Frame::Peer(Packet::default()));
    assert_eq!(link_to(&mut links, at(200), process(2, 6)), taken, "the old process has answered");
    let copy = PeerId { address: "staging:1".to_owned(), ..process(2, 6) };
    assert_eq!(link_to(&mut links, at(400), copy), taken);
    assert!(link_to(&mut links, at(400), process(2, 6)).is_ok());
    assert!(links.take_outputs().any(|output| output == Output::Close(old, None)));
}

#[test]
fn stale_copy_is_rejected_and_a_hello_alone_leaves_no_trace() {
    let mut links = links(1);
    links.accept(at(0), process(2, 9)).unwrap();
    let connection = link_to(&mut links, at(0), process(2, 5)).unwrap();
    links.closed(at(0), connection, Failure::Refused);
    for stale in [process(2, 4), PeerId { start: StartId::new(5, 1), ..process(2, 5) }] {
        assert_eq!(links.check_process(at(0), &stale), Err(Error::OlderCopy { node: NodeId(2) }));
    }
    for valid in
        [process(2, 5), process(2, 6), PeerId { incarnation: Incarnation(7), ..process(2, 1) }]
    {
        assert_eq!(links.check_process(at(0), &valid), Ok(()));
    }
}

fn message(body: Body) -> PeerBody {
    let (cluster_incarnation, recipient) = (Incarnation(1), Incarnation(2));
    PeerBody::Raft(Message { term: Term(1), cluster_incarnation, recipient, body })
}

fn append(bytes: usize) -> PeerBody {
    let payload = Payload::Command(vec![0; bytes].into());
    message(Body::AppendEntries {
        stream: StreamId(1),
        round: Round(1),
        prev: EntryId::new(1, 1),
        commit: Index(1),
        entries: vec![Entry { term: Term(1), time: ClusterTime(0), payload }],
    })
}

/// Sends an entry of `bytes`, and an urgent message every 50 ms, over a network with unlimited
/// buffers. Its one-way delay rises from 0 to `delay_ms` after the first ping. Returns when the
/// entry arrives and the longest delay of an urgent message, in milliseconds.
fn transfer(bytes: usize, bytes_per_ms: u64, delay_ms: u64) -> (u64, u64) {
    let mut channels = [(); 2].map(|()| Channel::new(settings(), at(0)));
    let mut wires = [(); 2].map(|()| (at(0), VecDeque::new()));
    let (mut outputs, mut longest) = (Vec::new(), 0);
    for now in 0.. {
        if now == 10 {
            channels[0].push(at(now), append(bytes));
        } else if now % 50 == 0 {
            channels[0].push(at(now), message(Body::ReadIndex { number: now }));
        }
        for (from, (busy_until, wire)) in wires.iter_mut().enumerate() {
            assert!(channels[from].wake(at(now)), "the link has timed out");
            while let Some(packet) = channels[from].next_packet(at(now)) {
                let time = crate::binary::length(&packet) as u64 * 1_000 / bytes_per_ms;
                *busy_until = at(now).max(*busy_until) + Duration::from_micros(time);
                let delay = Duration::from_millis(if now < 10 { 0 } else { delay_ms });
                wire.push_back((*busy_until + delay, packet));
            }
            while let Some((_, packet)) = wire.pop_front_if(|(due, _)| *due <= at(now)) {
                channels[1 - from].receive(at(now), &process(1, 1), packet, &mut outputs).unwrap();
            }
        }
        for output in outputs.drain(..) {
            let Output::Step(Input::Peer(Envelope { body, .. })) = output else { continue };
            let PeerBody::Raft(Message { body: Body::ReadIndex { number }, .. }) = body else {
                assert!(body == append(bytes));
                return (now, longest);
            };
            longest = longest.max(now - number);
        }
    }
    unreachable!("the loop has no end")
}

#[test]
fn large_entry_fills_a_slow_link_and_urgent_messages_pass_it() {
    // 256 kbit/s, at which the entry alone takes 44 s.
    let (total_ms, urgent_ms) = transfer(1_400_000, 32, 10);
    assert!(total_ms < 47_000 && urgent_ms < 1_000, "{total_ms} ms and {urgent_ms} ms");
}

#[test]
fn window_opens_on_a_link_whose_round_trip_has_grown() {
    // The initial window alone would need nine minutes.
    let (total_ms, urgent_ms) = transfer(30_000_000, 3_000, 150);
    assert!(total_ms < 20_000 && urgent_ms < 1_000, "{total_ms} ms and {urgent_ms} ms");
}

#[test]
fn chunk_is_not_repeated_until_it_has_arrived() {
    let (stream, round, meta) = (StreamId(1), Round(1), Box::default());
    let data = vec![0; 10_000].into();
    let chunk = message(Body::InstallSnapshot { stream, round, meta, offset: 0, data, done: true });
    let (mut channel, mut sent) = (Channel::new(settings(), at(0)), 0);
    for _ in 0..10 {
        channel.push(at(0), chunk.clone());
        sent = channel.next_packet(at(0)).map_or(sent, |packet| packet.position);
    }
    assert!((10_000..10_100).contains(&sent), "{sent}");
    let acknowledgement = Packet { acknowledged: sent, ..Packet::default() };
    channel.receive(at(0), &process(2, 1), acknowledgement, &mut Vec::new()).unwrap();
    channel.push(at(0), chunk);
    assert!(channel.has_packet());
}
