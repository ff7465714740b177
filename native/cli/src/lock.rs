//! `raft-cli lock` and `elect`: hold a lock or a leadership, usually while a command runs.

use super::child::{self, Child, Event, Signals, killed_by};
use super::error::CliError;
use super::output::{Output, escape};
use super::values::{bytes, ttl};
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use raft_kv_client::{Client, ClientError, Lease};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::Request;
use serde_json::json;
use std::ffi::OsString;
use std::time::Duration;
use tokio::time::timeout;

pub(super) const LOCK_EXAMPLES: &str = "\
Examples:
  raft-cli lock backup -- ./backup.sh
  raft-cli lock deploy --ttl 60 -- sh -c 'deploy --token $RAFT_FENCING_TOKEN'
  raft-cli lock maintenance           hold the lock until Ctrl-C
Waits for the lock, runs COMMAND, releases the lock, and exits with COMMAND's exit code. Signals are
forwarded to COMMAND. The lock also excludes `etcdctl lock`.
If the lock is lost, or raft-cli is killed or frozen, COMMAND and its children get SIGTERM, and
SIGKILL a tenth of --ttl later. So do the jobs that COMMAND leaves in the background. A frozen
machine can stop nothing, so let the protected resource check RAFT_FENCING_TOKEN, which is higher
for each new holder.";

pub(super) const ELECT_EXAMPLES: &str = "\
Examples:
  raft-cli elect scheduler host-1     wait to be elected, then lead until Ctrl-C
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
    holder: Holder,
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

/// Parses the name of a lock. An empty one is most likely an unset shell variable.
fn name() -> impl TypedValueParser<Value = Bytes> {
    let parse = |name| Some(bytes(name)).filter(|name| !name.is_empty()).ok_or("expected a name");
    OsStringValueParser::new().try_map(parse)
}

pub(super) async fn lock(args: LockArgs, client: &Client, output: &Output) -> Result<(), CliError> {
    contend(args.name, None, args.holder, client, output).await
}

pub(super) async fn elect(
    args: ElectArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    if !args.observe {
        return contend(args.name, args.value.map(bytes), args.holder, client, output).await;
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

const LOST: &str = "lock_lost";

/// How long a lost lock waits to learn that its credential has ended. A node says that at once.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);

/// Holds a lock, or a leadership if there is a `value`, with a lease that it revokes in any case.
async fn contend(
    name: Bytes,
    value: Option<Bytes>,
    holder: Holder,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let lease = client.lease(holder.ttl).await?;
    let result = hold(name, value, &holder.command, &lease, client, output).await;
    if matches!(result, Err(CliError::Other { code: LOST, .. }))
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

async fn hold(
    name: Bytes,
    value: Option<Bytes>,
    command: &[OsString],
    lease: &Lease,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let mut signals = Signals::install()?;
    let state = if value.is_some() { "elected" } else { "locked" };
    let goal = format!("{} {}", if value.is_some() { "election" } else { "lock" }, escape(&name));
    let on_wait = |ahead: &Bytes| {
        output.info(&format!("Waiting for {goal}, queued behind the key {}", escape(ahead)));
    };
    let acquire = client.campaign_with_progress(name, value.unwrap_or_default(), lease, on_wait);
    let lock = tokio::select! {
        lock = acquire => match lock {
            Err(ClientError::Api(Error::LeaseNotFound | Error::NotFound)) => {
                return Err(lost("while waiting"));
            }
            lock => lock?,
        },
        signal = signals.next() => return Err(CliError::Exit(killed_by(signal.as_raw()))),
    };
    let (key, token) = (escape(lock.key()), lock.token());
    let Some(mut command) = child::command(command) else {
        let value = json!({ "key": key, "lease": lease.id(), "fencing_token": token });
        output.line(&value, &format!("OK ({state} with fencing token {token})"))?;
        return tokio::select! {
            _ = signals.next() => Ok(()),
            () = lock.lost() => Err(lost("while holding it")),
        };
    };
    command.env("RAFT_FENCING_TOKEN", token.to_string());
    let mut child = Child::spawn(command, lease.clone())?;
    let mut is_lost = std::pin::pin!(lock.lost());
    let exit_code = loop {
        tokio::select! {
            // If both are ready, the command may have run without the lock.
            biased;
            () = &mut is_lost => break None,
            signal = signals.next() => child.forward(signal),
            event = child.next() => match event {
                // The guard may have noticed it first.
                _ if lease.is_lost() => break None,
                Event::Exited(code) => break Some(code),
                Event::Paused => child.resume(),
            },
        }
    };
    child.stop().await;
    Err(exit_code.map_or_else(|| lost("and the command was stopped"), CliError::Exit))
}

fn lost(when: &str) -> CliError {
    let message = format!(
        "lock lost {when}: its key was deleted, or its lease could not be renewed in time; check \
         the cluster, or raise --ttl"
    );
    CliError::Other { code: LOST, message, exit_code: 1 }
}
