//! Writes that share an entry, and reads that share a barrier.

use super::*;
use raft_kv_protocol::api::{BATCH_VERSION, Op, Put, Session, Settings, Txn};
use raft_kv_protocol::id::{ClientId, Sequence};
use raft_kv_protocol::request::Consistency;

const MILLISECOND: Duration = Duration::from_millis(1);

/// A sole voter, which makes every write durable at once.
struct Node {
    replica: Replica,
    last_ticket: Ticket,
    replies: Vec<(Ticket, Response)>,
    views: Vec<(Ticket, ReadView)>,
    flushes: usize,
}

impl Node {
    fn at_version(cluster_version: u32) -> Self {
        let settings = Settings { cluster_version, ..Settings::default() };
        let replica = elected(vec![encode(Write::Configure(settings))]);
        let (replies, views) = Default::default();
        let mut node = Self { replica, last_ticket: Ticket(0), replies, views, flushes: 0 };
        node.run(100 * MILLISECOND);
        node
    }

    fn with_leases(count: u64) -> Self {
        let mut node = Self::at_version(BATCH_VERSION);
        (1..=count).for_each(|id| node.submit(0, Write::Grant { id: Some(LeaseId(id)), ttl: 10 }));
        node.run(100 * MILLISECOND);
        (node.replies, node.flushes) = (Vec::new(), 0);
        node
    }

    fn step(&mut self, input: Input) {
        self.replica.step(self.replica.state.now, input);
    }

    fn submit(&mut self, connection: u64, request: impl Into<Request>) {
        self.last_ticket = self.last_ticket.next();
        let (ticket, flow) = (self.last_ticket, Flow { tenant: 1, connection });
        let request = request.into().into();
        self.step(Input::Client { ticket, flow, caller: Caller::Anonymous, request });
    }

    /// Does all that is due now.
    fn settle(&mut self) {
        loop {
            self.step(Input::Wake);
            let Effects { write, reply, views, .. } = self.replica.effects();
            self.replies.extend(reply);
            self.views.extend(views);
            let Some(write) = write else { return };
            self.flushes += 1;
            self.step(Input::Persisted(write.seq));
        }
    }

    fn run(&mut self, duration: Duration) {
        let end = self.replica.state.now + duration;
        self.settle();
        while self.replica.state.now < end {
            self.replica.step(self.replica.state.now + MILLISECOND, Input::Wake);
            self.settle();
        }
    }

    /// Submits `requests` together. Returns their responses, and how many entries they have taken.
    fn execute(&mut self, requests: Vec<Request>) -> (Vec<Response>, u64) {
        let before = self.replica.raft().log().last_index();
        requests.into_iter().for_each(|request| self.submit(0, request));
        self.settle();
        self.replies.sort_by_key(|(ticket, _)| *ticket);
        let responses = self.replies.drain(..).map(|(_, response)| response).collect();
        (responses, self.replica.raft().log().last_index().0 - before.0)
    }
}

fn put(key: &str) -> Request {
    Write::set(key.into(), "value".into(), Condition::Any).into()
}

fn revisions(responses: &[Response]) -> Vec<Option<u64>> {
    let revision = |response: &Response| match response {
        Ok(Reply::Txn(result)) => Some(result.revision.0),
        _ => None,
    };
    responses.iter().map(revision).collect()
}

#[test]
fn writes_of_one_entry_have_their_own_revisions_failures_and_retries() {
    let session = Some(Session { client: ClientId(1), opened: Index(0), sequence: Sequence(1) });
    let write = Write::set("once".into(), "value".into(), Condition::Any);
    let retried = Request::Write { session, write, count_replicas: false };
    let failing = Write::KeepAlive { id: LeaseId(9) }.into();
    let requests = vec![put("a"), retried.clone(), failing, retried, put("b")];
    let (responses, entries) = Node::at_version(BATCH_VERSION).execute(requests);
    assert_eq!(revisions(&responses), [Some(2), Some(3), None, Some(3), Some(4)]);
    assert_eq!((&responses[2], entries), (&Err(Error::LeaseNotFound), 1));
}

#[test]
fn driver_builds_the_responses_that_need_no_store() {
    let mut node = Node::at_version(BATCH_VERSION);
    let put = |previous| Op::Put(Put { previous, ..Put::new("a".into(), "value".into()) });
    let txn = |op| Write::Txn(Txn { success: vec![op], ..Txn::default() });
    [false, true, false].into_iter().for_each(|previous| node.submit(0, txn(put(previous))));
    let write = node.replica.effects().write.unwrap();
    node.step(Input::Persisted(write.seq));
    let effects = node.replica.effects_within(node.replica.state.now, &mut Unlimited);
    assert_eq!((effects.reply.len(), effects.written.len()), (1, 2));
    let responses = Vec::from_iter(effects.with_all_replies().reply.into_iter().map(|it| it.1));
    assert_eq!(revisions(&responses), [Some(2), Some(4), Some(3)]);
}

#[test]
fn next_call_fences_an_abandoned_write_although_another_has_succeeded_since() {
    let mut node = Node::at_version(BATCH_VERSION);
    let call = |number| Input::Call {
        ticket: Ticket(number),
        flow: Flow::default(),
        caller: Caller::Anonymous,
        request: put("a").into(),
    };
    let mut first_session_after = |inputs: Vec<Input>| {
        inputs.into_iter().for_each(|input| node.step(input));
        node.settle();
        let log = node.replica.raft().log();
        let Payload::Command(bytes) = &log.entry(log.last_index()).unwrap().payload else {
            panic!("the last entry has no command");
        };
        Command::decode_all(bytes).unwrap()[0].session.unwrap()
    };
    let abandoned = first_session_after(vec![call(1), call(2), Input::Release(Ticket(1))]);
    let next = first_session_after(vec![call(3)]);
    assert_eq!((next.client, next.sequence), (abandoned.client, abandoned.sequence.next()));
}

