//! Returns an error from each file operation of the node's real code, one at a time.
//!
//! After an error, a node may stop or go on, but it must lose nothing that it has acknowledged.
//! Each test first runs its workload without a fault, to list the operations. It then repeats the
//! workload on a new directory for each of them, with `EIO` and, where that can happen, `ENOSPC`.

use crate::faulty_disk::{Fault, FaultyDisk, IMAGE_FILE_BYTES, Image, Operation};
use crate::native::{self, Outcome};
use crate::syscalls::{Call, bypassing};
use raft_kv_client::{Client, ClientError};
use raft_kv_consensus::{Entry, HardState, Payload};
use raft_kv_launcher::{Port, WAIT_TIMEOUT, wait_until};
use raft_kv_log::wal::{DiskWrite, Snapshot};
use raft_kv_protocol::api::{self, Command, Condition};
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::{Index, Term};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_server::testing::StandaloneStorage;
use raft_kv_server::{Node, NodeError, NodeOptions};
use raft_kv_testbed::sweep;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, thread};

/// How many runs happen at once. A run mostly waits for the writer thread's timers.
const PARALLEL_RUNS: usize = 6;

/// The length of a value in the test of checkpoints. Two of them fill a value file.
const VALUE_BYTES: usize = 2_000;

#[test]
fn no_failed_operation_loses_a_file_that_a_checkpoint_needs() {
    let checked = Mutex::new(BTreeSet::new());
    // After a failed fsync of the directory, it is unknown which snapshot a name leads to.
    let is_sampled = |fault: &Fault| {
        let Operation { thread, call, file } = &fault.operation;
        let is_checkpoint = thread == "checkpoint" || thread == "disk";
        is_checkpoint && *call == Call::Sync && file == "member" && fault.errno == libc::EIO
    };
    sweep_faults(is_sampled, |disk| {
        let mut workload = Checkpoints { disk, state: Snapshot::default(), log: Vec::new() };
        check_outcome(disk, disk.run(|| workload.run()));
        for image in disk.images() {
            let is_new = checked.lock().unwrap().insert(image.clone());
            if is_new {
                check_image(&image, &workload.log);
            }
        }
    });
}

#[test]
fn no_failed_operation_loses_a_value_or_the_undo_history_of_a_node() {
    let is_sampled = |fault: &Fault| {
        let Operation { call, file, .. } = &fault.operation;
        *call == Call::Sync && file.contains("journal") && fault.errno == libc::EIO
    };
    sweep_faults(is_sampled, |disk| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let port = Port::claim();
        let mut options = NodeOptions::initial_member(1, &[port.address()], disk.path().to_owned());
        options.memory_bytes = Some(256 << 20);
        let mut workload = Requests::default();
        check_outcome(disk, disk.run(|| runtime.block_on(workload.run(&options))));
        // By design, a node gives up undo history that it has no space for, or cannot read.
        let keeps_history = disk.injected().is_none_or(|fault| {
            let is_read = matches!(fault.operation.call, Call::Open | Call::Stat | Call::Read);
            fault.errno == libc::EIO && !is_read
        });
        runtime.block_on(workload.check(options, keeps_history));
    });
}

