//! What nodes would show of themselves.

use raft_core::id::{Incarnation, Index, NodeId, Term};
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::event::RoleName;
use raft_core::raft::membership::{Configuration, Member};
use raft_core::request::{FollowerStatus, Status};
use raft_core::telemetry::StatusReport;
use raft_core::time::Instant;
use raft_web::cluster::live::{Live, TICK};

pub(crate) const NODES: u64 = 3;

pub(crate) fn ms(ms: u64) -> Instant {
    Instant(ms * 1_000)
}

pub(crate) fn members() -> Configuration {
    founded(1..=NODES)
}

/// These nodes, all of them voters.
pub(crate) fn founded(nodes: impl Iterator<Item = u64>) -> Configuration {
    let member = |id: u64| Member {
        id: NodeId(id),
        address: format!("localhost:{}", 8_000 + id),
        incarnation: Incarnation(id),
    };
    Configuration::initial(&nodes.map(member).collect::<Vec<Member>>())
}

/// A node that follows `leader`, or is the leader, with `last` entries of that term, all committed.
pub(crate) fn sighting(node: u64, leader: u64, term: u64, last: u64) -> StatusReport {
    let leads = node == leader;
    let follower = |id: u64| FollowerStatus {
        node: NodeId(id),
        match_index: Index(last),
        last_contact_ms: Some(10),
    };
    let followers = (1..=NODES).filter(|id| leads && *id != node).map(follower).collect();
    let status = Status {
        node: NodeId(node),
        role: if leads { RoleName::Leader } else { RoleName::Follower },
        term: Term(term),
        leader: Some(NodeId(leader)),
        last_index: Index(last),
        durable_index: Index(last),
        commit_index: Index(last),
        applied_index: Index(last),
        snapshot_index: Index(0),
        disk: DiskHealth::Healthy,
        resources: Default::default(),
        keys: 1,
        store: raft_core::request::StoreStatus::default(),
        configuration: members(),
        followers,
        not_ready: Vec::new(),
        state_check: Default::default(),
    };
    let tail = (1..=last.min(12)).map(|_| Term(term)).collect();
    let at = Instant(0);
    StatusReport { at, status, events: Vec::new(), sent: Vec::new(), tail, omitted: 0, missed: 0 }
}

/// The page is awake until then, and hears nothing.
pub(crate) fn waits(live: &mut Live, until_ms: u64) {
    while live.end() < ms(until_ms) {
        live.pass((live.end() + TICK).min(ms(until_ms)));
    }
}

/// These nodes are heard from every 50 milliseconds, and the leader hears them alone.
pub(crate) fn healthy(
    live: &mut Live,
    from_ms: u64,
    until_ms: u64,
    nodes: &[u64],
    leader: u64,
    term: u64,
) {
    for at in (from_ms..until_ms).step_by(50) {
        for node in nodes {
            let mut seen = sighting(*node, leader, term, 7);
            for follower in &mut seen.status.followers {
                if !nodes.contains(&follower.node.0) {
                    follower.last_contact_ms = Some(5_000);
                }
            }
            live.take_in(ms(at), seen).unwrap();
        }
    }
}
