//! Predicts the assertions that a message can trigger in a node once a bug has broken safety. A
//! panic aborts a WebAssembly module, so the page must stop a run before one happens.

use crate::checker::violation::{Check, Property, ensure};
use raft_kv_consensus::{Body, Raft};
use raft_kv_protocol::id::Index;
use raft_kv_replica::{Envelope, Input, PeerBody};

/// Fails if `input` comes from a second leader of the node's term, or would overwrite an entry that
/// the node has committed. These are the assertions in `raft_kv_consensus::following`.
pub(crate) fn check_assertions(raft: &Raft, input: &Input) -> Check {
    let Input::Peer(Envelope { from, body: PeerBody::Raft(message), .. }) = input else {
        return Ok(());
    };
    let (node, term, log) = (raft.id(), message.term, raft.log());
    let replicates =
        matches!(message.body, Body::AppendEntries { .. } | Body::InstallSnapshot { .. });
    if !replicates || term < raft.term() {
        return Ok(());
    }
    let leader = raft.leader().filter(|_| term == raft.term()).unwrap_or(*from);
    ensure(leader == *from, Property::ElectionSafety, || {
        format!("node {node} halts, because nodes {leader} and {from} both lead term {term}")
    })?;
    let Body::AppendEntries { prev, entries, .. } = &message.body else { return Ok(()) };
    if prev.index >= log.base().index && log.term_at(prev.index) != Some(prev.term) {
        return Ok(());
    }
    let committed = (prev.index.next().0..=raft.commit_index().0).map(Index);
    committed.zip(entries).try_for_each(|(index, entry)| {
        let is_kept = index <= log.base().index || log.term_at(index) == Some(entry.term);
        ensure(is_kept, Property::LeaderCompleteness, || {
            format!("node {node} halts, because leader {from} overwrites committed entry {index}")
        })
    })
}
