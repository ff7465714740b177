//! `raft-cli undo` and `revert`: two ways to make a plan, and one way to confirm and write it.

mod file;

use super::error::CliError;
use super::history::{FilterArgs, StateArgs, key_as_json, last_change};
use super::output::{Output, count_keys, escape, warn};
use super::past::{Past, SourceArgs, respond};
use super::shared::{EXIT_IDENTITY, EXIT_OTHER};
use clap::Args;
use file::{Draft, PlanFile};
use raft_kv_backup::Progress;
use raft_kv_client::{Client, ClientError, Error, KeyRange, Request};
use raft_kv_core::api::{Moment, Read};
use raft_kv_core::client::plan::{Action, Goal, Header, Preview, Selection, Skip, Step, Writer};
use raft_kv_core::error::AuthError;
use raft_kv_core::id::{LeaseId, Revision};
use raft_kv_core::request::{Status, TxnLimits};
use raft_kv_core::time::UnixTime;
use raft_kv_display::history::{Warnings, revisions};
use raft_kv_net::clock::parse_time;
use serde_json::{Value, json};
use std::io::{self, Write as _};
use std::path::PathBuf;

pub(super) const UNDO_EXAMPLES: &str = "\
Examples:
  raft-cli history --deletes          find the revision
  raft-cli undo 17
  raft-cli undo 210..245 --namespace shop
  raft-cli undo 30m..10m --by ann --match 'app/*' --dry-run
Shows what it will write, and asks. A key with a later change is a conflict. Such keys, and those
that change after the preview, are listed and left alone, and the exit code is then 4. Keys of locks
and elections are never written. The plan is saved before its first write, so it can be finished
after an interruption, whatever has been compacted. An undo makes revisions, which can be undone.";

pub(super) const REVERT_EXAMPLES: &str = "\
Examples:
  raft-cli revert app/ --prefix --time 10m
  raft-cli revert name --revision 17 --yes
  raft-cli revert app/ --prefix --time 2d --exclude 'app/status/*' --dry-run
Keys that existed then get their value back, and keys that did not are deleted. That takes back good
changes too; to keep those, use `undo`. The preview, the keys that are left alone, the exit codes
and the saved plan are as for that command.";

#[derive(Args, Debug)]
pub(super) struct UndoArgs {
    /// A revision, FIRST..LAST with both included, or FIRST.. until now. Either end can be a time:
    /// RFC 3339, or a duration before now, such as 10m. Several revisions and ranges take commas
    #[arg(value_name = "REVISION[..REVISION]", value_parser = parse_span)]
    #[arg(required_unless_present = "resume", value_delimiter = ',')]
    span: Vec<(Moment, Option<Moment>)>,
    /// Put keys back even if they have later changes
    #[arg(long)]
    overwrite: bool,
    /// Finish the saved plan of an undo or a revert
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["span", "overwrite", "leased", "KeyFilterArgs", "by", "deletes"])]
    resume: Option<PathBuf>,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Args, Debug)]
pub(super) struct RevertArgs {
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    plan: PlanArgs,
}

#[derive(Args, Debug)]
struct PlanArgs {
    /// Also write keys that have or had a lease, if that lease still exists
    #[arg(long)]
    leased: bool,
    /// Only show the whole preview
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
    /// Keep the plan here until it is finished [default: ~/.local/state/raft-kv]
    #[arg(long, value_name = "DIR", env = "RAFT_PLAN_DIR", hide_env_values = true)]
    plan_dir: Option<PathBuf>,
}

/// Returns the moment before the first change, and that after the last.
fn parse_span(text: &str) -> Result<(Moment, Option<Moment>), String> {
    let parse = |text: &str, before: u64| match text.parse::<u64>() {
        Ok(revision) if (1..=i64::MAX as u64).contains(&revision) => {
            Ok(Moment::Revision(Revision(revision - before)))
        }
        Ok(_) => Err("there is no such revision".to_owned()),
        Err(_) => parse_time(text).map(|at| Moment::Time(UnixTime(at.0.saturating_sub(before)))),
    };
    match text.split_once("..") {
        Some((first, "")) => Ok((parse(first, 1)?, None)),
        Some((first, last)) => Ok((parse(first, 1)?, Some(parse(last, 0)?))),
        None if text.parse::<u64>().is_ok() => Ok((parse(text, 1)?, Some(parse(text, 0)?))),
        None => Err("expected a revision, or a range such as 17..20 or 10m..".to_owned()),
    }
}

