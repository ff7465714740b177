//! Counts the instructions of each thread of a running node.

use crate::callgrind;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Runs one node under callgrind, and takes its profiles.
pub(crate) struct Profiler {
    profiles: PathBuf,
    /// For the pipes between callgrind and vgdb, which a killed node leaves.
    pipes: TempDir,
    /// How often callgrind has written profiles. Their names have that number.
    dumps: usize,
}

/// What one thread has executed.
pub(crate) struct Thread {
    pub(crate) instructions: f64,
    pub(crate) profile: PathBuf,
}

impl Profiler {
    /// Prepares to leave the profiles in the directory `profiles`.
    pub(crate) fn new(profiles: &Path) -> Result<Self, String> {
        #[cfg(target_os = "linux")]
        callgrind::hide_the_vdso()
            .map_err(|error| format!("cannot prepare for valgrind: {error}"))?;
        let pipes =
            tempfile::tempdir().map_err(|error| format!("no scratch directory: {error}"))?;
        Ok(Self { profiles: profiles.to_owned(), pipes, dumps: 0 })
    }

    /// The command that runs `program`. The node's arguments must follow.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command = callgrind::command(&self.profiles.join("node"));
        command.arg(self.pipes_option()).arg("--separate-threads=yes").arg(program);
        command
    }

    /// Forgets what the node with this `pid` has executed so far.
    pub(crate) fn reset(&self, pid: u32) -> Result<(), String> {
        self.tell_callgrind(pid, "zero")
    }

    /// Returns what each thread has executed since then, by callgrind's name for it, and gives its
    /// profile this `name`.
    pub(crate) fn take(
        &mut self,
        pid: u32,
        name: &str,
    ) -> Result<BTreeMap<String, Thread>, String> {
        self.tell_callgrind(pid, "dump")?;
        self.dumps += 1;
        let dump_prefix = format!("node.{}-", self.dumps);
        let failed = |error| format!("cannot access {}: {error}", self.profiles.display());
        let mut threads = BTreeMap::new();
        for entry in fs::read_dir(&self.profiles).map_err(failed)? {
            let file_name = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
            let Some(thread) = file_name.strip_prefix(&dump_prefix) else { continue };
            let profile = self.profiles.join(format!("{name}-thread-{thread}"));
            fs::rename(self.profiles.join(&file_name), &profile).map_err(failed)?;
            let instructions = callgrind::instructions(&profile)?;
            threads.insert(thread.to_owned(), Thread { instructions, profile });
        }
        Ok(threads)
    }

    /// Returns once callgrind has executed `instruction`.
    fn tell_callgrind(&self, pid: u32, instruction: &str) -> Result<(), String> {
        let mut command = Command::new("vgdb");
        command.arg(format!("--pid={pid}")).arg(self.pipes_option());
        // Waits for the node's next timer instead of waking it, which would need ptrace.
        command.args(["--max-invoke-ms=0", instruction]);
        callgrind::output(&mut command).map(drop)
    }

    fn pipes_option(&self) -> String {
        format!("--vgdb-prefix={}", self.pipes.path().join("vgdb").display())
    }
}
