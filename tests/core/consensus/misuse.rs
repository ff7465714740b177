//! What a careless caller or a faulty peer gets: an error, a refusal or a panic that names it.

use raft_kv_consensus::{
    AppendResult, Body, Bytes, ChunkRequest, Config, Durable, Entry, EntryId, Envelope, HardState,
    Incarnation, Index, Input, Instant, Member, Message, NodeId, Payload, Raft, RestoreError,
    Round, StorageError, StreamId, Term, WriteBatch, WriteSeq,
};
use std::time::Duration;

const NOW: Instant = Instant(1_000_000);

fn config(voters: u64) -> Config {
    let members = (1..=voters).map(|id| Member::new(NodeId(id), id.to_string())).collect();
    Config::new(NodeId(1), Incarnation(1), members, 1)
}

fn entries(terms: &[u64]) -> Vec<Entry> {
    let entry = |term| Entry { term: Term(term), time: Default::default(), payload: Payload::Noop };
    terms.iter().copied().map(entry).collect()
}

fn stored(term: u64, terms: &[u64], commit: u64) -> Durable {
    let hard_state = HardState { term: Term(term), vote: None };
    Durable { hard_state, entries: entries(terms), commit: Index(commit), ..Durable::default() }
}

/// Completes all writes, and returns the messages and the requests for chunks.
fn settle(raft: &mut Raft) -> (Vec<Envelope>, Vec<ChunkRequest>) {
    let (mut messages, mut chunks) = (Vec::new(), Vec::new());
    while let Some(output) = raft.output() {
        messages.extend(output.messages);
        chunks.extend(output.chunks);
        output.write.into_iter().for_each(|write| raft.step(NOW, Input::Persisted(write.seq)));
    }
    (messages, chunks)
}

fn only_voter(config: Config) -> Raft {
    let mut raft = Raft::restore(config, Durable::default(), Instant(0)).unwrap();
    raft.step(NOW, Input::Wake);
    settle(&mut raft);
    assert_eq!(raft.leader(), Some(NodeId(1)));
    raft
}

fn from_node_2(term: u64, body: Body) -> Input {
    let unknown = Incarnation::UNKNOWN;
    let message =
        Message { term: Term(term), cluster_incarnation: unknown, recipient: unknown, body };
    Input::Message(Envelope {
        from: NodeId(2),
        incarnation: Incarnation(2),
        to: NodeId(1),
        message,
    })
}

/// A leader that has been asked for the first chunk of a snapshot for node 2, on this stream.
fn sending_snapshot() -> (Raft, ChunkRequest, StreamId) {
    let mut config = config(1);
    config.limits.log_keep_entries = 0;
    let mut raft = only_voter(config);
    raft.compact(NOW, raft.commit_index()).unwrap();
    let member = Member { id: NodeId(2), address: "2".to_owned(), incarnation: Incarnation(2) };
    let goal = raft_kv_consensus::Goal::Stay;
    raft.change(NOW, &raft_kv_consensus::Change::Add { member, goal }).unwrap();
    loop {
        let (messages, chunks) = settle(&mut raft);
        let stream = raft.inspect().followers().next().unwrap().1.stream;
        if let Some(request) = chunks.first() {
            return (raft, *request, stream);
        }
        let Body::AppendEntries { round, prev, .. } = messages[0].message.body else { panic!() };
        let result = AppendResult::Mismatch { rejected: prev.index, hint: EntryId::default() };
        let reply = Body::AppendEntriesReply { stream, round, result, lease_promise_ms: 0 };
        raft.step(NOW, from_node_2(1, reply));
    }
}

