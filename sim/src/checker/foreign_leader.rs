//! Two clusters of one name: a node follows nobody who leads another than the one that it remembers.

use crate::checker::violation::{Check, Property, ensure};
use raft_core::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId};
use raft_core::kv::store::Store;
use raft_core::raft::membership::Configuration;
use raft_core::raft::message::{Body, Entry, Message, Payload, SnapshotMeta};
use raft_core::replica::{Envelope, Input, PeerBody, Replica};
use raft_core::time::{ClusterTime, Instant};
use raft_core::wal::snapshot;

/// Has the leader of another cluster, in a later term, speak to a copy of a node that has just started.
pub(crate) fn check_foreign_leader(node: &Replica, now: Instant) -> Check {
    let raft = node.raft();
    let (to, founder, term) = (raft.id(), Incarnation(u64::MAX), raft.term().next());
    let (stream, round, time) = (StreamId(1), Round(1), ClusterTime(0));
    let last = EntryId { term, index: raft.log().last_index().next() };
    let configuration = Configuration { founder, ..raft.configuration().clone() };
    let meta = SnapshotMeta { last, time, configuration };
    let data = snapshot::encode(&meta, &Store::default()).into();
    let entries = vec![Entry { term, time, payload: Payload::Noop }];
    let (prev, commit) = (EntryId::default(), Index(1));
    let bodies = [
        Body::AppendEntries { stream, round, prev, commit, entries },
        Body::InstallSnapshot { stream, round, meta: Box::new(meta), offset: 0, data, done: true },
        Body::TimeoutNow,
    ];
    bodies.into_iter().try_for_each(|body| {
        let (mut told, from) = (node.clone(), NodeId(to.0 + 1));
        let body = PeerBody::Raft(Message { term, founder, body });
        told.step(now, Input::Peer(Envelope { from, incarnation: founder, to, body }));
        let is_deaf = told.raft().term() == raft.term() && told.raft().log() == raft.log();
        ensure(is_deaf, Property::Membership, || {
            format!("node {to} heeds the leader of another cluster")
        })
    })
}
