//! A fork starts in the cluster's state.

use crate::cluster::support::{record, run, statuses};
use raft_kv_consensus::RoleName;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::Status;
use raft_web::cluster::fork::Fork;
use raft_web::simulation::link::Link;
use raft_web::simulation::run::Run;

/// Forks a run through its trace. Returns the statuses that the link opens with, and the summary.
fn fork(original: &Run) -> (Vec<Status>, String) {
    let recording = record(original);
    let fork = Fork::of(&recording.observer.state().unwrap()).unwrap();
    let (branches, warning) = Link::parse(&fork.link.to_string()).unwrap().restore();
    assert_eq!(warning, None);
    assert!(branches.run().record().events().iter().all(|event| event.actor != "you"));
    (statuses(branches.run()), fork.summary)
}

#[test]
fn fork_has_the_same_members_leader_term_and_logs() {
    let outline = |statuses: Vec<Status>| -> Vec<_> {
        let node = |it: Status| {
            (
                it.node,
                it.role == RoleName::Leader,
                it.term,
                it.last_index,
                it.configuration.learners,
            )
        };
        statuses.into_iter().map(node).collect()
    };
    for commands in [
        "6000000-set-x-1",
        "6000000-crash-1",
        "6000000-transfer-3~9000000-crash-3~9000000-crash-1",
        "6000000-split-3~7000000-set-x-1~9000000-set-x-2",
        "6000000-restart-4~6000000-learn-4",
    ] {
        let original = run(commands, 30);
        assert_eq!(outline(fork(&original).0), outline(statuses(&original)), "{commands}");
    }
}

#[test]
fn fork_reports_renumbered_nodes() {
    let (statuses, summary) = fork(&run("6000000-remove-2", 20));
    assert_eq!(statuses.iter().map(|it| it.node).collect::<Vec<_>>(), [NodeId(1), NodeId(2)]);
    assert!(summary.ends_with("Node 3 is node 2 here."), "{summary}");
}
