//! Records the file operations that a node's writes cause, and the state that recovery must return
//! after each WAL record.
//!
//! The operations mirror `native/disk/src/log/writer.rs`: a local snapshot is stored in
//! the background and referenced by a later record, a batch of writes shares one fsync, and
//! obsolete files are retired after that fsync.

use crate::cluster::{DurableState, apply};
use crate::directory::{Directory, FileId, Name, SALT, Step};
use crate::tape::Tape;
use raft_kv_log::wal::snapshot::Encoder;
use raft_kv_log::wal::{DiskWrite, Op, Owner, SEGMENT_HEADER_BYTES, Snapshot, Wal};
use raft_kv_protocol::id::{ClusterId, EntryId, Incarnation, Index, NodeId};
use raft_kv_store::files::MemoryDirectory;
use raft_kv_store::journal::StoreFiles;
use std::collections::{BTreeMap, BTreeSet};

/// The owner of the WAL.
pub(crate) const OWNER: Owner =
    Owner { cluster: ClusterId(0xc1), node: NodeId(1), incarnation: Incarnation(0xa1) };

/// The size of a record header. Its first four bytes hold the length of the body.
const RECORD_HEADER_BYTES: usize = 32;

/// The maximum number of segments kept for recycling, as in the real node.
const SPARES_MAX: usize = 2;

/// The maximum number of writes in a batch, which is the core's limit on writes in flight.
const BATCH_MAX: usize = 4;

/// The file operations and records of a node, from one start until it stops.
#[derive(Debug, Default)]
pub(crate) struct Recording {
    pub(crate) steps: Vec<Step>,
    pub(crate) records: Vec<Record>,
    /// `states[n]` is the state that recovery must return if the first `n` records are on disk.
    pub(crate) states: Vec<DurableState>,
    /// The sync points, as (number of steps executed, number of durable records).
    durable: Vec<(usize, usize)>,
}

/// A WAL record and its location.
#[derive(Debug)]
pub(crate) struct Record {
    segment: u64,
    pub(crate) file: FileId,
    pub(crate) offset: usize,
    /// The record's bytes, without padding.
    pub(crate) bytes: Vec<u8>,
    /// The header of its segment.
    header: Vec<u8>,
    /// The index of the step that writes the record.
    step: usize,
}

impl Recording {
    /// Records `writes` for a node that starts on `dir`. `tape` decides how they are batched.
    pub(crate) fn record(
        dir: &Directory,
        writes: &[DiskWrite],
        segment_bytes: u64,
        tape: &mut Tape,
    ) -> Self {
        let mut driver = Driver::start(dir, segment_bytes);
        let mut writes = writes.iter();
        while writes.len() > 0 {
            let snapshot_completes = tape.below(3) > 0;
            let batch: Vec<&DiskWrite> = writes.by_ref().take(1 + tape.below(BATCH_MAX)).collect();
            driver.batch(snapshot_completes, &batch);
            if tape.below(4) == 0 {
                driver.idle();
            }
        }
        driver.batch(true, &[]);
        driver.idle();
        driver.recording
    }

    /// Returns the number of records present in an image taken after `steps` steps: all durable
    /// records, plus the following ones whose bytes are complete. It compares bytes only, so it is
    /// independent of the recovery code under test.
    pub(crate) fn records_in(&self, dir: &Directory, steps: usize) -> usize {
        let before = self.durable.iter().rfind(|(at, _)| *at <= steps);
        let durable = before.map_or(0, |(_, records)| *records);
        let is_present = |record: &&Record| {
            let named = dir.names.get(&Name::Segment(record.segment));
            let named = named.filter(|file| record.step < steps && **file == record.file);
            let bytes = named.map(|file| &dir.files[*file]);
            bytes.is_some_and(|bytes| {
                bytes.starts_with(&record.header)
                    && bytes[record.offset..].starts_with(&record.bytes)
            })
        };
        durable + self.records[durable..].iter().take_while(is_present).count()
    }

    /// Returns the step counts at which all records written so far were durable.
    pub(crate) fn sync_points(&self) -> impl Iterator<Item = usize> + '_ {
        self.durable.iter().map(|(steps, _)| *steps)
    }

    /// Returns the directory after `steps` steps, if all of them reach the disk.
    pub(crate) fn directory_after(&self, steps: usize) -> Directory {
        let mut dir = Directory::default();
        self.steps[..steps].iter().for_each(|step| dir.execute(step));
        dir
    }
}