pub(super) async fn undo(args: UndoArgs, client: &Client, output: &Output) -> Result<(), CliError> {
    let UndoArgs { span, overwrite, resume, plan, filter, source } = args;
    let run = Run::new(plan, client, output).await?;
    if let Some(path) = resume {
        return run.finish(PlanFile::open(&path)?).await;
    }
    let command = format!("{:?}", (&span, overwrite, &filter, &source));
    let mut filter = filter.filter();
    let select = async |past: &mut Past<'_>| {
        let keys = KeyRange::Prefix(filter.prefix());
        let mut resolve = async |moment| match moment {
            Moment::Revision(revision) => Ok(revision),
            time => past.resolve(&keys, time).await,
        };
        let (runs, endless) = (&mut filter.revisions, Revision(u64::MAX));
        for (since, last) in span {
            let first = resolve(since).await?.next();
            let last = if let Some(last) = last { resolve(last).await? } else { endless };
            if last < first || runs.last().is_some_and(|run| first <= run.1) {
                let advice = "give the earliest revision or time first";
                return Err(CliError::usage(format!("a range is empty or out of order; {advice}")));
            }
            runs.push((first, last));
        }
        let (first, last) = (runs[0].0, runs.last().map(|run| run.1).filter(|it| *it < endless));
        let selection = Selection::new(Goal::Undo { first, last }, keys);
        Ok(Selection { filter, overwrites: overwrite, ..selection })
    };
    match run.plan(&command, source, select).await {
        Err(CliError::Request(
            denial @ ClientError::Api(Error::Auth { reason: AuthError::PermissionDenied }),
        )) => {
            let message = "you may not read all of these keys; narrow them with --match 'PREFIX*'";
            Err(CliError::reworded(&denial, message.to_owned()))
        }
        plan => run.finish(plan?).await,
    }
}

pub(super) async fn revert(
    RevertArgs { state, plan }: RevertArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let run = Run::new(plan, client, output).await?;
    let select = async |past: &mut Past<'_>| state.select(past).await;
    let plan = run.plan(&format!("{state:?}"), state.source.clone(), select).await?;
    if plan.header.steps == 0 {
        state.check_empty()?;
    }
    run.finish(plan).await
}

/// What both commands do alike.
struct Run<'a> {
    args: PlanArgs,
    client: &'a Client,
    output: &'a Output,
    status: Status,
}

impl<'a> Run<'a> {
    async fn new(args: PlanArgs, client: &'a Client, output: &'a Output) -> Result<Self, CliError> {
        // Any node has a status, but only one of a working cluster answers a read.
        let _ = respond(client, Read::Lease { id: LeaseId(1), keys: false }.into()).await?;
        Ok(Self { args, client, output, status: client.call(Request::Status).await? })
    }

