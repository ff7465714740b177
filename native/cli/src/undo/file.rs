//! Keeps a plan in a file, so that it needs little memory and outlives its command.
//!
//! The steps have old values, which may be secrets. Until the operator confirms them they are in a
//! file without a name, and afterwards in one that only its owner can read. The writer's journal is
//! appended to that file, so that a later command knows what the earlier ones have done.

use crate::error::CliError;
use crate::output::warn;
use crate::shared::EXIT_OTHER;
use raft_kv_admin::kubernetes::Placement;
use raft_kv_admin::outcome::Outcome;
use raft_kv_admin::plan::{Action, Checkpoint, Header, Journal, Preview, Step, Writer};
use raft_kv_protocol::config::REQUEST_BYTES_CEILING;
use raft_kv_protocol::id::Incarnation;
use raft_kv_protocol::request::{Status, TxnLimits};
use raft_kv_protocol::text::shell;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, DirBuilder, File, Metadata};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use tempfile::{NamedTempFile, SpooledTempFile};

/// A draft stays in memory up to this size.
const DRAFT_BYTES_MAX: usize = 16 << 20;

/// A step has its key up to three times, and JSON takes up to six bytes for one.
const LINE_BYTES_MAX: u64 = 20 * REQUEST_BYTES_CEILING as u64;

/// The size of the buffers for reading and writing steps in order.
const BUFFER_BYTES: usize = 256 << 10;

/// A plan that is being made.
pub(super) struct Draft {
    path: PathBuf,
    limits: TxnLimits,
    steps: BufWriter<SpooledTempFile>,
    /// The offset of each step, and then that of the end.
    offsets: Vec<u64>,
    /// A buffer for one step.
    line: Vec<u8>,
    preview: Preview,
    outcome: Outcome,
}

trait Source: BufRead + Seek {}

impl<T: Read + Seek> Source for BufReader<T> {}

/// A complete plan.
pub(super) struct PlanFile {
    path: PathBuf,
    pub(super) header: Header,
    /// Summarizes the steps that are left to write, and all that are skipped.
    pub(super) preview: Preview,
    /// Counts all steps.
    pub(super) outcome: Outcome,
    /// What the file says about the progress, and the journal of the earlier commands.
    checkpoint: Checkpoint,
    journal: Journal,
    /// The steps, the offset of the first, and the index of the next.
    steps: Box<dyn Source>,
    start: u64,
    next: u64,
    /// The locked file at `path`, once the plan is saved.
    saved: Option<File>,
}

/// Where the plan of `command` is kept.
pub(super) fn path(dir: &Path, cluster: Incarnation, command: impl Hash) -> PathBuf {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(command);
    dir.join(format!("{:016x}-{hash:016x}.plan", cluster.0))
}

/// The caller's own plans for `cluster` in `dir`.
pub(super) fn unfinished(dir: &Path, cluster: Incarnation) -> impl Iterator<Item = PathBuf> {
    let start = format!("{:016x}", cluster.0);
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter(move |entry| entry.file_name().to_string_lossy().starts_with(&start))
        .filter(|entry| entry.metadata().is_ok_and(|metadata| distrust(&metadata).is_none()))
        .map(|entry| entry.path())
}

/// Why somebody else may have written a file, if that is so. A plan's name is predictable, and its
/// steps are executed with the caller's permissions.
fn distrust(metadata: &Metadata) -> Option<&'static str> {
    if !metadata.is_file() {
        Some("it is not a regular file")
    } else if metadata.uid() != rustix::process::geteuid().as_raw() {
        Some("it belongs to another user")
    } else if metadata.mode() & 0o022 != 0 {
        Some("other users can write to it")
    } else {
        None
    }
}

