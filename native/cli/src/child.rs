//! Child processes, and the signals that `raft-cli` handles or forwards to them.

mod guard;
mod terminal;

pub(super) use guard::{GUARD_NAME, guard};

use super::error::CliError;
use futures_util::FutureExt as _;
use guard::Guard;
use raft_kv_client::Lease;
use raft_kv_net::clock::since_boot;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid,
};
use std::ffi::{OsStr, OsString};
use std::future::poll_fn;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{self, Command, ExitStatus, Stdio};
use std::task::Poll;
use std::time::Duration;
use terminal::Terminal;
use tokio::signal::unix::{self, SignalKind};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

/// The signals that would otherwise end `raft-cli` before it has cleaned up.
const HANDLED: [Signal; 6] =
    [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];

/// How long a command without a lock has between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(10);

/// Receives a set of signals.
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Starts receiving the [`HANDLED`] signals. Under `nohup`, SIGHUP stays ignored.
    pub(super) fn install() -> Result<Self, CliError> {
        let is_handled = |signal: &Signal| *signal != Signal::HUP || !is_ignored(*signal);
        Self::of(&Vec::from_iter(HANDLED.into_iter().filter(is_handled)))
    }

    fn of(signals: &[Signal]) -> Result<Self, CliError> {
        let streams = signals.iter().map(|&signal| Ok((signal, listen(signal)?)));
        streams.collect::<Result<_, _>>().map(Self)
    }

    /// Returns a signal that [asks to stop](asks_to_stop) if one has arrived, and drops the others.
    pub(super) fn take_stop(&mut self) -> Option<Signal> {
        std::iter::from_fn(|| self.next().now_or_never()).find(|signal| asks_to_stop(*signal))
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

/// Whether a service ends after this signal. It may reload its settings after the others.
pub(super) fn asks_to_stop(signal: Signal) -> bool {
    [Signal::INT, Signal::TERM, Signal::QUIT].contains(&signal)
}

#[expect(unsafe_code, reason = "neither std nor rustix can read what a signal does")]
fn is_ignored(signal: Signal) -> bool {
    // SAFETY: Zeros are a valid `sigaction`, and without a new action the call only reads the old.
    unsafe {
        let mut old: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal.as_raw(), std::ptr::null(), &raw mut old) == 0
            && old.sa_sigaction == libc::SIG_IGN
    }
}

fn listen(signal: Signal) -> Result<unix::Signal, CliError> {
    unix::signal(SignalKind::from_raw(signal.as_raw())).map_err(|error| {
        let message = format!("cannot handle signals ({error}); check the process's limits");
        CliError::Other { code: "io", message, exit_code: 1 }
    })
}

/// A child process that runs, with its descendants, only for as long as `raft-cli` does, and any
/// lease lasts.
pub(super) struct Child {
    process: process::Child,
    lease: Option<Lease>,
    guard: Guard,
    /// Signalled when the process ends or is stopped.
    changes: unix::Signal,
    job_signals: Signals,
    terminal: Option<Terminal>,
}

/// What has happened to a [`Child`].
pub(super) enum Event {
    /// It has ended with this [`exit_code`].
    Exited(u8),
    /// It waits for [`Child::resume`]. `raft-cli` may have been suspended with it for any time.
    Paused,
}

