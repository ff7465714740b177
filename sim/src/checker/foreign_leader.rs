//! Checks that a node ignores the leader of another cluster that has the same cluster id.

use crate::checker::violation::{Check, Property, ensure};
use raft_kv_consensus::{Body, Configuration, Entry, Message, Payload, SnapshotMeta};
use raft_kv_log::wal::snapshot;
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId};
use raft_kv_protocol::time::{ClusterTime, Instant};
use raft_kv_replica::{Envelope, Input, PeerBody, Replica};
use raft_kv_store::Store;

/// Sends leader messages with a later term and a different cluster incarnation to clones of a
/// node that has just started. Neither the term nor the log may change.
pub(crate) fn check_foreign_leader(node: &Replica, now: Instant) -> Check {
    let raft = node.raft();
    let (to, foreign, term) = (raft.id(), Incarnation(u64::MAX), raft.term().next());
    let (stream, round, time) = (StreamId(1), Round(1), ClusterTime(0));
    let last = EntryId { term, index: raft.log().last_index().next() };
    let configuration =
        Configuration { cluster_incarnation: foreign, ..raft.configuration().clone() };
    let meta = SnapshotMeta { last, time, configuration };
    let data = snapshot::encode(&meta, &Store::default()).into();
    let entries = vec![Entry { term, time, payload: Payload::Noop }];
    let (prev, commit) = (EntryId::default(), Index(1));
    let bodies = [
        Body::AppendEntries { stream, round, prev, commit, needed_after: Index(0), entries },
        Body::InstallSnapshot { stream, round, meta: Box::new(meta), offset: 0, data, done: true },
        Body::TimeoutNow,
    ];
    bodies.into_iter().try_for_each(|body| {
        let (mut clone, from) = (node.clone(), NodeId(to.0 + 1));
        let body = PeerBody::Raft(Message {
            term,
            cluster_incarnation: foreign,
            recipient: Incarnation::UNKNOWN,
            body,
        });
        clone.step(now, Input::Peer(Envelope { from, incarnation: foreign, to, body }));
        let is_ignored = clone.raft().term() == raft.term() && clone.raft().log() == raft.log();
        ensure(is_ignored, Property::Membership, || {
            format!("node {to} follows the leader of another cluster")
        })
    })
}
