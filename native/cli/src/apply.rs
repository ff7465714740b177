//! `raft-cli apply`: shows how a prefix differs from a file of settings, asks, and writes that.

mod drift;
mod secrets;
mod source;

use super::confirmation::{confirm, name_cluster};
use super::difference::ValueArgs;
use super::document::{Document, Format};
use super::error::CliError;
use super::history::key_as_json;
use super::keys::list_all;
use super::names::folder;
use super::output::{Output, count_keys, escape, remark, size, warn};
use super::past::respond;
use clap::Args;
use raft_kv_admin::apply::{Changed, Desired, Plan, TooLarge};
use raft_kv_admin::history::revisions;
use raft_kv_admin::outcome::made_at;
use raft_kv_admin::plan::{Action, Preview, Skip, Step};
use raft_kv_admin::value::Value;
use raft_kv_backup::Progress;
use raft_kv_client::{Bytes, Client, ClientError, Request, Status};
use raft_kv_protocol::request::TxnLimits;
use raft_kv_protocol::text::shell;
use secrets::Secrets;
use serde_json::json;
use std::io;
use std::path::{Path, PathBuf};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli apply app/ settings.yaml
  raft-cli apply app/ settings.yaml --prune --check    # exits with 4 if the store differs
  raft-cli apply env/web/ .env --yes
  raft-cli apply templates/ templates                  # each file becomes a key
  consul kv export app/ | raft-cli apply app/ - --dry-run
{\"db\": {\"host\": \"a\"}} becomes the key app/db/host. Values stay as they were written, a list
is one value in JSON, and null is empty. It also reads the exports of Consul, of etcdctl -w json
and of the page. All changes are one revision, up to the size of a request, and it prints the
`undo` for them. If a key has changed since the preview, nothing is written, and the exit code is
4. Keys with a lease are left alone; the exit code is 4 too if the file has another value for
one.";

/// How many keys of each action the preview shows, except with `--dry-run` or `--check`.
const ROWS_MAX: usize = 100;

/// How often a transaction is tried while others create keys between its own.
const ATTEMPTS_MAX: usize = 5;

#[derive(Args, Debug)]
pub(super) struct ApplyArgs {
    /// The start of the keys, such as app/
    #[arg(value_parser = folder())]
    prefix: Bytes,
    /// The settings; - is standard input
    #[arg(value_name = "FILE|DIR|-")]
    source: PathBuf,
    /// The file's format [default: from its name; json for standard input]
    #[arg(long)]
    format: Option<Format>,
    /// Also delete the keys under PREFIX that the file lacks
    #[arg(long)]
    prune: bool,
    /// Only show the whole preview
    #[arg(long, group = "mode")]
    dry_run: bool,
    /// Like --dry-run, but exit with 4 if there is a difference
    #[arg(long, group = "mode")]
    check: bool,
    /// Do not ask
    #[arg(long, short, group = "mode")]
    yes: bool,
    #[command(flatten)]
    values: ValueArgs,
}

pub(super) async fn run(args: ApplyArgs, client: &Client, output: &Output) -> Result<(), CliError> {
    let progress = Progress::new(!output.json);
    let mut document = source::read(&args.source, args.format, &args.prefix, &progress)?;
    let is_empty = document.entries.is_empty();
    let entries = std::mem::take(&mut document.entries).into_iter();
    let values = entries.map(|it| ([&args.prefix[..], &it.name].concat().into(), it.value));
    let desired = Desired { values: values.collect(), prunes: args.prune, ..Desired::default() };
    let run = Run { args: &args, client, output, desired, progress };

    let (plan, limits) = run.plan().await?;
    let preview = plan.preview();
    run.show(&plan, &preview)?;
    let deletes = preview.count(Action::Delete);
    let doubt = if document.may_lack_values && preview.writes() > deletes {
        Some("this empties the keys, because the file has no values, as after --keys-only".into())
    } else {
        let reason = doubt(&args, &document, is_empty, &plan).filter(|_| deletes > 0);
        reason.map(|it| format!("--prune would delete {} although {it}", count_keys(deletes)))
    };
    if preview.transactions() > 1 {
        warn(&format!(
            "the changes exceed what one request may have ({} or about {} keys), so they are not \
             one revision; if this is interrupted, run the command again to finish it",
            size(limits.bytes_max),
            3 * limits.operations_max
        ));
    }
    match doubt {
        Some(doubt) if args.yes => {
            return Err(CliError::usage(format!(
                "nothing was written: {doubt}; correct that, or leave out --yes to be asked"
            )));
        }
        Some(doubt) => warn(&doubt),
        None => {}
    }
    if args.check && preview.steps() > 0 {
        let verb = if preview.steps() == 1 { "differs" } else { "differ" };
        let keys = count_keys(preview.steps());
        let advice = drift::advice(&args.prefix, &args.source, args.format);
        return Err(CliError::conflict(format!("{keys} {verb} from the file; {advice}")));
    } else if args.check || args.dry_run {
        return Ok(());
    }
    run.finish(plan, &preview).await
}

/// Shows how `prefix` differs from the `desired` keys, asks unless the answer is `yes`, and writes.
pub(super) async fn write_keys(
    (prefix, desired): (Bytes, Desired),
    (dry_run, yes, values): (bool, bool, ValueArgs),
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let (source, format, prune, check) = (PathBuf::new(), None, false, false);
    let args = ApplyArgs { prefix, source, format, prune, dry_run, check, yes, values };
    let run = Run { args: &args, client, output, desired, progress: Progress::new(!output.json) };
    let (plan, _) = run.plan().await?;
    let preview = plan.preview();
    run.show(&plan, &preview)?;
    if dry_run { Ok(()) } else { run.finish(plan, &preview).await }
}

/// Why the operator may not mean the deletes of `plan`, as a clause.
fn doubt(args: &ApplyArgs, document: &Document, is_empty: bool, plan: &Plan) -> Option<String> {
    let deletes = plan.steps().iter().filter(|step| step.action() == Action::Delete);
    let mut deleted = deletes.filter_map(|step| step.new.as_ref());
    Some(match document.doubt {
        _ if is_empty => "the file has no keys".to_owned(),
        Some(reason) => format!("the file may have been cut off ({reason})"),
        _ if args.prefix.is_empty() => "the prefix is empty, and so matches every key".to_owned(),
        _ if document.may_lack_secrets && deleted.any(|item| Value::of(item).is_masked()) => {
            "some are secrets, which the page does not export".to_owned()
        }
        _ => return None,
    })
}

struct Run<'a> {
    args: &'a ApplyArgs,
    client: &'a Client,
    output: &'a Output,
    desired: Desired,
    progress: Progress,
}

