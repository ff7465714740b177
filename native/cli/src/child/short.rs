//! Runs commands that end soon, and so need no guard.

use super::command::{cannot_run, exit_code};
use super::reaper::Reaper;
use super::signals::Signals;
use crate::error::CliError;
use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Runs a command in this process group. Returns its [`exit_code`], and the last of the `signals`
/// that has arrived meanwhile. SIGTERM is passed on; a terminal sends the others to both.
pub(crate) async fn run(
    mut command: Command,
    signals: &mut Signals,
) -> Result<(u8, Option<Signal>), CliError> {
    let (mut changes, mut last) = (Signals::of(&[Signal::CHILD])?, None);
    let mut process = command.spawn().map_err(|error| cannot_run(command.get_program(), &error))?;
    loop {
        let status =
            process.try_wait().map_err(|error| cannot_run(command.get_program(), &error))?;
        if let Some(status) = status {
            return Ok((exit_code(status), last));
        }
        tokio::select! {
            _ = changes.next() => {}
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
/// gets the `signals` that ask to stop, and is killed after `limit`. There is no exit code then.
pub(crate) async fn run_for(
    limit: Duration,
    mut command: Command,
    signals: &mut Signals,
    reaper: &Reaper,
) -> Result<(Option<u8>, Option<Signal>), CliError> {
    command.process_group(0).stdin(Stdio::null());
    let mut process =
        reaper.spawn(&mut command).map_err(|error| cannot_run(command.get_program(), &error))?;
    let deadline = Instant::now() + limit;
    let mut last = None;
    loop {
        tokio::select! {
            status = process.wait() => return Ok((Some(exit_code(status)), last)),
            signal = signals.next_stop() => process.signal_group(*last.insert(signal)),
            () = sleep_until(deadline) => {
                process.signal_group(Signal::KILL);
                process.wait().await;
                return Ok((None, last));
            }
        }
    }
}
