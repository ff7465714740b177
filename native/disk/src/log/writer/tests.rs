use super::*;
use crate::identity::{Identity, Origin};
use crate::log::spares::SPARES_KEPT_MAX;
use crate::startup::recovery;
use raft_kv_consensus::{Entry, Payload, SnapshotMeta};
use raft_kv_log::wal::{SEGMENT_BYTES, Snapshot};
use raft_kv_protocol::id::{ClusterId, Incarnation, Index, NodeId, Term};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::Store;
use std::fs;
use std::io::Write as _;

const VALUE_BYTES: usize = 1 << 20;

fn open(path: &Path) -> recovery::Opened {
    let cluster = ClusterId::of(&["localhost:8001"]);
    let node = NodeId(1);
    let incarnation = Incarnation(7);
    let origin = Origin::Joined;
    let identity = Identity { cluster, node, incarnation, salt: 7, starts: 1, segment: 0, origin };
    recovery::inspect(path).unwrap().open(identity).unwrap()
}

/// The snapshot that recovery finds in the directory.
fn snapshot_in(path: &Path) -> Option<Box<Snapshot>> {
    open(path).snapshot.map(|snapshot| Box::new(snapshot.read(|| true).unwrap()))
}

/// A running writer thread, on a directory that outlives it.
struct Running {
    disk: WriterHandle,
    state: watch::Receiver<DiskState>,
    reports: Receiver<StorageInput>,
    thread: JoinHandle<()>,
    fatal: Fatal,
}

impl Running {
    fn start(path: &Path) -> Self {
        let recovery::Opened { dir, identity, replayed, log, spares, .. } = open(path);
        let wal = Wal::resume(identity.owner(), identity.salt, SEGMENT_BYTES, &replayed);
        let current = replayed.tail.segments.last().map(|(number, _)| *number);
        let fatal = Fatal::default();
        let (sender, reports) = channel();
        let report = Reports::new(move |input| _ = sender.send(input));
        let log = OpenLog { dir, wal, found: log, current, spares };
        let (disk, state, thread) = start(log, Default::default(), report, fatal.clone()).unwrap();
        Self { disk, state, reports, thread, fatal }
    }

    /// Waits until the checkpoint is prepared, and then orders `task`.
    fn once_prepared(&self, task: StorageTask) {
        while self.reports.recv().unwrap() != StorageInput::CheckpointPrepared {}
        self.disk.execute(task);
    }

    fn wait_for(&mut self, seq: u64) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(self.state.wait_for(|state| state.durable.0 >= seq)).unwrap();
    }

    fn stop(self) {
        drop(self.disk);
        self.thread.join().unwrap();
        self.fatal.check().unwrap();
    }
}

/// A write that appends one large entry, with `index` as its sequence number and timestamp.
fn append(index: u64) -> DiskWrite {
    let payload = Payload::Command(vec![index as u8; VALUE_BYTES].into());
    let entries = vec![Entry { term: Term(1), time: ClusterTime(index), payload }];
    DiskWrite { seq: WriteSeq(index), first: Index(index), entries, ..Default::default() }
}

fn snapshot(index: u64) -> Option<Box<Snapshot>> {
    let last = EntryId::new(1, index);
    let time = ClusterTime(index);
    let meta = SnapshotMeta { last, time, configuration: Default::default() };
    Some(Box::new(Snapshot { meta, store: Store::default() }))
}

/// The indexes of the recovered entries, taken from their timestamps.
fn entries(path: &Path) -> Vec<u64> {
    open(path).durable.entries.iter().map(|entry| entry.time.0).collect()
}

fn names(path: &Path, prefix: &str) -> Vec<String> {
    let names = fs::read_dir(path.join("member")).unwrap().map(|entry| entry.unwrap().file_name());
    let names = names.map(|name| name.to_str().unwrap().to_owned());
    let mut names: Vec<String> = names.filter(|name| name.starts_with(prefix)).collect();
    names.sort();
    names
}

#[test]
fn writes_across_segments_are_recovered_in_order() {
    let directory = tempfile::tempdir().unwrap();
    for start in [1, 21] {
        let mut running = Running::start(directory.path());
        for index in start..start + 20 {
            running.disk.write(append(index));
            running.wait_for(index);
        }
        running.stop();
    }
    assert!(names(directory.path(), "segment-").len() >= 3);
    assert_eq!(entries(directory.path()), (1..=40).collect::<Vec<u64>>());
}

