//! Crashes and pauses under load. No acknowledged write is lost and every history is linearizable.

use crate::harness::{Cluster, wait_until};
use crate::http::call;
use crate::load::Load;

/// Requests that must succeed between two faults, so that each fault hits a working cluster.
const BETWEEN_FAULTS: u64 = 300;

#[test]
fn kill_9_of_the_leader_under_load_loses_nothing_and_stays_linearizable() {
    let mut cluster = Cluster::start();
    let load = Load::start(cluster.addresses());
    for _ in 0..4 {
        load.wait_for_requests(BETWEEN_FAULTS);
        let leader = cluster.leader();
        cluster.kill(leader);
        load.wait_for_requests(BETWEEN_FAULTS);
        cluster.start_node(leader);
    }
    load.wait_for_requests(BETWEEN_FAULTS);
    load.stop_and_check();
}

#[test]
fn followers_of_a_killed_leader_do_not_wait_for_their_timeouts() {
    let mut cluster = Cluster::prepare();
    cluster.start_node(1);
    // This is longer than the test waits for a leader.
    cluster.add_flags(["--election-timeout", "60000"]);
    (2..=3).for_each(|id| cluster.start_node(id));
    assert_eq!(cluster.leader(), 1);
    cluster.wait_until_ready();
    for (from, to) in [(2, "connected to peer node=3"), (3, "connected to peer node=2")] {
        cluster.diagnostics(from).wait_for(to, |line| line.contains(to));
    }
    cluster.kill(1);
    assert_ne!(cluster.leader(), 1);
}

#[test]
fn paused_leader_serves_no_stale_reads_when_it_resumes() {
    let cluster = Cluster::start();
    let load = Load::start(cluster.addresses());
    for _ in 0..3 {
        load.wait_for_requests(BETWEEN_FAULTS);
        let leader = cluster.leader();
        cluster.node(leader).pause();
        wait_until("another node is the leader", || {
            cluster.report()["leader"].as_u64().is_some_and(|id| id != leader)
        });
        load.wait_for_requests(BETWEEN_FAULTS);
        cluster.node(leader).resume();
    }
    load.wait_for_requests(BETWEEN_FAULTS);
    load.stop_and_check();
}

#[test]
fn kill_9_of_all_nodes_under_load_loses_no_acknowledged_write() {
    let mut cluster = Cluster::start();
    let load = Load::start(cluster.addresses());
    for round in 0..3 {
        load.wait_for_requests(BETWEEN_FAULTS);
        // Vary which node dies first.
        for index in 0..3 {
            cluster.kill((round + index) % 3 + 1);
        }
        for id in 1..=3 {
            cluster.start_node(id);
        }
    }
    load.wait_for_requests(BETWEEN_FAULTS);
    load.stop_and_check();
}

#[test]
fn nothing_is_acknowledged_without_a_quorum_and_service_resumes_with_one() {
    for leader_survives in [true, false] {
        let mut cluster = Cluster::start();
        assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
        let leader = cluster.leader();
        let follower = leader % 3 + 1;
        let survivor = if leader_survives { leader } else { follower };
        let dead: Vec<u64> = (1..=3).filter(|id| *id != survivor).collect();
        dead.iter().for_each(|id| cluster.kill(*id));

        let set = cluster.cli(["--timeout", "2", "set", "name", "Bob"]);
        assert!(matches!(set.code, 5 | 6), "{set:?}");
        assert_eq!(set.stdout, "");
        let get = cluster.cli(["--timeout", "1", "get", "name"]);
        assert_eq!((get.code, get.stdout.as_str()), (5, ""), "{get:?}");
        let status = cluster.cli(["status"]);
        assert_eq!(status.code, 0, "{status:?}");
        let verdict = format!("\n  No quorum. Seen from node {survivor}, 1 of 3 voters works");
        assert!(status.stdout.contains(&verdict), "{status:?}");
        assert_eq!(call(cluster.address(survivor), "GET /readyz", "", "").0, 503);

        dead.iter().for_each(|id| cluster.start_node(*id));
        cluster.leader();
        let get = cluster.cli(["get", "name"]);
        let possible: &[&str] = if set.code == 5 { &["Alice\n"] } else { &["Alice\n", "Bob\n"] };
        assert!(get.code == 0 && possible.contains(&get.stdout.as_str()), "{set:?} {get:?}");
    }
}
