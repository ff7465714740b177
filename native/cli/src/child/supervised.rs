//! The command of `exec`, `register` or `lock`, as `raft-cli` sees it through the guard.

use super::command::{cannot_run, exit_code};
use super::family::{Family, adopt_orphans};
use super::guard::{self, GUARD_NAME, POLL_INTERVAL};
use super::messages::{Order, Receiver, Report, Start, send};
use super::reaper::{Process, Reaper};
use super::signals::Signals;
use super::state::{KILL_TIMEOUT, Scope};
use super::terminal::{self, Terminal};
use crate::error::CliError;
use raft_kv_client::Lease;
use raft_kv_net::clock::since_boot;
use rustix::process::{Pid, Signal};
use std::io::{self, PipeWriter};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a service has between its stop signal and SIGKILL.
const GRACE: Duration = Duration::from_secs(10);

/// The code of the error for a command that has lost its lock.
pub(crate) const LOCK_LOST: &str = "lock_lost";

/// For how long a command may run.
pub(crate) enum Kind {
    /// Until it is stopped with this signal.
    Service(Signal),
    /// At most until this lease is lost.
    Holder(Lease),
}

/// A command that runs, with its descendants, only for as long as `raft-cli` does.
pub(crate) struct Child {
    guard: Process,
    orders: PipeWriter,
    reports: Receiver,
    family: Family,
    lease: Option<Lease>,
    job_signals: Signals,
    terminal: Option<Terminal>,
    /// The signal that has stopped the main process, until the terminal has dealt with that.
    paused_by: Option<Signal>,
}

/// What has happened to a [`Child`].
pub(crate) enum Event {
    /// It has ended by itself, with this [`exit_code`].
    Exited(u8),
    /// It waits for [`Child::resume`]. `raft-cli` may have been suspended with it for any time.
    Paused,
    /// Its lease or its guard has ended first.
    Failed(CliError),
}

impl Child {
    /// Starts the program of `command` with its arguments and variables. It gets its own process
    /// group, and shares the controlling terminal.
    pub(crate) async fn spawn(
        command: &Command,
        kind: Kind,
        reaper: &Reaper,
    ) -> Result<Self, CliError> {
        let device = terminal::open_device();
        let job_signals =
            Signals::of(if device.is_some() { &terminal::SIGNALS } else { &[Signal::WINCH] })?;
        let (stop_signal, grace, lease) = match kind {
            Kind::Service(signal) => (signal, GRACE, None),
            // The lease counts as lost a fifth of its time early; half of that is the grace.
            Kind::Holder(lease) => (Signal::TERM, lease.ttl() / 10, Some(lease)),
        };
        // If the guard is killed, the command falls to this process.
        adopt_orphans();
        let (mut guard, orders, mut reports) = guard::spawn(reaper).map_err(|error| {
            CliError::io(format!(
                "cannot start the process {GUARD_NAME} ({error}); check the limits on processes \
                 and open files, and that /proc is mounted"
            ))
        })?;
        let variables = command.get_envs();
        let start = Start {
            program: command.get_program().to_owned(),
            arguments: command.get_args().map(Into::into).collect(),
            variables: variables.filter_map(|(name, it)| Some((name.into(), it?.into()))).collect(),
            stop_signal: stop_signal.as_raw(),
            grace,
            held_until: lease.as_ref().map_or(Duration::MAX, held_until),
        };
        send(&orders, &start);
        let main = match reports.next().await {
            Some(Report::Started(pid)) => Pid::from_raw(pid).expect("a child has an ID"),
            Some(Report::CannotStart(errno)) => {
                return Err(cannot_run(&start.program, &io::Error::from_raw_os_error(errno)));
            }
            _ => {
                // The guard may have been killed between starting the command and saying so.
                let unknown = Family { main: guard.pid };
                return Err(failure(finish(&mut guard, unknown).await));
            }
        };
        // Ctrl-C must reach `raft-cli` if that has something to do before a service stops.
        let terminal = device.map(|device| Terminal::share(device, main, lease.is_none()));
        let family = Family { main };
        Ok(Self { guard, orders, reports, family, lease, job_signals, terminal, paused_by: None })
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn next(&mut self) -> Event {
        loop {
            if let (Some(signal), Some(terminal)) = (self.paused_by, &mut self.terminal) {
                let should_resume = terminal.command_stopped(signal).await;
                self.paused_by = None;
                if should_resume {
                    return Event::Paused;
                }
            }
            tokio::select! {
                report = self.reports.next() => match report {
                    Some(Report::Paused(number)) => self.paused_by = Signal::from_named_raw(number),
                    Some(Report::Exited(status)) => {
                        let status = ExitStatus::from_raw(status);
                        if let Some(terminal) = &self.terminal
                            && status.signal() == Some(Signal::INT.as_raw())
                        {
                            terminal.command_interrupted();
                        }
                        return Event::Exited(exit_code(status));
                    }
                    _ => return Event::Failed(failure(self.guard.wait().await)),
                },
                Some(lease) = renewed(self.lease.as_mut()) => {
                    send(&self.orders, &Order::HeldUntil(held_until(lease)));
                }
                signal = self.job_signals.next() => match &mut self.terminal {
                    Some(terminal) => terminal.received(signal),
                    None => self.forward(signal),
                },
            }
        }
    }

    /// Continues the process group after [`Event::Paused`].
    pub(crate) fn resume(&self) {
        if let Some(terminal) = &self.terminal {
            terminal.resume();
        }
    }

    /// Passes on a signal that `raft-cli` has received.
    pub(crate) fn forward(&mut self, signal: Signal) {
        if let Some(terminal) = &mut self.terminal {
            terminal.on_forwarded(signal);
        }
        send(&self.orders, &Order::Signal(signal.as_raw()));
    }

    /// Stops whatever still runs, and waits for that. Returns the command's [`exit_code`], unless
    /// the guard has failed.
    pub(crate) async fn stop(mut self) -> Option<u8> {
        drop(self.orders);
        finish(&mut self.guard, self.family).await;
        loop {
            if let Report::Ended(status) = self.reports.next().await? {
                return Some(exit_code(ExitStatus::from_raw(status)));
            }
        }
    }
}

/// Waits for the guard, and kills what it has left behind if it has failed.
async fn finish(guard: &mut Process, family: Family) -> ExitStatus {
    let status = guard.wait().await;
    if !status.success() {
        let kill_all = async {
            while family.exists(Scope::All) {
                family.signal(Scope::All, Signal::KILL);
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(KILL_TIMEOUT, kill_all).await;
    }
    status
}

/// The error for a guard that has ended with `status`, without reporting the command's exit.
fn failure(status: ExitStatus) -> CliError {
    if status.success() {
        let message = "lock lost and the command was stopped: its lease could not be renewed in \
                       time; check the cluster, or raise --ttl";
        return CliError::Other { code: LOCK_LOST, message: message.to_owned(), exit_code: 1 };
    }
    CliError::io(format!(
        "the command was killed because its supervisor {GUARD_NAME} has ended ({status}); find out \
         what has ended that process, and start the command again"
    ))
}

fn held_until(lease: &Lease) -> Duration {
    // A pause between the two readings makes the deadline earlier.
    let now = since_boot();
    now + lease.time_left()
}

async fn renewed(lease: Option<&mut Lease>) -> Option<&Lease> {
    let lease = lease?;
    lease.changed().await;
    Some(lease)
}