#[test]
fn compacted_segments_are_recycled_and_their_records_do_not_reappear() {
    let directory = tempfile::tempdir().unwrap();
    let mut running = Running::start(directory.path());
    let nothing =
        raft_kv_log::wal::LogRetention { after: Index(0), bytes_max: 0, first_segment: 0 };
    running.disk.old_entries.set_retention(nothing);
    for index in 1..=100 {
        let before = names(directory.path(), "segment-");
        let is_snapshot = index % 40 == 0;
        let taken = if is_snapshot { snapshot(index - 1) } else { None };
        running.disk.write(DiskWrite { snapshot: taken, ..append(index) });
        running.wait_for(index);
        if is_snapshot {
            running.once_prepared(StorageTask::CommitCheckpoint);
        }
        // Old segments are retired in the background.
        let deadline = Instant::now() + Duration::from_secs(60);
        while is_snapshot && names(directory.path(), "segment-").first() == before.first() {
            assert!(Instant::now() < deadline, "the snapshot of {index} retires nothing");
            thread::yield_now();
        }
    }
    running.stop();

    // 40 MiB between two snapshots, plus the segments that cannot be retired yet.
    assert!(names(directory.path(), "segment-").len() <= 5);
    assert!((2..=SPARES_KEPT_MAX).contains(&names(directory.path(), "spare-").len()));
    assert_eq!(names(directory.path(), "snapshot-").len(), 1);
    assert_eq!(snapshot_in(directory.path()), snapshot(79));
    assert_eq!(entries(directory.path()), (80..=100).collect::<Vec<u64>>());
}

/// Only the replica knows whether a leader's snapshot has overtaken a checkpoint.
#[test]
fn checkpoint_is_committed_only_on_order() {
    for is_ordered in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let running = Running::start(directory.path());
        running.disk.write(DiskWrite { snapshot: snapshot(1), ..append(1) });
        if is_ordered {
            running.once_prepared(StorageTask::CommitCheckpoint);
        }
        running.stop();
        assert_eq!(names(directory.path(), "snapshot-").len(), usize::from(is_ordered));
        assert_eq!(snapshot_in(directory.path()), snapshot(1).filter(|_| is_ordered));
        assert_eq!(entries(directory.path()).is_empty(), is_ordered);
    }
}

#[test]
fn discarded_checkpoint_does_not_override_the_leaders_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let mut running = Running::start(directory.path());
    running.disk.write(DiskWrite { snapshot: snapshot(1), ..append(1) });
    running.once_prepared(StorageTask::DiscardCheckpoint);
    let write = DiskWrite { seq: WriteSeq(2), ..DiskWrite::installing(&snapshot(50).unwrap()) };
    running.disk.write(write);
    running.wait_for(2);
    let stored = names(directory.path(), "snapshot-").pop();
    assert_eq!(stored.as_deref(), Some("snapshot-0000000000000001-0000000000000032.snap"));
    running.stop();
    assert_eq!(names(directory.path(), "snapshot-").len(), 1);
    assert_eq!(snapshot_in(directory.path()), snapshot(50));
}

#[test]
fn retirement_keeps_a_newer_snapshot_that_is_not_logged_yet() {
    let directory = tempfile::tempdir().unwrap();
    let recovery::Opened { dir, spares, .. } = open(directory.path());
    let dir = Arc::new(dir);
    let reserve = Arc::new(Reserve::new(dir.path()));
    let mut spares = Preallocator::start(&dir, spares, reserve).unwrap();
    let ids = [(1, 4), (2, 3), (2, 5), (2, 6)].map(|(term, index)| EntryId::new(term, index));
    ids.iter()
        .for_each(|id| dir.store(&dir.snapshot(*id), |file| file.write_all(b"bytes")).unwrap());
    spares.retire(1..1, Some(ids[2]));
    spares.stop();
    assert_eq!(ids.map(|id| dir.snapshot(id).exists()), [false, false, true, true]);
}

#[test]
fn batched_writes_are_reported_once_all_are_durable() {
    let directory = tempfile::tempdir().unwrap();
    let mut running = Running::start(directory.path());
    (1..=4).for_each(|index| running.disk.write(append(index)));
    running.wait_for(4);
    assert_eq!(running.state.borrow().durable, WriteSeq(4));
    running.stop();
    assert_eq!(entries(directory.path()), [1, 2, 3, 4]);
}
