//! Checkpoints, the cache and repairs.

use super::cluster::{Cluster, SECOND, STEP, compare, large, put};
use super::*;
use raft_kv_protocol::api::{KeyRange, WatchEvent};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::request::Wait;

#[test]
fn reported_size_falls_with_a_compaction_before_any_checkpoint() {
    let mut cluster = Cluster { holds_checkpoints: true, ..Cluster::new(1) };
    let reported_bytes = |cluster: &Cluster| cluster.nodes[0].0.store_status().database_bytes();
    for text in ["x", "y", "z"] {
        cluster.call(0, put("a", text)).unwrap();
    }
    let before = reported_bytes(&cluster);

    let revision = cluster.nodes[0].0.store().revision();
    cluster.call(0, Write::Compact { revision }).unwrap();
    assert!(reported_bytes(&cluster) + 3 * large("x").len() as u64 <= before);
}

#[test]
fn cold_read_delays_no_write_and_returns_its_value_to_the_cache() {
    let mut cluster = Cluster { held_kind: Some(JobKind::Load), ..Cluster::new(1) };
    cluster.nodes[0].0.state.config.limits.values.cache_bytes = 1_000;
    let ticket = cluster.submit(0, Read::get("a".into()));
    cluster.call(0, set("small")).unwrap();
    assert_eq!((cluster.reply(ticket), cluster.get(0, "small")), (None, Ok(Some("value".into()))));
    cluster.held_kind = None;
    cluster.run(STEP * 4);
    assert!(cluster.reply(ticket).unwrap().is_ok());
    cluster.held_kind = Some(JobKind::Load);
    assert_eq!(cluster.get(0, "a"), Ok(Some(large("a"))));
    assert_eq!(cluster.nodes[0].0.store_status().values.misses, 1);

    cluster.inputs.push((0, Input::Storage(StorageInput::CacheRoom(0))));
    cluster.run(STEP);
    assert_eq!(cluster.nodes[0].0.store().values().cached_bytes(), 0);
}

#[test]
fn small_cold_read_does_not_wait_for_a_large_one() {
    let mut cluster = Cluster { held_kind: Some(JobKind::Query), ..Cluster::new(1) };
    (0..100).for_each(|key| _ = cluster.call(0, set(&key.to_string())).unwrap());
    let all = raft_kv_protocol::api::Range::new(KeyRange::Prefix(Bytes::new()));
    let list = cluster.submit(0, Read::Range(all));
    assert_eq!((cluster.get(0, "b"), cluster.reply(list)), (Ok(Some(large("b"))), None));
}

#[test]
fn responses_of_a_stream_wait_in_order_behind_a_cold_value_and_delay_no_write() {
    let mut cluster = Cluster { held_kind: Some(JobKind::WatchLoad), ..Cluster::new(1) };
    cluster.watch_all();
    cluster.call(0, put("a", "x")).unwrap();
    cluster.call(0, set("small")).unwrap();
    cluster.watch(WatchRequest::Progress { id: None });
    assert_eq!(cluster.events, []);
    cluster.held_kind = None;
    cluster.run(STEP * 4);
    let [
        WatchEvent::Changes { changes, .. },
        WatchEvent::Changes { .. },
        WatchEvent::Progress { .. },
    ] = &cluster.events[..]
    else {
        panic!("{:?}", cluster.events);
    };
    assert_eq!(changes[0].previous.as_ref().unwrap().value, Some(large("a")));
}

#[test]
fn corrupt_value_ends_a_watch_before_any_later_change_or_progress() {
    let mut cluster = Cluster { held_kind: Some(JobKind::WatchLoad), ..Cluster::new(1) };
    cluster.watch_all();
    cluster.corrupt(0, 1);
    cluster.call(0, put("a", "x")).unwrap();
    cluster.call(0, set("small")).unwrap();
    cluster.watch(WatchRequest::Progress { id: None });
    cluster.held_kind = None;
    cluster.run(SECOND);
    assert_eq!(cluster.events, [WatchEvent::Ended { id: 1, error: Error::CorruptValue }]);
}

#[test]
fn checkpoint_that_ends_while_a_job_applies_is_not_lost() {
    let mut cluster =
        Cluster { held_kind: Some(JobKind::Apply), holds_checkpoints: true, ..Cluster::new(1) };
    cluster.call(0, put("c", "c")).unwrap();
    cluster.inputs.push((0, Input::Snapshot));
    cluster.submit(0, compare("a", "a"));
    cluster.run(STEP * 8);
    assert_eq!((cluster.driver().jobs.len(), cluster.driver().checkpoints.len()), (1, 1));
    cluster.holds_checkpoints = false;
    cluster.run(STEP * 4);
    cluster.held_kind = None;
    cluster.run(STEP * 4);
    assert_eq!(cluster.get(0, "done"), Ok(Some("yes".into())));
    assert_eq!(cluster.nodes[0].0.store().values().cached_bytes(), 0);
}

