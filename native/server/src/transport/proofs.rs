//! Remembers which processes have shown a peer's certificate.

use raft_kv_net::tls::TrustWatch;
use raft_kv_protocol::id::{NodeId, Process};
use raft_kv_protocol::wire::PeerId;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Maximum number of [`Proofs`]. It exceeds the size of any cluster.
const PROOFS_MAX: usize = 64;

/// The process of each peer that has last dialed this node with a peer's certificate. A proof ends
/// when that certificate may have been revoked.
#[derive(Debug, Default)]
pub(super) struct Proofs(Mutex<BTreeMap<NodeId, (Process, TrustWatch)>>);

impl Proofs {
    pub(super) fn add(&self, peer: &PeerId, trust: TrustWatch) {
        let mut proofs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if proofs.len() >= PROOFS_MAX {
            proofs.pop_first();
        }
        proofs.insert(peer.node, (peer.process(), trust));
    }

    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        let proofs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let proof = proofs.get(&peer.node);
        proof.is_some_and(|(process, trust)| *process == peer.process() && !trust.has_changed())
    }
}
