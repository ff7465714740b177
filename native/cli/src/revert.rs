//! `raft-cli revert`: puts an earlier state of some keys back, as new writes.

use super::error::CliError;
use super::history::{Comparison, Past, last_change, required_moment};
use super::output::{Output, count_keys, escape};
use crate::shared::EXIT_OTHER;
use clap::Args;
use raft_kv_backup::Progress;
use raft_kv_client::{Client, ClientError, Error, Request};
use raft_kv_core::client::revert::{Difference, Revert, Skip};
use raft_kv_core::id::Revision;
use raft_kv_core::request::Status;
use serde_json::{Value, json};
use std::io::{self, Write as _};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli revert app/ --prefix --time 10m
  raft-cli revert name --revision 17 --yes
  raft-cli revert app/ --prefix --time 2d --from s3://backups/db --dry-run
Keys that existed then get their value and lease back, and keys that did not are deleted. A key
whose lease has ended is skipped, and so are the keys of locks and elections. If a key changes after
the preview, the revert stops with exit code 4. It is one transaction if the node's --max-txn-ops
and --max-request-bytes allow that. Otherwise it is several, and can be run again with the same
--revision if it is interrupted.";

/// How many keys the preview lists, except in a dry run.
const PREVIEW_KEYS_MAX: usize = 40;

#[derive(Args, Debug)]
#[command(group = required_moment())]
pub(super) struct RevertArgs {
    #[command(flatten)]
    past: Past,
    /// Only show the whole preview
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(
    args: RevertArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let comparison = args.past.compare(client, output).await?;
    let name = comparison.moment();
    let Comparison { revision: moment, differences, .. } = comparison;
    let limits = client.call::<Status>(Request::Status).await?.txn_limits;
    let mut revert = Revert::new(differences, limits);
    while advance(&mut revert, client).await? {}
    let preview = preview(&revert, &name, if args.dry_run { usize::MAX } else { PREVIEW_KEYS_MAX });
    if args.dry_run {
        return Ok(output.line(&as_json(&revert, moment), &preview)?);
    }
    if !output.json || !args.yes {
        let _ = writeln!(io::stderr(), "{preview}");
    }
    if !revert.pending().is_empty() && !args.yes {
        confirm()?;
    }
    let result = execute(&mut revert, client, &Progress::new(!output.json)).await;
    result.map_err(|failure| stopped_by(&revert, moment, &failure))?;
    let reverted = count_keys(revert.progress().keys as u64);
    let mut too_large = skipped(&revert, Skip::TooLarge);
    if let Some(first) = too_large.next() {
        let (limit, actual) = (limits.bytes_max, limits.bytes_max + 1);
        let message = format!(
            "reverted {reverted}, but skipped {} whose value is too large for a conditional write, \
             such as {}; raise --max-request-bytes, and run the command again with --revision \
             {moment}",
            count_keys(1 + too_large.count() as u64),
            escape(&first.key)
        );
        return Err(CliError::reworded(&Error::TooLarge { limit, actual }.into(), message));
    }
    let note = |reason, which: &str| match skipped(&revert, reason).count() {
        0 => String::new(),
        count => format!(", and skipped {} {which}", count_keys(count as u64)),
    };
    let skipped = note(Skip::LeaseEnded, "whose lease has ended")
        + &note(Skip::Lock, "of locks or elections");
    let at = revert.progress().revision.map(|revision| format!(" at revision {revision}"));
    let text = format!("OK (reverted {reverted}{}{skipped})", at.unwrap_or_default());
    Ok(output.line(&as_json(&revert, moment), &text)?)
}

fn confirm() -> Result<(), CliError> {
    let _ = write!(io::stderr(), "Revert? [y/N] ");
    let mut answer = String::new();
    let has_answer = io::stdin().read_line(&mut answer).is_ok_and(|length| length > 0);
    if ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()) {
        return Ok(());
    }
    if !has_answer {
        let _ = writeln!(io::stderr());
    }
    let message = "not confirmed, so nothing was written; answer y, or add --yes".to_owned();
    Err(CliError::Other { code: "interrupted", message, exit_code: EXIT_OTHER })
}

/// Sends the next request of `revert`. Returns whether there was one.
async fn advance(revert: &mut Revert, client: &Client) -> Result<bool, ClientError> {
    let Some(request) = revert.next_request() else { return Ok(false) };
    revert.on_response(match client.request(request).await {
        Err(ClientError::Api(error)) => Err(error),
        result => Ok(result?),
    })?;
    Ok(true)
}

async fn execute(
    revert: &mut Revert,
    client: &Client,
    progress: &Progress,
) -> Result<(), ClientError> {
    revert.confirm();
    let mut reported = revert.skipped().len();
    while advance(revert, client).await? {
        for (difference, reason) in &revert.skipped()[reported..] {
            let _ = writeln!(io::stderr(), "{}", skip_line(difference, *reason));
        }
        reported = revert.skipped().len();
        progress.items("Reverting keys", revert.progress().keys as u64, revert.total() as u64);
    }
    Ok(())
}

fn skipped(revert: &Revert, reason: Skip) -> impl Iterator<Item = &Difference> {
    revert.skipped().iter().filter(move |it| it.1 == reason).map(|it| &it.0)
}

fn skip_line(difference: &Difference, reason: Skip) -> String {
    format!("skip\t{}\t{reason}", escape(&difference.key))
}

fn preview(revert: &Revert, moment: &str, keys_max: usize) -> String {
    let mut lines = Vec::new();
    let mut list = |all: &mut dyn Iterator<Item = String>| {
        lines.extend(all.take(keys_max));
        if let rest @ 1.. = all.count() {
            lines.push(format!("... and {rest} more; --dry-run lists all"));
        }
    };
    let line =
        |it: &Difference| format!("{}\t{}{}", it.action().name(), escape(&it.key), last_change(it));
    list(&mut revert.pending().iter().map(line));
    for reason in [Skip::LeaseEnded, Skip::TooLarge, Skip::Lock] {
        list(&mut skipped(revert, reason).map(|it| skip_line(it, reason)));
    }
    lines.push(format!("Back to {moment}: {}", revert.summary()));
    lines.join("\n")
}

fn as_json(revert: &Revert, moment: Revision) -> Value {
    let (progress, key) = (revert.progress(), |it: &Difference| json!(it)["key"].take());
    let planned = |it: &Difference| json!({ "action": it.action().name(), "key": key(it) });
    json!({
        "to_revision": moment,
        "revision": progress.revision,
        "reverted": progress.keys,
        "transactions": progress.transactions + revert.summary().transactions,
        "planned": revert.pending().iter().map(planned).collect::<Vec<_>>(),
        "skipped": revert.skipped().iter().map(|it| key(&it.0)).collect::<Vec<_>>(),
    })
}

fn stopped_by(revert: &Revert, moment: Revision, failure: &ClientError) -> CliError {
    let done = format!("{} of {}", revert.progress().keys, count_keys(revert.total() as u64));
    let again = format!("run the command again with --revision {moment}");
    let message = match failure {
        ClientError::Api(Error::ConditionFailed { .. }) => format!(
            "a key has changed since the preview, so the revert has stopped after {done}; for a \
             new preview, {again}"
        ),
        ClientError::Api(Error::OutcomeUnknown) => format!(
            "the revert has stopped after {done}, and the outcome of its next transaction is \
             unknown; to finish it, {again}"
        ),
        _ => format!("the revert has stopped after {done} ({failure}); then {again}"),
    };
    CliError::reworded(failure, message)
}