impl Child {
    /// Starts `command` in its own process group, and shares the controlling terminal with it.
    pub(super) fn spawn(mut command: Command, lease: Option<Lease>) -> Result<Self, CliError> {
        let (changes, device) = (listen(Signal::CHILD)?, terminal::open_device());
        let job_signals = Signals::of(if device.is_some() { &terminal::SIGNALS } else { &[] })?;
        command.process_group(0);
        // The lease counts as lost a fifth of its time early; half of that is the grace.
        let (marker, grace) = match &lease {
            Some(lease) => (format!("RAFT_LOCK_{:X}", lease.id().0), lease.ttl() / 10),
            None => (format!("RAFT_CHILD_{}_{}", process::id(), since_boot().as_micros()), GRACE),
        };
        let mut guard = Guard::spawn(&mut command, marker, grace).map_err(|error| {
            let message = format!(
                "cannot start the process that guards the command ({error}); check the process's \
                 limits, and that the file of raft-cli still exists"
            );
            CliError::Other { code: "io", message, exit_code: 1 }
        })?;
        lease.iter().for_each(|lease| guard.extend(|| lease.time_left()));
        let process = command.spawn().map_err(|error| cannot_run(command.get_program(), &error))?;
        guard.on_started(Pid::from_child(&process));
        // Ctrl-C must reach `raft-cli` if that has something to do before a service stops.
        let is_service = lease.is_none();
        let terminal = device.map(|it| Terminal::share(it, Pid::from_child(&process), is_service));
        Ok(Self { process, lease, guard, changes, job_signals, terminal })
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            let Ok(status) = self.process.try_wait() else { return Event::Exited(1) };
            if let Some(status) = status {
                if let Some(terminal) = &self.terminal
                    && status.signal() == Some(Signal::INT.as_raw())
                {
                    terminal.command_interrupted();
                }
                self.guard.on_exited();
                return Event::Exited(exit_code(status));
            }
            if let Some(signal) = self.stopped_by()
                && let Some(terminal) = &mut self.terminal
                && terminal.command_stopped(signal).await
            {
                return Event::Paused;
            }
            tokio::select! {
                _ = self.changes.recv() => {}
                Some(lease) = renewed(self.lease.as_mut()) => {
                    self.guard.extend(|| lease.time_left());
                }
                signal = self.job_signals.next() => self.forward(signal),
            }
        }
    }

    /// Continues the process group after [`Event::Paused`].
    pub(super) fn resume(&self) {
        if let Some(terminal) = &self.terminal {
            terminal.resume();
        }
    }

    /// Passes a signal that `raft-cli` has received on to the process group.
    pub(super) fn forward(&mut self, signal: Signal) {
        match &mut self.terminal {
            Some(terminal) => terminal.received(signal),
            None => self.signal(signal),
        }
    }

    /// Has the guard send SIGTERM, and later SIGKILL, to whatever still runs. A paused process does
    /// not run again.
    pub(super) async fn stop(mut self) {
        if self.stopped_by().is_some() {
            self.signal(Signal::KILL);
        }
        while !self.guard.finish() {
            // The group seems to exist until its leader is reaped.
            let _ = self.process.try_wait();
            self.changes.recv().await;
        }
        while matches!(self.process.try_wait(), Ok(None)) {
            // Someone may have killed the guard.
            self.signal(Signal::KILL);
            self.changes.recv().await;
        }
    }

    fn signal(&self, signal: Signal) {
        let _ = kill_process_group(Pid::from_child(&self.process), signal);
    }

    /// The signal that has stopped the process, if it is stopped now.
    fn stopped_by(&self) -> Option<Signal> {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let status = waitid(WaitId::Pid(Pid::from_child(&self.process)), options).ok()??;
        Signal::from_named_raw(status.stopping_signal()?)
    }
}

async fn renewed(lease: Option<&mut Lease>) -> Option<&Lease> {
    let lease = lease?;
    lease.changed().await;
    Some(lease)
}

/// Runs a short command in this process group. Returns its [`exit_code`], and the last of the
/// `signals` that has arrived meanwhile. SIGTERM is passed on; a terminal sends the others to both.
pub(super) async fn run(
    mut command: Command,
    signals: &mut Signals,
) -> Result<(u8, Option<Signal>), CliError> {
    let (mut changes, mut last) = (listen(Signal::CHILD)?, None);
    let mut process = command.spawn().map_err(|error| cannot_run(command.get_program(), &error))?;
    loop {
        let status =
            process.try_wait().map_err(|error| cannot_run(command.get_program(), &error))?;
        if let Some(status) = status {
            return Ok((exit_code(status), last));
        }
        tokio::select! {
            _ = changes.recv() => {}
            signal = signals.next() => {
                last = Some(signal);
                if signal == Signal::TERM {
                    let _ = kill_process(Pid::from_child(&process), signal);
                }
            }
        }
    }
}

/// Like [`run`], for a command that needs no terminal. It has a process group of its own, which
/// gets all `signals`, and is killed after `limit`. There is no exit code then.
pub(super) async fn run_for(
    limit: Duration,
    mut command: Command,
    signals: &mut Signals,
) -> Result<(Option<u8>, Option<Signal>), CliError> {
    command.process_group(0).stdin(Stdio::null());
    let mut process = command.spawn().map_err(|error| cannot_run(command.get_program(), &error))?;
    let (group, deadline) = (Pid::from_child(&process), Instant::now() + limit);
    let mut exit = spawn_blocking(move || process.wait().map_or(1, exit_code));
    let (mut last, mut is_late) = (None, false);
    loop {
        let signal = tokio::select! {
            code = &mut exit => return Ok((code.ok().filter(|_| !is_late), last)),
            signal = signals.next() => *last.insert(signal),
            () = sleep_until(deadline), if !is_late => {
                is_late = true;
                Signal::KILL
            }
        };
        let _ = kill_process_group(group, signal);
    }
}

/// Builds the command that runs a line of the user's in the shell.
pub(super) fn shell(script: &OsStr) -> Command {
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(script);
    command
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