#[test]
fn writes_share_no_entry_before_the_upgrade_is_finalized() {
    let (responses, entries) =
        Node::at_version(BATCH_VERSION - 1).execute(vec![put("a"), put("b")]);
    assert_eq!((revisions(&responses), entries), (vec![Some(2), Some(3)], 2));
}

#[test]
fn write_that_needs_its_own_entry_keeps_its_place() {
    let compact = Write::Compact { revision: Revision(3) }.into();
    let requests = vec![put("a"), put("b"), compact, put("c"), put("d")];
    let (responses, entries) = Node::at_version(BATCH_VERSION).execute(requests);
    assert_eq!((&responses[2], entries), (&Ok(Reply::Done { revision: Revision(3) }), 3));
}

#[test]
fn renewals_of_a_thousand_sessions_take_few_flushes_on_any_number_of_connections() {
    for connections in [1, 2, 8, 16, 17, 33, 1_000] {
        let mut node = Node::with_leases(1_000);
        for id in 1..=1_000 {
            node.submit(id % connections, Write::KeepAlive { id: LeaseId(id) });
            node.run(3 * MILLISECOND);
        }
        assert!(node.flushes <= 3 * 25, "{} on {connections} connections", node.flushes);
        node.run(100 * MILLISECOND);
        assert_eq!(node.replies.iter().filter(|(_, response)| response.is_ok()).count(), 1_000);
    }
}

#[test]
fn client_that_renews_in_turn_hardly_waits_whatever_its_connections_and_its_pace() {
    for (connections, pause) in [(1, 1), (1, 12), (200, 1)] {
        let mut node = Node::with_leases(200);
        let start = node.replica.state.now;
        for id in 1..=200 {
            node.submit(id % connections, Write::KeepAlive { id: LeaseId(id) });
            node.settle();
            while node.replies.len() < id as usize {
                node.run(MILLISECOND);
            }
            node.run(pause * MILLISECOND);
        }
        assert!(node.replica.state.now - start < (200 * pause + 400) * MILLISECOND);
    }
}

#[test]
fn many_clients_that_renew_in_turn_lose_no_lease() {
    const CLIENTS: u64 = 10;
    // At one renewal for each client and round, a pass would take longer than the time to live.
    let mut node = Node::with_leases(250 * CLIENTS);
    for turn in 0..250 {
        for client in 1..=CLIENTS {
            node.submit(client, Write::KeepAlive { id: LeaseId(turn * CLIENTS + client) });
        }
        while node.replies.len() < ((turn + 1) * CLIENTS) as usize {
            node.run(MILLISECOND);
        }
    }
    assert!(node.replies.iter().all(|(_, response)| response.is_ok()));
}

#[test]
fn any_write_takes_a_waiting_renewal_along() {
    let mut node = Node::with_leases(2);
    let renew = |id| vec![Write::KeepAlive { id: LeaseId(id) }.into()];
    assert_eq!([node.execute(renew(1)).1, node.execute(renew(2)).1], [1, 0]);
    let (responses, entries) = node.execute(vec![put("a")]);
    assert_eq!((responses.len(), entries), (2, 1));
}

#[test]
fn view_answers_small_replies_and_defers_one_without_memory() {
    let mut node = Node::at_version(BATCH_VERSION);
    let large = Write::set("large".into(), vec![0; 4_096].into(), Condition::Any);
    node.execute(vec![put("small"), large.into()]);
    node.step(Input::Barrier { ticket: Ticket(100), is_call: true });
    node.settle();
    let (ticket, view) = node.views.pop().unwrap();
    node.execute(vec![put("later")]);

    let answer =
        |key: &str, has_room| view.answer(Caller::Anonymous, Read::get(key.into()), |_| has_room);
    let count = |viewed| match viewed {
        Viewed::Answered(Ok(Reply::Range(range)), _) => range.count,
        other => panic!("{other:?}"),
    };
    let counts = [answer("small", false), answer("large", true), answer("later", true)].map(count);
    assert_eq!((ticket, counts), (Ticket(100), [1, 1, 0]));
    let local = Request::Read { read: Read::get("large".into()), consistency: Consistency::Local };
    assert_eq!(answer("large", false), Viewed::Deferred(local));
    assert!(matches!(answer("", true), Viewed::Answered(Err(Error::Invalid { .. }), _)));

    assert!(!node.replica.storage.clones.is_empty(&node.replica.state));
    node.step(view.release().unwrap().into());
    assert!(node.replica.storage.clones.is_empty(&node.replica.state));
}

#[test]
fn replaced_values_leave_the_cache_after_two_checkpoints() {
    let mut cluster = cluster::Cluster::new(1);
    cluster.nodes[0].0.state.config.limits.values.cache_bytes = 1 << 20;
    let mut sizes = Vec::new();
    for text in ["1", "2", "3", "4", "5"] {
        cluster.call(0, cluster::put("key", text)).unwrap();
        cluster.inputs.push((0, Input::Snapshot));
        cluster.run(cluster::SECOND);
        sizes.push(cluster.nodes[0].0.store().values().cached_bytes());
    }
    assert_eq!(Vec::from_iter(sizes.iter().map(|size| size / sizes[0])), [1, 2, 2, 2, 2]);
}
