//! `raft-cli exec`: runs a command with the keys under a prefix as its environment.

mod environment;

use super::child::{self, Child, Event, Signals, asks_to_stop, cannot_run};
use super::error::CliError;
use super::mirror::{self, Mirror};
use super::output::{Output, warn};
use super::values::folder;
use clap::Args;
use environment::{Variables, variables};
use raft_kv_client::{Bytes, Client};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli exec env/web/ -- ./server
  raft-cli exec env/web/ --restart -- ./server
The key env/web/db/host becomes DB_HOST: letters become capitals, and other signs underscores. A key
overrides an inherited variable, but may not set PATH or make the system load a library.
Nothing is started if the keys cannot be read, if there are none, or if two have the same name.
Signals and the exit code are COMMAND's. With --restart, a change stops COMMAND with SIGTERM, and
with SIGKILL 10 seconds later, and starts it again. An outage or an invalid change stops nothing.";

#[derive(Args, Debug)]
pub(super) struct ExecArgs {
    /// The start of the keys, such as env/web/
    #[arg(value_parser = folder())]
    prefix: Bytes,
    /// Restart the command whenever a variable changes
    #[arg(long)]
    restart: bool,
    /// The command to run
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

pub(super) async fn run(args: ExecArgs, client: &Client, output: &Output) -> Result<(), CliError> {
    let ExecArgs { prefix, restart, command } = args;
    let command = |variables: &Variables| {
        let mut command = child::command(&command).expect("the command is required");
        command.envs(variables);
        command
    };
    let mut current = variables(&mirror::read(client, &prefix).await?.0, &prefix)?;
    if !restart {
        let mut command = command(&current);
        let error = command.exec();
        return Err(cannot_run(command.get_program(), &error));
    }
    let (mut signals, mut mirror) = (Signals::install()?, Mirror::start(client, &prefix, *output));
    let (mut child, mut is_following) = (Child::spawn(command(&current), None)?, true);
    loop {
        tokio::select! {
            biased;
            signal = signals.next() => {
                is_following &= !asks_to_stop(signal);
                child.forward(signal);
            }
            event = child.next() => match event {
                Event::Paused => child.resume(),
                Event::Exited(code) => {
                    child.stop().await;
                    return Err(CliError::Exit(code));
                }
            },
            keys = mirror.changed(), if is_following => {
                is_following = keys.is_ok();
                match keys.map_err(CliError::from).and_then(|keys| variables(&keys, &prefix)) {
                    Ok(next) if next == current => {}
                    Ok(next) => {
                        output.info("The keys have changed; restarting the command");
                        child.stop().await;
                        if let Some(signal) = signals.take_stop() {
                            return Err(CliError::Exit(child::killed_by(signal.as_raw())));
                        }
                        (child, current) = (Child::spawn(command(&next), None)?, next);
                    }
                    Err(error) => {
                        warn(&format!("the command keeps its old variables: {}", error.message()));
                    }
                }
            }
        }
    }
}
