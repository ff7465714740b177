//! `raft-cli member` and `raft-cli transfer`: membership changes and leadership transfer.

mod address;
mod history;
mod set;

use super::confirmation::name_cluster;
use super::error::CliError;
use super::output::{Output, print};
use super::survey::Survey;
use super::values::node_id;
use clap::Subcommand;
use raft_kv_client::{Client, ClientError, ConnectOptions, Monitor};
use raft_kv_net::address::{Address, Addresses};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::raft::{Change, Configuration, Goal, Member, Profile};
use raft_kv_protocol::request::{Changed, ClusterIdentity, Reply, Request};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause between attempts to reach a new node.
const CONNECT_RETRY: Duration = Duration::from_millis(100);

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli member list
  raft-kv --id 4 --join localhost:8001 --listen localhost:8004     # start the new node first
  raft-cli member add localhost:8004 --dry-run
  raft-cli member add localhost:8004
  raft-cli member replace 3 localhost:8004
  raft-cli member remove 1
Only one change runs at a time. A change completes when a majority has it on disk. A new node
becomes a voter automatically once it has caught up.";

const ADD_EXAMPLES: &str = "\
Examples:
  raft-kv --id 4 --join localhost:8001 --listen localhost:8004     # start the new node first
  raft-cli member add localhost:8004
  raft-cli member add localhost:8004 --learner      # replicates the log, never votes";

const PROMOTE_EXAMPLES: &str = "\
Examples:
  raft-cli member promote 4";

const REMOVE_EXAMPLES: &str = "\
Examples:
  raft-cli member remove 3 --dry-run
  raft-cli member remove 3";

const REPLACE_EXAMPLES: &str = "\
Examples:
  raft-kv --id 4 --join localhost:8001 --listen localhost:8004     # start the new node first
  raft-cli member replace 3 localhost:8004";

const UPDATE_EXAMPLES: &str = "\
Examples:
  raft-cli member update 3 db3:9001
  # Then restart the node there, with its data:
  raft-kv --id 3 --join db1:8001 --listen db3:9001 --certs-dir certs --data-dir data";

