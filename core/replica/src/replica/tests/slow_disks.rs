//! A node that waits for its disk leaves the clients to the others, unless they wait too.

use super::cluster::{Cluster, SECOND, STEP, compare, large, put};
use super::*;
use crate::storage::{DiskSpace, Volume};
use raft_kv_consensus::{Change, DiskHealth, NotReady};
use raft_kv_protocol::api::WatchEvent;
use raft_kv_protocol::request::Stall;

#[test]
fn leader_whose_reads_hang_transfers_its_leadership_and_says_why() {
    let mut cluster = Cluster { hung_reads: vec![0], ..Cluster::new(3) };
    let ticket = cluster.submit(1, compare("a", "a"));
    cluster.run(SECOND * 2);
    assert_eq!(cluster.leader(), Some(0));
    cluster.run(SECOND);
    assert!(cluster.reply(ticket).unwrap().is_ok());
    cluster.call(2, set("small")).unwrap();

    let status = cluster.nodes[0].0.status();
    assert_eq!(cluster.nodes[0].0.availability(), Availability::Unavailable);
    assert_eq!(status.disk, DiskHealth::Hung);
    assert!(status.not_ready.ends_with(&[NotReady::DiskHung, NotReady::Slow]));
    assert_eq!(status.waits.stalled_for, Some(Stall::Job));

    cluster.hung_reads.clear();
    cluster.run(SECOND * 4);
    assert_eq!(cluster.nodes[0].0.availability(), Availability::Serving);
    assert_eq!(cluster.nodes[0].0.status().not_ready, []);
}

#[test]
fn node_whose_reads_hang_ends_its_watches_and_its_cold_reads() {
    let mut cluster = Cluster { hung_reads: vec![0], ..Cluster::new(3) };
    cluster.watch_all();
    cluster.call(0, put("a", "new")).unwrap();
    let read = cluster.submit(0, Read::get("b".into()));
    cluster.run(SECOND * 3);
    assert_eq!(cluster.reply(read), Some(Err(Error::Unavailable)));

    // What the job has read in the end is no longer sent.
    cluster.hung_reads.clear();
    cluster.run(SECOND);
    assert_eq!(cluster.events, [WatchEvent::Ended { id: 1, error: Error::Unavailable }]);
}

#[test]
fn leadership_stays_if_all_disks_hang_although_only_the_leader_needs_its_own() {
    let mut cluster = Cluster { hung_reads: vec![0, 1, 2], ..Cluster::new(3) };
    let term = cluster.nodes[0].0.raft().term();
    cluster.submit(0, Read::get("a".into()));
    cluster.run(SECOND * 60);
    assert_eq!(cluster.nodes[0].0.raft().term(), term);
    cluster.call(1, set("small")).unwrap();
}

#[test]
fn leader_that_needs_many_reads_stays_although_the_others_have_the_values_cached() {
    let mut cluster = Cluster { hung_reads: vec![0], counts_reads: true, ..Cluster::new(3) };
    cluster.submit(1, compare("a", "a"));
    cluster.run(SECOND * 10);
    assert_eq!(cluster.leader(), Some(0));
    assert_eq!(cluster.nodes[0].0.availability(), Availability::Serving);
}

#[test]
fn large_command_makes_no_node_slow() {
    let mut cluster = Cluster { held_kind: Some(JobKind::Apply), ..Cluster::new(3) };
    cluster.submit(0, compare("a", "a"));
    cluster.run(SECOND * 60);
    assert_eq!(cluster.leader(), Some(0));
    assert!(cluster.nodes.iter().all(|(node, _)| node.availability() == Availability::Serving));
}

#[test]
fn leader_that_holds_back_puts_yields_only_if_another_checkpoints_faster() {
    for (hung_checkpoints, keeps_leading) in [(vec![0], false), (vec![0, 1, 2], true)] {
        let mut cluster = Cluster { hung_checkpoints, ..Cluster::new(3) };
        (0..6).for_each(|number| _ = cluster.call(0, put(&format!("key {number}"), "x")).unwrap());
        cluster.run(SECOND * 10);
        assert_eq!(cluster.leader() == Some(0), keeps_leading);
    }
}

#[test]
fn leader_that_removes_itself_answers_all_that_it_has_committed() {
    let mut cluster = Cluster { held_kind: Some(JobKind::Apply), ..Cluster::new(3) };
    let write = cluster.submit(0, compare("a", "a"));
    let removal = Request::Change { change: Change::Remove(NodeId(1)), dry_run: false };
    assert!(matches!(cluster.call(0, removal), Ok(Reply::Changed(_))));
    cluster.run(SECOND);
    assert_ne!(cluster.leader(), Some(0));
    assert_eq!(cluster.reply(write), None);
    cluster.held_kind = None;
    cluster.run(STEP * 4);
    assert!(matches!(cluster.reply(write), Some(Ok(Reply::Txn(result))) if result.succeeded));
    assert_eq!(cluster.get(1, "a"), Ok(Some(large("a"))));
}

#[test]
fn node_without_free_space_stops_taking_commands_only_if_puts_keep_coming() {
    for (is_put, is_full) in [(false, false), (true, true)] {
        let mut cluster = Cluster::new(3);
        let measured = |free_bytes| {
            let volume = Volume { total_bytes: 1 << 30, free_bytes };
            (2, StorageInput::Space(DiskSpace::empty(volume)).into())
        };
        for _ in 0..6 {
            cluster.inputs.push(measured(0));
            let write =
                if is_put { put("a", "x") } else { Write::delete("a".into(), Condition::Any) };
            cluster.call(0, write).unwrap();
            cluster.run(STEP * 20);
        }
        assert_eq!(cluster.nodes[2].0.raft().inspect().disk_is_full(), is_full);
        cluster.inputs.push(measured(1 << 29));
        cluster.run(SECOND);
        assert_eq!(cluster.nodes[2].0.applied_index(), cluster.nodes[0].0.applied_index());
    }
}