/// fastetcd #14: a full disk could not even delete.
#[test]
fn slow_checkpoint_holds_back_only_puts_and_a_failed_one_holds_back_nothing() {
    let mut cluster = Cluster { holds_checkpoints: true, ..Cluster::new(1) };
    (0..6).for_each(|number| _ = cluster.call(0, put(&format!("key {number}"), "x")).unwrap());
    let waiting = cluster.submit(0, put("late", "x"));
    cluster.call(0, Write::delete("a".into(), Condition::Any)).unwrap();
    assert_eq!((cluster.reply(waiting), cluster.get(0, "b")), (None, Ok(Some(large("b")))));
    cluster.inputs.push((0, StorageInput::CheckpointFailed { is_deleting: false }.into()));
    cluster.run(STEP * 8);
    assert!(cluster.reply(waiting).unwrap().is_ok());
    assert!(cluster.nodes[0].0.waits().waited_us[Wait::Checkpoint as usize] > 0);
}

/// A cluster whose checkpoint has failed while files were being deleted, so that it is retried at
/// once.
fn cluster_with_a_retried_checkpoint() -> Cluster {
    let mut cluster = Cluster { holds_checkpoints: true, ..Cluster::new(1) };
    (0..6).for_each(|number| _ = cluster.call(0, put(&format!("key {number}"), "x")).unwrap());
    fail_checkpoint_while_deleting(&mut cluster);
    cluster
}

fn fail_checkpoint_while_deleting(cluster: &mut Cluster) {
    cluster.inputs.push((0, StorageInput::CheckpointFailed { is_deleting: true }.into()));
    cluster.run(STEP * 2);
}

#[test]
fn retried_checkpoint_holds_back_nothing() {
    let mut cluster = cluster_with_a_retried_checkpoint();
    let ticket = cluster.submit(0, put("late", "x"));
    cluster.run(STEP * 8);
    assert!(cluster.reply(ticket).unwrap().is_ok());
}

#[test]
fn newer_checkpoint_replaces_one_that_is_retried_without_a_pause() {
    let mut cluster = cluster_with_a_retried_checkpoint();
    cluster.call(0, Write::delete("a".into(), Condition::Any)).unwrap();
    cluster.inputs.push((0, Input::Snapshot));
    cluster.run(STEP * 2);
    fail_checkpoint_while_deleting(&mut cluster);
    let newest = cluster.nodes[0].1.checkpoints.back().unwrap();
    assert_eq!(newest.store.len(), 2 + 6 - 1);
}

#[test]
fn long_checkpoint_only_slows_puts_while_there_is_memory_for_them() {
    let mut cluster = Cluster { holds_checkpoints: true, ..Cluster::new(1) };
    cluster.call(0, put("c", "7 bytes")).unwrap();
    let ticket = cluster.submit(0, put("d", "d"));
    cluster.run(STEP * 8);
    assert_eq!(cluster.reply(ticket), None);
    cluster.run(SECOND);
    assert!(cluster.reply(ticket).unwrap().is_ok());
}

#[test]
fn follower_stops_applying_at_the_limit_of_dirty_values() {
    let mut cluster = Cluster { holds_checkpoints: true, ..Cluster::new(3) };
    cluster.nodes[0].0.state.config.limits.values.dirty_bytes_max = u64::MAX;
    (0..10).for_each(|number| _ = cluster.call(0, put(&format!("key {number}"), "x")).unwrap());
    assert_eq!(cluster.nodes[1].0.store().len(), 2 + 7);
    cluster.holds_checkpoints = false;
    cluster.run(SECOND);
    assert_eq!(cluster.nodes[1].0.store().len(), 2 + 10);
}

#[test]
fn nodes_repair_each_other_although_all_are_corrupt() {
    let mut cluster = Cluster::new(3);
    [(0, 1), (1, 1), (1, 2), (2, 2)]
        .into_iter()
        .for_each(|(node, file)| cluster.corrupt(node, file));
    assert_eq!(
        (cluster.get(0, "a"), cluster.get(0, "b")),
        (Err(Error::CorruptValue), Ok(Some(large("b"))))
    );
    // No client reads at the other nodes, so only the scrubber finds their corruption.
    cluster.run(SECOND * 90);
    for node in 0..3 {
        assert_eq!(
            [cluster.get(node, "a"), cluster.get(node, "b")],
            ["a", "b"].map(|key| Ok(Some(large(key))))
        );
        assert_eq!(cluster.corrupt_files(node), 0);
    }
}

#[test]
fn comparison_of_a_lost_value_waits_for_its_copy() {
    let mut cluster = Cluster::new(3);
    cluster.corrupt(0, 1);
    let ticket = cluster.submit(0, compare("a", "a"));
    cluster.run(SECOND);
    assert!(cluster.reply(ticket).unwrap().is_ok());
    assert_eq!(cluster.get(0, "done"), Ok(Some("yes".into())));
}