impl Run<'_> {
    /// Compares the settings with the store as it is now.
    async fn plan(&self) -> Result<(Plan, TxnLimits), CliError> {
        let (mut items, revision) =
            list_all(self.client, &self.args.prefix, None, &self.progress).await?;
        if self.args.check {
            drift::overlook_form(&mut items, &self.desired.values, &self.args.prefix);
        }
        let Status { txn_limits: limits, .. } = self.client.call(Request::Status).await?;
        self.progress.erase();
        let plan = Plan::new(&self.desired, items, revision, limits).map_err(|TooLarge(key)| {
            let message = format!(
                "nothing was written, because {} and its value exceed the limit of {} bytes on a \
                 request; shorten the value, or raise the nodes' --max-request-bytes",
                escape(&key),
                limits.bytes_max
            );
            CliError::Other { code: "too_large", message, exit_code: 8 }
        })?;
        Ok((plan, limits))
    }

    /// Asks whether to write what the `preview` has shown, and does so.
    async fn finish(&self, mut plan: Plan, preview: &Preview) -> Result<(), CliError> {
        if preview.writes() > 0 && !self.args.yes {
            confirm(self.client, self.args.source == Path::new("-"))?;
            self.refresh(&mut plan).await.map_err(|error| self.stopped(error, &plan, preview))?;
        }
        self.write(&mut plan, preview)
            .await
            .map_err(|error| self.stopped(error, &plan, preview))?;
        self.report(&plan, preview)
    }

    async fn refresh(&self, plan: &mut Plan) -> Result<(), CliError> {
        plan.refresh(self.plan().await?.0).map_err(|Changed(key)| {
            let key = escape(&key);
            CliError::conflict(format!("{key} has changed since the preview"))
        })
    }

    async fn write(&self, plan: &mut Plan, preview: &Preview) -> Result<(), CliError> {
        let mut attempts = 0;
        while let Some(txn) = plan.next_txn() {
            attempts += 1;
            let response = respond(self.client, txn.into()).await?;
            if plan.on_response(response).map_err(ClientError::Api)? {
                attempts = 0;
            } else if attempts == ATTEMPTS_MAX {
                let cause = "other clients keep writing keys between those of the file";
                return Err(CliError::conflict(cause.to_owned()));
            } else {
                self.refresh(plan).await?;
            }
            let written = preview.writes() - plan.keys_left();
            self.progress.items("Writing keys", written, preview.writes());
        }
        self.progress.erase();
        Ok(())
    }

    fn show(&self, plan: &Plan, preview: &Preview) -> io::Result<()> {
        let ApplyArgs { dry_run, check, yes, values, .. } = *self.args;
        let summary = format!("Apply to {}: {preview}", shell::word(&self.args.prefix));
        let secrets = Secrets::new(&self.args.prefix, &self.desired.values, plan.steps());
        let text = |step: &Step| {
            let reason = if step.skip.is_some() { "\tit has a lease" } else { "" };
            let diff = secrets.diff(step, values);
            format!("{}\t{}{reason}{diff}", step.action().name(), escape(&step.key))
        };
        let mut lines = Vec::new();
        for (action, count, _) in preview.groups() {
            let mut steps = plan.steps().iter().filter(|step| step.action() == action);
            if dry_run || check {
                steps.try_for_each(|step| {
                    let key = key_as_json(&step.key);
                    let object =
                        json!({ "action": action.name(), "key": key, "reason": step.skip });
                    self.output.line(&object, &text(step))
                })?;
                continue;
            }
            lines.extend(steps.take(ROWS_MAX).map(text));
            if let rest @ 1.. = count.saturating_sub(ROWS_MAX as u64) {
                lines.push(format!("{}\t... and {rest} more; --dry-run lists all", action.name()));
            }
        }
        if dry_run || check {
            name_cluster(&self.client.addresses(), self.output);
            let totals = json!({
                "cluster": self.client.addresses(),
                "planned": preview.writes(),
                "skipped": preview.steps() - preview.writes(),
                "transactions": preview.transactions(),
            });
            return self.output.line(&totals, &summary);
        } else if !(self.output.json && yes) && preview.steps() > 0 {
            lines.push(summary);
            remark(&lines.join("\n"));
            if yes {
                name_cluster(&self.client.addresses(), self.output);
            }
        }
        Ok(())
    }

    /// Adds to an `error` how far the plan has come.
    fn stopped(&self, error: CliError, plan: &Plan, preview: &Preview) -> CliError {
        let done = match preview.writes() - plan.keys_left() {
            0 if matches!(error, CliError::Request(_)) => return error,
            0 => "nothing was written".to_owned(),
            keys => {
                let all = count_keys(preview.writes());
                format!("stopped after {keys} of {all}{}", made_at(plan.journal()))
            }
        };
        let advice = "run the command again, which shows and writes what still differs";
        error.map_message(|cause| format!("{done} ({cause}); {advice}"))
    }

    fn report(&self, plan: &Plan, preview: &Preview) -> Result<(), CliError> {
        let (journal, skipped) = (plan.journal(), preview.count(Action::Skip(Skip::Leased)));
        let [created, changed, deleted] =
            [Action::Create, Action::Change, Action::Delete].map(|action| preview.count(action));
        let made = revisions(journal.revisions());
        // A user with one prefix may not read the changes of all keys.
        let undo = (!made.is_empty()).then(|| match &self.args.prefix[..] {
            [] => format!("raft-cli undo {made}"),
            prefix => format!("raft-cli undo {made} --under={}", shell::word(prefix)),
        });
        let text = match &undo {
            Some(undo) => format!(
                "OK (created {created}, changed {changed} and deleted {deleted}{})\n\
                 To take it back: {undo}",
                made_at(journal)
            ),
            None => "OK (nothing to write)".to_owned(),
        };
        let result = json!({
            "revisions": made,
            "revision": journal.revisions().last().map(|run| run.1),
            "created": created,
            "changed": changed,
            "deleted": deleted,
            "skipped": skipped,
            "transactions": journal.transactions(),
            "undo": undo,
        });
        self.output.line(&result, &text)?;
        if skipped == 0 {
            return Ok(());
        }
        Err(CliError::conflict(format!(
            "left {} with a lease alone; remove from the file what a running program owns",
            count_keys(skipped)
        )))
    }
}
