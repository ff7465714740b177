//! `raft-cli member set`: changes the membership until it matches a list. It can be repeated and
//! interrupted at any point, so an orchestrator can run it after every change of its settings.

use super::{address, execute, identify_new_node, request};
use crate::confirmation::name_cluster;
use crate::error::CliError;
use crate::output::Output;
use raft_kv_client::{Client, ClientError, ConnectOptions};
use raft_kv_net::address::Address;
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::raft::{Change, Configuration, Goal, Member};
use raft_kv_protocol::request::{Request, Status};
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

/// The timeout of each request, so that one silent node does not use up a long `--timeout`.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// A step that takes longer than this is reported.
const QUIET_TIME: Duration = Duration::from_secs(2);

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

/// What one look at the cluster has led to.
enum Progress {
    Done,
    Changed,
}

pub(super) async fn run(
    voters: &[String],
    dry_run: bool,
    addresses: &[String],
    options: &ConnectOptions,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let (attempt_timeout, mut connected) = (timeout.min(ATTEMPT_TIMEOUT), None);
    let (mut changed_at, mut is_waiting) = (Instant::now(), false);
    loop {
        let attempt = async {
            let client = match &connected {
                Some(client) => client,
                None => {
                    connected.insert(connect(addresses, voters, options, attempt_timeout).await?)
                }
            };
            advance(voters, dry_run, client, attempt_timeout, output).await
        };
        match attempt.await {
            Ok(Progress::Done) => return Ok(()),
            Ok(Progress::Changed) => (changed_at, is_waiting) = (Instant::now(), false),
            Err(error) if changed_at.elapsed() >= timeout => return Err(error),
            Err(error @ CliError::Request(ClientError::Api(Error::Auth { .. }))) => {
                return Err(error);
            }
            Err(error) if address::is_wrong_cluster(&error) => return Err(error),
            // A node may be starting or catching up, or the previous change be in progress. The
            // next plan shows whether a change of unknown outcome has happened.
            Err(CliError::Request(_) | CliError::Other { .. }) => {
                if !is_waiting && changed_at.elapsed() >= QUIET_TIME {
                    output.info("Waiting for the nodes...");
                    is_waiting = true;
                }
                sleep(POLL_INTERVAL).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Returns a client of the cluster at `addresses`, once that cluster serves.
///
/// A client stays with the cluster of the first node that answers it. That node must not be one of
/// the new `voters`, which may belong to another cluster. An empty node also changes its cluster
/// when it learns of a restore, so a client is kept only after a linearizable read.
async fn connect(
    addresses: &[String],
    voters: &[String],
    options: &ConnectOptions,
    timeout: Duration,
) -> Result<Client, CliError> {
    let client = Client::new(addresses.to_vec(), timeout).with_options(options.clone());
    let own = address::own_cluster(&client).await?;
    // Before any change, and before the client may turn to a cluster that has the same ID.
    for voter in voters {
        address::check(&client, own, voter).await?;
    }
    // All of the given addresses may be removed.
    client.add_addresses(voters);
    client.revision().await?;
    Ok(client)
}

/// Makes the first change that is missing.
async fn advance(
    voters: &[String],
    dry_run: bool,
    client: &Client,
    timeout: Duration,
    output: &Output,
) -> Result<Progress, CliError> {
    let refused = |reason| CliError::from(ClientError::Api(Error::Refused { reason }));
    // The status is local, so a linearizable read brings the node up to date first.
    client.revision().await?;
    let status = client.call::<Status>(Request::Status).await?;
    if status.configuration_index > status.commit_index {
        return Err(refused(ConfChangeError::InProgress));
    }
    let steps = plan(&status.configuration, voters);
    let change = match steps.first() {
        None => {
            let text = format!("OK (the voters are {})", voters.join(", "));
            output.line(&json!({ "voters": voters }), &text)?;
            return Ok(Progress::Done);
        }
        Some(_) if dry_run => {
            name_cluster(&client.addresses(), output);
            steps.iter().try_for_each(|it| output.line(&json!(it), &format!("Dry run ({it})")))?;
            return Ok(Progress::Done);
        }
        Some(Step::Add(address)) => {
            let member = identify_new_node(client, Address(address.clone()), timeout).await?;
            Change::Add { member, goal: Goal::Vote }
        }
        Some(Step::Promote(node)) => Change::Promote(*node),
        Some(Step::Remove(node)) => {
            // The leader checks only this removal. Do not begin a series that cannot be finished.
            let up = request(client, &Change::Remove(*node), true).await?.up;
            let up = up.iter().filter(|id| !steps.contains(&Step::Remove(**id))).count();
            if up <= voters.len() / 2 {
                let (voters, up) = (voters.len() as u32, up as u32);
                return Err(refused(ConfChangeError::LosesQuorum { voters, up }));
            }
            Change::Remove(*node)
        }
    };
    execute(client, &change, output).await?;
    Ok(Progress::Changed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::id::Incarnation;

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