/// Calls `test` without a fault, and then with each fault that was possible in that run. A sample
/// has only those that `is_sampled` chooses, and a few others.
fn sweep_faults(is_sampled: impl Fn(&Fault) -> bool, test: impl Fn(&Arc<FaultyDisk>) + Sync) {
    let failures = Mutex::new(Vec::new());
    let run = |fault: Option<Fault>| {
        let disk = FaultyDisk::new(fault.clone());
        if catch_unwind(AssertUnwindSafe(|| test(&disk))).is_err() {
            failures.lock().unwrap().push(format!("{fault:?}"));
        }
        disk
    };
    let mut faults = Vec::new();
    on_threads(1, || run(None).possible_faults(), |possible| faults = possible);
    assert!(failures.lock().unwrap().is_empty(), "the run without a fault has failed");
    let calls = BTreeSet::from_iter(faults.iter().map(|fault| fault.operation.call));
    assert!(calls.len() >= 8, "only these calls are intercepted: {calls:?}");
    assert!(faults.iter().any(&is_sampled), "the sample misses the operations that it is for");

    let possible = faults.len();
    let step = sweep::size(possible / 3, 1);
    let chosen = faults.into_iter().enumerate();
    let chosen = chosen.filter(|(number, fault)| number % step == step / 2 || is_sampled(fault));
    let queue = Vec::from_iter(chosen.map(|(_, fault)| fault));
    let tried = queue.len();
    let queue = Mutex::new(queue);
    let next = || queue.lock().unwrap().pop();
    let run_queue = || {
        let disks = std::iter::from_fn(next).map(|fault| run(Some(fault)));
        disks.filter(|disk| disk.injected().is_some()).count()
    };
    let mut injected = 0;
    on_threads(PARALLEL_RUNS, run_queue, |count| injected += count);

    println!("{possible} possible faults, {tried} tried, {injected} injected");
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "these faults fail the test:\n{}", failures.join("\n"));
    // Timers decide how often a few operations happen, so a run may not reach its fault.
    assert!(injected > tried / 2, "only {injected} of {tried} runs reached their fault");
}

/// Runs `work` on `count` threads of one name, since that is a part of an operation's class.
fn on_threads<T: Send>(count: usize, work: impl Fn() -> T + Sync, mut collect: impl FnMut(T)) {
    thread::scope(|scope| {
        let spawn = |_| thread::Builder::new().name("test".to_owned()).spawn_scoped(scope, &work);
        for thread in Vec::from_iter((0..count).map(spawn)) {
            collect(thread.unwrap().join().unwrap());
        }
    });
}

/// Checks that a workload has stopped only for its fault, and that no thread has panicked.
fn check_outcome(disk: &FaultyDisk, outcome: Result<(), impl ToString>) {
    if let Err(message) = outcome.map_err(|error| error.to_string()) {
        assert!(disk.injected().is_some(), "an error without a fault: {message}");
        assert!(!message.contains("see the lines above"), "a thread of the node has panicked");
    }
}

/// Checks that `image` recovers to the state after a part of `log` that has all that was
/// acknowledged, and that every value is readable.
fn check_image(image: &Image, log: &[Entry]) {
    let recovered = match native::inspect(image.mount().path()) {
        Outcome::Recovered(recovered) => recovered.1,
        Outcome::Rejected(reason) if reason == "empty directory" => Default::default(),
        Outcome::Rejected(reason) => panic!("{reason}; the files are {:#?}", image.names()),
    };
    let mut state = recovered.snapshot.unwrap_or_default();
    recovered.entries.iter().for_each(|entry| state.apply(entry).unwrap());
    let last = state.meta.last.index.0;
    assert!(last >= image.acknowledged, "{last} of {} entries are left", image.acknowledged);
    let mut expected = Snapshot::default();
    log[..last as usize].iter().for_each(|entry| expected.apply(entry).unwrap());
    assert!(state == expected, "the state after entry {last} is wrong");
}

/// Plays a replica that takes every kind of checkpoint. Its value files are tiny, so that a few
/// values reach what takes a real node a hundred megabytes.
struct Checkpoints<'a> {
    disk: &'a FaultyDisk,
    state: Snapshot,
    log: Vec<Entry>,
}

