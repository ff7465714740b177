//! Messages from a Byzantine peer: a cluster member that sends what no correct node would. In any
//! state, a node must either handle them or panic with the name of the violated invariant.

use crate::cluster::Cluster;
use crate::edit::edit;
use crate::tape::Tape;
use raft_kv_consensus::{Body, Message, SnapshotMeta};
use raft_kv_log::wal::{Snapshot, snapshot};
use raft_kv_protocol::id::{Incarnation, Round, StreamId, Term};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_replica::{Envelope, PeerBody};
use std::any::Any;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

const CRC_BYTES: usize = 4;

/// Prefixes of the acceptable panic messages. A forged message can look like a safety violation,
/// and a node that kept serving after one could spread corruption.
const EXPECTED_PANICS: [&str; 3] = [
    "Election Safety is broken",
    "Leader Completeness is broken",
    "cannot decode a committed command",
];

/// Runs a cluster with a Byzantine peer. Fails if a node panics with any other message.
pub(crate) fn check(bytes: &[u8]) {
    static QUIET: Once = Once::new();
    QUIET.call_once(silence_expected_panics);
    let result = panic::catch_unwind(AssertUnwindSafe(|| random_step(bytes)));
    if let Err(payload) = result
        && !is_expected(payload.as_ref())
    {
        panic::resume_unwind(payload);
    }
}

fn random_step(bytes: &[u8]) {
    let mut tape = Tape::new(bytes);
    let mut cluster = Cluster::new(1 + tape.below(4) as u64);
    while !tape.is_empty() {
        match tape.below(8) {
            0 => forge_message(&mut cluster, &mut tape),
            1 => forge_snapshot(&mut cluster, &mut tape),
            _ => cluster.random_step(&mut tape),
        }
    }
}

/// Delivers a forged snapshot with a valid checksum.
fn forge_snapshot(cluster: &mut Cluster, tape: &mut Tape) {
    let mut node = || cluster.pick(tape);
    let (from, to, state) = (node(), node(), node());
    let (last, time) = (state.raft().log().last(), ClusterTime(0));
    let meta = SnapshotMeta { last, time, configuration: state.raft().configuration().clone() };
    let mut bytes = snapshot::encode(&meta, state.store());
    bytes.truncate(bytes.len() - CRC_BYTES);
    for _ in 0..tape.below(4) {
        edit(&mut bytes, tape);
    }
    bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
    let Ok(Snapshot { meta, .. }) = snapshot::decode(&bytes) else { return };
    let (stream, round) = (StreamId(1), Round(1));
    let body = Body::InstallSnapshot {
        stream,
        round,
        meta: Box::new(meta),
        offset: 0,
        data: bytes.into(),
        done: true,
    };
    let term = from.raft().term().max(to.raft().term());
    let (from, to) = (from.raft().id(), to.raft().id());
    let cluster_incarnation = state.raft().configuration().cluster_incarnation;
    let recipient = Incarnation::UNKNOWN;
    let body = PeerBody::Raft(Message { term, cluster_incarnation, recipient, body });
    let incarnation = Incarnation(from.0);
    cluster.deliver(Envelope { from, incarnation, to, body });
}

/// Mutates a previously sent message and delivers it, possibly from another sender.
fn forge_message(cluster: &mut Cluster, tape: &mut Tape) {
    let Some(sent) = cluster.recently_sent.get(tape.below(cluster.recently_sent.len())) else {
        return;
    };
    let (from, to) = (sent.from, sent.to);
    let mut bytes = postcard::to_vec(sent).expect("messages encode");
    for _ in 0..tape.below(4) {
        edit(&mut bytes, tape);
    }
    // The transport would drop a message that does not decode.
    let Ok(mut envelope) = postcard::from_bytes::<Envelope>(&bytes) else { return };
    (envelope.from, envelope.to) = (from, to);
    if tape.below(4) == 0 {
        let other = cluster.pick(tape).raft().id();
        envelope.from = if other == to { from } else { other };
    }
    if let PeerBody::Raft(message) = &mut envelope.body {
        let receiver = cluster.testbed.replicas().find(|node| node.raft().id() == to);
        let term = receiver.map_or(Term(0), |node| node.raft().term());
        match tape.below(4) {
            0 => message.term = term,
            1 => message.term = term.next(),
            _ => {}
        }
    }
    cluster.deliver(envelope);
}

/// Suppresses the panic hook for expected panics. Their output would bury an unexpected one, and
/// the fuzzer's hook aborts on any panic.
fn silence_expected_panics() {
    let previous_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !is_expected(info.payload()) {
            previous_hook(info);
        }
    }));
}

fn is_expected(payload: &(dyn Any + Send)) -> bool {
    let message = payload.downcast_ref::<String>().map(String::as_str);
    let message = message.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or_default();
    EXPECTED_PANICS.iter().any(|prefix| message.starts_with(prefix))
}
