//! Child processes that do not outlive their owner.

use crate::WAIT_TIMEOUT;
use crate::lines::Lines;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

/// A child process. Dropping it sends SIGKILL and waits for the exit.
pub struct Process(Child);

/// A running node or other program, with its output in memory unless it has a log file.
pub struct Node {
    pub(crate) process: Process,
    /// Standard output.
    pub lines: Lines,
    /// Standard error.
    pub diagnostics: Lines,
}

/// The exit code and output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Process {
    /// Starts a command.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn spawn(command: &mut Command) -> Result<Self, String> {
        let child = command.stdin(Stdio::null()).spawn();
        child.map(Self).map_err(|error| format!("cannot start {command:?}: {error}"))
    }

    /// Starts a command that appends its standard output and standard error to the file `log`.
    ///
    /// # Errors
    /// The file cannot be opened, or the program cannot be started.
    pub fn spawn_logged(command: &mut Command, log: &Path) -> Result<Self, String> {
        let failed = |error: io::Error| format!("cannot write {}: {error}", log.display());
        let file = File::options().create(true).append(true).open(log).map_err(failed)?;
        Self::spawn(command.stdout(file.try_clone().map_err(failed)?).stderr(file))
    }

    /// The process ID, as a number.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// The process ID, for system calls.
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    /// Sends a signal. Returns whether the process still existed.
    pub fn signal(&self, signal: Signal) -> bool {
        kill_process(self.pid(), signal).is_ok()
    }

    /// Returns the exit status, or `None` while the process is running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl CommandOutput {
    /// Returns the exit code, standard output and standard error, for a single comparison.
    pub fn all(&self) -> (i32, &str, &str) {
        (self.code, &self.stdout, &self.stderr)
    }

    /// Asserts success and parses standard output as one JSON object.
    pub fn json(&self) -> Value {
        assert_eq!((self.code, self.stderr.as_str()), (0, ""), "{self:?}");
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Asserts that standard output is empty and parses standard error as one JSON object.
    pub fn json_error(&self) -> Value {
        assert_eq!(self.stdout, "", "{self:?}");
        serde_json::from_str(&self.stderr).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Runs a command to completion. A command that hangs is killed, which fails the test.
    pub fn run(command: &mut Command) -> Self {
        let piped = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = piped.spawn().expect("the command starts");
        let pid = Pid::from_child(&child);
        let watchdog = Watchdog::start(pid);
        let output = child.wait_with_output().expect("the command exits");
        watchdog.stop();
        Self {
            code: exit_code(output.status),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

fn exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| panic!("terminated by a signal: {status}"))
}

impl Node {
    /// Starts a node and captures its output.
    pub fn spawn(command: &mut Command) -> Self {
        let piped = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Process::spawn(piped).expect("the program is installed");
        let lines = Lines::capture(process.0.stdout.take().expect("standard output is piped"));
        let diagnostics = Lines::capture(process.0.stderr.take().expect("standard error is piped"));
        Self { process, lines, diagnostics }
    }

    pub fn pid(&self) -> Pid {
        self.process.pid()
    }

    pub fn signal(&self, signal: Signal) {
        assert!(self.process.signal(signal), "the process has exited");
    }

    /// Waits until the process has exited and its output is closed. Returns its exit code.
    pub fn wait(&mut self) -> i32 {
        let watchdog = Watchdog::start(self.pid());
        let status = self.process.0.wait().expect("the process exits");
        watchdog.stop();
        self.lines.wait_for_eof();
        self.diagnostics.wait_for_eof();
        exit_code(status)
    }

    /// Pauses the process with SIGSTOP. Its sockets stay open.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }
}

/// Kills a process that is still running after [`WAIT_TIMEOUT`].
struct Watchdog {
    done: std::sync::mpsc::Sender<()>,
}

impl Watchdog {
    fn start(pid: Pid) -> Self {
        let (done, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            if ended.recv_timeout(WAIT_TIMEOUT) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                let _ = kill_process(pid, Signal::KILL);
            }
        });
        Self { done }
    }

    fn stop(self) {
        let _ = self.done.send(());
    }
}