impl Draft {
    pub(super) fn new(path: PathBuf, limits: TxnLimits) -> Self {
        // If this fails, so does the first use of the directory.
        let _ = DirBuilder::new().recursive(true).mode(0o700).create(dir_of(&path));
        let file = SpooledTempFile::new_in(DRAFT_BYTES_MAX, dir_of(&path));
        Self {
            path,
            limits,
            steps: BufWriter::with_capacity(BUFFER_BYTES, file),
            offsets: vec![0],
            line: Vec::new(),
            preview: Preview::new(limits),
            outcome: Outcome::default(),
        }
    }

    pub(super) fn add(&mut self, step: Step) -> Result<(), CliError> {
        let step = step.stripped();
        self.preview.add(&step);
        self.outcome.add(&step);
        self.line.clear();
        write_line(&mut self.line, &step)
            .and_then(|()| self.steps.write_all(&self.line))
            .map_err(|error| unwritable(&self.path, &error))?;
        self.offsets.push(self.offsets[self.offsets.len() - 1] + self.line.len() as u64);
        Ok(())
    }

    /// A draft with the same steps, as `placements` order and change them.
    pub(super) fn rearranged(self, placements: &[Placement]) -> Result<Self, CliError> {
        let Self { path, limits, steps, offsets, .. } = self;
        let mut file = steps.into_inner().map_err(|failure| unwritable(&path, failure.error()))?;
        let mut read_step = |index: usize| {
            let mut line = vec![0; (offsets[index + 1] - offsets[index]) as usize];
            file.seek(SeekFrom::Start(offsets[index]))?;
            file.read_exact(&mut line)?;
            parse_line(&line)
        };
        let mut draft = Self::new(path.clone(), limits);
        for placement in placements {
            let step = read_step(placement.index).map_err(|error| unwritable(&path, &error))?;
            draft.add(placement.apply(step))?;
        }
        Ok(draft)
    }

    pub(super) fn finish(self, header: Header) -> Result<PlanFile, CliError> {
        let Self { path, steps, offsets, preview, outcome, .. } = self;
        let steps = steps.into_inner().map_err(|failure| unwritable(&path, failure.error()))?;
        Ok(PlanFile {
            path,
            header: Header { steps: offsets.len() as u64 - 1, ..header },
            preview,
            outcome,
            checkpoint: Checkpoint::default(),
            journal: Journal::default(),
            steps: Box::new(BufReader::with_capacity(BUFFER_BYTES, steps)),
            start: 0,
            next: 0,
            saved: None,
        })
    }
}

impl PlanFile {
    /// Opens a saved plan that the operator has named. One that somebody else may have written is
    /// refused if it would run `unseen`, without a confirmation of its preview.
    pub(super) fn open(path: &Path, limits: TxnLimits, unseen: bool) -> Result<Self, CliError> {
        let file = File::options().read(true).write(true).open(path);
        let file = file.map_err(|error| unreadable(path, &error))?;
        if let Some(reason) = file.metadata().ok().as_ref().and_then(distrust) {
            if unseen {
                return Err(untrusted(path, reason, "leave out --yes, and read its preview"));
            }
            warn(&format!("trust the plan {} only after its preview: {reason}", path.display()));
        }
        Self::load(path, file, limits)
    }

