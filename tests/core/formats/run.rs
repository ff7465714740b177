//! The fixed sequence of WAL writes, with the disk contents and the expected state at each step.

use crate::disk::Disk;
use crate::samples::configuration;
use crate::writes::writes;
use raft_kv_consensus::Durable;
use raft_kv_log::wal::{DiskWrite, Op, Snapshot, Wal};
use raft_kv_protocol::id::{Incarnation, NodeId};

/// The owner of the WAL.
pub(crate) const NODE: NodeId = NodeId(1);
pub(crate) const INCARNATION: Incarnation = Incarnation(0xa1);

/// Segment lengths, small enough that a run needs many segments and recycles some. Each length puts
/// the segment boundaries at different records.
const SEGMENT_BYTES: [u64; 4] = [256, 384, 512, 768];

/// The sequence of writes, executed with one segment length.
pub(crate) struct Run {
    pub(crate) segment_bytes: u64,
    pub(crate) writes: Vec<DiskWrite>,
    /// The operations of each write.
    pub(crate) ops: Vec<Vec<Op>>,
    /// The disk and the WAL writer before each write, and after the last.
    pub(crate) before: Vec<(Disk, Wal)>,
    /// The expected durable state before each write, and after the last.
    pub(crate) durable: Vec<(Durable, Option<Snapshot>)>,
}

/// One run for each segment length.
pub(crate) fn runs() -> impl Iterator<Item = Run> {
    SEGMENT_BYTES.into_iter().map(run)
}

/// Executes writes of terms, votes, entries, conflicts and snapshots, syncing after each.
pub(crate) fn run(segment_bytes: u64) -> Run {
    let mut run = Run {
        segment_bytes,
        writes: writes(&configuration()),
        ops: vec![],
        before: vec![],
        durable: vec![],
    };
    let (mut disk, mut log) = (Disk::default(), (Durable::default(), None));
    let mut wal = disk.wal(NODE, INCARNATION, segment_bytes).expect("an empty disk is valid");
    for write in &run.writes {
        run.before.push((disk.clone(), wal.clone()));
        run.durable.push(log.clone());
        let ops = wal.append(write);
        disk.execute(ops.clone());
        wal.on_synced();
        run.ops.push(ops);
        apply(&mut log, write);
    }
    run.before.push((disk, wal));
    run.durable.push(log);
    run
}

/// The reference model of a write's effect on the durable state.
fn apply((durable, newest): &mut (Durable, Option<Snapshot>), write: &DiskWrite) {
    durable.hard_state = write.hard_state.unwrap_or(durable.hard_state);
    let base = |durable: &Durable| durable.snapshot.as_ref().map_or(0, |meta| meta.last.index.0);
    let received =
        write.received.first().map(|(_, file)| raft_kv_log::wal::snapshot::decode(file).unwrap());
    if let Some(snapshot) = write.snapshot.as_deref().or(received.as_ref()) {
        let covered = (snapshot.meta.last.index.0 - base(durable)) as usize;
        if write.installed.is_some() {
            durable.entries.clear();
        } else {
            drop(durable.entries.drain(..covered));
        }
        durable.snapshot = Some(snapshot.meta.clone());
        *newest = Some(Snapshot::clone(snapshot));
    }
    durable.commit = durable.commit.max(write.commit);
    if !write.entries.is_empty() {
        durable.entries.truncate((write.first.0 - base(durable) - 1) as usize);
        durable.entries.extend(write.entries.iter().cloned());
    }
}
