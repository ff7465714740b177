//! `raft-cli alarm`.

use super::error::CliError;
use super::output::Output;
use clap::Subcommand;
use raft_kv_client::Client;
use raft_kv_protocol::api::Write;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Request, Status};
use serde_json::json;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli alarm list
  raft-cli alarm disarm

A full store or a node with a wrong state needs no disarming; `raft-cli doctor` reports those.";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List the raised alarms
    List,
    /// End all raised alarms
    Disarm,
}

pub(super) async fn run(
    command: Command,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    // The status is local, so a linearizable read brings the node up to date first.
    client.revision().await?;
    for alarm in client.call::<Status>(Request::Status).await?.alarms {
        let text = match command {
            Command::List => alarm.to_string(),
            Command::Disarm => {
                client.call::<Revision>(Write::Disarm(alarm)).await?;
                format!("OK (disarmed {alarm})")
            }
        };
        output.line(&json!(alarm), &text)?;
    }
    Ok(())
}