    /// Opens the plan that an earlier command has left at `path`, if there is one. Fails unless
    /// only the caller can have written it.
    pub(super) fn find(path: &Path, limits: TxnLimits) -> Result<Option<Self>, CliError> {
        let advice = "remove it, or give a directory of your own as --plan-dir";
        let check = |metadata: &Metadata| match distrust(metadata) {
            Some(reason) => Err(untrusted(path, reason, advice)),
            None => Ok(()),
        };
        let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(None) };
        check(&metadata)?;
        // The name may lead to another file by now, so the open file is checked too.
        let file = File::options().read(true).write(true).custom_flags(libc::O_NOFOLLOW).open(path);
        let file = file.map_err(|error| unreadable(path, &error))?;
        check(&file.metadata().map_err(|error| unreadable(path, &error))?)?;
        Self::load(path, file, limits).map(Some)
    }

    fn load(path: &Path, file: File, limits: TxnLimits) -> Result<Self, CliError> {
        let mut plan = Self::read(path, file, limits).map_err(|error| unreadable(path, &error))?;
        plan.rewind()?;
        while let Some(step) = plan.step(plan.next)? {
            plan.outcome.add(&step);
            if plan.is_in_preview(&step) {
                plan.preview.add(&step);
            }
        }
        Ok(plan)
    }

    /// Reads what surrounds the steps.
    fn read(path: &Path, file: File, limits: TxnLimits) -> io::Result<Self> {
        file.try_lock().map_err(|_| io::Error::other("another command is using it"))?;
        let mut steps = BufReader::with_capacity(BUFFER_BYTES, file.try_clone()?);
        let checkpoint: Checkpoint = read_line(&mut steps)?;
        let has_room = steps.stream_position()? == checkpoint.line().len() as u64;
        let header: Header = read_line(&mut steps)?;
        if header.format != Header::FORMAT || !has_room || checkpoint.finished > header.steps {
            return Err(io::Error::other("it has another format"));
        }
        let start = steps.stream_position()?;
        for _ in 0..header.steps {
            if steps.skip_until(b'\n')? == 0 {
                return Err(corrupt());
            }
        }
        let mut journal = Journal::default();
        loop {
            let line = next_line(&mut steps)?;
            if !line.ends_with(b"\n") {
                // A crash has cut this entry off. The writer finds out again what it said.
                file.set_len(steps.stream_position()? - line.len() as u64)?;
                break;
            }
            journal.merge(&parse_line(&line)?);
        }
        Ok(Self {
            path: path.to_owned(),
            header,
            preview: Preview::new(limits),
            outcome: Outcome::default(),
            checkpoint,
            journal,
            steps: Box::new(steps),
            start,
            next: 0,
            saved: Some(file),
        })
    }

    /// Makes the plan durable under its name, unless it is.
    pub(super) fn save(&mut self) -> Result<(), CliError> {
        let mut save = || {
            if self.saved.is_none() {
                let mut file = NamedTempFile::new_in(dir_of(&self.path))?;
                let mut buffered = BufWriter::with_capacity(BUFFER_BYTES, file.as_file_mut());
                buffered.write_all(self.checkpoint.line().as_bytes())?;
                write_line(&mut buffered, &self.header)?;
                self.steps.rewind()?;
                io::copy(&mut self.steps, &mut buffered)?;
                buffered.into_inner()?.sync_all()?;
                file.as_file().lock()?;
                self.saved = Some(file.persist_noclobber(&self.path)?);
                File::open(dir_of(&self.path))?.sync_all()?;
            }
            Ok(())
        };
        save().map_err(|error| unwritable(&self.path, &error))
    }

    /// How to finish the plan.
    pub(super) fn advice(&self) -> String {
        match self.saved {
            Some(_) => format!("finish it with raft-cli undo --resume {}", shell::path(&self.path)),
            None => "run the command again".to_owned(),
        }
    }

    /// A writer that continues where the earlier commands have stopped.
    pub(super) fn writer(&self, status: &Status, ignores_gaps: bool) -> Writer {
        Writer::new(status.txn_limits, self.checkpoint, self.journal.clone())
            .since(self.header.baseline_for(status), ignores_gaps)
    }

    /// Goes back to the first step.
    pub(super) fn rewind(&mut self) -> Result<(), CliError> {
        self.next = 0;
        let sought = self.steps.seek(SeekFrom::Start(self.start));
        sought.map(drop).map_err(|error| unreadable(&self.path, &error))
    }

    /// Calls `consumer` with a function that reads on to the step with a given index.
    pub(super) fn supply_steps<T>(
        &mut self,
        consumer: impl FnOnce(&mut dyn FnMut(u64) -> Option<Step>) -> T,
    ) -> Result<T, CliError> {
        let mut failure = None;
        let result = consumer(&mut |index| {
            self.step(index).unwrap_or_else(|error| {
                failure = Some(error);
                None
            })
        });
        failure.map_or(Ok(result), Err)
    }

    /// Visits the steps of the preview that have this `action`.
    pub(super) fn for_each(
        &mut self,
        action: Action,
        mut visit: impl FnMut(&Step) -> io::Result<()>,
    ) -> Result<(), CliError> {
        self.rewind()?;
        while let Some(step) = self.step(self.next)? {
            if step.action() == action && self.is_in_preview(&step) {
                visit(&step)?;
            }
        }
        Ok(())
    }

    /// Stores the progress of `writer`. There is no fsync, because a step can be repeated. After
    /// a power loss, the result may therefore lack some of the earlier revisions.
    pub(super) fn record(&mut self, writer: &mut Writer) -> Result<(), CliError> {
        let Some(file) = &self.saved else { return Ok(()) };
        let mut record = || {
            if let Some(entries) = writer.take_new_entries() {
                let mut line = Vec::new();
                write_line(&mut line, &entries)?;
                file.write_all_at(&line, file.metadata()?.len())?;
            }
            if self.checkpoint != writer.checkpoint() {
                self.checkpoint = writer.checkpoint();
                file.write_all_at(self.checkpoint.line().as_bytes(), 0)?;
            }
            Ok(())
        };
        record().map_err(|error| unwritable(&self.path, &error))
    }

    /// Deletes a finished plan.
    pub(super) fn remove(&self) {
        if let Some(Err(error)) = self.saved.as_ref().map(|_| fs::remove_file(&self.path)) {
            warn(&format!("cannot remove {} ({error}); delete it", self.path.display()));
        }
    }

    /// Reads on to the step with this index.
    fn step(&mut self, index: u64) -> Result<Option<Step>, CliError> {
        let mut step = None;
        while self.next <= index && index < self.header.steps {
            let read =
                read_line(&mut self.steps).map_err(|error| unreadable(&self.path, &error))?;
            step = Some(self.journal.mark(self.next, read));
            self.next += 1;
        }
        Ok(step)
    }

    /// Whether the step that was read last is left to write, or is skipped.
    fn is_in_preview(&self, step: &Step) -> bool {
        let index = self.next - 1;
        let is_finished =
            index < self.checkpoint.finished || self.journal.has_finished_early(index);
        !is_finished || step.skip.is_some()
    }
}

