//! `raft-cli status`: each node's role and log, and the verdict if the cluster is not healthy.

use super::error::CliError;
use super::output::{Output, print, size};
use super::survey::{Contact, Node, Survey};
use raft_kv_admin::health::{Health, Level};
use raft_kv_admin::history;
use raft_kv_client::{ClientError, Error};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::raft::{Configuration, DiskHealth, RoleName};
use raft_kv_protocol::request::{Status, StoreStatus};
use serde_json::{Value, json};
use std::io::{self, Write};
use std::time::Duration;

pub(super) async fn run(
    mut survey: Survey,
    timeout: Duration,
    verbose: bool,
    output: &Output,
) -> Result<(), CliError> {
    let health = survey.judge(timeout).await;
    if output.json {
        output.json(&to_json(&survey, &health, verbose))?;
        return survey.require_response();
    }
    print_nodes(&survey)?;
    // An outage is part of the result. Anything less is a remark.
    let is_outage = health.level == Level::Critical || survey.most_recent().is_none();
    let problem = problem(&health);
    if let Some(problem) = problem.as_ref().filter(|_| is_outage) {
        print(|out| writeln!(out, "  {problem}"))?;
    }
    if verbose {
        print_table(&survey)?;
    }
    if let Some(problem) = problem.filter(|_| !is_outage) {
        super::output::remark(&format!("  {problem}"));
    }
    survey.require_response()
}

fn problem(health: &Health) -> Option<String> {
    (health.level != Level::Ok).then(|| format!("{}. {}", health.title, health.detail))
}

fn print_nodes(survey: &Survey) -> io::Result<()> {
    let leader = survey.leader().map(|status| status.node);
    let configuration =
        survey.most_recent().map(|status| status.configuration.clone()).unwrap_or_default();
    print(|out| {
        writeln!(out, "Cluster Status:")?;
        for &Node { id, ref result, .. } in &survey.nodes {
            match result {
                Ok(Contact { status, .. }) => {
                    let mark = if leader == Some(id) { " *" } else { "" };
                    let role = match status.hold() {
                        Some(_) => "HELD".to_owned(),
                        None => role_label(status.role, id, &configuration),
                    };
                    let mut log = format!("log: {} entries", status.last_index);
                    let is_learner = configuration.learners.contains_key(&id);
                    if is_learner && let Some(lag @ 1..) = survey.lag(id) {
                        log += &format!(", {lag} behind");
                    } else if !configuration.members.contains_key(&id) {
                        log += ", not a member";
                    }
                    log += match status.disk {
                        DiskHealth::Healthy => "",
                        DiskHealth::Full => ", full disk",
                        DiskHealth::Hung => ", hung disk",
                    };
                    writeln!(out, "  Node {id}: {role:<9} ({log}){mark}")?;
                }
                Err(ClientError::Unreachable { .. }) if survey.silent.contains(&id) => {
                    writeln!(out, "  Node {id}: {:<9} (reached only by its peers)", "UNKNOWN")?;
                }
                Err(ClientError::Unreachable { .. }) => {
                    writeln!(out, "  Node {id}: {:<9} (unreachable)", "DOWN")?;
                }
                Err(ClientError::Api(Error::Held)) => {
                    writeln!(out, "  Node {id}: {:<9} (in another cluster)", "HELD")?;
                }
                Err(error) => {
                    writeln!(out, "  Node {id}: {:<9} ({})", "REJECTED", error.code())?;
                }
            }
        }
        if let Some(most_recent) = survey.most_recent() {
            writeln!(out, "  Commit index: {}", most_recent.commit_index)?;
            writeln!(out, "  Last applied: {}", most_recent.applied_index)?;
        }
        Ok(())
    })
}

/// How many entries a node lacks, as the leader sees it. That is one node's view at one moment,
/// and covers nodes that are down. Without a leader, the nodes' logs are compared.
fn replication_lag(survey: &Survey, id: NodeId) -> Option<u64> {
    let seen_by_leader = survey.leader().and_then(|leader| {
        let follower = leader.followers.iter().find(|follower| follower.node == id)?;
        follower.last_contact_ms?;
        Some(leader.last_index.0.saturating_sub(follower.match_index.0))
    });
    seen_by_leader.or_else(|| survey.lag(id))
}

