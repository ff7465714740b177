//! The checker detects exceeded limits.

use crate::simulation::checker::fixture::{Fixture, Node, entry, set, violated};
use raft_kv_consensus::{Body, Configuration, Entry, Mode, Progress, SnapshotMeta};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId, Term};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_sim::checker::Property;

#[test]
fn too_many_entries_in_a_message_are_detected() {
    let mut cluster = Fixture::new();
    cluster.sync(1, 3, &[]);
    let entries = vec![entry(3); Limits::default().append_entries_max + 1];
    let (stream, round) = (StreamId(1), Round(1));
    let (prev, commit) = (EntryId::default(), Index(0));
    let append =
        Body::AppendEntries { stream, round, prev, commit, needed_after: Index(0), entries };
    assert_eq!(violated(cluster.send(1, 3, append)), Property::Bounds);
}

#[test]
fn too_many_bytes_in_a_message_are_detected() {
    let limits = Limits { append_bytes_max: 2 * entry(3).size(), ..Limits::default() };
    let mut cluster = Fixture::with(limits);
    cluster.sync(1, 3, &[]);
    let append = |entries| {
        let (stream, round) = (StreamId(1), Round(1));
        let (prev, commit) = (EntryId::default(), Index(0));
        Body::AppendEntries {
            stream,
            round,
            prev,
            commit,
            needed_after: Index(0),
            entries: vec![entry(3); entries],
        }
    };
    cluster.send(1, 3, append(2)).unwrap();
    assert_eq!(violated(cluster.send(1, 3, append(3))), Property::Bounds);
}

#[test]
fn too_many_bytes_in_flight_to_a_follower_are_detected() {
    let limits = Limits { inflight_bytes_max: 2 * entry(2).size(), ..Limits::default() };
    let mut cluster = Fixture::with(limits);
    cluster.elect(1, 2, &[2, 2, 2, 2]).unwrap();
    cluster.sync(1, 2, &[2, 2, 2, 2]);
    let mut progress = Progress::new(StreamId(1), Incarnation::UNKNOWN, Index(0));
    progress.mode = Mode::Replicate;
    cluster.followers.insert(NodeId(2), progress);
    let mut send = |before: u64| {
        let prev = EntryId { term: Term(2), index: Index(before) };
        let (stream, round, commit) = (StreamId(1), Round(1), Index(0));
        let append = Body::AppendEntries {
            stream,
            round,
            prev,
            commit,
            needed_after: Index(0),
            entries: vec![entry(2)],
        };
        let leader = Node { leads: true, ..Node::new(1, 2, &[2, 2, 2, 2]) };
        cluster.send_from(leader, append)
    };
    send(2).unwrap();
    assert_eq!(violated(send(3)), Property::Bounds);
}

#[test]
fn too_many_uncommitted_bytes_are_detected() {
    let command = || Entry { payload: set("k", "v"), ..entry(2) };
    let limits = Limits { write_window_bytes: command().size(), ..Limits::default() };
    let mut cluster = Fixture::with(limits);
    cluster.elect(1, 2, &[]).unwrap();
    let leader = |commands: usize| Node {
        leads: true,
        entries: vec![command(); commands],
        ..Node::new(1, 2, &[])
    };
    cluster.show(leader(4)).unwrap();
    assert_eq!(violated(cluster.show(leader(5))), Property::Bounds);
}

#[test]
fn too_many_disk_writes_in_flight_are_detected() {
    let mut cluster = Fixture::with(Limits { writes_max: 2, ..Limits::default() });
    cluster.submit_write(1).unwrap();
    cluster.submit_write(1).unwrap();
    assert_eq!(violated(cluster.submit_write(1)), Property::Bounds);
}

#[test]
fn a_log_that_is_never_compacted_is_detected() {
    let mut cluster = Fixture::with(Limits { snapshot_log_entries: 1, ..Limits::default() });
    let log = [2; 6];
    cluster.commit(1, 2, &log).unwrap();
    let node = |snapshot, applied| Node {
        snapshot: EntryId { term: Term(2), index: Index(snapshot) },
        commit: 6,
        applied,
        ..Node::new(2, 2, &log)
    };
    cluster.show(node(1, 4)).unwrap();
    assert_eq!(violated(cluster.show(node(1, 5))), Property::Bounds);
}

#[test]
fn an_oversized_snapshot_chunk_is_detected() {
    let mut cluster = Fixture::with(Limits { snapshot_chunk_bytes: 4, ..Limits::default() });
    cluster.sync(1, 3, &[]);
    let chunk = |bytes: usize| Body::InstallSnapshot {
        stream: StreamId(1),
        round: Round(1),
        meta: Box::new(SnapshotMeta {
            last: EntryId::default(),
            time: ClusterTime(0),
            configuration: Configuration::default(),
        }),
        offset: 0,
        data: Bytes::from(vec![0; bytes]),
        done: false,
    };
    cluster.send(1, 3, chunk(4)).unwrap();
    assert_eq!(violated(cluster.send(1, 3, chunk(5))), Property::Bounds);
}
