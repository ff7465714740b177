//! `raft-cli recover`: says what has happened in an emergency, and takes the way on that the
//! operator names.

mod inquiry;
mod writes;

use super::confirmation::{name_cluster, not_confirmed, the_cluster};
use super::error::CliError;
use super::output::{Output, print, print_table, remark, warn};
use super::question::ask;
use super::shared::{EXIT_IDENTITY, EXIT_OTHER};
use clap::{Args, Subcommand};
use inquiry::{Answers, Inquiry};
use raft_kv_admin::recovery::{Node, Plan, Way};
use raft_kv_client::{ClientError, ConnectOptions, Request, Revision, Write};
use raft_kv_net::clock::format_time;
use raft_kv_net::password::random_bytes;
use raft_kv_protocol::api::Alarm;
use raft_kv_protocol::error::AlarmKind;
use raft_kv_protocol::raft::{Change, Goal, Hold};
use raft_kv_protocol::recovery::Step;
use serde_json::json;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli recover                       # changes nothing
  raft-cli recover survivors             # after the loss of a majority
  raft-cli --cluster standby1:8001,standby2:8001 recover survivors --dry-run
  raft-cli recover writes 3 app/         # before you empty a held node
  raft-cli recover empty 3
It asks the nodes in --cluster and all that those know of, and needs no quorum. It needs the role
root, or --data-dir on a node's machine. See raft-cli manual recover.";

/// The pause between two looks at the nodes while they carry out a plan.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The command stops waiting once nothing has changed for this long, or for `--timeout`.
const PATIENCE: Duration = Duration::from_secs(30);

/// The least time between two reports of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Args, Debug)]
pub(super) struct RecoverArgs {
    #[command(subcommand)]
    way: Option<Choice>,
    /// Only show what the way would do
    #[arg(long, global = true, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask
    #[arg(long, short, global = true)]
    yes: bool,
    /// Log in as root by writing a file to this data directory of a running node
    #[arg(long, global = true, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Choice {
    /// Go on with the nodes that run, learners included; refused while a leader answers
    #[command(after_help = "\
Examples:
  raft-cli recover survivors
  raft-cli --cluster standby1:8001,standby2:8001 recover survivors --dry-run
While the cluster works, --dry-run prints how far the nodes in --cluster lag.")]
    Survivors,
    /// Let the nodes vote whose data was moved, or that have started late
    #[command(after_help = "Examples:\n  raft-cli recover vote")]
    Vote,
    /// Take back a fence, or state a refused replacement again
    #[command(after_help = "Examples:\n  raft-cli recover resume")]
    Resume,
    /// Set the data of nodes aside, and resync them from the cluster that works
    #[command(after_help = "Examples:\n  raft-cli recover empty db1:8001 db2:8001")]
    Empty {
        /// The ID or the address of each node
        #[arg(value_name = "NODE", required = true)]
        nodes: Vec<String>,
    },
    /// Show the writes that only a held node has, and write them to the cluster that works
    #[command(after_help = writes::EXAMPLES)]
    Writes(writes::WritesArgs),
}

pub(super) async fn run(
    RecoverArgs { way, dry_run, yes, data_dir }: RecoverArgs,
    addresses: &[String],
    options: ConnectOptions,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let inquiry = Inquiry::new(addresses, options, data_dir.as_deref(), timeout).await?;
    let answers = inquiry.ask_all().await;
    answers.require_response()?;
    let (situation, seed) = (&answers.situation, u32::from_le_bytes(random_bytes()));
    let plans = match way {
        None => return Ok(explain(&answers, &situation.ways(seed), output)?),
        Some(Choice::Writes(args)) => {
            return writes::run(args, (dry_run, yes), &inquiry, &answers, output).await;
        }
        Some(Choice::Survivors) => match situation.rehearsal().filter(|_| dry_run) {
            Some(rehearsal) => Ok(vec![rehearsal]),
            None => answers.require_all().and(situation.survivors(seed)).map(|plan| vec![plan]),
        },
        Some(Choice::Vote) => situation.vote().map(|plan| vec![plan]),
        Some(Choice::Resume) => situation.resume().map(|plan| vec![plan]),
        Some(Choice::Empty { nodes }) => situation.empty_all(&nodes),
    };
    let plans = plans.map_err(|reason| answers.refusal(&reason))?;
    for (address, error) in &answers.failures {
        warn(&format!("no report from {address}: {}", error.reason()));
    }
    let lines = Vec::from_iter(plans.iter().map(|plan| format!("{}\n{}", plan.effect, plan.loss)));
    if dry_run {
        name_cluster(addresses, output);
        let text = format!("Dry run\n{}", lines.join("\n"));
        let result = json!({ "dry_run": true, "ways": plans, "nodes": situation.nodes() });
        output.line(&result, &text)?;
        // A standby site with a node missing has failed its rehearsal.
        let is_rehearsal = plans[0].orders.is_empty();
        let missing = answers.failures.iter().find(|(address, _)| addresses.contains(address));
        return missing.filter(|_| is_rehearsal).map_or(Ok(()), |(_, it)| Err(it.clone().into()));
    } else if !(output.json && yes) {
        remark(&lines.join("\n"));
    }
    if yes {
        name_cluster(addresses, output);
    } else if !ask(&format!("Go on with {}?", the_cluster(addresses))) {
        return Err(not_confirmed("changed"));
    }
    for plan in &plans {
        give_orders(plan, &inquiry).await?;
        await_end(plan, &inquiry, timeout.max(PATIENCE), output).await?;
        disarm(plan, &inquiry).await?;
    }
    let cluster = plans[0].cluster;
    let text = match plans[0].way {
        Way::Empty => format!("OK (resynced from cluster {cluster})"),
        Way::Vote | Way::Resume => format!("OK (cluster {cluster} has a leader)"),
        Way::Survivors => format!(
            "OK (the survivors are now cluster {cluster})\n\
             Add nodes until there are three voters, and see raft-cli manual after-a-restore."
        ),
    };
    Ok(output.line(&json!({ "dry_run": false, "ways": plans, "cluster": cluster }), &text)?)
}