#[test]
fn node_that_no_copy_can_help_resyncs_only_once_a_quorum_does_not_need_it() {
    let mut cluster = Cluster { held_kind: Some(JobKind::Scan), ..Cluster::new(3) };
    cluster.corrupt(1, 1);
    cluster.call(0, compare("a", "a")).unwrap();
    cluster.call(0, put("a", "new")).unwrap();
    cluster.call(0, Write::Compact { revision: cluster.nodes[0].0.store().revision() }).unwrap();
    // The others free the old value once a checkpoint has its change.
    cluster.run(SECOND * 70);
    cluster.down = Some(2);
    cluster.run(SECOND);
    cluster.held_kind = None;
    cluster.run(SECOND * 30);
    assert_eq!((cluster.nodes[1].0.effects().stop, cluster.corrupt_files(1)), (None, 1));
    cluster.call(0, set("small")).expect("the corrupt node still stores the log");
    cluster.down = None;
    cluster.run(SECOND * 30);
    assert!(matches!(cluster.nodes[1].0.effects().stop, Some(Stop::Resync(_))));
}

/// Corrupts both files of `node`, and lets a read find that out.
fn lose_both_values(cluster: &mut Cluster, node: usize) {
    for (file, key) in [(1, "a"), (2, "b")] {
        cluster.corrupt(node, file);
        cluster.submit(node, Read::get(key.into()));
    }
}

fn assert_repaired(cluster: &mut Cluster, node: usize) {
    assert_eq!(cluster.corrupt_files(node), 0);
    assert_eq!(cluster.get(node, "a"), Ok(Some(large("a"))));
    assert_eq!(cluster.get(node, "b"), Ok(Some(large("b"))));
}

#[test]
fn repair_does_not_wait_for_a_member_that_is_down() {
    for down in [1, 2] {
        let mut cluster = Cluster { down: Some(down), ..Cluster::new(3) };
        lose_both_values(&mut cluster, 0);
        cluster.run(SECOND / 2);
        assert_repaired(&mut cluster, 0);
    }
}

#[test]
fn idle_node_rewrites_a_repaired_file_once_its_disk_has_room() {
    let mut cluster = Cluster::new(3);
    cluster.nodes.iter_mut().for_each(|(_, driver)| driver.storage.lacks_room = true);
    lose_both_values(&mut cluster, 0);
    cluster.run(SECOND * 2);
    assert_eq!(cluster.corrupt_files(0), 2);

    cluster.nodes.iter_mut().for_each(|(_, driver)| driver.storage.lacks_room = false);
    cluster.run(SECOND * 10);
    assert_repaired(&mut cluster, 0);
}

#[test]
fn idle_node_repeats_the_skipped_checkpoint_that_replaces_its_corrupt_journal() {
    let mut cluster = Cluster::new(1);
    cluster.driver().storage.skips_checkpoints = true;
    let has_corrupt_journal =
        |cluster: &Cluster| cluster.nodes[0].0.store_status().values.has_corrupt_journal;
    let (newest, _) = cluster.nodes[0].0.store().files().journal().last().unwrap();
    cluster.corrupt(0, newest);
    // The scrubber finds the corruption.
    cluster.run(SECOND * 90);
    assert!(has_corrupt_journal(&cluster));

    cluster.driver().storage.skips_checkpoints = false;
    cluster.run(SECOND * 11);
    assert!(!has_corrupt_journal(&cluster));
}

#[test]
fn member_helps_two_others_at_once() {
    let mut cluster = Cluster::new(3);
    lose_both_values(&mut cluster, 0);
    lose_both_values(&mut cluster, 1);
    cluster.run(SECOND / 2);
    assert_repaired(&mut cluster, 0);
    assert_repaired(&mut cluster, 1);
}

#[test]
fn copy_counts_however_late_it_is() {
    let mut cluster = Cluster { held_kind: Some(JobKind::Copy), ..Cluster::new(2) };
    cluster.corrupt(0, 1);
    cluster.get(0, "a").unwrap_err();
    cluster.run(SECOND * 20);
    cluster.held_kind = None;
    cluster.run(SECOND / 4);
    assert_repaired(&mut cluster, 0);
}

#[test]
fn members_that_replay_their_logs_help_each_other() {
    let mut cluster = Cluster { held_kind: Some(JobKind::Apply), ..Cluster::new(2) };
    cluster.corrupt(0, 1);
    cluster.corrupt(1, 2);
    cluster.submit(0, compare("a", "a"));
    cluster.submit(0, compare("b", "b"));
    cluster.run(SECOND);
    for (node, _) in &mut cluster.nodes {
        node.state.restored_commit = node.raft().commit_index();
        assert!(!node.has_complete_state());
    }
    cluster.held_kind = None;
    cluster.run(SECOND);
    assert_repaired(&mut cluster, 0);
    assert_repaired(&mut cluster, 1);
}

#[test]
fn data_counts_for_its_length_until_a_checkpoint_has_compressed_it() {
    let mut cluster = Cluster { holds_checkpoints: true, ..Cluster::new(1) };
    let stored_bytes = |cluster: &Cluster| cluster.nodes[0].0.store_status().stored_bytes;
    // The memory of this value is rounded up by 14,000 bytes.
    cluster.call(0, put("long", &"x".repeat(500))).unwrap();
    assert!((100_000..101_000).contains(&stored_bytes(&cluster)));
    cluster.holds_checkpoints = false;
    cluster.run(SECOND);
    assert!(stored_bytes(&cluster) < 2_000);
}
