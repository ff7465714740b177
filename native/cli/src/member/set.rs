//! `raft-cli member set`: changes the membership until it matches a list. It can be repeated and
//! interrupted at any point, so an orchestrator can run it after every change of its settings.

use super::{identify_new_node, print_change};
use crate::error::CliError;
use crate::output::Output;
use raft_client::{Client, ClientError};
use raft_core::error::Error;
use raft_core::id::NodeId;
use raft_core::raft::membership::{Change, Configuration, Goal, Member};
use raft_core::request::{Reply, Request, Status};
use raft_net::address::Address;
use serde::Serialize;
use serde_json::json;
use std::fmt;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli member set db1:8001,db2:8001,db3:8001,db4:8001,db5:8001 --dry-run
  raft-cli --timeout 10m member set db1:8001,db2:8001,db3:8001,db4:8001,db5:8001
New nodes must run and wait to be added. All of them are voters before any member is removed, and
every member that is not listed is removed, learners too. --timeout limits the wait for each step.";

/// The pause before the next look at a step that is not done.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// One difference between the members and the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Add(String),
    Promote(NodeId),
    Remove(NodeId),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add(address) => write!(f, "add the node at {address}"),
            Self::Promote(node) => write!(f, "promote node {node}"),
            Self::Remove(node) => write!(f, "remove node {node}"),
        }
    }
}

/// The steps from `configuration` to `voters`. Removals come last, so that the cluster never has
/// fewer voters than both before and after.
fn plan(configuration: &Configuration, voters: &[String]) -> Vec<Step> {
    let is_at = |member: &Member, address: &String| {
        member.address == *address || configuration.client_address(member) == address
    };
    let members = || configuration.members.values();
    let joining = voters.iter().filter_map(|at| match members().find(|it| is_at(it, at)) {
        None => Some(Step::Add(at.clone())),
        Some(member) => (!configuration.is_voter(member.id)).then_some(Step::Promote(member.id)),
    });
    let leaving = members().filter(|member| !voters.iter().any(|at| is_at(member, at)));
    joining.chain(leaving.map(|member| Step::Remove(member.id))).collect()
}

pub(super) async fn run(
    voters: &[String],
    dry_run: bool,
    client: &Client,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let mut waiting: Option<(Step, Instant)> = None;
    loop {
        // The status is local, so a linearizable read brings the node up to date first.
        client.revision().await?;
        let status = client.call::<Status>(Request::Status).await?;
        let steps = plan(&status.configuration, voters);
        let is_committed = status.configuration_index <= status.commit_index;
        let Some(step) = steps.first() else {
            if is_committed {
                let text = format!("OK (the voters are {})", voters.join(", "));
                return Ok(output.line(&json!({ "voters": voters }), &text)?);
            }
            sleep(POLL_INTERVAL).await;
            continue;
        };
        if dry_run {
            let print = |step| output.line(&json!(step), &format!("Dry run ({step})"));
            return Ok(steps.iter().try_for_each(print)?);
        }
        let change = match step {
            Step::Add(address) => {
                let member = identify_new_node(client, Address(address.clone()), timeout).await?;
                Change::Add { member, goal: Goal::Vote }
            }
            Step::Promote(node) => Change::Promote(*node),
            Step::Remove(node) => Change::Remove(*node),
        };
        match client.request(Request::Change { change: change.clone(), dry_run }).await {
            Ok(Reply::Changed(changed)) => print_change(&change, &changed, output)?,
            Ok(reply) => return Err(CliError::unexpected_reply(&reply)),
            // A learner may still be catching up, or the previous change be in progress. The next
            // plan shows whether a change of unknown outcome has happened.
            Err(failure @ ClientError::Api(Error::Refused { .. } | Error::OutcomeUnknown)) => {
                match waiting.as_ref().filter(|(it, _)| it == step) {
                    Some((_, since)) if since.elapsed() >= timeout => return Err(failure.into()),
                    Some(_) => {}
                    None => {
                        output.info(&format!("Waiting to {step}"));
                        waiting = Some((step.clone(), Instant::now()));
                    }
                }
                sleep(POLL_INTERVAL).await;
            }
            Err(failure) => return Err(failure.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_core::id::Incarnation;

    #[test]
    fn new_voters_come_before_removals() {
        let member = |id| Member {
            id: NodeId(id),
            address: format!("db:{id}"),
            incarnation: Incarnation(id),
        };
        let learner = Change::Add { member: member(4), goal: Goal::Stay };
        let configuration =
            Configuration::initial(&[1, 2, 3].map(member)).after(&learner, 9).unwrap();
        let steps = |ids: &[u64]| {
            plan(&configuration, &Vec::from_iter(ids.iter().map(|id| member(*id).address)))
        };
        assert_eq!(steps(&[1, 2, 3]), [Step::Remove(NodeId(4))]);
        assert_eq!(
            steps(&[2, 3, 4, 5]),
            [Step::Promote(NodeId(4)), Step::Add("db:5".to_owned()), Step::Remove(NodeId(1))]
        );
    }
}
