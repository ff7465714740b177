//! A real directory in which one chosen file operation fails, and the images that a crash would
//! leave of it afterwards.

use crate::syscalls::{self, Call, Interceptor};
use libc::{EIO, ENOSPC, c_int};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tempfile::TempDir;

/// How much of each file an image keeps. The rest must be zeros, as in a segment with few records.
pub(crate) const IMAGE_FILE_BYTES: u64 = 128 << 10;

/// A class of file operations. The threads of a node interleave differently in every run, so an
/// operation is identified by its position within its class, and not among all operations.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Operation {
    pub(crate) thread: String,
    pub(crate) call: Call,
    /// The path within the data directory without its numbers, such as `member/values.val`.
    pub(crate) file: String,
}

/// An error from one file operation. The operation has no effect.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) operation: Operation,
    /// How many operations of that class succeed first.
    pub(crate) position: usize,
    pub(crate) errno: c_int,
}

/// The files that recovery would find after a crash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Image {
    files: BTreeMap<String, Content>,
    /// The last log index that was acknowledged before the crash.
    pub(crate) acknowledged: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Content {
    /// Up to [`IMAGE_FILE_BYTES`].
    start: Vec<u8>,
    length: u64,
}

/// A temporary data directory with at most one [`Fault`].
pub(crate) struct FaultyDisk {
    _directory: TempDir,
    root: PathBuf,
    fault: Option<Fault>,
    /// Locked during each operation, so that an image is that of one moment.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    counts: BTreeMap<Operation, usize>,
    has_failed: bool,
    acknowledged: u64,
    /// The inode of each name in `member`, as of the last fsync of that directory.
    synced_names: BTreeMap<String, u64>,
    /// The content of each inode as of its last fsync. The open file keeps its number from reuse.
    synced_files: BTreeMap<u64, (Content, File)>,
    images: BTreeSet<Image>,
}

impl FaultyDisk {
    pub(crate) fn new(fault: Option<Fault>) -> Arc<Self> {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap().join("node");
        Arc::new(Self { _directory: directory, root, fault, state: Mutex::default() })
    }

    /// The data directory, which does not exist at first.
    pub(crate) fn path(&self) -> &Path {
        &self.root
    }

    /// Runs `work` with the fault armed.
    pub(crate) fn run<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        let result = syscalls::intercepting(&self.root, self.clone(), work);
        self.state.lock().unwrap().take_images(&self.member());
        result
    }

    /// Records that later images must have the log up to `index`.
    pub(crate) fn acknowledge(&self, index: u64) {
        self.state.lock().unwrap().acknowledged = index;
    }

    /// The fault, if its operation has happened.
    pub(crate) fn injected(&self) -> Option<&Fault> {
        self.fault.as_ref().filter(|_| self.state.lock().unwrap().has_failed)
    }

    /// The images after each deletion that followed the fault, and at the end of the run.
    pub(crate) fn images(&self) -> BTreeSet<Image> {
        self.state.lock().unwrap().images.clone()
    }

    /// Lists a fault for each operation so far, and for each error that it can return.
    pub(crate) fn possible_faults(&self) -> Vec<Fault> {
        let mut faults = Vec::new();
        for (operation, count) in &self.state.lock().unwrap().counts {
            let errors: &[c_int] = match operation.call {
                Call::Open | Call::Stat | Call::Read | Call::Remove => &[EIO],
                Call::Create | Call::Write | Call::Truncate | Call::Sync | Call::Rename => {
                    &[EIO, ENOSPC]
                }
            };
            // One loop fills each spare with zeros, in hundreds of equal steps.
            let is_filling = operation.file == "member/spare.wal.tmp"
                && matches!(operation.call, Call::Write | Call::Sync);
            let step = if is_filling { count.div_ceil(4) } else { 1 };
            for position in (0..*count).step_by(step) {
                let fault = |&errno| Fault { operation: operation.clone(), position, errno };
                faults.extend(errors.iter().map(fault));
            }
        }
        faults
    }

    fn member(&self) -> PathBuf {
        self.root.join("member")
    }

    fn classify(&self, call: Call, path: &Path) -> Operation {
        let is_number = |part: &&str| part.len() == 16 && u64::from_str_radix(part, 16).is_ok();
        let relative = path.strip_prefix(&self.root).unwrap().to_str().unwrap();
        let numbers = relative.split(['/', '-', '.']).filter(is_number);
        let file = numbers.fold(relative.to_owned(), |file, number| file.replacen(number, "", 1));
        let thread = std::thread::current().name().unwrap_or_default().to_owned();
        Operation { thread, call, file: file.replace("--", "-").replace("-.", ".") }
    }
}