const LIST_EXAMPLES: &str = "\
Examples:
  raft-cli member list
  raft-cli --json member list";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List voters and learners, the quorum size and the fault tolerance
    #[command(after_help = LIST_EXAMPLES)]
    List,
    /// Add a node started with --join; it is a learner until it has caught up, then a voter
    #[command(after_help = ADD_EXAMPLES)]
    Add {
        /// The address at which the new node serves clients
        #[arg(value_name = "HOST:PORT")]
        address: Address,
        /// Keep the node as a learner
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Promote a learner to voter; rejected if it has not caught up
    #[command(after_help = PROMOTE_EXAMPLES)]
    Promote {
        /// The learner's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Remove a node, even the leader; rejected if the rest would have no quorum
    #[command(after_help = REMOVE_EXAMPLES)]
    Remove {
        /// The node's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Change the address at which the other nodes reach a member
    #[command(after_help = UPDATE_EXAMPLES)]
    Update {
        /// The node's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// Its new address
        #[arg(value_name = "HOST:PORT")]
        address: Address,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Replace a voter with a new node or a learner, in one step once that has caught up
    #[command(after_help = REPLACE_EXAMPLES)]
    Replace {
        /// The ID of the voter to remove
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// The address at which the new node serves clients
        #[arg(value_name = "HOST:PORT")]
        address: Address,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Add and remove nodes, one at a time, until exactly these are the voters
    #[command(after_help = set::EXAMPLES)]
    Set {
        /// The addresses at which they serve clients
        #[arg(value_name = "HOST:PORT,...")]
        voters: Addresses,
        /// Only list the changes
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(clap::Args, Debug)]
pub(super) struct ChangeOptions {
    /// Show the resulting quorum and fault tolerance without changing anything
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(
    command: Command,
    addresses: &[String],
    client: &Client,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let (change, options) = match command {
        Command::List => return list(addresses, client.options(), timeout, output).await,
        Command::Set { voters: Addresses(voters), dry_run } => {
            return set::run(&voters, dry_run, addresses, client.options(), timeout, output).await;
        }
        Command::Add { address, learner, options } => {
            let goal = if learner { Goal::Stay } else { Goal::Vote };
            (
                Change::Add { member: identify_new_node(client, address, timeout).await?, goal },
                options,
            )
        }
        Command::Promote { id, options } => (Change::Promote(id), options),
        Command::Update { id, address: Address(address), options } => {
            // The node that gets the request checks too, unless it is of an older version.
            address::check(client, address::own_cluster(client).await?, &address).await?;
            (Change::Update { node: id, address }, options)
        }
        Command::Remove { id, options } => (Change::Remove(id), options),
        Command::Replace { id, address, options } => (
            Change::Replace { node: id, by: identify_new_node(client, address, timeout).await? },
            options,
        ),
    };
    if options.dry_run {
        let changed = request(client, &change, true).await?;
        name_cluster(addresses, output);
        return print_change(&change, &changed, output);
    }
    if let Change::Replace { node, by } = &change
        && history::is_only_copy(client, *node).await
    {
        // The leader makes the exchange as soon as the new node has the keys. So that node stays a
        // learner until it has the history too.
        let before = request(client, &change, true).await?.before;
        if !before.learners.contains_key(&by.id) {
            request(client, &Change::Add { member: by.clone(), goal: Goal::Stay }, false).await?;
        }
        history::await_handover(client, *node, by.id, timeout, output).await?;
    }
    execute(client, &change, output).await
}

/// Makes `change`, and prints its result.
async fn execute(client: &Client, change: &Change, output: &Output) -> Result<(), CliError> {
    if let Change::Remove(node) | Change::Replace { node, .. } = change {
        history::await_backfill(client, *node, output).await;
    }
    print_change(change, &request(client, change, false).await?, output)
}

async fn request(client: &Client, change: &Change, dry_run: bool) -> Result<Changed, CliError> {
    match client.request(Request::Change { change: change.clone(), dry_run }).await {
        Ok(Reply::Changed(changed)) => Ok(*changed),
        Ok(reply) => Err(CliError::unexpected_reply(&reply)),
        Err(ClientError::Api(Error::OutcomeUnknown)) => Err(outcome_unknown(
            "outcome unknown: the change may or may not take effect; check raft-cli member list",
        )),
        Err(failure @ ClientError::Api(Error::ClusterMismatch { have, want })) => {
            Err(match change {
                Change::Update { address, .. } => address::wrong_cluster(address, have, want),
                _ => failure.into(),
            })
        }
        Err(failure) => Err(failure.into()),
    }
}

pub(super) async fn transfer(
    to: Option<NodeId>,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    match client.request(Request::Transfer { to }).await {
        Ok(Reply::Transferred { leader }) if output.json => {
            Ok(output.json(&json!({ "leader": leader }))?)
        }
        Ok(Reply::Transferred { leader }) => {
            Ok(print(|out| writeln!(out, "OK (node {leader} is the leader)"))?)
        }
        Ok(reply) => Err(CliError::unexpected_reply(&reply)),
        Err(ClientError::Api(Error::OutcomeUnknown)) => Err(outcome_unknown(
            "outcome unknown: leadership may have changed; check raft-cli status",
        )),
        Err(failure) => Err(failure.into()),
    }
}

fn outcome_unknown(message: &str) -> CliError {
    CliError::Other {
        code: Error::OutcomeUnknown.code(),
        message: message.to_owned(),
        exit_code: 6,
    }
}

/// Fetches a new node's ID and incarnation, and checks that it belongs to this cluster. Waits up
/// to `timeout` for a node that is still starting.
async fn identify_new_node(
    client: &Client,
    Address(address): Address,
    timeout: Duration,
) -> Result<Member, CliError> {
    let own = address::own_cluster(client).await?;
    let deadline = Instant::now() + timeout;
    let remaining = || deadline.saturating_duration_since(Instant::now());
    let welcome = loop {
        match raft_kv_client::welcome(&address, client.options(), remaining()).await {
            // Leave the last attempt enough time to find the real reason.
            Err(ClientError::Unreachable { .. }) if remaining() > 2 * CONNECT_RETRY => {
                sleep(CONNECT_RETRY).await;
            }
            result => break result,
        }
    };
    let welcome = match welcome {
        Err(ClientError::Unreachable { reason, .. }) => {
            let message = format!(
                "no node is reachable at {address} ({reason}): nothing was changed; \
                 start it first with raft-kv --id N --join ... --listen {address}"
            );
            return Err(CliError::Other { code: "unreachable", message, exit_code: 5 });
        }
        welcome => welcome?,
    };
    if welcome.cluster != own.id {
        let (have, want) = (welcome.cluster, own.id);
        // An empty node changes its cluster when it learns of a restore, so `set` waits for it.
        return Err(match welcome.commit_index {
            Index(0) => ClientError::Api(Error::ClusterMismatch { have, want }).into(),
            _ => address::wrong_cluster(&address, have, want),
        });
    }
    let mut monitor = Monitor::open(&address, None, client.options(), timeout).await?;
    let incarnation = monitor.status().await?.configuration.cluster_incarnation;
    if own.differs_from(ClusterIdentity { id: welcome.cluster, incarnation }) {
        return Err(address::wrong_cluster(&address, welcome.cluster, own.id));
    }
    let (diagnostics, _) = monitor.diagnostics().await?;
    let address = diagnostics.settings.peer_address.unwrap_or(address);
    Ok(Member { id: welcome.node, address, incarnation: welcome.incarnation })
}

/// Prints a change, or its dry run, and the fault tolerance once it has completed.
fn print_change(change: &Change, changed: &Changed, output: &Output) -> Result<(), CliError> {
    let Changed { before, after, up, index } = changed;
    let completed = final_configuration(after);
    let tolerance = FaultTolerance::of(&completed);
    if output.json {
        return Ok(output.json(&json!({
            "change": change,
            "dry_run": index.is_none(),
            "index": index,
            "before": before,
            "after": after,
            "final": completed,
            "quorum": tolerance.quorum,
            "can_lose": tolerance.can_lose,
            "up": up,
        }))?);
    }
    let summary = match change {
        Change::Add { member, goal: Goal::Stay } => {
            format!("node {} at {}: learner", member.id, member.address)
        }
        Change::Add { member, .. } => {
            format!(
                "node {} at {}: learner, becomes a voter once caught up",
                member.id, member.address
            )
        }
        Change::Promote(id) => format!("node {id}: voter"),
        Change::Update { node, address } => format!("node {node}: now at {address}"),
        Change::Remove(id) => format!("node {id}: removed"),
        Change::Replace { node, by } => format!(
            "node {} at {}: learner, replaces node {node} once caught up",
            by.id, by.address
        ),
    };
    // A new node is not down: it just responded to us, although the leader has not heard from it.
    let is_down = |id: &&NodeId| !up.contains(id) && before.members.contains_key(id);
    let down = completed.members.keys().filter(is_down);
    let down: Vec<String> = down.map(ToString::to_string).collect();
    Ok(print(|out| {
        match index {
            Some(_) => writeln!(out, "OK ({summary})")?,
            None => writeln!(out, "Dry run ({summary})")?,
        }
        writeln!(out, "  {} -> {tolerance}", member_counts(before))?;
        if down.is_empty() {
            writeln!(out, "  All nodes are up")
        } else {
            writeln!(out, "  Down: {}", down.join(", "))
        }
    })?)
}

async fn list(
    addresses: &[String],
    options: &ConnectOptions,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let cluster = Survey::open(addresses, options, timeout).await?;
    let Some(most_recent) = cluster.most_recent() else { return cluster.require_response() };
    let configuration = &most_recent.configuration;
    let tolerance = FaultTolerance::of(configuration);
    if output.json {
        return Ok(output.json(&json!({
            "configuration": configuration,
            "leader": cluster.leader().map(|status| status.node),
            "quorum": tolerance.quorum,
            "can_lose": tolerance.can_lose,
            "down": cluster.down(),
        }))?);
    }
    let leader = cluster.leader().map(|status| status.node);
    let down = cluster.down();
    Ok(print(|out| {
        writeln!(out, "Members:")?;
        for Member { id, address, .. } in configuration.members.values() {
            let kind = if configuration.is_voter(*id) { "VOTER" } else { "LEARNER" };
            let mut notes = Vec::new();
            if let Some(Profile { name, client_urls }) = configuration.profiles.get(id) {
                notes.extend((!name.is_empty()).then(|| name.clone()));
                notes.extend(client_urls.iter().map(|url| format!("clients at {url}")));
            }
            if down.contains(id) {
                notes.push("down".to_owned());
            } else if let Some(lag) = cluster.lag(*id).filter(|lag| *lag > 0) {
                notes.push(format!("{lag} behind"));
            }
            match configuration.learners.get(id) {
                Some(Goal::Vote) => notes.push("becomes a voter once caught up".to_owned()),
                Some(Goal::Replace(old)) => {
                    notes.push(format!("replaces node {old} once caught up"));
                }
                Some(Goal::Stay) | None => {}
            }
            let is_leaving =
                configuration.outgoing.contains(id) && !configuration.voters.contains(id);
            if is_leaving {
                notes.push("leaving".to_owned());
            }
            let notes =
                if notes.is_empty() { String::new() } else { format!("  ({})", notes.join(", ")) };
            let mark = if leader == Some(*id) { " *" } else { "" };
            writeln!(out, "  Node {id}: {kind:<9} {address}{notes}{mark}")?;
        }
        match down.iter().filter(|id| configuration.is_voter(**id)).count() {
            0 => writeln!(out, "  {tolerance}"),
            down => writeln!(out, "  {tolerance}; {down} down"),
        }
    })?)
}

/// A configuration's quorum size and the number of voters that may fail.
struct FaultTolerance {
    text: String,
    quorum: usize,
    can_lose: usize,
}

impl FaultTolerance {
    fn of(configuration: &Configuration) -> Self {
        let count = configuration.voters.len();
        let quorum = count / 2 + 1;
        let can_lose = count.saturating_sub(quorum);
        let text =
            format!("{}: quorum {quorum}, can lose {can_lose}", member_counts(configuration));
        Self { text, quorum, can_lose }
    }
}

impl std::fmt::Display for FaultTolerance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

/// Formats the member counts, for example "3 voters and 1 learner".
fn member_counts(configuration: &Configuration) -> String {
    let count = |number: usize, noun: &str| match number {
        1 => format!("1 {noun}"),
        _ => format!("{number} {noun}s"),
    };
    let voters = count(configuration.voters.len(), "voter");
    match configuration.learners.len() {
        0 => voters,
        learners => format!("{voters} and {}", count(learners, "learner")),
    }
}

/// The configuration after all pending promotions and replacements have completed.
fn final_configuration(configuration: &Configuration) -> Configuration {
    let mut end = configuration.clone();
    let learners = std::mem::take(&mut end.learners);
    for (id, goal) in learners {
        if goal == Goal::Stay {
            end.learners.insert(id, goal);
            continue;
        }
        end.voters.insert(id);
        if let Goal::Replace(old) = goal {
            end.voters.remove(&old);
        }
    }
    end.outgoing = BTreeSet::new();
    let (voters, learners) = (end.voters.clone(), end.learners.clone());
    end.members.retain(|id, _| voters.contains(id) || learners.contains_key(id));
    end
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::id::Incarnation;

    fn member(id: u64) -> Member {
        Member { id: NodeId(id), address: format!("db:{id}"), incarnation: Incarnation(id) }
    }

    #[test]
    fn fault_tolerance_describes_the_completed_change() {
        let three = Configuration::initial(&[member(1), member(2), member(3)]);
        let after = |change: Change| {
            FaultTolerance::of(&final_configuration(&three.after(&change, 9).unwrap())).text
        };
        let add = |goal| Change::Add { member: member(4), goal };
        assert_eq!(after(add(Goal::Vote)), "4 voters: quorum 3, can lose 1");
        assert_eq!(after(add(Goal::Stay)), "3 voters and 1 learner: quorum 2, can lose 1");
        assert_eq!(after(Change::Remove(NodeId(1))), "2 voters: quorum 2, can lose 0");
        let replace = Change::Replace { node: NodeId(3), by: member(4) };
        assert_eq!(after(replace.clone()), "3 voters: quorum 2, can lose 1");
        let end = final_configuration(&three.after(&replace, 9).unwrap());
        assert_eq!(end.members.keys().map(|id| id.0).collect::<Vec<u64>>(), [1, 2, 4]);
    }
}
