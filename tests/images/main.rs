//! Crash and corruption tests for the on-disk format. An image is one possible state of a node's
//! data directory after a crash or a disk fault.
//!
//! After a crash, recovery must return everything that was durable, plus at most later writes that
//! fully reached the disk. After corruption, it must return the original state or an error. The
//! only exception is corruption at the very end of the log, which looks like a torn write.
//!
//! The writes come from runs of a small cluster with fixed seeds. A [sample](sweep) has one run,
//! and a full sweep 16.
//!
//! `images/errors.rs` takes its images from the node's real code instead, after it has made one
//! file operation fail.

#[path = "../common/cluster.rs"]
mod cluster;
mod corruption;
mod crash;
mod directory;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod errors;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod faulty_disk;
mod native;
mod recording;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod syscalls;
#[path = "../common/tape.rs"]
mod tape;
#[path = "../common/writes.rs"]
mod writes;

use cluster::{Cluster, DurableState, apply};
use corruption::Fault;
use directory::{Directory, Name, Step};
use native::Outcome;
use raft_kv_consensus::{Entry, HardState, Payload};
use raft_kv_log::wal::{DiskWrite, Snapshot};
use raft_kv_protocol::api::{self, Command, Condition};
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::{Index, NodeId, Term};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_testbed::sweep;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use recording::{Record, Recording};
use tape::Tape;

/// The first seed, chosen because the runs from here on take many snapshots and recycle segments.
const FIRST_RUN: u64 = 295;

/// The length of a run's tape. One cluster action consumes about three bytes.
const RUN_BYTES: usize = 1000;

/// Segment sizes. They are small, so that a run opens many segments and recycles some.
const SEGMENT_BYTES: [u64; 3] = [384, 512, 1024];

/// One node's writes during a run, and the file operations that they caused.
struct Run {
    name: String,
    segment_bytes: u64,
    writes: Vec<DiskWrite>,
    recording: Recording,
}

fn runs() -> impl Iterator<Item = Run> {
    first_runs(sweep::size(1, 16))
}

fn first_runs(count: u64) -> impl Iterator<Item = Run> {
    let segment_bytes = |seed: u64| SEGMENT_BYTES[seed as usize % SEGMENT_BYTES.len()];
    let seeds = FIRST_RUN..FIRST_RUN + count;
    seeds.flat_map(move |seed| run(seed, RUN_BYTES, segment_bytes(seed))).chain([
        conflicts(),
        installation(),
        checkpoints(),
        fixed(),
    ])
}

/// Runs a cluster with the given seed, and returns one `Run` per node.
fn run(seed: u64, length: usize, segment_bytes: u64) -> Vec<Run> {
    let bytes = random_bytes(seed, length);
    let (mut tape, mut cluster) = (Tape::new(&bytes), Cluster::new(3));
    while !tape.is_empty() {
        cluster.random_step(&mut tape);
    }
    let record = |(id, node): (_, cluster::Recorder)| {
        let name = format!("run {seed}, node {id}");
        Run::new(name, node.written, segment_bytes, &random_bytes(!seed, length))
    };
    // Skip a node that has just lost its disk and has written nothing since.
    let disks = cluster.testbed.nodes.into_iter().map(|(id, node)| (id, node.driver.storage));
    disks.filter(|(_, node)| !node.written.is_empty()).map(record).collect()
}

/// Returns the first run in which a node installs its leader's snapshot. Few do.
fn installation() -> Run {
    let mut runs = (0..1_000).flat_map(|seed| run(seed, RUN_BYTES, SEGMENT_BYTES[0]));
    runs.find(|run| run.writes.iter().any(|write| write.installed.is_some()))
        .expect("some run does")
}

/// Returns the run of the golden file. It has combinations that random runs rarely reach, such as a
/// leader's snapshot that replaces a longer log.
fn fixed() -> Run {
    let writes = writes::writes(&Default::default());
    Run::new("fixed".to_owned(), writes, SEGMENT_BYTES[0], &random_bytes(2, RUN_BYTES))
}

