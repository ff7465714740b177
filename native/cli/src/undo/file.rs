//! Keeps a plan in a file, so that it needs little memory and outlives its command.
//!
//! The steps have old values, which may be secrets. Until the operator confirms them they are in a
//! file without a name, and afterwards in one that only its owner can read.

use crate::error::CliError;
use crate::output::warn;
use crate::shared::EXIT_OTHER;
use raft_kv_core::client::plan::{Checkpoint, Header, Step};
use raft_kv_core::config::REQUEST_BYTES_CEILING;
use raft_kv_core::id::Incarnation;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};
use tempfile::{NamedTempFile, SpooledTempFile};

/// A draft stays in memory up to this size.
const DRAFT_BYTES_MAX: usize = 16 << 20;

/// A step has its key up to three times, and JSON takes up to six bytes for one.
const LINE_BYTES_MAX: u64 = 20 * REQUEST_BYTES_CEILING as u64;

/// A plan that is being made.
pub(super) struct Draft {
    path: PathBuf,
    header: Header,
    steps: BufWriter<SpooledTempFile>,
}

trait Source: BufRead + Seek {}

impl<T: Read + Seek> Source for BufReader<T> {}

/// A complete plan.
pub(super) struct PlanFile {
    path: PathBuf,
    pub(super) header: Header,
    /// What an earlier command has finished.
    pub(super) finished: Checkpoint,
    /// The steps, the offset of the first, and the index of the next.
    steps: Box<dyn Source>,
    start: u64,
    next: u64,
    /// The locked file at `path`, once the plan is saved.
    saved: Option<File>,
}

/// The user's directory for state, by the XDG specification.
pub(super) fn default_dir() -> PathBuf {
    let chosen = std::env::var_os("XDG_STATE_HOME").filter(|it| !it.is_empty()).map(PathBuf::from);
    let usual = || std::env::home_dir().unwrap_or_default().join(".local/state");
    chosen.unwrap_or_else(usual).join("raft-kv")
}

/// Where the plan of `command` is kept.
pub(super) fn path(dir: &Path, cluster: Incarnation, command: impl Hash) -> PathBuf {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(command);
    dir.join(format!("{:016x}-{hash:016x}.plan", cluster.0))
}

/// The plans for `cluster` in `dir`.
pub(super) fn unfinished(dir: &Path, cluster: Incarnation) -> impl Iterator<Item = PathBuf> {
    let (entries, start) = (fs::read_dir(dir).into_iter().flatten(), format!("{:016x}", cluster.0));
    let own =
        entries.flatten().filter(move |it| it.file_name().to_string_lossy().starts_with(&start));
    own.map(|entry| entry.path())
}

impl Draft {
    pub(super) fn new(path: PathBuf, header: Header) -> Self {
        // If this fails, so does the first use of the directory.
        let _ = DirBuilder::new().recursive(true).mode(0o700).create(dir_of(&path));
        let steps = BufWriter::new(SpooledTempFile::new_in(DRAFT_BYTES_MAX, dir_of(&path)));
        Self { path, header, steps }
    }

    pub(super) fn add(&mut self, steps: Vec<Step>) -> Result<(), CliError> {
        for step in steps.into_iter().map(Step::stripped) {
            write_line(&mut self.steps, &step).map_err(|error| unwritable(&self.path, &error))?;
            self.header.steps += 1;
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<PlanFile, CliError> {
        let Self { path, header, steps } = self;
        let steps = steps.into_inner().map_err(|failure| unwritable(&path, failure.error()))?;
        let steps = Box::new(BufReader::new(steps));
        Ok(PlanFile {
            path,
            header,
            finished: Checkpoint::default(),
            steps,
            start: 0,
            next: 0,
            saved: None,
        })
    }
}

impl PlanFile {
    /// Opens a saved plan.
    pub(super) fn open(path: &Path) -> Result<Self, CliError> {
        let open = || {
            let file = File::options().read(true).write(true).open(path)?;
            file.try_lock().map_err(|_| io::Error::other("another command is using it"))?;
            let mut steps = Box::new(BufReader::new(file.try_clone()?));
            let finished: Checkpoint = read_line(&mut steps)?;
            let has_room = steps.stream_position()? == finished.line().len() as u64;
            let header: Header = read_line(&mut steps)?;
            if header.format != Header::FORMAT
                || !has_room
                || finished.steps.max(finished.skipped) > header.steps
            {
                return Err(io::Error::other("it has another format"));
            }
            let (path, start) = (path.to_owned(), steps.stream_position()?);
            Ok(Self { path, header, finished, steps, start, next: 0, saved: Some(file) })
        };
        open().map_err(|error| unreadable(path, &error))
    }

    /// Makes the plan durable under its name, unless it is.
    pub(super) fn save(&mut self) -> Result<(), CliError> {
        let mut save = || {
            if self.saved.is_none() {
                let mut file = NamedTempFile::new_in(dir_of(&self.path))?;
                file.write_all(self.finished.line().as_bytes())?;
                write_line(&mut file, &self.header)?;
                self.steps.rewind()?;
                io::copy(&mut self.steps, &mut file)?;
                file.as_file().sync_all()?;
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
            Some(_) => format!("finish it with raft-cli undo --resume {}", self.path.display()),
            None => "run the command again".to_owned(),
        }
    }

    /// Goes back to the first step.
    pub(super) fn rewind(&mut self) -> Result<(), CliError> {
        self.next = 0;
        let sought = self.steps.seek(SeekFrom::Start(self.start));
        sought.map(drop).map_err(|error| unreadable(&self.path, &error))
    }

    /// Reads on to the step with this index.
    pub(super) fn step(&mut self, index: u64) -> Result<Option<Step>, CliError> {
        let mut step = None;
        while self.next <= index && index < self.header.steps {
            step = Some(read_line(&mut self.steps).map_err(|it| unreadable(&self.path, &it))?);
            self.next += 1;
        }
        Ok(step)
    }

    /// Visits the steps that are left to write, and all that the plan skips.
    pub(super) fn for_each(
        &mut self,
        mut visit: impl FnMut(&Step) -> io::Result<()>,
    ) -> Result<(), CliError> {
        self.rewind()?;
        while let Some(step) = self.step(self.next)? {
            if self.next > self.finished.steps || step.skip.is_some() {
                visit(&step)?;
            }
        }
        Ok(())
    }

    /// Notes the number of finished steps. It needs no fsync, because a step can be repeated.
    pub(super) fn record(&self, finished: Checkpoint) -> Result<(), CliError> {
        let write = |file: &File| file.write_all_at(finished.line().as_bytes(), 0);
        self.saved.iter().try_for_each(write).map_err(|error| unwritable(&self.path, &error))
    }

    /// Deletes a finished plan.
    pub(super) fn remove(self) {
        if let Some(Err(error)) = self.saved.as_ref().map(|_| fs::remove_file(&self.path)) {
            warn(&format!("cannot remove {} ({error}); delete it", self.path.display()));
        }
    }
}

fn dir_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn write_line(file: &mut impl Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *file, value)?;
    writeln!(file)
}

fn read_line<T: DeserializeOwned>(file: &mut impl BufRead) -> io::Result<T> {
    let mut line = Vec::new();
    file.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    serde_json::from_slice(&line).map_err(|_| io::Error::other("it is corrupt or incomplete"))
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