/// Prints what has happened, and the `ways` on.
fn explain(answers: &Answers, ways: &[Plan], output: &Output) -> io::Result<()> {
    let (nodes, mut findings) = (answers.situation.nodes(), answers.situation.findings());
    if let Err(reason) = answers.require_all() {
        findings.push(format!("This picture is incomplete, because {reason}."));
    }
    let silent = answers.failures.iter().map(|(address, error)| (address, error.reason()));
    if output.json {
        let silent =
            silent.map(|(address, reason)| json!({ "address": address, "reason": reason }));
        let silent = Vec::from_iter(silent);
        return output.json(
            &json!({ "nodes": nodes, "silent": silent, "findings": findings, "ways": ways }),
        );
    }
    let columns = ["NODE", "ADDRESS", "CLUSTER", "STATE", "LAST WRITE", "REVISION"];
    print_table(columns, 5, nodes.iter().map(row))?;
    print(|out| {
        for (address, reason) in silent {
            writeln!(out, "No report from {address}: {reason}")?;
        }
        if findings.is_empty() {
            return writeln!(
                out,
                "\nThere is a leader, and no node is held. Nothing needs recovery."
            );
        }
        writeln!(out, "\n{}", findings.join("\n"))?;
        if !ways.is_empty() {
            writeln!(
                out,
                "\nNothing was changed. The ways on, with the same options as now, are:"
            )?;
        }
        ways.iter().try_for_each(|Plan { command, effect, loss, .. }| {
            writeln!(out, "\n  {command}\n    {effect}\n    {loss}")
        })
    })
}

fn row(Node { asked_at, report, .. }: &Node) -> [String; 6] {
    let role = if report.configuration.is_voter(report.node) { "voter" } else { "learner" };
    let state = match report.hold {
        Some(_) => "held".to_owned(),
        None if !report.has_data() => "empty".to_owned(),
        None if !report.configuration.members.contains_key(&report.node) => "no member".to_owned(),
        None if report.has_leader => role.to_owned(),
        None => format!("{role}, no leader"),
    };
    let time = report.last_write.time.known().map_or("-".to_owned(), format_time);
    let revision = report.last_write.revision.to_string();
    [report.node.to_string(), asked_at.clone(), report.cluster.to_string(), state, time, revision]
}

async fn give_orders(plan: &Plan, inquiry: &Inquiry) -> Result<(), CliError> {
    if let Some((member, source)) = &plan.addition {
        let change = Change::Add { member: member.clone(), goal: Goal::Stay };
        inquiry.client(source).request(Request::Change { change, dry_run: false }).await?;
    }
    for (position, (node, order)) in plan.orders.iter().enumerate() {
        let step = Step::Order(node.report.incarnation, order.clone());
        let mut monitor = inquiry.connect(&node.asked_at).await?;
        let is_last = position + 1 == plan.orders.len();
        match monitor.recover(step).await {
            Ok(Ok(_)) => {}
            // A node may restart before it answers. But the survivors must all have heard of their
            // new cluster before it begins.
            Err(ClientError::Unreachable { .. }) if is_last || plan.way != Way::Survivors => {}
            Err(error) => return Err(error.into()),
            Ok(Err(reason)) => {
                let message =
                    format!("{} declines: {reason}; run raft-cli recover again", node.name());
                return Err(CliError::Other { code: "refused", message, exit_code: EXIT_IDENTITY });
            }
        }
    }
    Ok(())
}

/// Waits until the nodes have carried out `plan`, for as long as they make progress.
async fn await_end(
    plan: &Plan,
    inquiry: &Inquiry,
    patience: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let (mut last, mut changed_at, mut shown_at) = (String::new(), Instant::now(), Instant::now());
    loop {
        sleep(POLL_INTERVAL).await;
        let Answers { situation, failures } = inquiry.ask_ordered(plan).await;
        let awaited = plan.waits_for(&situation).map_err(|message| CliError::Other {
            code: "failed",
            message,
            exit_code: EXIT_OTHER,
        })?;
        let Some(mut awaited) = awaited else { return Ok(()) };
        // A node that rewrites its directory says in its refusal how far it has come.
        awaited.extend(failures.first().map(|(_, error)| format!(" ({})", error.reason())));
        if awaited != last {
            (last, changed_at) = (awaited, Instant::now());
        } else if changed_at.elapsed() > patience {
            let message = format!(
                "the nodes have their orders, but {last}; see its log, and run raft-cli recover \
                 again"
            );
            return Err(CliError::Other { code: "outcome_unknown", message, exit_code: 6 });
        }
        if shown_at.elapsed() > PROGRESS_INTERVAL {
            output.info(&format!("Waiting, because {last}"));
            shown_at = Instant::now();
        }
    }
}

/// Ends the alarm for the lost writes of a node that has given them up.
async fn disarm(plan: &Plan, inquiry: &Inquiry) -> Result<(), CliError> {
    for (node, _) in &plan.orders {
        if plan.way == Way::Empty
            && matches!(node.report.hold, Some(Hold::LostWrites | Hold::OldCopy))
        {
            let alarm = Alarm { kind: AlarmKind::LostWrites, node: node.report.node };
            inquiry.client(node).call::<Revision>(Write::Disarm(alarm)).await?;
        }
    }
    Ok(())
}