/// Returns a run with many log conflicts, which are rare in random runs.
fn conflicts() -> Run {
    let (mut state, mut writes) = (DurableState::default(), Vec::new());
    for _ in 0..10 {
        let more = divergent_writes(&state);
        more.iter().for_each(|write| apply(&mut state, write));
        writes.extend(more);
    }
    Run::new("conflicts".to_owned(), writes, SEGMENT_BYTES[0], &random_bytes(1, RUN_BYTES))
}

/// Returns a run whose snapshots write, rewrite and drop value files. The values of random runs are
/// too small for that.
fn checkpoints() -> Run {
    let hard_state = Some(HardState { term: Term(1), vote: None });
    let mut writes = vec![DiskWrite { hard_state, ..DiskWrite::default() }];
    let mut state = Snapshot::default();
    state
        .store
        .values_mut()
        .set_limits(ValueLimits { inline_bytes_max: 0, ..ValueLimits::default() });
    for keys in ["a b c", "a b", "d", "a b d", "c", "a"] {
        let first = state.meta.last.index.next();
        let set = |key: &'static str| {
            api::Write::set(key.into(), format!("{key} at {first}").into(), Condition::Any)
        };
        let entry = |write| {
            let payload = Payload::Command(Command::new(None, write).encode());
            Entry { term: Term(1), time: ClusterTime(first.0), payload }
        };
        let entries =
            Vec::from_iter(keys.split(' ').map(set).chain([api::Write::Purge]).map(entry));
        entries.iter().for_each(|entry| state.apply(entry).expect("the command is valid"));
        writes.push(DiskWrite { first, entries, ..DiskWrite::default() });
        writes.push(DiskWrite { snapshot: Some(Box::new(state.clone())), ..DiskWrite::default() });
    }
    // With these choices, each snapshot completes before the next begins.
    Run::new("checkpoints".to_owned(), writes, SEGMENT_BYTES[0], &[1; RUN_BYTES])
}

fn random_bytes(seed: u64, length: usize) -> Vec<u8> {
    let mut rng = Pcg32::seed_from_u64(seed);
    (0..length).map(|_| rng.next_u32() as u8).collect()
}

#[test]
fn runs_cover_every_kind_of_write_and_file_operation() {
    let mut count = [0; 9];
    for run in first_runs(8) {
        let mut log = DurableState::default();
        for write in &run.writes {
            let last = last(&log);
            let conflict = !write.entries.is_empty() && write.first <= last;
            count[0] += usize::from(write.hard_state.is_some());
            count[1] += usize::from(conflict);
            count[2] += usize::from(write.installed.is_some());
            count[3] += usize::from(write.snapshot.is_some());
            let is_change = |entry: &Entry| matches!(entry.payload, Payload::Configuration(_));
            count[7] += usize::from(write.entries.iter().any(is_change));
            let vote = write.hard_state.is_some_and(|state| state.vote.is_some());
            count[8] += usize::from(vote && write.entries.is_empty());
            apply(&mut log, write);
        }
        for step in &run.recording.steps {
            match step {
                Step::Create { name: Name::Segment(_), .. } => count[4] += 1,
                Step::Rename { from: Name::Spare(_), .. } => count[5] += 1,
                Step::Remove { name: Name::Segment(_) } => count[6] += 1,
                _ => {}
            }
        }
    }
    let [terms, conflicts, installed, taken, opened, recycled, removed, changes, votes] = count;
    assert!(terms >= 50 && conflicts >= 10 && installed > 0 && taken >= 5, "{count:?}");
    assert!(opened >= 20 && recycled > 0 && removed > 0, "{count:?}");
    assert!(changes >= 10 && votes >= 10, "{count:?}");
    let drops_values = |step: &&Step| matches!(step, Step::Remove { name: Name::Values(_) });
    assert!(checkpoints().recording.steps.iter().filter(drops_values).count() >= 3);
}

#[test]
fn crash_recovers_all_durable_state_and_nothing_unwritten() {
    let (mut images, mut torn) = (0_u64, 0_u64);
    for run in runs() {
        crash::images(&Directory::default(), &run.recording.steps, |steps, dir| {
            images += 1;
            torn += u64::from(run.check_recovery(steps, &dir));
        });
    }
    println!("{images} images, {torn} of them torn");
    assert!(images > sweep::size(20_000, 100_000), "only {images} images: the runs are too short");
}

