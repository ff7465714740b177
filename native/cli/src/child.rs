//! Child processes, and the signals that `raft-cli` handles or forwards to them.

use super::error::CliError;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::ffi::{OsStr, OsString};
use std::future::poll_fn;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{self, Command, ExitStatus};
use std::task::Poll;
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::timeout;

/// The signals that would otherwise end `raft-cli` before it has cleaned up.
const HANDLED: [Signal; 6] =
    [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];

/// Receives the [`HANDLED`] signals.
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    pub(super) fn install() -> Result<Self, CliError> {
        let streams = HANDLED.into_iter().map(|signal| Ok((signal, listen(signal)?)));
        streams.collect::<Result<_, _>>().map(Self)
    }

    /// Waits for a signal. Cancel safe.
    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut streams = self.0.iter_mut();
            let received = streams.find_map(|(signal, stream)| {
                stream.poll_recv(context).is_ready().then_some(*signal)
            });
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

fn listen(signal: Signal) -> Result<unix::Signal, CliError> {
    unix::signal(SignalKind::from_raw(signal.as_raw())).map_err(|error| {
        let message = format!("cannot handle signals ({error}); check the process's limits");
        CliError::Other { code: "io", message, exit_code: 1 }
    })
}

/// A child process that can be signalled together with its descendants.
pub(super) struct Child {
    process: process::Child,
    exits: unix::Signal,
    has_own_group: bool,
}

impl Child {
    /// Starts `command` in its own process group, unless standard input is a terminal: only the
    /// foreground group may read from that.
    pub(super) fn spawn(mut command: Command) -> Result<Self, CliError> {
        let (exits, has_own_group) = (listen(Signal::CHILD)?, !io::stdin().is_terminal());
        if has_own_group {
            command.process_group(0);
        }
        let process = command.spawn().map_err(|error| cannot_run(command.get_program(), &error))?;
        Ok(Self { process, exits, has_own_group })
    }

    /// Waits for the process to end, and returns its [`exit_code`]. Cancel safe.
    pub(super) async fn wait(&mut self) -> u8 {
        loop {
            match self.process.try_wait() {
                Ok(Some(status)) => return exit_code(status),
                Ok(None) => self.exits.recv().await,
                Err(_) => return 1,
            };
        }
    }

    /// Sends a signal to the process group, or else to the process if it is still running.
    pub(super) fn signal(&mut self, signal: Signal) {
        let pid = Pid::from_child(&self.process);
        if self.has_own_group {
            let _ = kill_process_group(pid, signal);
        } else if matches!(self.process.try_wait(), Ok(None)) {
            let _ = kill_process(pid, signal);
        }
    }

    /// Sends SIGTERM, and SIGKILL to whatever is left after the process ends or `grace` passes.
    pub(super) async fn stop(mut self, grace: Duration) {
        self.signal(Signal::TERM);
        let _ = timeout(grace, self.wait()).await;
        self.signal(Signal::KILL);
        self.wait().await;
    }
}

/// Builds the command for the arguments after `--`, or returns `None` if there are none.
pub(super) fn command(arguments: &[OsString]) -> Option<Command> {
    let (program, arguments) = arguments.split_first()?;
    let mut command = Command::new(program);
    command.args(arguments);
    Some(command)
}

/// The exit code as a shell reports it.
pub(super) fn exit_code(status: ExitStatus) -> u8 {
    status.code().map_or_else(|| killed_by(status.signal().unwrap_or(0)), |code| code as u8)
}

/// The exit code that a shell reports for a process that this signal has ended.
pub(super) fn killed_by(signal: i32) -> u8 {
    128 | signal as u8
}

/// The error for a program that cannot be started, with a shell's exit code.
pub(super) fn cannot_run(program: &OsStr, error: &io::Error) -> CliError {
    let message = format!("cannot run {program:?} ({error}); check the command after --");
    let exit_code = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
    CliError::Other { code: "cannot_run", message, exit_code }
}
