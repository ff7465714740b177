//! The states of a supervised command. This is the only place that decides who gets which signal.
//!
//! The *main process* is the one that was started. Its *group* is its process group, and *all* adds
//! the descendants that have left the group, as daemons do.
//!
//! | State | Event | Signals | Next state |
//! |---|---|---|---|
//! | Running, Paused, Draining | A signal that does not ask to stop | It, to the main process | |
//! | | SIGINT or SIGQUIT | It and SIGCONT, to all | The same, but *interrupted* |
//! | | SIGTERM | The stop signal and SIGCONT, to all | Draining |
//! | | The lease is renewed | | |
//! | Running | The main process is stopped | | Paused |
//! | Paused | The main process is continued | | Running |
//! | Running, Paused | The main process exits | The stop signal, to the group | Stopping |
//! | | It exits when interrupted, or dies of a stop | The stop signal, to all | Stopping |
//! | Draining | The main process exits | | Stopping |
//! | Running | An order to stop, or the lease ends | The stop signal, to all | Stopping |
//! | Draining | The same | | Stopping |
//! | Paused | The same | SIGKILL, to all | Killing |
//! | Stopping | The grace has passed | SIGKILL | Killing |
//! | Killing | Processes are left | SIGKILL | |
//! | Stopping, Killing | No process is left | | Ended |
//! | Killing | After [`KILL_TIMEOUT`], only others than the main process are left | | Ended |
//!
//! A signal that is passed on starts no timer, because its sender decides how long to wait.

use super::signals::asks_to_stop;
use rustix::process::Signal;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

/// How long to wait for processes that outlive SIGKILL, such as those of another user.
pub(super) const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// How a command is stopped.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    pub(super) stop_signal: Signal,
    /// The time between that signal and SIGKILL.
    pub(super) grace: Duration,
}

/// All times are readings of one clock. Without a lease, `held_until` is [`Duration::MAX`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    Running {
        held_until: Duration,
        /// Whether it has got SIGINT or SIGQUIT, and has not ended yet.
        is_interrupted: bool,
    },
    /// The main process is stopped, as by Ctrl-Z.
    Paused {
        held_until: Duration,
        is_interrupted: bool,
    },
    /// All have got the stop signal. Many servers would quit at once after a second one.
    Draining {
        held_until: Duration,
    },
    Stopping {
        scope: Scope,
        kill_at: Duration,
    },
    Killing {
        scope: Scope,
        give_up_at: Duration,
    },
    Ended,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Scope {
    Main,
    Group,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Event {
    /// `raft-cli` has received this signal.
    Signal(Signal),
    /// The lease now lasts until this time.
    Renewed(Duration),
    /// `raft-cli` wants the command stopped, or has died.
    Stop,
    /// This signal has stopped the main process.
    Paused(Signal),
    Continued,
    /// The main process has ended with this wait status.
    Exited(i32),
    /// Time has passed, and these processes of the state's scope exist.
    Tick(Left),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Left {
    /// The main process, and maybe others.
    Main,
    Others,
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Action {
    Send(Scope, Signal),
    ReportPause(Signal),
    /// Only an exit that the supervisor has not brought about is reported.
    ReportExit(i32),
}

/// Returns the state after `event`, and what to do, in that order.
pub(super) fn step(
    state: State,
    event: Event,
    now: Duration,
    policy: Policy,
) -> (State, Vec<Action>) {
    use Action::{ReportExit, ReportPause, Send};
    use State::{Draining, Ended, Killing, Paused, Running, Stopping};
    let kill = |scope| {
        (Killing { scope, give_up_at: now + KILL_TIMEOUT }, vec![Send(scope, Signal::KILL)])
    };
    let (held_until, is_interrupted) = match (state, event) {
        (Running { held_until, is_interrupted } | Paused { held_until, is_interrupted }, _) => {
            (held_until, is_interrupted)
        }
        (Draining { held_until }, _) => (held_until, true),
        (Stopping { .. } | Killing { .. }, Event::Tick(Left::Nothing)) => return (Ended, vec![]),
        (Stopping { scope, kill_at }, Event::Tick(_)) if now >= kill_at => return kill(scope),
        // The main process is awaited for good, so that two never run side by side.
        (Killing { give_up_at, .. }, Event::Tick(Left::Others)) if now >= give_up_at => {
            return (Ended, vec![]);
        }
        // A process may have forked since the last search.
        (Killing { scope, .. }, Event::Tick(_)) => return (state, vec![Send(scope, Signal::KILL)]),
        (Stopping { .. } | Killing { .. } | Ended, _) => return (state, vec![]),
    };
    // The lease does not wait for a supervisor that is late.
    let stopping = |scope| Stopping { scope, kill_at: now.min(held_until) + policy.grace };
    let updated = |held_until, is_interrupted| match state {
        Running { .. } => Running { held_until, is_interrupted },
        Paused { .. } => Paused { held_until, is_interrupted },
        _ => Draining { held_until },
    };
    let tell_all = |signal| vec![Send(Scope::All, signal), Send(Scope::All, Signal::CONT)];
    match (state, event) {
        (_, Event::Renewed(held_until)) => (updated(held_until, is_interrupted), vec![]),

        (_, Event::Signal(Signal::TERM)) => (Draining { held_until }, tell_all(policy.stop_signal)),
        // Many programs go on after the other two, as a shell does after Ctrl-C.
        (_, Event::Signal(signal)) if asks_to_stop(signal) => {
            (updated(held_until, true), tell_all(signal))
        }
        // A worker would die of the signal that makes its server reload.
        (_, Event::Signal(signal)) => (state, vec![Send(Scope::Main, signal)]),

        (Running { .. }, Event::Paused(by)) => {
            (Paused { held_until, is_interrupted }, vec![ReportPause(by)])
        }
        (_, Event::Paused(by)) => (state, vec![ReportPause(by)]),
        (Paused { .. }, Event::Continued) => (Running { held_until, is_interrupted }, vec![]),
        (_, Event::Continued) => (state, vec![]),

        (Draining { .. }, Event::Exited(status)) => {
            (stopping(Scope::All), vec![ReportExit(status)])
        }
        // A command that ends by itself may have been run in order to start a daemon.
        (_, Event::Exited(status)) => {
            let is_voluntary = !is_interrupted && !has_died_of_stop(status);
            let scope = if is_voluntary && now < held_until { Scope::Group } else { Scope::All };
            (stopping(scope), vec![Send(scope, policy.stop_signal), ReportExit(status)])
        }

        (_, Event::Tick(_)) if now < held_until => (state, vec![]),
        // It would have to run in order to act on another signal, and may have lost its lock.
        (Paused { .. }, Event::Stop | Event::Tick(_)) => kill(Scope::All),
        (Draining { .. }, Event::Stop | Event::Tick(_)) => (stopping(Scope::All), vec![]),
        (_, Event::Stop | Event::Tick(_)) => {
            (stopping(Scope::All), vec![Send(Scope::All, policy.stop_signal)])
        }
    }
}

/// A command that has the terminal gets Ctrl-C from there, and only its wait status tells of that.
fn has_died_of_stop(status: i32) -> bool {
    ExitStatus::from_raw(status).signal().and_then(Signal::from_named_raw).is_some_and(asks_to_stop)
}

#[cfg(test)]
mod tests;
