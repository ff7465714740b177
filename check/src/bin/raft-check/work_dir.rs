//! A private temporary directory, which is removed however this program ends.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder};
use std::io::{self, PipeWriter};
use std::path::{self, Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) struct WorkDir {
    path: PathBuf,
    /// A shell that removes the directory once the pipe has no writer left. Unlike a signal
    /// handler, it also works after SIGKILL, and it waits for the programs that still run.
    cleaner: Option<(Child, PipeWriter)>,
}

impl WorkDir {
    pub(crate) fn create() -> io::Result<Self> {
        let nanoseconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let name = format!("raft-hunt-{}-{}", process::id(), nanoseconds.subsec_nanos());
        let path = path::absolute(std::env::temp_dir().join(name))?;
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.create(&path)?;
        // Without a shell, only `drop` removes the directory.
        let work = Self { cleaner: start_cleaner(&path).ok(), path };
        fs::create_dir(work.path.join("tmp"))?;
        Ok(work)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// A program that runs in this directory, and keeps its temporary files here too.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let writer = self.cleaner.as_ref().and_then(|(_, writer)| writer.try_clone().ok());
        let mut command = Command::new(program);
        command.current_dir(&self.path).stdin(writer.map_or_else(Stdio::null, Stdio::from));
        command.envs(["TMPDIR", "GOTMPDIR"].map(|name| (name, self.path.join("tmp"))));
        command
    }
}

fn start_cleaner(dir: &Path) -> io::Result<(Child, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    let mut command = Command::new("sh");
    // A compiler that is still ending may add a file during the first attempt.
    let script = r#"read -r _; rm -rf -- "$0" || { sleep 2; rm -rf -- "$0"; }"#;
    command.args(["-c", script]).arg(dir).stdin(reader).stdout(Stdio::null()).stderr(Stdio::null());
    // Ctrl-C reaches only the terminal's group.
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    Ok((command.spawn()?, writer))
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.path);
        if let Some((mut cleaner, _writer)) = self.cleaner.take() {
            _ = cleaner.kill();
            _ = cleaner.wait();
        }
    }
}
