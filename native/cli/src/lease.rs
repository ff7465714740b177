//! `raft-cli lease`: grants, renews, revokes and shows leases.

use super::child::{Signals, asks_to_stop, killed_by};
use super::error::CliError;
use super::output::{Output, escape, print};
use super::values::{lease_id, ttl};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use raft_kv_client::{Client, ClientError};
use raft_kv_protocol::api::{ListedLease, Name, OwnerFilter};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::id::LeaseId;
use serde_json::json;
use std::io::Write as _;
use std::time::{Duration, Instant};

pub(super) const EXAMPLES: &str = "\
Examples:
  id=$(raft-cli lease grant 10)
  raft-cli set sessions/7 ann --lease $id
  raft-cli lease keep-alive $id &
  raft-cli lease show $id
  raft-cli lease revoke $id
  raft-cli lease list --long
  raft-cli lease revoke --owner ann
To keep a service listed, use raft-cli register, which also replaces a lease that has ended.";

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create a lease and print its ID
    Grant {
        /// The time to live in seconds (at least 2)
        #[arg(value_name = "SECS", value_parser = ttl)]
        ttl: u64,
    },
    /// Renew a lease until Ctrl-C, also across outages; exits with 1 once the lease has ended
    KeepAlive {
        /// The lease
        #[arg(value_parser = lease_id)]
        id: LeaseId,
        /// Renew it once and exit
        #[arg(long)]
        once: bool,
    },
    /// End a lease, or all leases of an owner, and delete their keys
    Revoke {
        /// The lease
        #[arg(value_parser = lease_id, conflicts_with_all = ["owner", "no_owner"])]
        #[arg(required_unless_present_any = ["owner", "no_owner"])]
        id: Option<LeaseId>,
        #[command(flatten)]
        owner: OwnerArgs,
    },
    /// Show a lease's remaining time and its keys
    #[command(alias = "timetolive")]
    Show {
        /// The lease
        #[arg(value_parser = lease_id)]
        id: LeaseId,
    },
    /// List the IDs of all leases, or of an owner's
    List {
        #[command(flatten)]
        owner: OwnerArgs,
        /// Also print the seconds left, the time to live and the owner
        #[arg(long)]
        long: bool,
    },
}

#[derive(Args, Debug)]
pub(super) struct OwnerArgs {
    /// The leases that this user has granted, even if the user is deleted
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    owner: Option<String>,
    /// The leases that were granted without a log-in, or by etcd
    #[arg(long, conflicts_with = "owner")]
    no_owner: bool,
}

pub(super) async fn run(
    command: Command,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let renewed = |id: LeaseId, ttl: u64| {
        output.line(&json!({ "id": id, "ttl": ttl }), &format!("OK (renewed for {ttl} s)"))
    };
    match command {
        Command::Grant { ttl } => {
            let lease = client.grant(ttl).await?;
            output.line(&json!({ "id": lease.id, "ttl": lease.ttl }), &lease.id.to_string())?;
        }
        Command::KeepAlive { id, once: true } => renewed(id, client.keep_alive(id).await?.ttl)?,
        Command::KeepAlive { id, once: false } => {
            let lease = client.adopt_lease(id).await?;
            let mut signals = Signals::install()?;
            renewed(id, lease.ttl().as_secs())?;
            tokio::select! {
                signal = signals.next() => if !asks_to_stop(signal) {
                    // A closed terminal ends the renewals too, but nobody has asked for that.
                    return Err(CliError::Exit(killed_by(signal.as_raw())));
                },
                () = lease.ended() => return Err(lost()),
            }
        }
        Command::Revoke { id: None, owner } => {
            revoke_owned(owner.owner.map(Name::from), client, output).await?;
        }
        Command::Revoke { id: Some(id), .. } => {
            let revision = client.revoke(id).await?;
            output.line(&json!({ "id": id, "revision": revision }), "OK (revoked)")?;
        }
        Command::Show { id } => {
            let lease = client.lease_info(id).await?;
            let mut text = format!("Lease {id}: {} of {} s left", lease.remaining, lease.ttl);
            text.extend(lease.keys.iter().map(|key| format!("\n  {}", escape(key))));
            output.line(&lease, &text)?;
        }
        Command::List { owner, long } => list(owner, long, client, output).await?,
    }
    Ok(())
}

async fn list(
    args: OwnerArgs,
    long: bool,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let filter = match args {
        OwnerArgs { owner: None, no_owner: false } => OwnerFilter::Any,
        OwnerArgs { owner, .. } => OwnerFilter::Only(owner.map(Name::from)),
    };
    let line = |lease: &ListedLease| match lease {
        _ if output.json => json!(lease).to_string(),
        ListedLease { id, ttl, remaining, owner } if long => {
            format!("{id}\t{remaining}\t{ttl}\t{}", owner_name(owner.as_ref()))
        }
        _ => lease.id.to_string(),
    };
    let mut after = None;
    loop {
        let needs_only_ids = filter == OwnerFilter::Any && !long && after.is_none();
        let page = match client.lease_page(filter.clone(), after).await {
            // A user who may not see the owners may still be allowed to see the IDs.
            Err(error) if needs_only_ids && is_denied(&error) => {
                for id in client.leases().await? {
                    output.line(&json!({ "id": id }), &id.to_string())?;
                }
                return Ok(());
            }
            page => page?,
        };
        print(|out| page.leases.iter().try_for_each(|lease| writeln!(out, "{}", line(lease))))?;
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

async fn revoke_owned(
    owner: Option<Name>,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let mut reported_at = Instant::now();
    let progress = |ended, left| {
        if reported_at.elapsed() >= PROGRESS_INTERVAL {
            reported_at = Instant::now();
            output.info(&format!("Revoked {ended} leases, {left} left"));
        }
    };
    let revoked = client.revoke_owned(owner.clone(), progress).await?;
    let text = format!("OK (revoked {revoked} lease{})", if revoked == 1 { "" } else { "s" });
    Ok(output.line(&json!({ "owner": owner, "revoked": revoked }), &text)?)
}

pub(super) fn owner_name(owner: Option<&Name>) -> String {
    owner.map_or("(no owner)".to_owned(), |name| escape(name.as_bytes()))
}

pub(super) fn is_denied(error: &ClientError) -> bool {
    matches!(error, ClientError::Api(error) if *error == Error::from(AuthError::PermissionDenied))
}

fn lost() -> CliError {
    let message = "lease lost: it has expired or was revoked, or you may no longer renew it; \
                   grant a new lease, or let raft-cli register do that";
    CliError::Other { code: "lease_lost", message: message.to_owned(), exit_code: 1 }
}