impl Interceptor for FaultyDisk {
    fn intercept(
        &self,
        call: Call,
        path: &Path,
        execute: &mut dyn FnMut() -> bool,
    ) -> Result<(), c_int> {
        let operation = self.classify(call, path);
        let mut state = self.state.lock().unwrap();
        let count = state.counts.entry(operation.clone()).or_default();
        let position = *count;
        *count += 1;
        if let Some(fault) = &self.fault
            && fault.operation == operation
            && fault.position == position
        {
            state.has_failed = true;
            return Err(fault.errno);
        }
        match call {
            // A real fsync would only cost time, since this model decides what is durable.
            Call::Sync if path == self.member() => state.synced_names = inodes_in(path),
            Call::Sync => state.sync_file(path),
            Call::Remove => {
                let inode = fs::metadata(path).map(|metadata| metadata.ino()).ok();
                if execute() {
                    // In the worst case, a deletion reaches the disk before all earlier changes.
                    state.synced_names.retain(|_, other| Some(*other) != inode);
                    if state.has_failed || self.fault.is_none() {
                        state.take_images(&self.member());
                    }
                }
            }
            _ => _ = execute(),
        }
        Ok(())
    }
}

impl State {
    fn sync_file(&mut self, path: &Path) {
        if path.is_file() {
            let file = File::open(path).unwrap();
            self.synced_files.insert(file.metadata().unwrap().ino(), (Content::of(path), file));
        }
    }

    /// Takes two images: after a crash of the process, which keeps every change, and after a loss
    /// of power, which keeps only deletions and what has been fsynced.
    fn take_images(&mut self, member: &Path) {
        let current = inodes_in(member).into_keys().map(|name| {
            let content = Content::of(&member.join(&name));
            (name, content)
        });
        let synced = self.synced_names.iter().map(|(name, inode)| {
            let content = self.synced_files.get(inode).map(|(content, _)| content.clone());
            (name.clone(), content.unwrap_or_default())
        });
        for files in [current.collect(), synced.collect()] {
            self.images.insert(Image { files, acknowledged: self.acknowledged });
        }
    }
}

/// The files in `member` that recovery reads, with their inode numbers.
fn inodes_in(member: &Path) -> BTreeMap<String, u64> {
    let mut inodes = BTreeMap::new();
    for entry in fs::read_dir(member).into_iter().flatten() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        let kinds = ["identity", "segment-", "snapshot-", "values-", "journal-"];
        if kinds.iter().any(|kind| name.starts_with(kind)) && !name.ends_with(".tmp") {
            inodes.insert(name, entry.metadata().unwrap().ino());
        }
    }
    inodes
}

impl Content {
    fn of(path: &Path) -> Self {
        let file = File::open(path).unwrap();
        let length = file.metadata().unwrap().len();
        let mut start = Vec::new();
        file.take(IMAGE_FILE_BYTES).read_to_end(&mut start).unwrap();
        Self { start, length }
    }
}

impl Image {
    /// Creates a data directory with these files.
    pub(crate) fn mount(&self) -> TempDir {
        let root = crate::native::temp_dir();
        let member = root.path().join("member");
        fs::create_dir(&member).unwrap();
        for (name, content) in &self.files {
            let path = member.join(name);
            fs::write(&path, &content.start).unwrap();
            File::options().write(true).open(path).unwrap().set_len(content.length).unwrap();
        }
        root
    }

    /// The names of the files.
    pub(crate) fn names(&self) -> Vec<&String> {
        self.files.keys().collect()
    }
}
