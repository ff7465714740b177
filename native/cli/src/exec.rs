//! `raft-cli exec`: runs a command with the keys under a prefix as its environment.

mod environment;

use super::child::{self, Child, Event, Kind, Reaper, Signals, asks_to_stop, cannot_run};
use super::error::CliError;
use super::mirror::{self, Mirror, Snapshot};
use super::names::folder;
use super::output::{Output, warn};
use clap::{Args, ValueEnum};
use environment::{Variables, variables};
use raft_kv_client::{Bytes, Client, KeyRange};
use rustix::process::Signal;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::pin::pin;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli exec env/web/ -- ./server
  raft-cli exec env/web/ --restart -- ./server
The key env/web/db/host becomes DB_HOST: letters become capitals, and other signs underscores. A key
overrides an inherited variable, but may not set PATH or make the system load a library.
Nothing is started if the keys cannot be read, if there are none, or if two have the same name.
Signals and the exit code are COMMAND's. With --restart, a change stops COMMAND and its descendants,
kills those that are left after 10 seconds, and starts it again. An outage, a denial or an invalid
change stops nothing.";

#[derive(Args, Debug)]
pub(super) struct ExecArgs {
    /// The start of the keys, such as env/web/
    #[arg(value_parser = folder())]
    prefix: Bytes,
    /// Restart the command whenever a variable changes
    #[arg(long)]
    restart: bool,
    /// The signal that stops the command, for a restart and in place of SIGTERM. nginx finishes its
    /// requests after QUIT
    #[arg(long, value_name = "SIGNAL", default_value = "TERM")]
    #[arg(ignore_case = true, requires = "restart")]
    stop_signal: StopSignal,
    /// The command to run
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "UPPER")]
enum StopSignal {
    Term,
    Int,
    Quit,
    Hup,
    Usr1,
    Usr2,
    Winch,
}

impl From<StopSignal> for Signal {
    fn from(signal: StopSignal) -> Self {
        match signal {
            StopSignal::Term => Self::TERM,
            StopSignal::Int => Self::INT,
            StopSignal::Quit => Self::QUIT,
            StopSignal::Hup => Self::HUP,
            StopSignal::Usr1 => Self::USR1,
            StopSignal::Usr2 => Self::USR2,
            StopSignal::Winch => Self::WINCH,
        }
    }
}

pub(super) async fn run(args: ExecArgs, client: &Client, output: &Output) -> Result<(), CliError> {
    let ExecArgs { prefix, restart, stop_signal, command } = args;
    let command = |variables: &Variables| {
        let mut command = child::command(&command).expect("the command is required");
        command.envs(variables);
        command
    };
    let range = KeyRange::Prefix(prefix.clone());
    let mut current = variables(&mirror::read(client, &range).await?.0, &prefix)?;
    if !restart {
        let mut command = command(&current);
        let error = command.exec();
        return Err(cannot_run(command.get_program(), &error));
    }
    let mut signals = Signals::install()?;
    let reaper = Reaper::start()?;
    let spawn = async |variables: &Variables| {
        Child::spawn(&command(variables), Kind::Service(stop_signal.into()), &reaper).await
    };
    let mut mirror = Mirror::start(client, &range, *output);
    let mut child = spawn(&current).await?;
    let valid = |snapshot: Snapshot| {
        let result = variables(&snapshot.keys, &prefix).map_err(|error| error.message());
        result.inspect_err(|it| warn(&format!("the command keeps its old variables: {it}"))).ok()
    };
    // After a signal to stop, its sender decides how long the command may take.
    let mut is_stopping = false;
    let end = loop {
        tokio::select! {
            biased;
            signal = signals.next() => {
                is_stopping |= asks_to_stop(signal);
                child.forward(signal);
            }
            event = child.next() => match event {
                Event::Paused => child.resume(),
                Event::Exited(code) => break CliError::Exit(code),
                Event::Failed(error) => break error,
            },
            snapshot = mirror.changed(), if !is_stopping => {
                let Some(next) = valid(snapshot).filter(|next| *next != current) else { continue };
                output.info("The keys have changed; restarting the command");
                current = next;
                // The change may be taken back while the old command stops.
                let mut stopped = pin!(child.stop());
                let code = loop {
                    tokio::select! {
                        code = &mut stopped => break code,
                        snapshot = mirror.changed() => current = valid(snapshot).unwrap_or(current),
                    }
                };
                current = mirror.take_change().and_then(valid).unwrap_or(current);
                if let Some(signal) = signals.take_stop() {
                    return Err(CliError::Exit(code.unwrap_or(child::killed_by(signal.as_raw()))));
                }
                child = spawn(&current).await?;
            }
        }
    };
    child.stop().await;
    Err(end)
}