#[test]
fn crash_during_repair_recovers_the_same_state() {
    let mut images = 0_u64;
    for run in runs() {
        let mut image_number = 0;
        crash::images(&Directory::default(), &run.recording.steps, |steps, dir| {
            image_number += 1;
            let (_, replayed) = dir.recover().expect("a crash image is recoverable");
            if image_number % 128 > 0 || !replayed.tail.torn {
                return;
            }
            let expected = &run.recording.states[run.recording.records_in(&dir, steps)];
            crash::images(&dir, &dir.repair(&replayed.tail), |_, again| {
                images += 1;
                let (durable, _) =
                    again.recover().unwrap_or_else(|error| panic!("{}: {error}", run.name));
                assert!(
                    durable == *expected,
                    "{}: an interrupted repair changed the recovered state",
                    run.name
                );
            });
        });
    }
    println!("{images} images");
    assert!(images > sweep::size(20_000, 100_000), "only {images} images");
}

/// Yields the directory and its state at every `every`-th sync point, with a sync marker appended.
fn with_sync_marker(
    run: &Run,
    every: usize,
) -> impl Iterator<Item = (Directory, DurableState)> + '_ {
    run.recording.sync_points().step_by(every).map(|steps| {
        let mut dir = run.recording.directory_after(steps);
        let mark = Recording::record(&dir, &[], run.segment_bytes, &mut Tape::new(&[]));
        mark.steps.iter().for_each(|step| dir.execute(step));
        let (durable, _) = dir.recover().expect("the directory is intact");
        (dir, durable)
    })
}

#[test]
fn bit_flip_before_a_sync_marker_is_detected_or_harmless() {
    let (mut detected, mut harmless) = (0_u64, 0_u64);
    for run in runs() {
        for (dir, expected) in with_sync_marker(&run, 4) {
            corruption::bit_flips(&dir, |name, byte, corrupted| match corrupted.recover() {
                Err(_) => detected += 1,
                Ok((durable, _)) => {
                    harmless += 1;
                    assert!(
                        durable == expected,
                        "{}: an undetected flip in byte {byte} of {name:?} changed the state",
                        run.name
                    );
                }
            });
        }
    }
    println!("{detected} flips detected, {harmless} harmless");
    assert!(
        detected > sweep::size(20_000, 100_000),
        "only {detected} flips were detected: the directories hold too little data"
    );
}

/// This is why sync markers exist: without a later record, nothing shows that the newest record was
/// durable, so its corruption looks like a torn write.
#[test]
fn bit_flip_without_a_sync_marker_loses_at_most_the_newest_record() {
    let (mut detected, mut harmless, mut cut) = (0_u64, 0_u64, 0_u64);
    for run in runs() {
        let steps = run.recording.sync_points().last().expect("the run has writes");
        let dir = run.recording.directory_after(steps);
        let (before, _) = dir.recover().expect("the directory is intact");
        let writes = &divergent_writes(&before)[..1];
        let more = Recording::record(&dir, writes, run.segment_bytes, &mut Tape::new(&[]));
        let unmarked = more.sync_points().next().expect("the run has writes");
        let mut dir = dir;
        more.steps[..unmarked].iter().for_each(|step| dir.execute(step));
        let (after, _) = dir.recover().expect("the directory is intact");
        corruption::bit_flips(&dir, |name, byte, corrupted| match corrupted.recover() {
            Err(_) => detected += 1,
            Ok((durable, _)) if durable == after => harmless += 1,
            Ok((durable, _)) => {
                cut += 1;
                let newest = &more.records[0];
                let is_newest = dir.names[&name] == newest.file && newest.covers(byte);
                assert!(durable == before && is_newest, "{}: byte {byte} of {name:?}", run.name);
            }
        });
    }
    println!("{detected} flips detected, {harmless} harmless, {cut} lost the newest record");
    assert!(
        cut > sweep::size(300, 1_000),
        "only {cut} flips lost a record: the test misses the newest record"
    );
}

