//! The lease clock in a cluster that has nothing else to do.

use super::cluster::Cluster;
use super::*;

const SECOND: Duration = Duration::from_secs(1);
const LEASE: LeaseId = LeaseId(7);

fn with_lease(ttl: u64) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.call(0, Write::Grant { id: Some(LEASE), ttl }).unwrap();
    cluster
}

fn remaining(cluster: &mut Cluster, node: usize) -> u64 {
    let reply = cluster.call(node, Read::Lease { id: LEASE, keys: false });
    let Ok(Reply::Lease(lease)) = reply else { panic!("{reply:?}") };
    lease.remaining
}

/// etcd #3255: an idle cluster synced its disks twice a second.
#[test]
fn long_lease_needs_few_entries_and_every_node_knows_how_much_it_has_left() {
    let mut cluster = with_lease(3_600);
    let before = cluster.nodes[0].0.applied_index();
    cluster.run(100 * SECOND + SECOND / 2);
    assert!(cluster.nodes[0].0.applied_index().0 - before.0 <= 2);
    assert_eq!([0, 1].map(|node| remaining(&mut cluster, node)), [3_499; 2]);
}

#[test]
fn long_lease_ends_on_time_although_the_leader_fails_between_two_ticks() {
    let mut cluster = with_lease(400);
    // The first tick follows at once, and the next after six seconds.
    cluster.run(6 * SECOND);
    cluster.down = Some(0);
    cluster.run(393 * SECOND);
    assert_eq!(cluster.nodes[1].0.store().lease_count(), 1);
    cluster.run(2 * SECOND + SECOND / 2);
    assert_eq!(cluster.nodes[1].0.store().lease_count(), 0);
}

#[test]
fn node_that_has_just_started_asks_for_a_tick_and_so_renews_nothing_if_it_is_elected() {
    let mut cluster = with_lease(3_600);
    cluster.run(10 * SECOND);
    for (replica, _) in &mut cluster.nodes[1..] {
        replica.ticks = Ticks::new(replica.state.raft.log().last());
    }
    cluster.run(2 * SECOND);
    cluster.down = Some(0);
    cluster.run(3 * SECOND);
    assert!(remaining(&mut cluster, 1) <= 3_586);
}