impl Record {
    /// Returns whether the record depends on the byte at this file offset. The first record of a
    /// segment also depends on the segment header.
    pub(crate) fn covers(&self, byte: usize) -> bool {
        let header = SEGMENT_HEADER_BYTES as usize;
        let start = if self.offset == header { 0 } else { self.offset };
        (start..self.offset + self.bytes.len()).contains(&byte)
    }
}

/// Truncates a record to the length in its header. Recovery ignores the padding.
fn without_padding(mut record: Vec<u8>) -> Vec<u8> {
    let length = u32::from_le_bytes(record[..4].try_into().expect("four bytes"));
    record.truncate(RECORD_HEADER_BYTES + length as usize);
    record
}

/// A model of the real node's disk thread.
struct Driver {
    wal: Wal,
    recording: Recording,
    /// The live segments by number, as (file, length, header).
    segments: BTreeMap<u64, (FileId, usize, Vec<u8>)>,
    /// The segments written since the last sync, plus the newest one.
    open: Vec<u64>,
    /// The segments that wait to be recycled, as (name, file, length).
    spares: Vec<(Name, FileId, usize)>,
    snapshots: Vec<EntryId>,
    /// All value and journal files so far, and those of the latest snapshot that a record
    /// references.
    values: MemoryDirectory,
    listed: StoreFiles,
    files: usize,
    /// A local snapshot that has been stored, but that no record references yet.
    storing: Option<Snapshot>,
    has_new_names: bool,
    retire: Option<(u64, Option<EntryId>)>,
}

impl Driver {
    /// Starts a driver on a directory that has no torn tail.
    fn start(dir: &Directory, segment_bytes: u64) -> Self {
        let (durable, replayed) = dir.recover().expect("the directory has been repaired");
        let mut driver = Self {
            wal: Wal::resume(OWNER, SALT, segment_bytes, &replayed),
            recording: Recording { states: vec![durable], ..Recording::default() },
            segments: BTreeMap::new(),
            open: replayed.tail.segments.last().map(|(number, _)| *number).into_iter().collect(),
            spares: Vec::new(),
            snapshots: Vec::new(),
            values: dir.values(),
            listed: StoreFiles::default(),
            files: dir.files.len(),
            storing: None,
            has_new_names: false,
            retire: None,
        };
        for (name, file) in &dir.names {
            let bytes = &dir.files[*file];
            match name {
                Name::Segment(number) => {
                    let header = bytes[..SEGMENT_HEADER_BYTES as usize].to_vec();
                    driver.segments.insert(*number, (*file, bytes.len(), header));
                }
                Name::Spare(_) => driver.spares.push((*name, *file, bytes.len())),
                Name::Snapshot(last) => driver.snapshots.push(*last),
                Name::Values(_) | Name::Journal(_) | Name::Temporary(_) => {}
            }
        }
        driver
    }

    /// Writes and syncs a batch. If `snapshot_completes` is set, a background snapshot completes
    /// first.
    fn batch(&mut self, snapshot_completes: bool, batch: &[&DiskWrite]) {
        let before = self.listed.clone();
        if let Some(snapshot) = self.storing.take_if(|_| snapshot_completes) {
            self.listed = snapshot.store.files();
            let ops = self.wal.append_stored_snapshot(snapshot.meta.clone());
            self.execute_ops(
                ops,
                &DiskWrite { snapshot: Some(Box::new(snapshot)), ..DiskWrite::default() },
            );
        }
        for write in batch {
            let mut write = (*write).clone();
            if write.installed.is_some() {
                self.storing = None;
            } else if let Some(snapshot) = write.snapshot.take() {
                self.store_in_background(*snapshot);
            }
            let ops = self.wal.append(&write);
            self.execute_ops(ops, &write);
        }
        self.sync();
        for number in BTreeSet::from_iter(before.numbers()) {
            if self.listed.numbers().all(|listed| listed != number) {
                self.step(Step::Remove { name: name_in(&before, number) });
            }
        }
    }

    /// Appends a sync marker if one is needed, as the disk thread does when it is idle.
    fn idle(&mut self) {
        if let Some(ops) = self.wal.append_sync_marker(Index(0)) {
            self.execute_ops(ops, &DiskWrite::default());
            self.sync();
        }
    }