#[test]
fn corrupt_block_is_detected_unless_the_log_ends_in_it() {
    for size in [512, 4096] {
        let (mut detected, mut harmless, mut at_the_end) = (0_u64, 0_u64, 0_u64);
        for run in (0..2).flat_map(|seed| run(seed, 16 * RUN_BYTES, 32 << 10)) {
            let history: Vec<Directory> = run
                .recording
                .sync_points()
                .map(|steps| run.recording.directory_after(steps))
                .collect();
            let dir = history.last().expect("the run has writes");
            let (recording, (expected, _)) =
                (&run.recording, dir.recover().expect("the directory is intact"));
            let mark = recording.records.last().expect("the run has writes");
            corruption::blocks(dir, &history, size, |fault, corrupted| match corrupted.recover() {
                Err(_) => detected += 1,
                Ok((durable, _)) if durable == expected => harmless += 1,
                Ok((durable, _)) => {
                    at_the_end += 1;
                    let Fault { kind, file, range } = fault;
                    let overlaps = |record: &&Record| {
                        record.file == *file
                            && record.offset < range.end
                            && range.start < record.offset + record.bytes.len()
                    };
                    let first = recording.records.iter().position(|record| overlaps(&record));
                    let is_earlier =
                        first.is_some_and(|n| recording.states[n..].contains(&durable));
                    assert!(
                        overlaps(&mark) && is_earlier,
                        "{}: undetected {kind} block at {range:?} of file {file}: {durable:?}",
                        run.name
                    );
                }
            });
        }
        println!(
            "{size} bytes: {detected} blocks detected, {harmless} harmless, \
             {at_the_end} at the end of the log"
        );
        assert!(detected > 100, "only {detected} blocks were detected");
    }
}

/// After the first crash, the node makes different writes than it was about to. Unacknowledged
/// writes from before the first crash may reappear only if no new record has reached the disk.
#[test]
fn second_crash_recovers_what_was_durable_after_the_restart() {
    let (mut images, mut revived) = (0_u64, 0_u64);
    for run in runs() {
        let mut image_number = 0;
        crash::images(&Directory::default(), &run.recording.steps, |steps, mut dir| {
            image_number += 1;
            if image_number % 1399 > 0 {
                return;
            }
            let present = run.recording.records_in(&dir, steps);
            let (durable, replayed) = dir.recover().expect("a crash image is recoverable");
            dir.repair(&replayed.tail).iter().for_each(|step| dir.execute(step));
            let (writes, bytes) = (divergent_writes(&durable), random_bytes(image_number, 8));
            let second =
                Recording::record(&dir, &writes, run.segment_bytes, &mut Tape::new(&bytes));
            let earlier = &run.recording.states[present..];
            crash::images(&dir, &second.steps, |steps, dir| {
                images += 1;
                let expected = &second.states[second.records_in(&dir, steps)];
                let (durable, _) =
                    dir.recover().unwrap_or_else(|error| panic!("{}: {error}", run.name));
                let reappeared = durable != *expected;
                revived += u64::from(reappeared);
                let is_allowed = second.records_in(&dir, steps) == 0 && earlier.contains(&durable);
                assert!(
                    !reappeared || is_allowed,
                    "{}, image {image_number}: recovered\n{durable:?}\nbut expected\n{expected:?}",
                    run.name
                );
            });
        });
    }
    println!("{images} images, {revived} with writes from before the first crash");
    assert!(images > sweep::size(20_000, 100_000), "only {images} images");
}

/// Checks only a sample of the images, because a real file system is slow.
#[test]
fn real_node_recovers_and_repairs_crash_images() {
    let temp_dir = native::temp_dir();
    let (path, identity) = (temp_dir.path(), native::identity().encode());
    let (mut images, mut repaired) = (0_u64, 0_u64);
    for run in runs() {
        let mut image_number = 0;
        crash::images(&Directory::default(), &run.recording.steps, |steps, dir| {
            image_number += 1;
            if image_number % 797 > 0 {
                return;
            }
            images += 1;
            let expected = &run.recording.states[run.recording.records_in(&dir, steps)];
            let memory = Outcome::Recovered(Box::new((native::identity(), expected.clone())));
            native::fill(path, &dir, identity.as_bytes());
            assert!(native::inspect(path) == memory, "{}, image {image_number}", run.name);
            let (durable, was_torn) = native::open(path);
            repaired += u64::from(was_torn);
            assert!(
                durable == *expected,
                "{}, image {image_number}: opening the directory changed the recovered state",
                run.name
            );
            let (durable, was_torn) = native::open(path);
            assert!(
                durable == *expected && !was_torn,
                "{}, image {image_number}: not repaired",
                run.name
            );
        });
    }
    println!("{images} images, {repaired} of them repaired");
    assert!(
        images > sweep::size(30, 100) && repaired > sweep::size(10, 30),
        "only {images} images, {repaired} of them repaired"
    );
}

