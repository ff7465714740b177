//! `raft-cli upgrade`: shows how far a rolling upgrade has come, and makes it final.

use super::error::CliError;
use super::output::{Output, print};
use super::survey::Survey;
use clap::Subcommand;
use futures_util::future::join_all;
use raft_kv_client::{Client, ClientError};
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_protocol::request::Request;
use serde::Serialize;
use serde_json::json;
use std::io::Write as _;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli upgrade status
  raft-cli upgrade finalize
Restart one node at a time with the new binary. Until the upgrade is finalized, the cluster keeps
its old formats and features, and any node can go back to the old binary. Afterwards, none can.";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Show each member's version, and whether the upgrade can be finalized or rolled back
    Status,
    /// Raise the cluster version to the one that all members support; this cannot be undone
    Finalize,
}

/// What one member runs. A member that does not respond has only an ID.
#[derive(Serialize)]
struct Build {
    node: NodeId,
    version: Option<String>,
    cluster_version_max: Option<u32>,
}

/// How far an upgrade has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    /// No member supports a higher version than the cluster's.
    Finalized,
    /// Some members do.
    InProgress,
    /// All members do.
    Finalizable,
    /// A member has not responded.
    Unknown,
}

impl State {
    fn of(current: u32, builds: &[Build]) -> Self {
        let supported: Option<Vec<u32>> = builds.iter().map(|it| it.cluster_version_max).collect();
        match supported {
            None => Self::Unknown,
            Some(all) if all.iter().all(|version| *version <= current) => Self::Finalized,
            Some(all) if all.iter().all(|version| *version == all[0]) => Self::Finalizable,
            Some(_) => Self::InProgress,
        }
    }

    fn advice(self) -> &'static str {
        match self {
            Self::Finalized => "There is nothing to finalize.",
            Self::InProgress => {
                "The upgrade is in progress. Upgrade the other nodes, or roll back."
            }
            Self::Finalizable => {
                "All nodes are upgraded, and can be rolled back until raft-cli upgrade finalize."
            }
            Self::Unknown => "Not all members respond. Start them before you finalize an upgrade.",
        }
    }
}

pub(super) async fn run(
    command: Command,
    mut survey: Survey,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let Some(status) = survey.most_recent() else { return survey.require_response() };
    let (current, members) = (status.store.cluster_version, status.configuration.members.clone());
    survey.nodes.retain(|node| members.contains_key(&node.id));
    let builds = survey.nodes.iter_mut().map(async |node| {
        let settings = match &mut node.result {
            Ok(contact) => contact.monitor.diagnostics().await.ok().map(|(it, _)| it.settings),
            Err(_) => None,
        };
        let (version, cluster_version_max) =
            settings.map(|it| (it.version, it.cluster_version_max)).unzip();
        Build { node: node.id, version, cluster_version_max }
    });
    let builds = join_all(builds).await;
    match command {
        Command::Status => print_status(current, &builds, output),
        Command::Finalize => finalize(current, &builds, client, output).await,
    }
}

fn print_status(current: u32, builds: &[Build], output: &Output) -> Result<(), CliError> {
    let state = State::of(current, builds);
    if output.json {
        let status = json!({ "cluster_version": current, "state": state, "members": builds });
        return Ok(output.json(&status)?);
    }
    Ok(print(|out| {
        writeln!(out, "Cluster version: {current}")?;
        for Build { node, version, cluster_version_max } in builds {
            match version.as_ref().zip(*cluster_version_max) {
                Some((version, max)) => {
                    writeln!(out, "  Node {node}: raft-kv {version}, up to cluster version {max}")?;
                }
                None => writeln!(out, "  Node {node}: unreachable")?,
            }
        }
        writeln!(out, "{}", state.advice())
    })?)
}

/// Asks for the highest version of any member, so that the leader names a member that lacks it.
async fn finalize(
    current: u32,
    builds: &[Build],
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let version = builds.iter().filter_map(|it| it.cluster_version_max).fold(current, u32::max);
    // The leader takes a moment to notice that a member has stopped.
    if let Some(silent) = builds.iter().find(|it| it.cluster_version_max.is_none()) {
        let reason = ConfChangeError::Silent(silent.node);
        return Err(ClientError::Api(Error::Refused { reason }).into());
    }
    let text = if version > current {
        client.call::<Revision>(Request::Finalize { version }).await?;
        format!("OK (raised the cluster version from {current} to {version})")
    } else {
        format!("OK (the cluster is already at version {version}; nothing was changed)")
    };
    Ok(output.line(&json!({ "cluster_version": version, "previous": current }), &text)?)
}