fn version(node: &Node) -> Option<String> {
    let (diagnostics, _) = node.result.as_ref().ok()?.diagnostics.as_ref()?;
    Some(diagnostics.settings.version.clone())
}

/// The oldest revision to which a node can undo changes, and what that is in time.
fn undo_reach(status: &Status) -> String {
    let revision = status.store.oldest_revision.0.max(1);
    match status.undo.filter(|_| revision > 1) {
        Some(undo) => format!("{revision} ({})", history::undo_reach(undo)),
        None => revision.to_string(),
    }
}

/// How much of its nearest limit the store uses, and which limit that is.
fn limit_use(store: &StoreStatus) -> Option<String> {
    Some(format!("{} ({})", store.quota_use()?, store.nearest_limit))
}

/// Prints the table of `--verbose`.
fn print_table(survey: &Survey) -> io::Result<()> {
    let header = [
        "NODE", "ADDRESS", "VERSION", "TERM", "LAG", "CONTACT", "KEYS", "SIZE", "LIMIT", "UNDO",
        "UNDO TO",
    ];
    let mut rows = vec![header.map(str::to_owned)];
    for node in &survey.nodes {
        let status = node.result.as_ref().ok().map(|contact| &contact.status);
        let mut followers = survey.leader().into_iter().flat_map(|leader| &leader.followers);
        let contact = followers.find(|it| it.node == node.id).and_then(|it| it.last_contact_ms);
        let cells = [
            Some(node.id.to_string()),
            Some(node.address.clone()),
            version(node),
            status.map(|status| status.term.to_string()),
            replication_lag(survey, node.id).map(|lag| lag.to_string()),
            contact.map(|ms| format!("{ms} ms ago")),
            status.map(|status| status.keys.to_string()),
            status.map(|status| size(status.store.bytes)),
            status.and_then(|status| limit_use(&status.store)),
            status.map(|status| size(status.store.undo_bytes)),
            status.map(undo_reach),
        ];
        rows.push(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
    }
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    print(|out| {
        writeln!(out)?;
        rows.iter().try_for_each(|row| {
            let padded = |(column, cell)| format!("{cell:<0$}", width(column));
            let cells: Vec<String> = row.iter().enumerate().map(padded).collect();
            writeln!(out, "  {}", cells.join("  ").trim_end())
        })
    })
}

fn to_json(survey: &Survey, health: &Health, verbose: bool) -> Value {
    let nodes = survey.nodes.iter().map(|node| {
        let mut object = json!({ "node": node.id, "address": node.address });
        match &node.result {
            Ok(contact) => object["status"] = json!(contact.status),
            Err(it) => object["error"] = json!({ "code": it.code(), "message": it.to_string() }),
        }
        if verbose {
            object["version"] = json!(version(node));
            object["lag"] = json!(replication_lag(survey, node.id));
        }
        object
    });
    json!({
        "nodes": nodes.collect::<Vec<Value>>(),
        "leader": survey.leader().map(|status| status.node),
        "commit_index": survey.most_recent().map(|status| status.commit_index),
        "applied_index": survey.most_recent().map(|status| status.applied_index),
        "health": health,
        "problem": problem(health),
    })
}

/// The role to display. A pre-candidate (thesis §9.6) shows as a candidate, and a follower that is
/// not a voter as `LEARNER` or `OUTSIDE`.
fn role_label(role: RoleName, id: NodeId, configuration: &Configuration) -> String {
    match role {
        RoleName::PreCandidate => RoleName::Candidate.to_string(),
        RoleName::Follower if configuration.learners.contains_key(&id) => "LEARNER".to_owned(),
        RoleName::Follower if !configuration.members.contains_key(&id) => "OUTSIDE".to_owned(),
        role => role.to_string(),
    }
}