#[test]
fn real_node_detects_every_harmful_bit_flip() {
    let temp_dir = native::temp_dir();
    let (path, identity) = (temp_dir.path(), native::identity().encode().into_bytes());
    let (mut bit_flips, mut detected) = (0_u64, 0_u64);
    for run in run(0, RUN_BYTES, SEGMENT_BYTES[0]) {
        for (dir, expected) in with_sync_marker(&run, 16) {
            let memory = Outcome::Recovered(Box::new((native::identity(), expected)));
            let mut check = |dir: &Directory, identity: &[u8]| {
                bit_flips += 1;
                native::fill(path, dir, identity);
                let outcome = native::inspect(path);
                detected += u64::from(outcome != memory);
                let is_rejected = matches!(outcome, Outcome::Rejected(_));
                assert!(is_rejected || outcome == memory, "{}: {outcome:?}", run.name);
            };
            corruption::bit_flips(&dir, |_, byte, corrupted| {
                // The in-memory test flips every bit, so a sample is enough here.
                if byte % 13 == 0 {
                    check(corrupted, &identity);
                }
            });
            for bit in 0..identity.len() * 8 {
                let mut changed = identity.clone();
                changed[bit / 8] ^= 1 << (bit % 8);
                check(&dir, &changed);
            }
        }
    }
    println!("{bit_flips} flips, {detected} of them detected");
    assert!(detected > 1_000, "only {detected} of {bit_flips} flips were detected");
}

impl Run {
    fn new(name: String, writes: Vec<DiskWrite>, segment_bytes: u64, choices: &[u8]) -> Self {
        let tape = &mut Tape::new(choices);
        let recording = Recording::record(&Directory::default(), &writes, segment_bytes, tape);
        Self { name, segment_bytes, writes, recording }
    }

    /// Asserts that a crash image recovers to exactly the state of its complete records. Returns
    /// whether the log has a torn tail.
    fn check_recovery(&self, steps: usize, dir: &Directory) -> bool {
        let recording = &self.recording;
        let present = recording.records_in(dir, steps);
        let (durable, replayed) = dir.recover().unwrap_or_else(|error| {
            panic!("{}, crash after step {steps}: mistaken for corruption: {error}", self.name)
        });
        let found = || recording.states.iter().rposition(|state| *state == durable);
        assert!(
            durable == recording.states[present],
            "{}, crash after step {steps}: {present} records are present, but recovery returned \
             the state after {:?}: {durable:?}",
            self.name,
            found()
        );
        replayed.tail.torn
    }
}

/// Returns writes that diverge from the recorded run: a new term, new entries and a conflict.
fn divergent_writes(state: &DurableState) -> Vec<DiskWrite> {
    let HardState { term, .. } = state.hard_state;
    let (term, last) = (term.next(), last(state));
    let entry = |term, index: u64| Entry {
        term,
        time: ClusterTime(index),
        payload: Payload::Command(format!("entry {index} of a second run").into_bytes().into()),
    };
    let hard_state = Some(HardState { term, vote: Some(NodeId(2)) });
    let (first, entries) = (last.next(), vec![entry(term, 1), entry(term, 2)]);
    let conflict = vec![entry(term.next(), 3)];
    vec![
        DiskWrite { hard_state, ..DiskWrite::default() },
        DiskWrite { first, entries, ..DiskWrite::default() },
        DiskWrite { first: first.next(), entries: conflict, ..DiskWrite::default() },
    ]
}

fn last(log: &DurableState) -> Index {
    let base = log.snapshot.as_ref().map_or(0, |snapshot| snapshot.meta.last.index.0);
    Index(base + log.entries.len() as u64)
}
