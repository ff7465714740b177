//! `raft-cli lease`: grants, renews, revokes and shows leases.

use super::child::Signals;
use super::error::CliError;
use super::output::{Output, escape};
use super::values::{lease_id, ttl};
use clap::Subcommand;
use raft_client::Client;
use raft_core::id::LeaseId;
use serde_json::json;

pub(super) const EXAMPLES: &str = "\
Examples:
  id=$(raft-cli lease grant 10)
  raft-cli set services/web/1 10.0.0.1:80 --lease $id
  raft-cli lease keep-alive $id &
  raft-cli lease show $id
  raft-cli lease revoke $id";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create a lease and print its ID
    Grant {
        /// The time to live in seconds (at least 2)
        #[arg(value_name = "SECS", value_parser = ttl)]
        ttl: u64,
    },
    /// Renew a lease until Ctrl-C; exits with 1 if the lease is lost
    KeepAlive {
        /// The lease
        #[arg(value_parser = lease_id)]
        id: LeaseId,
        /// Renew it once and exit
        #[arg(long)]
        once: bool,
    },
    /// End a lease and delete its keys
    Revoke {
        /// The lease
        #[arg(value_parser = lease_id)]
        id: LeaseId,
    },
    /// Show a lease's remaining time and its keys
    #[command(alias = "timetolive")]
    Show {
        /// The lease
        #[arg(value_parser = lease_id)]
        id: LeaseId,
    },
    /// List the IDs of all leases
    List,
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
                _ = signals.next() => {}
                () = lease.lost() => return Err(lost()),
            }
        }
        Command::Revoke { id } => {
            let revision = client.revoke(id).await?;
            output.line(&json!({ "id": id, "revision": revision }), "OK (revoked)")?;
        }
        Command::Show { id } => {
            let lease = client.lease_info(id).await?;
            let mut text = format!("Lease {id}: {} of {} s left", lease.remaining, lease.ttl);
            text.extend(lease.keys.iter().map(|key| format!("\n  {}", escape(key))));
            output.line(&lease, &text)?;
        }
        Command::List => {
            for id in client.leases().await? {
                output.line(&json!({ "id": id }), &id.to_string())?;
            }
        }
    }
    Ok(())
}

fn lost() -> CliError {
    let message = "lease lost: it was revoked, or could not be renewed in time; grant a new lease";
    CliError::Other { code: "lease_lost", message: message.to_owned(), exit_code: 1 }
}