#[test]
fn impossible_setting_is_refused_by_name() {
    let refused = |change: fn(&mut Config)| {
        let mut config = config(3);
        change(&mut config);
        match Raft::restore(config, Durable::default(), NOW) {
            Err(RestoreError::Setting { name, .. }) => name,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(refused(|it| it.id = NodeId(0)), "id");
    assert_eq!(refused(|it| it.incarnation = Incarnation::default()), "incarnation");
    assert_eq!(refused(|it| it.initial_members[1].id = NodeId(1)), "initial_members");
    assert_eq!(refused(|it| it.timing.heartbeat_interval = Duration::ZERO), "heartbeat_interval");
    assert_eq!(refused(|it| it.timing.election_timeout_min *= 3), "election_timeout_min");
    assert_eq!(refused(|it| it.timing.request_timeout = Duration::MAX), "request_timeout");
    assert_eq!(
        refused(|it| it.timing.read_lease_drift_percent = Some(100)),
        "read_lease_drift_percent"
    );
    assert_eq!(refused(|it| it.limits.append_entries_max = 0), "append_entries_max");
    assert_eq!(refused(|it| it.limits.writes_max = 0), "writes_max");
    assert_eq!(refused(|it| it.limits.held_messages_max = 0), "held_messages_max");
    assert_eq!(refused(|it| it.limits.inflight_bytes_max = 0), "inflight_bytes_max");
    assert_eq!(refused(|it| it.limits.inflight_messages_max = 0), "inflight_messages_max");
}

#[test]
fn reads_and_members_may_be_unlimited() {
    let mut config = config(1);
    (config.limits.reads_max, config.limits.members_max) = (usize::MAX, usize::MAX);
    let mut raft = only_voter(config);
    raft.read(NOW, 7).unwrap();
    assert_eq!(raft.output().unwrap().reads[0].token, 7);
}

#[test]
fn corrupt_state_is_refused() {
    let error = |durable| Raft::restore(config(3), durable, NOW).err();
    assert_eq!(error(stored(5, &[1, 5], 2)), None);
    for (durable, expected) in [
        (stored(0, &[5, 5], 0), StorageError::TermLost(EntryId::new(5, 2))),
        (stored(5, &[5, 5, 1], 0), StorageError::TermDecreases(EntryId::new(1, 3))),
        (stored(5, &[1, 5], 3), StorageError::MissingEntry(Index(3))),
        (stored(u64::MAX, &[], 0), StorageError::OutOfRange),
        (
            Durable { earlier_terms: vec![EntryId::new(1, 1)], ..stored(5, &[], 0) },
            StorageError::EarlierTerms,
        ),
    ] {
        assert_eq!(error(durable), Some(expected.into()));
    }
}

#[test]
fn write_that_does_not_continue_the_state_is_refused() {
    let apply = |first, commit| {
        let write = WriteBatch {
            seq: WriteSeq(1),
            hard_state: None,
            received: Vec::new(),
            snapshot: None,
            first: Index(first),
            entries: entries(&[2]),
            commit: Index(commit),
        };
        let mut durable = stored(2, &[1, 1], 1);
        durable.apply(&write).inspect_err(|_| assert_eq!(durable, stored(2, &[1, 1], 1)))
    };
    assert_eq!([apply(2, 1), apply(3, 2)], [Ok(()); 2]);
    assert_eq!(apply(4, 1), Err(StorageError::MissingEntry(Index(3))));
    assert_eq!(apply(3, 4), Err(StorageError::MissingEntry(Index(4))));
    assert_eq!(apply(1, 1), Err(StorageError::ReplacedEntry(Index(1))));
}

#[test]
fn entries_are_not_compacted_before_they_are_delivered() {
    let mut raft = only_voter(config(1));
    let id = raft.propose(NOW, "command").unwrap();
    let write = raft.output().unwrap().write.unwrap();
    raft.step(NOW, Input::Persisted(write.seq));
    assert_eq!((raft.commit_index(), raft.compact(NOW, id.index)), (id.index, None));
    assert_eq!(raft.take_committed().last(), id.index);
    assert_eq!(raft.compact(NOW, id.index).map(|meta| meta.last), Some(id));
}

#[test]
#[should_panic(expected = "`Input::Persisted(99)` names a write that was never issued")]
fn report_of_an_unknown_write_panics() {
    only_voter(config(1)).step(NOW, Input::Persisted(WriteSeq(99)));
}

#[test]
#[should_panic(expected = "answers no `Output::load`")]
fn report_of_an_unknown_load_panics() {
    only_voter(config(1)).step(NOW, Input::Loaded(EntryId::new(1, 1)));
}

#[test]
#[should_panic(expected = "`Input::Chunk` is empty")]
fn empty_chunk_that_is_not_the_last_panics() {
    let (mut raft, request, _) = sending_snapshot();
    raft.step(NOW, Input::Chunk { request, data: Bytes::new(), done: false });
}

#[test]
fn follower_cannot_request_a_chunk_beyond_those_sent() {
    let (mut raft, request, stream) = sending_snapshot();
    raft.step(NOW, Input::Chunk { request, data: "four".into(), done: false });
    let (round, last) = (Round(1), request.last);
    let reply = Body::InstallSnapshotReply { stream, round, last, next_offset: u64::MAX };
    raft.step(NOW, from_node_2(1, reply));
    assert_eq!(settle(&mut raft).1, [ChunkRequest { offset: 4, ..request }]);
}

#[test]
fn new_node_reaches_a_leader_whose_term_was_forged() {
    let mut raft = Raft::restore(config(0), Durable::default(), NOW).unwrap();
    let heartbeat = Body::AppendEntries {
        stream: StreamId(1),
        round: Round(1),
        prev: EntryId::default(),
        commit: Index(0),
        needed_after: Index(0),
        entries: Vec::new(),
    };
    let term = (1 << 40) + 5;
    raft.step(NOW, from_node_2(term, heartbeat.clone()));
    assert_eq!((raft.term(), raft.leader()), (Term(1 << 40), None));
    raft.step(NOW, from_node_2(term, heartbeat));
    assert_eq!((raft.term(), raft.leader()), (Term(term), Some(NodeId(2))));
}
