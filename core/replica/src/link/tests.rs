use super::channel::Channel;
use super::*;
use crate::Leadership;
use crate::Testimony;
use crate::link::{Lane, Packet, Part, Prefix};
use raft_kv_consensus::{Body, Entry, Member, Message, Payload};
use raft_kv_protocol::api::{Caller, Condition, Write};
use raft_kv_protocol::id::{EntryId, Incarnation, Index, Round, StartId, StreamId, Ticket};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_protocol::wire::DecodeError;
use raft_kv_store::fair::Flow;
use std::collections::VecDeque;

fn settings() -> Settings {
    Settings::new(&Timing::default()).with_capacity(100 << 20)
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
        capacity_bytes: Some(1),
    }
}

fn links(node: u64) -> Links {
    let member = |id| Member {
        id: NodeId(id),
        address: format!("node-{id}:1"),
        incarnation: Incarnation(id),
    };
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

type End = (Option<ConnectionId>, VecDeque<Option<PeerFrame>>);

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

#[test]
fn only_a_refused_dial_to_a_local_peer_is_repeated_sooner() {
    let longest_pause = |are_local, failure: Failure| {
        let mut links = links(1);
        links.local.settings = settings().with_local_peers(are_local);
        let pauses = (0..100).map(|_| {
            let now = links.deadline();
            links.wake(now);
            let Some(Output::Dial(dial, _)) = links.take_outputs().last() else { panic!() };
            links.closed(now, dial, failure.clone());
            links.deadline() - now
        });
        pauses.max().unwrap()
    };
    let (wait, lost) = (settings().redial_delay_max(), Failure::Network(String::new()));
    assert!(longest_pause(true, Failure::Refused) <= wait / 5);
    for pause in [longest_pause(false, Failure::Refused), longest_pause(true, lost)] {
        assert!(wait / 2 < pause && pause <= wait, "{pause:?}");
    }
}

fn link_to(links: &mut Links, now: Instant, peer: PeerId) -> Result<ConnectionId, Error> {
    let connection = links.accept(now, peer.clone())?;
    links.receive(now, connection, packet(Part::start(&peer, Prefix::default())));
    Ok(connection)
}

fn packet(part: Part) -> PeerFrame {
    PeerFrame::Packet(Packet { parts: vec![part], ..Packet::default() })
}

/// Node `id`, which is no member, as it greets node 1.
fn non_member(id: u64) -> PeerId {
    PeerId { node: NodeId(id), ..process(2, 1) }
}

#[test]
fn verdict_that_the_directory_is_stale_names_its_sender() {
    for peer in [process(2, 1), non_member(9)] {
        let (mut links, sender) = (links(1), peer.node);
        let connection = link_to(&mut links, at(0), peer).unwrap();
        let verdict = Frame::Goodbye(Error::OlderCopy { node: NodeId(1) });
        links.receive(at(0), connection, verdict.into());
        assert!(links.take_outputs().any(|output| output == Output::StaleDirectory(sender)));
    }
}

#[test]
fn corrupt_hello_gets_neither_a_link_nor_the_verdict_that_its_sender_is_stale() {
    let mut links = links(1);
    let first = link_to(&mut links, at(0), process(2, 5)).unwrap();
    links.closed(at(0), first, Failure::Refused);
    let mut goodbye_for = |hello, sent: PeerId| {
        let connection = links.accept(at(0), hello).unwrap();
        links.receive(at(0), connection, packet(Part::start(&sent, Prefix::default())));
        links.take_outputs().find_map(|it| if let Output::Close(_, it) = it { it } else { None })
    };
    assert!(matches!(goodbye_for(process(2, 4), process(2, 5)), Some(Error::Invalid { .. })));
    let stale = Some(Error::OlderCopy { node: NodeId(2) });
    assert_eq!(goodbye_for(process(2, 4), process(2, 4)), stale);
}

#[test]
fn no_flipped_bit_leaves_a_packet_that_decodes() {
    let bytes = packet(Part::Message(append(100))).encode();
    for bit in 0..8 * bytes.len() {
        let mut corrupt = bytes.clone();
        corrupt[bit / 8] ^= 1 << (bit % 8);
        assert!(PeerFrame::decode(&corrupt).is_err(), "bit {bit}");
    }
    assert_eq!(PeerFrame::decode(&bytes[..bytes.len() - 1]), Err(DecodeError::Corrupt));
}

#[test]
fn each_member_and_all_non_members_together_may_fill_the_memory_of_one_message() {
    let (mut links, bytes_max) = (links(1), settings().message_bytes_max);
    let mut keeps_link = |peer: PeerId, lane, bytes: usize, remaining_bytes| {
        let (node, data) = (peer.node, vec![0; bytes].into());
        let connection = link_to(&mut links, at(0), peer).unwrap();
        links.receive(at(0), connection, packet(Part::Piece { lane, remaining_bytes, data }));
        links.is_linked(node)
    };
    assert!(!keeps_link(process(2, 1), Lane::Bulk, 1, bytes_max as u32));
    assert!(!keeps_link(process(2, 1), Lane::Clients, 1, 1 << 20));
    assert!(keeps_link(process(2, 1), Lane::Bulk, bytes_max - 1, 1));
    assert!(keeps_link(non_member(8), Lane::Bulk, bytes_max - 1, 1));
    assert!(!keeps_link(non_member(9), Lane::Bulk, bytes_max / 2, 1));
}

#[test]
fn message_is_rejected_if_it_would_be_much_larger_in_memory() {
    let decodes =
        |body: &PeerBody| PeerBody::decode(&raft_kv_protocol::binary::encode(&[], body)).is_some();
    let entries = |count| {
        let entry = Entry { term: Term(1), time: ClusterTime(0), payload: Payload::Noop };
        let (stream, round, prev, commit) = Default::default();
        message(Body::AppendEntries {
            stream,
            round,
            prev,
            commit,
            needed_after: Index(0),
            entries: vec![entry; count],
        })
    };
    let inquiry = |count| PeerBody::Inquire { tickets: vec![Ticket(1); count] };
    assert!([entries(10_000), inquiry(10_000), append(2 << 20)].iter().all(decodes));
    assert!(![entries(1_000_000), inquiry(20_000)].iter().any(decodes));
    assert!(decodes(&forward(1, 1, 2 << 20)));
}

#[test]
fn namesake_yields_to_the_process_at_the_members_address() {
    let (address, incarnation) = ("elsewhere:1".to_owned(), Incarnation(9));
    let namesake = PeerId { address, incarnation, ..process(2, 1) };
    for answer in [process(2, 1), namesake.clone()] {
        let mut links = links(1);
        let old = link_to(&mut links, at(0), namesake.clone()).unwrap();
        assert_eq!(links.deadline(), at(0));
        links.wake(at(0));
        let dial = links.take_outputs().find_map(|output| match output {
            Output::Dial(connection, address) if address == "node-2:1" => Some(connection),
            _ => None,
        });
        let dial = dial.expect("the member is dialed");
        let hello =
            Hello { version: VERSION, cluster: Some(ClusterId(1)), peer: Some(answer.clone()) };
        links.receive(at(0), dial, Frame::Hello(hello).into());
        links.receive(at(0), dial, packet(Part::start(&answer, Prefix::default())));

        // If the same process answers at both addresses, it keeps its link.
        let outputs = Vec::from_iter(links.take_outputs());
        assert_eq!(outputs.contains(&Output::Close(old, None)), answer != namesake);
        assert!(!outputs.iter().any(|output| matches!(output, Output::Unlinked(..))));
        assert_eq!(links.process_of(NodeId(2)), Some(&answer));
    }
}

#[test]
fn successor_takes_over_after_one_missed_ping_and_a_copy_elsewhere_does_not() {
    let (mut links, taken) = (links(1), Err(Error::NodeTaken { node: NodeId(2) }));
    let old = link_to(&mut links, at(0), process(2, 5)).unwrap();
    assert_eq!(link_to(&mut links, at(0), process(2, 6)), taken);
    links.receive(at(1), old, PeerFrame::Packet(Packet::default()));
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

#[test]
fn recalled_start_exposes_a_stale_copy_until_a_new_link_replaces_it() {
    let mut links = links(1);
    links.recall(NodeId(2), process(2, 5).process());
    let stale = Err(Error::OlderCopy { node: NodeId(2) });
    let new = |count| PeerId { incarnation: Incarnation(7), ..process(2, count) };
    for (peer, expected) in [
        (process(2, 4), &stale),
        (PeerId { start: StartId::new(5, 1), ..process(2, 5) }, &stale),
        (process(2, 5), &Ok(())),
        (process(2, 6), &Ok(())),
        (new(1), &Ok(())),
    ] {
        assert_eq!(links.check_process(at(0), &peer), *expected, "{peer:?}");
    }
    link_to(&mut links, at(0), process(2, 4)).unwrap();
    assert!(!links.is_linked(NodeId(2)));
    let connection = link_to(&mut links, at(0), new(3)).unwrap();
    links.closed(at(0), connection, Failure::Refused);
    assert_eq!(links.check_process(at(0), &new(2)), stale);
}

fn testimony(current: Option<Leadership>) -> PeerBody {
    PeerBody::Testimony(Box::new(Testimony {
        cluster: Incarnation(1),
        term: Term(1),
        commit: EntryId::new(1, 1),
        leaderships: Vec::new(),
        current,
        has_quorum: false,
        is_question: false,
    }))
}

/// In the other order, each failover would take a heartbeat interval longer.
#[test]
fn testimony_of_a_new_leader_arrives_before_its_first_entry() {
    let current = Leadership { term: Term(1), first: Index(2), previous_term: Term(1), nonce: 1 };
    let messages = [PeerBody::Subscribe, testimony(Some(current)), append(10)];
    let mut channel = Channel::new(settings(), at(0));
    messages.iter().for_each(|body| channel.push(at(0), body.clone()));
    assert_eq!(channel.next_packet(at(0)).unwrap().parts, messages.map(Part::Message));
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
        needed_after: Index(0),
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
                let time = raft_kv_protocol::binary::length(&packet) as u64 * 1_000 / bytes_per_ms;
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
    // The initial window alone would need six minutes.
    let (total_ms, urgent_ms) = transfer(20_000_000, 3_000, 150);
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

/// A forwarded put with a value of `bytes`.
fn forward(ticket: u64, tenant: u64, bytes: usize) -> PeerBody {
    let write = Write::set("key".into(), vec![0; bytes].into(), Condition::Any);
    PeerBody::Forward {
        ticket: Ticket(ticket),
        term: Term(1),
        caller: Caller::Anonymous,
        request: Box::new(write.into()),
        flow: Flow { tenant, connection: 0 },
    }
}

/// Lets the first channel send up to `packets`, each acknowledged if it asks for that. Returns the
/// messages that arrive.
fn exchange([from, to]: &mut [Channel; 2], packets: usize) -> Vec<PeerBody> {
    let mut outputs = Vec::new();
    for _ in 0..packets {
        let Some(packet) = from.next_packet(at(0)) else { break };
        to.receive(at(0), &process(1, 1), packet, &mut outputs).unwrap();
        while let Some(packet) = to.next_packet(at(0)) {
            from.receive(at(0), &process(2, 1), packet, &mut Vec::new()).unwrap();
        }
    }
    let body = |it| if let Output::Step(Input::Peer(it)) = it { Some(it.body) } else { None };
    outputs.into_iter().filter_map(body).collect()
}

fn channels() -> [Channel; 2] {
    [(); 2].map(|()| Channel::new(settings(), at(0)))
}

#[test]
fn withdrawn_write_never_arrives_and_no_later_write_overtakes_a_withdrawal() {
    let (mut channels, withdraw) = (channels(), |it| PeerBody::Withdraw { ticket: Ticket(it) });
    channels[0].push(at(0), forward(1, 1, 10));
    channels[0].push(at(0), forward(2, 1, 100_000));
    channels[0].push(at(0), forward(3, 1, 100_000));
    assert_eq!(exchange(&mut channels, 2), [forward(1, 1, 10)]);
    // These withdrawals fill many packets, in which the large write could have been sent.
    let mut expected = Vec::from_iter((10..20_000).chain([1]).map(withdraw));
    for body in [withdraw(2), withdraw(3)].into_iter().chain(expected.clone()) {
        channels[0].push(at(0), body);
    }
    expected.push(forward(4, 1, 20_000));
    channels[0].push(at(0), forward(4, 1, 20_000));
    assert!(exchange(&mut channels, usize::MAX) == expected);
}

#[test]
fn flood_of_one_tenant_delays_neither_raft_nor_another_tenant() {
    let mut channels = channels();
    (1..1_000).for_each(|ticket| channels[0].push(at(0), forward(ticket, 1, 1_000)));
    let others = [forward(1_000, 2, 1_000), message(Body::ReadIndex { number: 1 })];
    others.iter().for_each(|body| channels[0].push(at(0), body.clone()));
    let first = exchange(&mut channels, 1);
    assert!(others.iter().all(|body| first.contains(body)));
}

#[test]
fn inquiry_leaves_out_the_writes_that_have_not_been_sent() {
    let (mut channels, inquiry) = (channels(), |tickets| PeerBody::Inquire { tickets });
    channels[0].push(at(0), forward(2, 1, 100_000));
    channels[0].push(at(0), inquiry(vec![Ticket(1), Ticket(2)]));
    assert_eq!(exchange(&mut channels, 1), [inquiry(vec![Ticket(1)])]);
}

#[test]
fn silent_link_fails_on_time_and_the_next_one_continues_its_large_message() {
    for has_restarted in [false, true] {
        let mut channels = channels();
        channels[0].push(at(0), append(1_000_000));
        assert_eq!(exchange(&mut channels, 25), []);
        let sent = channels[0].next_packet(at(0)).expect("this packet is lost").position;
        assert!(sent > 100_000, "{sent}");
        assert!(channels.iter_mut().all(|it| it.wake(at(2_400)) && !it.wake(at(3_000))));
        if has_restarted {
            channels[1] = Channel::new(settings(), at(0));
        }
        let received = channels.each_ref().map(|it| match it.start(&process(1, 1)) {
            Part::Start { received, .. } => received,
            _ => unreachable!("it is a start"),
        });
        channels[0].resume(at(0), &process(1, 1), received[1]);
        channels[1].resume(at(0), &process(2, 1), received[0]);
        let expected = Vec::from_iter((!has_restarted).then(|| append(1_000_000)));
        assert!(exchange(&mut channels, usize::MAX) == expected);
        channels[0].ping(at(0));
        assert!(channels[0].next_packet(at(0)).unwrap().position < 1_000_000 - sent / 2);
    }
}
