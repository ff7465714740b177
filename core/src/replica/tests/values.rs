//! Checkpoints, the cache and repairs, on nodes whose jobs and checkpoints a test can hold up.

#![allow(clippy::disallowed_types, reason = "a test corrupts the files that a store shares")]

use super::*;
use crate::api::{Compare, KeyRange, Op, Put, Relation, Target, Txn, Watch, WatchEvent};
use crate::blocks::{Corrupt, NoSpace, ReadAt, Sink};
use crate::bytes::Bytes;
use crate::config::ValueLimits;
use crate::files::{Directory, FileId, FileKind, MemoryDirectory, SharedFile};
use crate::replica::storage::Shortage;
use crate::request::{Consistency, Wait};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

const STEP: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);

/// Value files, of which those in `corrupted` are unreadable.
#[derive(Default)]
pub(super) struct Disk {
    files: MemoryDirectory,
    corrupted: Arc<Mutex<BTreeSet<u64>>>,
}

struct File(u64, SharedFile, Arc<Mutex<BTreeSet<u64>>>);

impl ReadAt for File {
    fn length(&self) -> u64 {
        self.1.length()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Corrupt> {
        if self.2.lock().unwrap().contains(&self.0) {
            Err(Corrupt)
        } else {
            self.1.read(offset, buffer)
        }
    }
}

impl Directory for Disk {
    fn open(&self, id: FileId) -> SharedFile {
        Arc::new(File(id.number, self.files.open(id), self.corrupted.clone()))
    }

