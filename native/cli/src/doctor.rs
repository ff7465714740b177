//! `raft-cli doctor`: checks a cluster's health and setup, and says what to do about each problem.

use super::error::CliError;
use super::output::{Output, print};
use super::survey::{Node, Survey};
use raft_kv_core::health::{Finding, Level};
use serde_json::json;
use std::io::Write as _;
use std::time::Duration;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli doctor
  raft-cli --json doctor | jq '.checks[] | select(.level != \"ok\")'
Prints one line per check: OK, WARN or FAIL, what was found, and what to do. The checks change
nothing and need no quorum. Exits with 1 if a check fails, with 5 if no node responds, and with 0
if there are only warnings.";

pub(super) async fn run(
    mut survey: Survey,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let health = survey.judge(timeout).await;
    survey.require_response()?;
    for Node { id, address, result } in &survey.nodes {
        if let Err(error) = result {
            output.info(&format!("Node {id} at {address} did not respond: {}", error.reason()));
        }
    }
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
