//! `raft-cli doctor`: checks a cluster's health and setup, and says what to do about each problem.

use super::error::CliError;
use super::output::{Output, print};
use super::survey::{NODE_TIMEOUT, Node, Survey};
use futures_util::future::join_all;
use raft_kv_admin::health::{Finding, Health, Level};
use raft_kv_client::ConnectOptions;
use raft_kv_protocol::id::{ClusterId, Incarnation, Index};
use raft_kv_protocol::request::Status;
use serde_json::json;
use std::io::Write as _;
use std::time::Duration;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli doctor
  raft-cli --json doctor | jq '.checks[] | select(.level != \"ok\")'
Prints one line per check: OK, WARN or FAIL, what was found, and what to do. The checks change
nothing and need no quorum. Exits with 1 if a check fails or cannot be made, with 5 if no node
responds, and with 0 if there are only warnings.";

pub(super) async fn run(
    addresses: &[String],
    options: &ConnectOptions,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let (clusters, survey) = tokio::join!(
        clusters_at(addresses, options, timeout),
        Survey::open(addresses, options, timeout)
    );
    // The other checks would describe only one of the clusters, or a mixture.
    if clusters.len() > 1 {
        return report(&Health::of_two_clusters(&clusters.join(", and ")), output);
    }
    let mut survey = survey?;
    let mut health = survey.judge(timeout).await;
    survey.require_response()?;
    // This check alone must not pass for a look at the cluster.
    if !health.checks.is_empty()
        && let Some(validity) = options.tls.as_ref().and_then(|tls| tls.validity())
    {
        let left = Duration::from_secs(validity.remaining_seconds().max(0).cast_unsigned());
        health.check_own_certificate(left, validity.is_due_for_renewal());
    }
    for Node { id, address, result } in &survey.nodes {
        if let Err(error) = result {
            output.info(&format!("Node {id} at {address} did not respond: {}", error.reason()));
        }
    }
    report(&health, output)
}

/// Describes each cluster that has data on a node at `addresses`.
async fn clusters_at(
    addresses: &[String],
    options: &ConnectOptions,
    timeout: Duration,
) -> Vec<String> {
    let responses = addresses.iter().map(async |address| {
        let response = raft_kv_client::status(address, options, timeout.min(NODE_TIMEOUT)).await;
        response
            .ok()
            .filter(|(_, status)| status.last_index > Index(0))
            .map(|found| (address, found))
    });
    let mut nodes = Vec::from_iter(join_all(responses).await.into_iter().flatten());
    // A node that does not know its cluster's incarnation yet goes with any of the same ID.
    let incarnation = |status: &Status| {
        let is_committed = status.configuration_index <= status.commit_index;
        let incarnation = status.configuration.cluster_incarnation;
        Some(incarnation).filter(|own| is_committed && *own != Incarnation::UNKNOWN)
    };
    nodes.sort_by_key(|(_, (_, status))| incarnation(status).is_none());
    let mut clusters: Vec<(ClusterId, Vec<(&String, Status)>)> = Vec::new();
    for (address, (welcome, status)) in nodes {
        let own = incarnation(&status);
        let known = clusters.iter_mut().find(|(id, members)| {
            *id == welcome.cluster && (own.is_none() || own == incarnation(&members[0].1))
        });
        match known {
            Some((_, members)) => members.push((address, status)),
            None => clusters.push((welcome.cluster, vec![(address, status)])),
        }
    }
    let describe = |(id, members): &(ClusterId, Vec<(&String, Status)>)| {
        let addresses = Vec::from_iter(members.iter().map(|(address, _)| address.as_str()));
        let statuses = || members.iter().map(|(_, status)| status);
        let revision = statuses().map(|status| status.store.revision).max().unwrap_or_default();
        let leader = if statuses().any(|status| status.leader.is_some()) { "a" } else { "no" };
        format!("cluster {id} at {} (revision {revision}, {leader} leader)", addresses.join(", "))
    };
    clusters.iter().map(describe).collect()
}

fn report(health: &Health, output: &Output) -> Result<(), CliError> {
    // Without any check, nothing has shown that the cluster works.
    let has_failed =
        health.checks.is_empty() || health.checks.iter().any(|(_, it)| name(it.level) == "fail");
    if output.json {
        let checks = health.checks.iter().map(|(check, Finding { level, found, advice, .. })| {
            json!({ "check": check, "level": name(*level), "found": found, "advice": advice })
        });
        let checks: Vec<_> = checks.collect();
        output.json(&json!({ "ok": !has_failed, "health": health, "checks": checks }))?;
    } else {
        print(|out| {
            for (check, Finding { level, found, advice, .. }) in &health.checks {
                let level = name(*level).to_ascii_uppercase();
                let advice = advice.as_ref().map_or(String::new(), |advice| format!("; {advice}"));
                writeln!(out, "{level:<4}  {check:<12}  {found}{advice}")?;
            }
            if health.checks.is_empty() {
                writeln!(out, "Nothing could be checked. {}", health.detail)?;
            }
            writeln!(out, "\n{}", health.title)
        })?;
    }
    if has_failed { Err(CliError::Exit(1)) } else { Ok(()) }
}

fn name(level: Level) -> &'static str {
    match level {
        Level::Ok => "ok",
        Level::Advice | Level::Warn => "warn",
        // A script that stops a node after this command must not do so on a guess.
        Level::Unknown | Level::Fail | Level::Critical => "fail",
    }
}