    fn create(
        &mut self,
        kind: FileKind,
        write: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
    ) -> Result<(u64, SharedFile), NoSpace> {
        self.files
            .create(kind, write)
            .map(|(number, _)| (number, self.open(FileId { number, kind })))
    }
}

/// Nodes without a cache. Each value has a file of its own. Node 0 leads.
#[derive(Default)]
pub(super) struct Cluster {
    pub(super) nodes: Vec<(Replica, Disk)>,
    inputs: Vec<(usize, Input)>,
    now: Instant,
    /// The kind of job that does not run, and those jobs.
    held_kind: Option<JobKind>,
    held_jobs: Vec<(usize, Job)>,
    holds_checkpoints: bool,
    held_checkpoints: Vec<(usize, Box<Snapshot>)>,
    pub(super) down: Option<usize>,
    replies: Vec<(Ticket, Response)>,
    events: Vec<WatchEvent>,
    last_ticket: Ticket,
}

fn large(text: &str) -> Bytes {
    text.repeat(200).into()
}

fn put(key: &str, text: &str) -> Write {
    Write::set(key.into(), large(text), Condition::Any)
}

/// Sets `done` if `key` has the large value of `text`.
fn compare(key: &str, text: &str) -> Write {
    let keys = KeyRange::Key(key.into());
    let target = Target::Value(large(text));
    let success = vec![Op::Put(Put::new("done".into(), "yes".into()))];
    let compare = vec![Compare { keys, relation: Relation::Equal, target }];
    Write::Txn(Txn { compare, success, failure: Vec::new() })
}

impl Cluster {
    /// Returns a cluster in which the keys `a` and `b` are cold, in the files 1 and 2.
    pub(super) fn new(size: u64) -> Self {
        let member = |id| Member {
            id: NodeId(id),
            address: format!("a:{id}"),
            incarnation: Incarnation(id),
        };
        let node = |id| {
            let mut config =
                Config::new(NodeId(id), Incarnation(id), (1..=size).map(member).collect(), id);
            config.limits.values = ValueLimits {
                cache_bytes: 0,
                dirty_bytes_max: 2_000,
                file_bytes: 1,
                ..ValueLimits::default()
            };
            let start = Instant(if id == 1 { 0 } else { 1_000_000 });
            (Replica::restore(config, Durable::default(), start).unwrap(), Disk::default())
        };
        let mut cluster = Self {
            nodes: (1..=size).map(node).collect(),
            now: Instant(1_000_000),
            ..Self::default()
        };
        cluster.run(SECOND);
        assert!(cluster.nodes[0].0.state.is_leader());
        ["a", "b"].into_iter().for_each(|key| _ = cluster.call(0, put(key, key)).unwrap());
        cluster.run(SECOND);
        cluster.inputs.extend((0..cluster.nodes.len()).map(|node| (node, Input::Snapshot)));
        cluster.run(SECOND);
        assert!(cluster.nodes.iter().all(|(node, _)| node.store().values().cached_bytes() == 0));
        cluster
    }

    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now = self.now + STEP;
            for (node, input) in std::mem::take(&mut self.inputs) {
                if Some(node) != self.down {
                    self.nodes[node].0.step(self.now, input);
                }
            }
            let down = self.down;
            (0..self.nodes.len())
                .filter(|node| Some(*node) != down)
                .for_each(|node| self.take_effects(node));
            for (node, job) in
                self.held_jobs.extract_if(.., |(_, job)| Some(job.kind()) != self.held_kind)
            {
                self.inputs.push((node, Input::JobDone(job.run())));
            }
            for (node, mut snapshot) in
                self.held_checkpoints.extract_if(.., |_| !self.holds_checkpoints)
            {
                snapshot.store.write_files(&mut self.nodes[node].1, u64::MAX).unwrap();
                let files = snapshot.store.files();
                let committed = StorageInput::CheckpointCommitted { files, first_segment: 1 };
                self.inputs.push((node, committed.into()));
            }
        }
    }

    fn take_effects(&mut self, index: usize) {
        let node = &mut self.nodes[index].0;
        node.step(self.now, Input::Wake);
        let Effects { write, send, jobs, reply, watch, .. } = node.effects();
        if let Some(write) = write {
            self.inputs.push((index, Input::Persisted(write.seq)));
            self.held_checkpoints.extend(write.snapshot.map(|snapshot| (index, snapshot)));
        }
        self.held_jobs.extend(jobs.into_iter().map(|job| (index, job)));
        self.inputs.extend(
            send.into_iter().map(|envelope| (envelope.to.0 as usize - 1, Input::Peer(envelope))),
        );
        self.replies.extend(reply);
        self.events.extend(watch.into_iter().map(|(_, response)| response.event));
    }

    fn submit(&mut self, node: usize, request: impl Into<Request>) -> Ticket {
        self.last_ticket = self.last_ticket.next();
        let ticket = self.last_ticket;
        let flow = Flow::default();
        let caller = Caller::Anonymous;
        self.inputs.push((node, Input::Call { ticket, flow, caller, request: request.into() }));
        ticket
    }

    fn reply(&self, ticket: Ticket) -> Option<Response> {
        self.replies.iter().find(|reply| reply.0 == ticket).map(|reply| reply.1.clone())
    }

    /// Returns the response, which must take at most a few steps.
    pub(super) fn call(&mut self, node: usize, request: impl Into<Request>) -> Response {
        let ticket = self.submit(node, request);
        self.run(STEP * 8);
        self.reply(ticket).expect("the node responds")
    }

    fn get(&mut self, node: usize, key: &str) -> Result<Option<Bytes>, Error> {
        let request =
            Request::Read { read: Read::get(key.into()), consistency: Consistency::Local };
        let Reply::Range(mut range) = self.call(node, request)? else { panic!("not a range") };
        Ok(range.items.pop().and_then(|item| item.value))
    }

    fn watch(&mut self, request: WatchRequest) {
        let stream = Ticket(1_000);
        let flow = Flow::default();
        let caller = Caller::Anonymous;
        self.inputs.push((0, Input::Watch { stream, flow, caller, request }));
        self.run(STEP * 4);
    }

    /// Watches all keys with their previous values, and takes the confirmation.
    fn watch_all(&mut self) {
        let watch = Watch { previous: true, ..Watch::new(KeyRange::Prefix(Bytes::new())) };
        self.watch(WatchRequest::Create { id: 1, watch });
        assert_eq!(std::mem::take(&mut self.events), [WatchEvent::Created { id: 1 }]);
    }

    fn corrupt(&mut self, node: usize, file: u64) {
        self.nodes[node].1.corrupted.lock().unwrap().insert(file);
    }

    fn corrupt_files(&self, node: usize) -> u64 {
        self.nodes[node].0.store_status().values.corrupt_files
    }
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
    let all = crate::api::Range::new(KeyRange::Prefix(Bytes::new()));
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
    assert_eq!((cluster.held_jobs.len(), cluster.held_checkpoints.len()), (1, 1));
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
    let shortage = Shortage { missing_bytes: 1, is_deleting: false, spares: 0 };
    cluster.inputs.push((0, StorageInput::CheckpointFailed(shortage).into()));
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
    let shortage = Shortage { missing_bytes: 1, is_deleting: true, spares: 0 };
    cluster.inputs.push((0, StorageInput::CheckpointFailed(shortage).into()));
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
    let (_, newest) = cluster.held_checkpoints.last().unwrap();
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
    assert_eq!((cluster.nodes[1].0.needs_resync(), cluster.corrupt_files(1)), (None, 1));
    cluster.call(0, set("small")).expect("the corrupt node still stores the log");
    cluster.down = None;
    cluster.run(SECOND * 30);
    assert!(cluster.nodes[1].0.needs_resync().is_some());
}
