//! `raft-cli lock` and `elect`: hold a lock or a leadership, usually while a command runs.

mod holder;

use super::child::{self, Child, Event, Kind, LOCK_LOST, Reaper, Signals, asks_to_stop, killed_by};
use super::error::CliError;
use super::output::{Output, escape, warn};
use super::values::{bytes, name, ttl};
use clap::Args;
use raft_kv_admin::typed;
use raft_kv_client::{Client, ClientError, Lease, Lock};
use raft_kv_net::clock::{format_time, wall_time};
use raft_kv_protocol::api::TTL_MAX;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::UnixTime;
use serde_json::json;
use std::ffi::OsString;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

pub(super) const LOCK_EXAMPLES: &str = "\
Examples:
  raft-cli lock backup -- ./backup.sh
  raft-cli lock deploy --ttl 60 -- sh -c './deploy --token $RAFT_FENCING_TOKEN'
  raft-cli lock nightly --wait 0 --hold 5m -- ./job     # from cron: runs on one of the hosts
  raft-cli lock maintenance          # hold the lock until Ctrl-C
Waits for the lock, runs COMMAND, releases the lock, and exits with COMMAND's exit code. Signals are
forwarded to COMMAND. The lock also excludes `etcdctl lock`. Exits with 4 if --wait has passed.
If the lock is lost, or raft-cli is killed or frozen, COMMAND and its children get SIGTERM, and
SIGKILL a tenth of --ttl later. So do the jobs that COMMAND leaves in the background. A frozen
machine can stop nothing, so let the protected resource check RAFT_FENCING_TOKEN, which is higher
for each new holder.";

pub(super) const ELECT_EXAMPLES: &str = "\
Examples:
  raft-cli elect scheduler host-1    # wait to be elected, then lead until Ctrl-C
  raft-cli elect scheduler host-1 -- ./scheduler
  raft-cli elect scheduler --observe  print the value of each new leader
An election is a lock whose holder publishes a value; see raft-cli lock --help. It is compatible
with `etcdctl elect`.";

#[derive(Args, Debug)]
pub(super) struct LockArgs {
    /// The name of the lock
    #[arg(value_parser = name())]
    name: Bytes,
    #[command(flatten)]
    times: Times,
    #[command(flatten)]
    holder: Holder,
}

#[derive(Args, Clone, Copy, Debug, Default)]
struct Times {
    /// Give up if the lock is not free within this time; 0 tries once [default: no limit; with
    /// --hold, 0]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    wait: Option<Duration>,
    /// Keep the lock taken until this long after it was acquired, even if COMMAND ends sooner.
    /// raft-cli still exits at once
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "command")]
    hold: Option<Duration>,
}

/// Parses a duration. A bare number is in seconds.
fn duration(text: &str) -> Result<Duration, String> {
    let duration = typed::duration_in("s", text)?;
    if duration.as_secs() < TTL_MAX { Ok(duration) } else { Err("it is too long".to_owned()) }
}

#[derive(Args, Debug)]
pub(super) struct ElectArgs {
    /// The name of the election
    #[arg(value_parser = name())]
    name: Bytes,
    /// What observers see while this candidate leads, such as its address
    #[arg(required_unless_present = "observe")]
    value: Option<OsString>,
    /// Follow the election instead of taking part
    #[arg(long, conflicts_with_all = ["value", "ttl", "command"])]
    observe: bool,
    #[command(flatten)]
    holder: Holder,
}

#[derive(Args, Debug)]
struct Holder {
    /// The longest time that others wait after this process dies (at least 2)
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = ttl)]
    ttl: u64,
    /// The command to run; without one, raft-cli waits for Ctrl-C
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub(super) async fn lock(args: LockArgs, client: &Client, output: &Output) -> Result<(), CliError> {
    contend(args.name, None, args.times, args.holder, client, output).await
}

pub(super) async fn elect(
    args: ElectArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    if !args.observe {
        let value = args.value.map(bytes);
        return contend(args.name, value, Times::default(), args.holder, client, output).await;
    }
    // An observer alone would wait forever for an unreachable cluster.
    client.revision().await?;
    let mut observer = client.observe(args.name);
    loop {
        match observer.next().await? {
            None if !output.json => output.info("(no leader)"),
            leader => {
                let value = leader.as_ref().and_then(|leader| leader.value.as_deref());
                output.line(&json!({ "leader": leader }), &escape(value.unwrap_or_default()))?;
            }
        }
    }
}

/// How long a lost lock waits to learn that its credential has ended. A node says that at once.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);

/// Holds a lock, or a leadership if there is a `value`, with a lease that it revokes in any case.
async fn contend(
    name: Bytes,
    value: Option<Bytes>,
    times: Times,
    holder: Holder,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let lease = client.lease(holder.ttl).await?;
    let result = hold(name, value, times, &holder.command, &lease, client, output).await;
    if matches!(result, Err(CliError::Other { code: LOCK_LOST, .. }))
        && let Ok(Err(ClientError::Api(error @ (Error::Denied { .. } | Error::Auth { .. })))) =
            timeout(REASON_TIMEOUT, client.request(Request::Status)).await
    {
        let message = format!("lock lost: {error}");
        return Err(CliError::reworded(&error.into(), message));
    }
    if !lease.is_lost() {
        match client.revoke(lease.id()).await {
            Ok(_) | Err(ClientError::Api(Error::LeaseNotFound)) => {}
            Err(_) => output.info("Cannot confirm the release; the lease will expire by itself"),
        }
    }
    result
}