    /// Makes the plan, unless the same `command` has left an unfinished one.
    async fn plan(
        &self,
        command: &str,
        source: SourceArgs,
        select: impl AsyncFnOnce(&mut Past<'_>) -> Result<Selection, CliError>,
    ) -> Result<PlanFile, CliError> {
        let (cluster, leased) = (self.status.configuration.cluster_incarnation, self.args.leased);
        let dir = self.args.plan_dir.clone().unwrap_or_else(file::default_dir);
        let path = file::path(&dir, cluster, (command, leased));
        if path.exists() {
            warn(&format!(
                "going on with the saved plan {}, which lacks the changes made since; for those, \
                 run the command again afterwards",
                path.display()
            ));
            return PlanFile::open(&path);
        }
        for other in file::unfinished(&dir, cluster) {
            let other = other.display();
            warn(&format!(
                "a plan is unfinished; run raft-cli undo --resume {other}, or delete it"
            ));
        }
        let mut past = Past::new(self.client, source, Progress::new(!self.output.json));
        let selection = Selection { includes_leased: leased, ..select(&mut past).await? };
        let title = selection.goal.to_string();
        let header = Header { format: Header::FORMAT, cluster, title, steps: 0 };
        let mut draft = Draft::new(path, header);
        past.plan(selection, self.status.txn_limits, |part| draft.add(part)).await?;
        draft.finish()
    }

    /// Shows what is left of a plan, asks, and writes it.
    async fn finish(&self, mut plan: PlanFile) -> Result<(), CliError> {
        check_cluster(&plan.header, &self.status)?;
        let preview = self.preview(&mut plan)?;
        if self.args.dry_run {
            return Ok(());
        }
        if preview.writes() > 0 {
            if !self.args.yes {
                confirm()?;
            }
            // One transaction is never half done, so it also works without a writable directory.
            let saved = plan.save();
            if preview.transactions() > 1 {
                saved?;
                self.output.info(&format!("If this is interrupted, {}", plan.advice()));
            }
        }
        let mut writer = Writer::new(self.status.txn_limits, plan.finished);
        match self.write(&mut plan, &mut writer, preview.writes()).await {
            Err(CliError::Request(failure)) => {
                let (done, all) =
                    (writer.progress().keys, count_keys(preview.writes()) + &made_at(&writer));
                let message =
                    format!("stopped after {done} of {all} ({failure}); then {}", plan.advice());
                return Err(CliError::reworded(&failure, message));
            }
            result => result?,
        }
        plan.remove();
        self.report(&preview, &writer)
    }

    fn preview(&self, plan: &mut PlanFile) -> Result<Preview, CliError> {
        let (mut preview, mut warnings) =
            (Preview::new(self.status.txn_limits), Warnings::default());
        plan.for_each(|step| {
            preview.add(step);
            warnings.add(step);
            Ok(())
        })?;
        let summary = format!("{}: {preview}", escape(plan.header.title.as_bytes()));
        let mut lines = Vec::new();
        for (action, count, first) in preview.groups() {
            let is_skip = matches!(action, Action::Skip(_));
            if self.args.dry_run || (self.output.json && is_skip) {
                plan.for_each(|it| if it.action() == action { self.print(it) } else { Ok(()) })?;
            }
            lines.extend(first.iter().map(line));
            if let rest @ 1.. = count - first.len() as u64 {
                lines.push(format!("{}\t... and {rest} more; --dry-run lists all", action.name()));
            }
        }
        if self.args.dry_run {
            let (planned, transactions) = (preview.writes(), preview.transactions());
            let skipped = preview.steps() - planned;
            let all =
                json!({ "planned": planned, "skipped": skipped, "transactions": transactions });
            self.output.line(&all, &summary)?;
        } else if !self.output.json || !self.args.yes {
            lines.push(summary);
            let _ = writeln!(io::stderr(), "{}", lines.join("\n"));
        }
        warnings.texts().for_each(|warning| warn(&warning));
        Ok(preview)
    }

    async fn write(
        &self,
        plan: &mut PlanFile,
        writer: &mut Writer,
        total: u64,
    ) -> Result<(), CliError> {
        let progress = Progress::new(!self.output.json);
        plan.rewind()?;
        loop {
            let mut failure = None;
            let step = |index| plan.step(index).map_err(|error| failure = Some(error)).ok()?;
            let request = writer.next_request(step);
            failure.map_or(Ok(()), Err)?;
            let Some(request) = request else { return Ok(()) };
            plan.record(writer.progress().finished)?;
            check_cluster(&plan.header, &self.client.call(Request::Status).await?)?;
            let response = respond(self.client, request).await?;
            for step in writer.on_response(response).map_err(ClientError::Api)? {
                progress.erase();
                // A closed pipe must not stop the plan halfway.
                let _ = self.print(&step);
            }
            progress.items("Writing keys", writer.progress().keys, total);
        }
    }

    fn print(&self, step: &Step) -> io::Result<()> {
        let (action, key): (_, Value) = (step.action().name(), key_as_json(&step.key));
        self.output.line(&json!({ "action": action, "key": key, "reason": step.skip }), &line(step))
    }

    /// Prints the result. It is an error if keys were left that the operator has asked for.
    fn report(&self, preview: &Preview, writer: &Writer) -> Result<(), CliError> {
        let (progress, count) = (writer.progress(), |it| preview.count(Action::Skip(it)));
        let mut done = format!("put back {}{}", count_keys(progress.keys), made_at(writer));
        let skips = [
            (count(Skip::Conflict), "with later changes"),
            (progress.skipped, "that changed after the preview"),
            (count(Skip::TooLarge), "too large for a conditional write"),
            (count(Skip::Leased), "with a lease, which --leased includes"),
            (count(Skip::LeaseEnded), "whose lease has ended"),
            (count(Skip::Lock), "of locks or elections"),
        ];
        for (count, which) in skips.iter().filter(|(count, _)| *count > 0) {
            done += &format!(", and skipped {} {which}", count_keys(*count));
        }
        let TxnLimits { bytes_max: limit, .. } = self.status.txn_limits;
        let failure = if count(Skip::TooLarge) > 0 {
            let advice = "raise --max-request-bytes, and run the command again";
            Some((Error::TooLarge { limit, actual: limit.saturating_add(1) }, advice))
        } else {
            let advice = "see their history, and use undo --overwrite or revert if they should go \
                          back too";
            let has_left = count(Skip::Conflict) + progress.skipped > 0;
            has_left.then_some((Error::ConditionFailed { revision: None }, advice))
        };
        if self.output.json || failure.is_none() {
            let result = json!({
                "revisions": revisions(writer.revisions()),
                "revision": writer.revisions().last().map(|run| run.1),
                "reverted": progress.keys,
                "transactions": progress.transactions,
                "skipped": skips.iter().map(|(count, _)| count).sum::<u64>(),
            });
            self.output.line(&result, &format!("OK ({done})"))?;
        }
        let Some((error, advice)) = failure else { return Ok(()) };
        Err(CliError::reworded(&error.into(), format!("{done}; {advice}")))
    }
}

fn check_cluster(header: &Header, status: &Status) -> Result<(), CliError> {
    header.check(status).map_err(|error| match error {
        Error::Invalid { reason: message } => {
            CliError::Other { code: "cluster_mismatch", message, exit_code: EXIT_IDENTITY }
        }
        error => CliError::Request(error.into()),
    })
}

/// Names exactly the revisions of `writer`, so that they can be undone in turn.
fn made_at(writer: &Writer) -> String {
    match writer.revisions() {
        [] => String::new(),
        [(first, last)] if first == last => format!(" at revision {last}"),
        runs => format!(" at revisions {}", revisions(runs)),
    }
}

fn line(step: &Step) -> String {
    let remark = step.skip.map_or_else(|| last_change(step), |reason| format!("\t{reason}"));
    format!("{}\t{}{remark}", step.action().name(), escape(&step.key))
}

fn confirm() -> Result<(), CliError> {
    let _ = write!(io::stderr(), "Write this? [y/N] ");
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
