//! The process between `raft-cli` and its command, which makes the system calls for [`step`].
//!
//! It is the command's parent and a subreaper, so it can stop all descendants even if `raft-cli`
//! has been killed or is frozen. It ends when they have.

use super::command::helper;
use super::family::{Family, adopt_orphans};
use super::messages::{Order, Receiver, Report, Start, send};
use super::reaper::{Process, Reaper};
use super::signals::Signals;
use super::state::{Action, Event, Left, Policy, State, step};
use raft_kv_net::clock::since_boot;
use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, WaitOptions, wait};
use std::ffi::{OsStr, OsString};
use std::io::{self, PipeWriter};
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::time::Duration;
use tokio::time::sleep;

/// The name under which `raft-cli` runs as a guard.
pub(crate) const GUARD_NAME: &str = "raft-guard";

/// The longest sleep while a lease lasts. Timers stop while the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_millis(200);

/// How often to look whether processes have ended. Only a child says so by a signal.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Starts a guard. Returns it with the pipes to and from it.
pub(super) fn spawn(reaper: &Reaper) -> io::Result<(Process, PipeWriter, Receiver)> {
    let (its_orders, orders) = io::pipe()?;
    let (reports, its_reports) = io::pipe()?;
    let mut command = helper(GUARD_NAME)?;
    // The standard streams are for the command. No other child starts before these are closed.
    for pipe in [its_orders.as_fd(), its_reports.as_fd()] {
        fcntl_setfd(pipe, FdFlags::empty())?;
        command.arg(pipe.as_raw_fd().to_string());
    }
    Ok((reaper.spawn(&mut command)?, orders, Receiver::new(reports)?))
}

/// Runs the guard, with the arguments of [`spawn`].
pub(crate) fn guard(command_line: &[OsString]) -> ExitCode {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(c"raft-guard");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.ok().and_then(|runtime| runtime.block_on(run(command_line))) {
        Some(()) => ExitCode::SUCCESS,
        None => ExitCode::FAILURE,
    }
}

async fn run(command_line: &[OsString]) -> Option<()> {
    let [_, orders, reports] = command_line else { return None };
    let mut orders = Receiver::new(inherited(orders)?.into()).ok()?;
    let reports = PipeWriter::from(inherited(reports)?);
    // systemd sends SIGTERM to every process of a service, and the guard must outlive the rest.
    let _ignored = Signals::install().ok()?;
    let changes = Signals::of(&[Signal::CHILD]).ok()?;
    adopt_orphans();

    let start: Start = orders.next().await?;
    let stop_signal = Signal::from_named_raw(start.stop_signal)?;
    if since_boot() >= start.held_until {
        return Some(());
    }
    let mut command = Command::new(start.program);
    command.args(start.arguments).envs(start.variables).process_group(0);
    let main = match command.spawn() {
        Ok(child) => Pid::from_child(&child),
        Err(error) => {
            let errno = Errno::from_io_error(&error).unwrap_or(Errno::INVAL);
            send(&reports, &Report::CannotStart(errno.raw_os_error()));
            return Some(());
        }
    };
    send(&reports, &Report::Started(main.as_raw_pid()));
    let guard = Guard {
        state: State::Running { held_until: start.held_until, is_interrupted: false },
        policy: Policy { stop_signal, grace: start.grace },
        family: Family { main },
        status: None,
        reports,
    };
    guard.supervise(orders, changes).await;
    Some(())
}

/// Takes the pipe with this number, and keeps it from the command.
#[expect(unsafe_code, reason = "std has no safe way to take an inherited descriptor")]
fn inherited(number: &OsStr) -> Option<OwnedFd> {
    let number: u16 = number.to_str()?.parse().ok()?;
    // SAFETY: `spawn` has left this descriptor open, and nothing else in this process knows it.
    let pipe = unsafe { OwnedFd::from_raw_fd(number.into()) };
    fcntl_setfd(&pipe, FdFlags::CLOEXEC).ok()?;
    Some(pipe)
}

struct Guard {
    state: State,
    policy: Policy,
    family: Family,
    /// The wait status of the main process, once it has been reaped.
    status: Option<i32>,
    reports: PipeWriter,
}

impl Guard {
    async fn supervise(mut self, mut orders: Receiver, mut changes: Signals) {
        let mut has_orders = true;
        while let Some(time) = self.time_to_sleep() {
            tokio::select! {
                // A renewal that has arrived in time counts, even if the guard reads it late.
                biased;
                order = orders.next(), if has_orders => match order {
                    Some(Order::HeldUntil(time)) => self.handle(Event::Renewed(time)),
                    Some(Order::Signal(number)) => {
                        if let Some(signal) = Signal::from_named_raw(number) {
                            self.handle(Event::Signal(signal));
                        }
                    }
                    None => {
                        has_orders = false;
                        self.handle(Event::Stop);
                    }
                },
                _ = changes.next() => self.tick(),
                () = sleep(time) => self.tick(),
            }
        }
        if let Some(status) = self.status {
            send(&self.reports, &Report::Ended(status));
        }
    }

    fn time_to_sleep(&self) -> Option<Duration> {
        match self.state {
            State::Running { held_until, .. }
            | State::Paused { held_until, .. }
            | State::Draining { held_until } => match held_until {
                Duration::MAX => Some(Duration::MAX),
                _ => Some(held_until.saturating_sub(since_boot()).min(SLEEP_MAX)),
            },
            State::Stopping { .. } | State::Killing { .. } => Some(POLL_INTERVAL),
            State::Ended => None,
        }
    }

    /// Reaps the children that have ended, and then looks what is left.
    fn tick(&mut self) {
        let options = WaitOptions::NOHANG | WaitOptions::UNTRACED | WaitOptions::CONTINUED;
        while let Ok(Some((pid, status))) = wait(options) {
            if pid != self.family.main {
                continue;
            }
            if status.continued() {
                self.handle(Event::Continued);
            } else if let Some(number) = status.stopping_signal() {
                self.handle(Event::Paused(Signal::from_named_raw(number).unwrap_or(Signal::STOP)));
            } else {
                self.status = Some(status.as_raw());
                self.handle(Event::Exited(status.as_raw()));
            }
        }
        let left = match self.state {
            _ if self.status.is_none() => Left::Main,
            State::Stopping { scope, .. } | State::Killing { scope, .. }
                if self.family.exists(scope) =>
            {
                Left::Others
            }
            _ => Left::Nothing,
        };
        self.handle(Event::Tick(left));
    }

    fn handle(&mut self, event: Event) {
        let (state, actions) = step(self.state, event, since_boot(), self.policy);
        self.state = state;
        for action in actions {
            match action {
                Action::Send(scope, signal) => self.family.signal(scope, signal),
                Action::ReportPause(by) => send(&self.reports, &Report::Paused(by.as_raw())),
                Action::ReportExit(status) => send(&self.reports, &Report::Exited(status)),
            }
        }
    }
}
