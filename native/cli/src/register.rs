//! `raft-cli register`: keeps a key for exactly as long as a service is healthy.

mod check;
mod https;
mod listing;

use super::child::{self, Child, Event, Kind, Reaper, Signals, asks_to_stop};
use super::error::CliError;
use super::output::Output;
use super::values::{bytes, name, ttl};
use check::{Check, Target};
use clap::Args;
use listing::Listing;
use raft_kv_client::{Bytes, Client, ClientError};
use rustix::process::Signal;
use std::ffi::OsString;
use std::future::pending;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli register services/web/$(hostname) 10.0.0.7:80 --check http://localhost/health
  raft-cli register services/db/1 10.0.0.8:5432 --check pg_isready
  raft-cli register services/api/1 10.0.0.9:9000 --check tcp://localhost:9000 -- ./server
The key exists while the check passes and COMMAND runs, and is written again after any outage. It is
deleted at once after a failed check, and before COMMAND gets a SIGTERM or SIGINT. If raft-cli is
killed, the key ends after --ttl. The check runs every tenth of --ttl, and may take half of it.
Exits with COMMAND's exit code; without one, it runs until SIGTERM or SIGINT.";

/// How long a service that is told to stop goes on while its key is being deleted.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
pub(super) struct RegisterArgs {
    /// The key of this instance
    #[arg(value_parser = name())]
    key: Bytes,
    /// Its value, such as the service's address
    value: OsString,
    /// The longest time that the key stays after this process dies (at least 2)
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = ttl)]
    ttl: u64,
    /// An http or https URL that must answer with a status below 400, a tcp://HOST:PORT that must
    /// accept a connection, or a shell command that must succeed
    #[arg(long, value_name = "URL|COMMAND", value_parser = Target::parse)]
    check: Option<Target>,
    /// The certificates that an https check trusts, in PEM: the service's own, or its CA's. The
    /// file is read for each check [default: the system's CAs]
    #[arg(long, value_name = "FILE", requires = "check")]
    check_ca: Option<PathBuf>,
    /// The service to run
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub(super) async fn run(
    args: RegisterArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let mut signals = Signals::install()?;
    let reaper = Reaper::start()?;
    let check = args.check.map(|it| Check::new(it, args.check_ca, &reaper)).transpose()?;
    // A command may create its certificate when it starts.
    if let Some(Check::HttpsTrusting(file, _)) = &check
        && args.command.is_empty()
    {
        https::trusting(file).map_err(CliError::usage)?;
    }
    let mut child = match child::command(&args.command) {
        Some(command) => Some(Child::spawn(&command, Kind::Service(Signal::TERM), &reaper).await?),
        None => None,
    };
    let is_wanted = watch::Sender::new(false);
    let listing = Listing::new(args.key, bytes(args.value), args.ttl, &is_wanted, *output);
    let mut kept = pin!(listing.keep(client));
    let mut checks = Some(Box::pin(watch_health(check, args.ttl, &is_wanted, output)));
    let result = loop {
        tokio::select! {
            Err(error) = &mut kept => return Err(stop_after(error, child).await),
            Some(()) = async { checks.as_mut()?.await; Some(()) } => checks = None,
            signal = signals.next() => {
                if asks_to_stop(signal) {
                    if child.is_none() {
                        break Ok(());
                    }
                    // Clients should stop coming before the service stops answering.
                    checks = None;
                    is_wanted.send_replace(false);
                    tokio::select! {
                        Err(error) = &mut kept => return Err(stop_after(error, child).await),
                        _ = timeout(DRAIN_TIMEOUT, listing.withdrawn()) => {}
                    }
                }
                child.iter_mut().for_each(|child| child.forward(signal));
            }
            event = next_event(child.as_mut()) => {
                match event {
                    Event::Paused => child.iter().for_each(Child::resume),
                    Event::Exited(code) => break Err(CliError::Exit(code)),
                    Event::Failed(error) => break Err(error),
                }
            }
        }
    };
    drop(checks);
    is_wanted.send_replace(false);
    let is_withdrawn = tokio::select! {
        _ = kept => false,
        withdrawn = timeout(client.timeout(), listing.withdrawn()) => withdrawn.is_ok(),
    };
    if !is_withdrawn {
        output.info("Cannot confirm the withdrawal; the key will expire by itself");
    }
    if let Some(child) = child {
        child.stop().await;
    }
    result
}

async fn stop_after(error: ClientError, child: Option<Child>) -> CliError {
    if let Some(child) = child {
        child.stop().await;
    }
    error.into()
}

async fn next_event(child: Option<&mut Child>) -> Event {
    match child {
        Some(child) => child.next().await,
        None => pending().await,
    }
}

/// Keeps `is_healthy` equal to the result of the latest check. Returns at once if there is none.
async fn watch_health(
    check: Option<Check>,
    ttl: u64,
    is_healthy: &watch::Sender<bool>,
    output: &Output,
) {
    let Some(check) = check else {
        is_healthy.send_replace(true);
        return;
    };
    let (ttl, mut last) = (Duration::from_secs(ttl), Ok(()));
    loop {
        let result = timeout(ttl / 2, check.run()).await;
        let result = result.unwrap_or_else(|_| Err("it has timed out".to_owned()));
        if let Err(cause) = &result
            && result != last
        {
            output.info(&format!("The check fails: {cause}"));
        }
        is_healthy.send_if_modified(|it| std::mem::replace(it, result.is_ok()) != result.is_ok());
        last = result;
        sleep(ttl / 10).await;
    }
}