impl Checkpoints<'_> {
    fn run(&mut self) -> Result<(), NodeError> {
        self.state.store.values_mut().set_limits(Self::limits());
        self.with_storage(Self::purge_in_two_checkpoints)?;
        self.with_storage(Self::restart_and_install)
    }

    fn limits() -> ValueLimits {
        ValueLimits { file_bytes: 2 * VALUE_BYTES as u64, ..ValueLimits::default() }
    }

    fn with_storage(
        &mut self,
        work: fn(&mut Self, &mut StandaloneStorage) -> Result<(), NodeError>,
    ) -> Result<(), NodeError> {
        let mut storage = StandaloneStorage::open(self.disk.path(), native::identity())?;
        let result = work(self, &mut storage);
        storage.stop().and(result)
    }

    /// The purge has more files to rewrite than one checkpoint may, so a second one follows without
    /// a new entry. Its snapshot has the same name as the first.
    fn purge_in_two_checkpoints(
        &mut self,
        storage: &mut StandaloneStorage,
    ) -> Result<(), NodeError> {
        let hard_state = Some(HardState { term: Term(1), vote: None });
        storage.write(DiskWrite { hard_state, ..DiskWrite::default() })?;
        self.append(storage, (0..12).map(|key| set(key, 'a')))?;
        self.checkpoint(storage)?;
        let delete = |key: u8| api::Write::delete(vec![key].into(), Condition::Any);
        self.append(storage, (0..12).step_by(2).map(delete).chain([api::Write::Purge]))?;
        let first = self.checkpoint(storage)?;
        let second = self.checkpoint(storage)?;
        assert!(first != second || self.disk.injected().is_some(), "no file was rewritten");
        Ok(())
    }

    /// A leader's snapshot overtakes a checkpoint. It has its values inline, so the next checkpoint
    /// moves them into files, again under the same name.
    fn restart_and_install(&mut self, storage: &mut StandaloneStorage) -> Result<(), NodeError> {
        self.state = storage.load(self.state.meta.clone(), Self::limits())?;
        self.append(storage, [set(0, 'b')])?;
        storage.write(DiskWrite {
            snapshot: Some(Box::new(self.state.clone())),
            ..DiskWrite::default()
        })?;

        self.extend_log([set(1, 'c')]);
        let mut leader = Snapshot::default();
        self.log.iter().for_each(|entry| leader.apply(entry).unwrap());
        self.state = Snapshot::default();
        storage.discard_checkpoint()?;
        storage.write(DiskWrite::installing(&leader))?;
        self.disk.acknowledge(self.log.len() as u64);
        self.state = storage.load(leader.meta, Self::limits())?;
        self.checkpoint(storage)?;
        self.append(storage, [set(2, 'd')])
    }

    fn append(
        &mut self,
        storage: &mut StandaloneStorage,
        writes: impl IntoIterator<Item = api::Write>,
    ) -> Result<(), NodeError> {
        let first = Index(self.log.len() as u64 + 1);
        let entries = self.extend_log(writes);
        entries.iter().for_each(|entry| self.state.apply(entry).unwrap());
        storage.write(DiskWrite { first, entries, ..DiskWrite::default() })?;
        self.disk.acknowledge(self.log.len() as u64);
        Ok(())
    }

    /// Adds an entry to the log for each of `writes`, and returns those.
    fn extend_log(&mut self, writes: impl IntoIterator<Item = api::Write>) -> Vec<Entry> {
        let before = self.log.len();
        for write in writes {
            let payload = Payload::Command(Command::new(None, write).encode());
            let time = ClusterTime(self.log.len() as u64);
            self.log.push(Entry { term: Term(1), time, payload });
        }
        assert!(
            self.log.len() * VALUE_BYTES < IMAGE_FILE_BYTES as usize / 2,
            "the log is too long"
        );
        self.log[before..].to_vec()
    }

    /// Writes a checkpoint, and returns the numbers of its value files.
    fn checkpoint(&mut self, storage: &mut StandaloneStorage) -> Result<Vec<u64>, NodeError> {
        self.wait_for_background_work();
        let files = storage.checkpoint(self.state.clone())?;
        let numbers = files.values().iter().map(|(number, _)| number).collect();
        self.state.store.adopt_files(files);
        Ok(numbers)
    }

    /// Waits until the node has its spares, and has deleted what it no longer needs. A wrong
    /// deletion would otherwise queue behind that work, and the node could stop before its turn.
    fn wait_for_background_work(&self) {
        let member = self.disk.path().join("member");
        let listed = self.state.store.values().files().iter().count();
        wait_until("the writer is idle", || {
            self.disk.injected().is_some()
                || (count_files(&member, |name| name.starts_with("spare-")) == 3
                    && count_files(&member, |name| name.starts_with("values-")) == listed
                    && count_files(&member, |name| name.starts_with("snapshot-")) <= 1
                    && count_files(&member, |name| name.ends_with(".tmp")) == 0)
        });
    }
}