fn dir_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn write_line(file: &mut impl Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *file, value)?;
    writeln!(file)
}

fn next_line(file: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    file.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    Ok(line)
}

fn parse_line<T: DeserializeOwned>(line: &[u8]) -> io::Result<T> {
    serde_json::from_slice(line).map_err(|_| corrupt())
}

fn read_line<T: DeserializeOwned>(file: &mut impl BufRead) -> io::Result<T> {
    parse_line(&next_line(file)?)
}

fn corrupt() -> io::Error {
    io::Error::other("it is corrupt or incomplete")
}

fn untrusted(path: &Path, reason: &str, advice: &str) -> CliError {
    let message = format!(
        "refusing the saved plan {}, because {reason}; nothing was written; {advice}",
        path.display()
    );
    CliError::Other { code: "untrusted_plan", message, exit_code: EXIT_OTHER }
}

fn unwritable(path: &Path, error: &io::Error) -> CliError {
    let message = format!(
        "cannot keep the plan in {} ({error}); give a directory with room as --plan-dir",
        dir_of(path).display()
    );
    CliError::Other { code: "io", message, exit_code: EXIT_OTHER }
}

fn unreadable(path: &Path, error: &io::Error) -> CliError {
    let message = format!("cannot use the plan {} ({error}); check the file", path.display());
    CliError::Other { code: "io", message, exit_code: EXIT_OTHER }
}