    fn execute_ops(&mut self, ops: Vec<Op>, write: &DiskWrite) {
        for op in ops {
            match op {
                Op::StoreSnapshot(_) => {
                    unreachable!("local snapshots are stored in the background")
                }
                // The write has the whole file as one chunk.
                Op::Receive { .. } => {}
                Op::StoreReceived(last) => self.store(last, write.received[0].1.to_vec()),
                Op::OpenSegment { number, bytes, header } => {
                    self.open(number, bytes as usize, header);
                }
                Op::Write { number, offset, bytes } => {
                    let (file, _, header) = self.segments[&number].clone();
                    let (offset, step) = (offset as usize, self.recording.steps.len());
                    self.step(Step::Write { file, offset, bytes: bytes.clone() });
                    let bytes = without_padding(bytes);
                    let record = Record { segment: number, file, offset, bytes, header, step };
                    self.recording.records.push(record);
                }
                Op::Retire { segment, snapshot } => self.retire = Some((segment, snapshot)),
            }
        }
        let mut state = self.recording.states.last().expect("the initial state exists").clone();
        apply(&mut state, write);
        self.recording.states.push(state);
    }

    fn open(&mut self, number: u64, length: usize, header: Vec<u8>) {
        let to = Name::Segment(number);
        let spare = self.spares.iter().rposition(|(_, _, spare)| *spare >= length);
        let (file, length) = match spare.map(|index| self.spares.remove(index)) {
            Some((from, file, length)) => {
                self.step(Step::Rename { from, to });
                (file, length)
            }
            None => (self.create(to, length), length),
        };
        self.step(Step::Write { file, offset: 0, bytes: header.clone() });
        self.segments.insert(number, (file, length, header));
        self.open.push(number);
        self.has_new_names = true;
    }

    fn sync(&mut self) {
        for index in 0..self.open.len() {
            let (file, ..) = self.segments[&self.open[index]];
            self.step(Step::SyncFile { file });
        }
        if std::mem::take(&mut self.has_new_names) {
            self.step(Step::SyncDirectory);
        }
        self.wal.on_synced();
        self.recording.durable.push((self.recording.steps.len(), self.recording.records.len()));
        self.open.drain(..self.open.len().saturating_sub(1));
        if let Some((first_needed, snapshot)) = self.retire.take() {
            self.retire(first_needed, snapshot);
        }
    }

    fn retire(&mut self, first_needed: u64, snapshot: Option<EntryId>) {
        for last in self.snapshots.extract_if(.., |last| Some(*last) < snapshot).collect::<Vec<_>>()
        {
            self.step(Step::Remove { name: Name::Snapshot(last) });
        }
        let needed = self.segments.split_off(&first_needed);
        for (number, (file, length, _)) in std::mem::replace(&mut self.segments, needed) {
            let (from, to) = (Name::Segment(number), Name::Spare(number));
            if self.spares.len() < SPARES_MAX {
                self.step(Step::Rename { from, to });
                self.spares.push((to, file, length));
            } else {
                self.step(Step::Remove { name: from });
            }
        }
        self.step(Step::SyncDirectory);
    }

    fn store_in_background(&mut self, mut snapshot: Snapshot) {
        if self.storing.is_some() {
            return;
        }
        let known = self.values.len();
        snapshot.store.adopt_files(self.listed.clone());
        snapshot.store.write_files(&mut self.values, u64::MAX).expect("memory has space");
        for (number, bytes) in self.values.clone().into_iter().skip(known) {
            let file = self.create(name_in(&snapshot.store.files(), number), 0);
            self.step(Step::Write { file, offset: 0, bytes: bytes.to_vec() });
            self.step(Step::SyncFile { file });
            self.step(Step::SyncDirectory);
        }
        let chunk = Encoder::local(snapshot.clone(), usize::MAX).chunk(0);
        self.store(snapshot.meta.last, chunk.ok().flatten().expect("it reads no value").0);
        self.storing = Some(snapshot);
    }

    fn store(&mut self, last: EntryId, bytes: Vec<u8>) {
        let (from, to) = (Name::Temporary(last), Name::Snapshot(last));
        let file = self.create(from, 0);
        self.step(Step::Write { file, offset: 0, bytes });
        self.step(Step::SyncFile { file });
        self.step(Step::Rename { from, to });
        self.step(Step::SyncDirectory);
        self.snapshots.push(last);
    }

    fn create(&mut self, name: Name, length: usize) -> FileId {
        let file = self.files;
        self.files += 1;
        self.step(Step::Create { name, file, length });
        file
    }

    fn step(&mut self, step: Step) {
        self.recording.steps.push(step);
    }
}

/// The name of the file with this `number` among `files`.
fn name_in(files: &StoreFiles, number: u64) -> Name {
    if files.values().contains(number) { Name::Values(number) } else { Name::Journal(number) }
}