fn set(key: u8, letter: char) -> api::Write {
    let value = format!("{letter}{key:x}").repeat(VALUE_BYTES / 2);
    api::Write::set(vec![key].into(), value.into(), Condition::Any)
}

/// Sends requests to a whole node, which starts, purges, compacts, commits a checkpoint
/// and restarts.
#[derive(Default)]
struct Requests {
    /// The acknowledged puts, in order. Only [`VERSIONED_KEY`] is written more than once.
    acknowledged: Vec<(String, String)>,
}

/// The key whose old versions move into the undo history.
const VERSIONED_KEY: &str = "versioned";

impl Requests {
    async fn run(&mut self, options: &NodeOptions) -> Result<(), String> {
        let member = options.data_dir.join("member");
        with_node(options, async |client| {
            self.set(client, "before the purge", "a".repeat(200)).await?;
            client.purge().await?;
            wait_for_files(&member, |name| name == "purged", 1).await;
            for version in ["b", "c", "d"] {
                self.set(client, VERSIONED_KEY, version.repeat(200)).await?;
            }
            client.compact(client.revision().await?).await?;
            // These start a checkpoint, which retires the log that has the compacted versions.
            for number in 0..7 {
                self.set(client, &format!("large {number}"), "e".repeat(1 << 20)).await?;
            }
            wait_for_files(&member, |name| name.starts_with("values-"), 2).await;
            Ok(())
        })
        .await?;
        with_node(options, async |client| self.set(client, "restarted", "f".repeat(200)).await)
            .await
    }

    async fn set(&mut self, client: &Client, key: &str, value: String) -> Result<(), ClientError> {
        client.set(key.to_owned(), value.clone()).await?;
        self.acknowledged.push((key.to_owned(), value));
        Ok(())
    }

    /// Starts the node on a healthy disk, and reads all that it has acknowledged.
    async fn check(&self, options: NodeOptions, keeps_history: bool) {
        let checked = with_node(&options, async |client| {
            for (key, value) in &self.acknowledged {
                if key == VERSIONED_KEY && keeps_history {
                    let history = client.history(VERSIONED_KEY).await?;
                    let mut versions = history.iter().filter_map(|(item, _)| item.value.as_ref());
                    assert!(versions.any(|found| **found == *value.as_bytes()), "{value} is lost");
                } else {
                    let found = client.get(key.clone()).await?.and_then(|item| item.value);
                    // Later versions sort later, and the last may not have been acknowledged.
                    let is_kept = found.is_some_and(|found| {
                        *found == *value.as_bytes()
                            || (key == VERSIONED_KEY && *found > *value.as_bytes())
                    });
                    assert!(is_kept, "the value of `{key}` is lost");
                }
            }
            Ok(())
        });
        checked.await.expect("the node works again");
    }
}

/// Starts a node, runs `work` until that ends or the node fails, and stops the node.
async fn with_node(
    options: &NodeOptions,
    work: impl AsyncFnOnce(&Client) -> Result<(), ClientError>,
) -> Result<(), String> {
    let node = Node::start(options.clone()).await.map_err(|error| error.to_string())?;
    let client = node.client(WAIT_TIMEOUT);
    let result = tokio::select! {
        result = work(&client) => result.map_err(|error| error.to_string()),
        error = node.failed() => Err(error.to_string()),
    };
    drop(client);
    node.shutdown().await.map_err(|error| error.to_string()).and(result)
}

/// Waits until `directory` has at least `count` files whose names match.
async fn wait_for_files(directory: &Path, matches: impl Fn(&str) -> bool, count: usize) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while count_files(directory, &matches) < count {
        assert!(Instant::now() < deadline, "the node neither makes progress nor stops");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn count_files(directory: &Path, matches: impl Fn(&str) -> bool) -> usize {
    bypassing(|| {
        let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_str().is_some_and(&matches)).count()
    })
}