/// Waits for the lock, and says for whom.
async fn acquire(
    name: &Bytes,
    value: Option<Bytes>,
    wait: Option<Duration>,
    lease: &Lease,
    client: &Client,
    output: &Output,
) -> Result<Lock, CliError> {
    let goal = format!("{} {}", if value.is_some() { "election" } else { "lock" }, escape(name));
    let (is_lock, is_queued, mut has_waited) = (value.is_none(), Notify::new(), false);
    let value = value.unwrap_or_else(|| holder::own_value().into());
    let mut time_is_up = pin!(sleep(wait.unwrap_or(Duration::MAX)));
    let give_up = async {
        is_queued.notified().await;
        has_waited = true;
        if wait != Some(Duration::ZERO) {
            let holder = holder::describe(name, client).await;
            output.info(&format!("Waiting for {goal}, which is held by {holder}"));
        }
        time_is_up.as_mut().await;
        holder::describe(name, client).await
    };
    let campaign =
        client.campaign_with_progress(name.clone(), value, lease, |_| is_queued.notify_one());
    let lock = tokio::select! {
        biased;
        lock = campaign => match lock {
            Err(ClientError::Api(Error::LeaseNotFound | Error::NotFound)) => {
                return Err(lost("while waiting"));
            }
            lock => lock?,
        },
        holder = give_up => {
            let message = format!("{goal} is held by {holder}; try again later, or raise --wait");
            return Err(CliError::conflict(message));
        }
    };
    if is_lock && has_waited {
        // This only corrects the time that waiters are told. A loss of the lock is noticed anyway.
        let _ = lock.proclaim(holder::own_value(), lease.id()).await;
    }
    if lease.is_lost() { Err(lost("while waiting")) } else { Ok(lock) }
}

/// Leaves the lock to a lease that nobody renews, so that it stays taken for the time `left`.
async fn leave_taken(
    lock: &Lock,
    held_by: &str,
    left: Duration,
    client: &Client,
) -> Result<(), ClientError> {
    let lease = client.grant(left.as_secs() + 1).await?;
    let until = format_time(UnixTime(wall_time().0 + lease.ttl * 1_000_000));
    lock.proclaim(format!("{held_by}, with --hold until {until}"), lease.id).await
}

async fn hold(
    name: Bytes,
    value: Option<Bytes>,
    times: Times,
    command: &[OsString],
    lease: &Lease,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let mut signals = Signals::install()?;
    let state = if value.is_some() { "elected" } else { "locked" };
    // A contender that waited for the end of the hold would run the job again.
    let wait = times.wait.or(times.hold.map(|_| Duration::ZERO));
    let lock = tokio::select! {
        lock = acquire(&name, value, wait, lease, client, output) => lock?,
        signal = signals.next() => return Err(CliError::Exit(killed_by(signal.as_raw()))),
    };
    let (held_by, acquired_at) = (holder::own_value(), Instant::now());
    let (key, token) = (escape(lock.key()), lock.token());
    let Some(mut command) = child::command(command) else {
        let value = json!({ "key": key, "lease": lease.id(), "fencing_token": token });
        output.line(&value, &format!("OK ({state} with fencing token {token})"))?;
        return tokio::select! {
            signal = signals.next() => match signal {
                _ if asks_to_stop(signal) => Ok(()),
                // A closed terminal releases the lock too, but nobody has asked for that.
                _ => Err(CliError::Exit(killed_by(signal.as_raw()))),
            },
            () = lock.lost() => Err(lost("while holding it")),
        };
    };
    command.env("RAFT_FENCING_TOKEN", token.to_string());
    let mut child = Child::spawn(&command, Kind::Holder(lease.clone()), &Reaper::start()?).await?;
    let mut is_lost = pin!(lock.lost());
    let exit_code = loop {
        tokio::select! {
            // If both are ready, the command may have run without the lock.
            biased;
            () = &mut is_lost => break Err(lost("and the command was stopped")),
            signal = signals.next() => child.forward(signal),
            event = child.next() => match event {
                // The guard may have noticed it first.
                _ if lease.is_lost() => break Err(lost("and the command was stopped")),
                Event::Exited(code) => break Ok(code),
                Event::Failed(error) => break Err(error),
                Event::Paused => child.resume(),
            },
        }
    };
    child.stop().await;
    let exit_code = exit_code?;
    if let Some(left) = times.hold.and_then(|hold| hold.checked_sub(acquired_at.elapsed()))
        && let Err(error) = leave_taken(&lock, &held_by, left, client).await
    {
        warn(&format!("cannot confirm --hold, so another host may run the command too: {error}"));
    }
    Err(CliError::Exit(exit_code))
}

fn lost(when: &str) -> CliError {
    let message = format!(
        "lock lost {when}: its key was deleted, or its lease could not be renewed in time; check \
         the cluster, or raise --ttl"
    );
    CliError::Other { code: LOCK_LOST, message, exit_code: 1 }
}
