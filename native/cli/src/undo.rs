//! `raft-cli undo` and `revert`: two ways to make a plan, and one way to confirm and write it.

mod execution;
mod file;

use super::confirmation::{confirm, name_cluster};
use super::error::CliError;
use super::history::{FilterArgs, StateArgs, advise_narrowing, key_as_json, last_change};
use super::output::{Output, count_keys, escape, remark, warn};
use super::output_file::state_dir;
use super::past::{Past, SourceArgs, refusal, respond};
use super::shared::{EXIT_IDENTITY, parse_time, time_and_age};
use super::values;
use clap::Args;
use execution::Execution;
use file::{Draft, PlanFile};
use raft_kv_admin::history::revisions;
use raft_kv_admin::kubernetes::Review;
use raft_kv_admin::outcome::Outcome;
use raft_kv_admin::plan::{Action, Goal, Header, Journal, Selection, Skip, Step};
use raft_kv_backup::Progress;
use raft_kv_client::{Bytes, Client, ClientError, Error, KeyRange, Request};
use raft_kv_protocol::api::{Moment, Range, Read};
use raft_kv_protocol::client::Pages;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::request::Status;
use raft_kv_protocol::text::shell;
use raft_kv_protocol::time::UnixTime;
use serde_json::json;
use std::io;
use std::path::PathBuf;

pub(super) const UNDO_EXAMPLES: &str = "\
Examples:
  raft-cli history --deletes         # find the revision
  raft-cli undo 17
  raft-cli undo 210..245 --namespace shop
  raft-cli undo 30m..10m --by ann --match 'app/*' --dry-run
Shows what it will write, and asks. A key with a later change is a conflict. Such keys, those that
change after the preview, and those with a lease are listed and left alone, and the exit code is
then 4. Keys of locks and elections are never written. Kubernetes' objects return owners first.
At the end the keys are read again, and the exit code is 4 too if any was deleted or replaced. The
plan is saved before its first write, so it can be finished after an interruption, whatever has been
compacted. An undo makes revisions, which can be undone.";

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
    /// one with its zone, or a duration such as 10m. Several revisions and ranges take commas
    #[arg(value_name = "REVISION[..REVISION]", value_parser = parse_spans)]
    #[arg(required_unless_present = "resume")]
    span: Vec<Spans>,
    /// Only keys that start with exactly this text
    #[arg(long, value_name = "PREFIX", value_parser = values::name(), help_heading = "Filters")]
    under: Option<Bytes>,
    /// Put keys back even if they have later changes. With --resume, create the missing keys even
    /// if the history since the preview is gone
    #[arg(long)]
    overwrite: bool,
    /// Finish the saved plan of an undo or a revert
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["span", "under", "leased", "conflicting_services"])]
    #[arg(conflicts_with_all = ["KeyFilterArgs", "by", "deletes"])]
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
    /// Also put back Kubernetes Services whose cluster IP or node port another Service has now
    #[arg(long)]
    conflicting_services: bool,
    /// Only show the whole preview
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
    /// Confirm for --yes that Kubernetes' controllers are stopped, where the preview advises that
    #[arg(long, requires = "yes")]
    controllers_stopped: bool,
    /// Keep the plan here until it is finished [default: ~/.local/state/raft-kv]
    #[arg(long, value_name = "DIR", env = "RAFT_PLAN_DIR", hide_env_values = true)]
    plan_dir: Option<PathBuf>,
}

/// The ranges of one argument.
#[derive(Clone, Debug)]
struct Spans(Vec<(Moment, Option<Moment>)>);

/// A comma separates ranges, unless it is part of a time.
fn parse_spans(text: &str) -> Result<Spans, String> {
    let whole = parse_span(text).map(|span| vec![span]);
    whole.or_else(|_| text.split(',').map(str::trim).map(parse_span).collect()).map(Spans)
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
    let UndoArgs { span, under, overwrite, resume, plan, filter, source } = args;
    let mut run = Run { overwrites: overwrite, ..Run::new(plan, client, output).await? };
    if let Some(path) = resume {
        return run.finish(PlanFile::open(&path, run.status.txn_limits, run.args.yes)?).await;
    }
    let span = Vec::from_iter(span.into_iter().flat_map(|Spans(spans)| spans));
    let command = format!("{:?}", (&span, &under, overwrite, &filter, &source));
    let mut filter = filter.filter();
    // Patterns may narrow the prefix further. If they lie elsewhere, they match nothing in it.
    let under = under.unwrap_or_default();
    let prefix = Some(filter.prefix()).filter(|it| it.starts_with(&under)).unwrap_or(under);
    let select = async |past: &mut Past<'_>| {
        let keys = KeyRange::Prefix(prefix);
        let mut resolve = async |moment| match moment {
            Moment::Revision(revision) => Ok(revision),
            time => past.resolve(&keys, time).await,
        };
        let (runs, endless) = (&mut filter.revisions, Revision(u64::MAX));
        for (since, last) in span {
            let is_period = matches!(
                (since, last),
                (Moment::Time(start), Some(Moment::Time(end))) if start <= end
            );
            let first = resolve(since).await?.next();
            let last = if let Some(last) = last { resolve(last).await? } else { endless };
            if last < first && is_period {
                // Nothing was written in that time.
                continue;
            } else if last < first || runs.last().is_some_and(|run| first <= run.1) {
                let advice = "give the earliest revision or time first";
                return Err(CliError::usage(format!("a range is empty or out of order; {advice}")));
            }
            runs.push((first, last));
        }
        let first = runs.first().ok_or_else(nothing_matches)?.0;
        let last = runs.last().map(|run| run.1).filter(|it| *it < endless);
        let selection = Selection::new(Goal::Undo { first, last }, keys);
        Ok(Selection { filter, overwrites: overwrite, ..selection })
    };
    let plan = run.plan(&command, source, select).await.map_err(advise_narrowing)?;
    run.finish(plan.ok_or_else(nothing_matches)?).await
}

pub(super) async fn revert(
    RevertArgs { state, plan }: RevertArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    if plan.yes && state.selects_all_by_omission() {
        let message = "an empty prefix matches every key; to revert them, use revert --all";
        return Err(CliError::usage(message));
    }
    let mut run = Run::new(plan, client, output).await?;
    let select = async |past: &mut Past<'_>| state.select(past).await;
    let plan = run.plan(&format!("{state:?}"), state.source.clone(), select).await?;
    if plan.as_ref().is_none_or(|plan| plan.header.steps == 0) {
        state.check_empty()?;
    }
    run.finish(plan.ok_or_else(nothing_matches)?).await
}

fn nothing_matches() -> CliError {
    let message = "the selection matches nothing, so nothing was written; check the keys, the \
                   revisions and the filters with raft-cli history";
    CliError::reworded(&Error::NotFound.into(), message.to_owned())
}

/// What both commands do alike.
struct Run<'a> {
    args: PlanArgs,
    client: &'a Client,
    output: &'a Output,
    status: Status,
    /// Whether the operator accepts that later changes are lost.
    overwrites: bool,
    /// The times that the operator has given, and their revisions.
    times: Vec<(UnixTime, Revision)>,
}

impl<'a> Run<'a> {
    async fn new(args: PlanArgs, client: &'a Client, output: &'a Output) -> Result<Self, CliError> {
        // Any node has a status, but only one of a working cluster answers a read.
        let _ = respond(client, Read::Lease { id: LeaseId(1), keys: false }.into()).await?;
        let status = client.call(Request::Status).await?;
        Ok(Self { args, client, output, status, overwrites: false, times: Vec::new() })
    }

    /// Makes the plan, unless the same `command` has left an unfinished one. Returns `None` if the
    /// selection matches nothing.
    async fn plan(
        &mut self,
        command: &str,
        source: SourceArgs,
        select: impl AsyncFnOnce(&mut Past<'_>) -> Result<Selection, CliError>,
    ) -> Result<Option<PlanFile>, CliError> {
        let cluster = self.status.configuration.cluster_incarnation;
        let limits = self.status.txn_limits;
        let PlanArgs { leased, conflicting_services, .. } = self.args;
        let dir = self.args.plan_dir.clone().unwrap_or_else(state_dir);
        let path = file::path(&dir, cluster, (command, leased, conflicting_services));
        if let Some(plan) = PlanFile::find(&path, limits)? {
            warn(&format!(
                "going on with the saved plan {}, which lacks the changes made since; for those, \
                 run the command again afterwards",
                path.display()
            ));
            return Ok(Some(plan));
        }
        for other in file::unfinished(&dir, cluster) {
            let other = shell::path(other);
            warn(&format!(
                "a plan is unfinished; run raft-cli undo --resume {other}, or delete it"
            ));
        }
        let mut past = Past::new(self.client, source, Progress::new(!self.output.json));
        let selection = Selection {
            includes_leased: leased,
            includes_taken_addresses: conflicting_services,
            ..select(&mut past).await?
        };
        self.times = std::mem::take(&mut past.times);
        for &(time, revision) in &self.times {
            Moment::Time(time).check_written(revision).map_err(|reason| {
                let advice = "check its date and its unit, or give a revision";
                refusal(format!("cannot go back to {}: {reason}; {advice}", time_and_age(time)))
            })?;
        }
        let mut header = Header { origin: past.origin(), ..Header::new(cluster, &selection) };
        if let runs @ [_, _, ..] = &selection.filter.revisions[..] {
            header.title =
                format!("Undo revisions {}", revisions(runs).replace(&u64::MAX.to_string(), ""));
        }
        let mut draft = Draft::new(path, limits);
        let mut review = Review::default();
        let add_part = |part: Vec<Step>| {
            part.into_iter().try_for_each(|mut step| {
                review.add(&mut step);
                draft.add(step)
            })
        };
        let planner = past.plan(selection.clone(), limits, add_part).await?;
        header.baseline = Some(planner.baseline().clone());
        header.origin = planner.origin().or(header.origin);
        if !planner.has_matched() && !self.reverts_existing_key(&selection).await? {
            return Ok(None);
        }
        while let Some(read) = review.next_read() {
            let response = respond(self.client, read.into()).await?;
            review.on_response(response).map_err(ClientError::Api)?;
        }
        if let Some(placements) = review.finish(&mut header) {
            draft = draft.rearranged(&placements)?;
        }
        draft.finish(header).map(Some)
    }

    /// Whether `selection` is that of a revert, and matches a current key. Such a revert is no
    /// mistake, even if the key has not changed.
    async fn reverts_existing_key(&self, selection: &Selection) -> Result<bool, ClientError> {
        if matches!(selection.goal, Goal::Undo { .. }) {
            return Ok(false);
        }
        for keys in &selection.ranges {
            let range = Range { keys_only: true, skip_count: true, ..Range::new(keys.clone()) };
            let mut pages = Pages::new(range, &Limits::default()).expect("it is in key order");
            while let Some(read) = pages.next_read() {
                let page = pages.on_page(self.client.call(Read::Range(read)).await?);
                if page.items.iter().any(|item| selection.filter.accepts_key(&item.key)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Shows what is left of a plan, asks, writes it, and checks the result.
    async fn finish(&self, mut plan: PlanFile) -> Result<(), CliError> {
        check_cluster(&plan.header, &self.status)?;
        self.show_preview(&mut plan)?;
        if self.args.dry_run {
            return Ok(());
        }
        if plan.preview.writes() > 0 {
            if !self.args.yes {
                confirm(self.client, false)?;
            } else if plan.header.needs_safe_procedure && !self.args.controllers_stopped {
                return Err(unsafe_without_procedure());
            }
            // One transaction is never half done, so it also works without a writable directory.
            let saved = plan.save();
            if plan.preview.transactions() > 1 {
                saved?;
                self.output.info(&format!("If this is interrupted, {}", plan.advice()));
            }
        }
        let journal = Execution::new(self, &mut plan).run().await?;
        plan.remove();
        self.report(&plan.outcome, &journal)
    }

    fn show_preview(&self, plan: &mut PlanFile) -> Result<(), CliError> {
        let preview = plan.preview.clone();
        let summary = format!("{}: {preview}", escape(plan.header.title.as_bytes()));
        let mut lines = Vec::new();
        for (action, count, first) in preview.groups() {
            let is_skip = matches!(action, Action::Skip(_));
            if self.args.dry_run || (self.output.json && is_skip) {
                plan.for_each(action, |step| self.print(step))?;
            }
            lines.extend(first.iter().map(line));
            if let rest @ 1.. = count - first.len() as u64 {
                lines.push(format!("{}\t... and {rest} more; --dry-run lists all", action.name()));
            }
        }
        let times = self.times.iter().map(|(time, revision)| {
            format!("At {}, the store was at revision {revision}.", time_and_age(*time))
        });
        let origin = plan.header.origin.map(|(revision, time)| {
            format!("Revision {revision} was written at {}.", time_and_age(time))
        });
        let understood = Vec::from_iter(times.chain(origin));
        if self.args.dry_run {
            understood.iter().for_each(|line| self.output.info(line));
            name_cluster(&self.client.addresses(), self.output);
            let totals = json!({
                "cluster": self.client.addresses(),
                "planned": preview.writes(),
                "skipped": preview.steps() - preview.writes(),
                "transactions": preview.transactions(),
            });
            self.output.line(&totals, &summary)?;
        } else if !self.output.json || !self.args.yes {
            lines.extend(understood.into_iter().chain([summary]));
            remark(&lines.join("\n"));
            if self.args.yes {
                name_cluster(&self.client.addresses(), self.output);
            }
        }
        for warning in plan.header.warnings.iter().chain(&preview.space_warning(&self.status)) {
            warn(warning);
        }
        Ok(())
    }

    fn print(&self, step: &Step) -> io::Result<()> {
        let action = step.action().name();
        let object =
            json!({ "action": action, "key": key_as_json(&step.key), "reason": step.skip });
        self.output.line(&object, &line(step))
    }

    /// Prints the result. It is an error unless all keys of the plan are back.
    fn report(&self, outcome: &Outcome, journal: &Journal) -> Result<(), CliError> {
        let mut done = outcome.written(journal);
        for (reason, count) in &outcome.skipped {
            let which = match reason {
                Skip::Conflict => "with later changes",
                Skip::Changed => "that changed after the preview",
                Skip::AddressTaken => "whose address is in use",
                Skip::OwnerSkipped => "whose owner is skipped",
                Skip::TooLarge => "too large for a conditional write",
                Skip::Purged => "whose old value has been purged",
                Skip::Leased => "with a lease",
                Skip::LeaseEnded => "whose lease has ended",
                Skip::Lock => "of locks or elections",
            };
            done += &format!(", and skipped {} {which}", count_keys(*count));
        }
        let advice = advice(outcome);
        if self.output.json || advice.is_empty() {
            let result = json!({
                "revisions": revisions(journal.revisions()),
                "revision": journal.revisions().last().map(|run| run.1),
                "reverted": outcome.put_back + outcome.deleted,
                "put_back": outcome.put_back,
                "deleted": outcome.deleted,
                "transactions": journal.transactions(),
                "skipped": outcome.skipped.values().sum::<u64>(),
                "lost": outcome.lost,
            });
            self.output.line(&result, &format!("OK ({done})"))?;
        }
        if advice.is_empty() {
            return Ok(());
        }
        Err(CliError::conflict(format!("{done}; {}", advice.join("; "))))
    }
}

fn unsafe_without_procedure() -> CliError {
    let message = "nothing was written, because Kubernetes' controllers may delete or replace \
                   these objects again; stop kube-controller-manager and the operators that manage \
                   them, and add --controllers-stopped, or leave out --yes to be asked";
    CliError::conflict(message.to_owned())
}

/// What to do about each kind of key that is not back.
fn advice(outcome: &Outcome) -> Vec<String> {
    let has_skipped = |reason| outcome.skipped_for(reason) > 0;
    let remedies = [
        (has_skipped(Skip::TooLarge), "raise --max-request-bytes, and run the command again"),
        (
            has_skipped(Skip::Conflict) || has_skipped(Skip::Changed),
            "see the history of the changed keys, and use undo --overwrite or revert if they \
             should go back too",
        ),
        (
            has_skipped(Skip::AddressTaken),
            "create the skipped Services anew, or put them back as they were with \
             --conflicting-services",
        ),
        (has_skipped(Skip::Purged), "set the purged keys anew"),
        (has_skipped(Skip::Leased), "add --leased if the keys with a lease should go back too"),
        (
            has_skipped(Skip::LeaseEnded) || has_skipped(Skip::Lock),
            "leave locks and the keys of ended leases to the programs that own them",
        ),
        (has_skipped(Skip::OwnerSkipped), "the dependents return with their owners"),
    ];
    let needed = remedies.into_iter().filter(|(applies, _)| *applies);
    let losses = outcome.losses("run the command again (an undo with --overwrite)");
    needed.map(|(_, remedy)| remedy.to_owned()).chain(losses).collect()
}

fn check_cluster(header: &Header, status: &Status) -> Result<(), CliError> {
    header.check(status).map_err(|error| match error {
        Error::Invalid { reason: message } => {
            CliError::Other { code: "cluster_mismatch", message, exit_code: EXIT_IDENTITY }
        }
        error => CliError::Request(error.into()),
    })
}

fn line(step: &Step) -> String {
    let remark = step.skip.map_or_else(|| last_change(step), |reason| format!("\t{reason}"));
    format!("{}\t{}{remark}", step.action().name(), escape(&step.key))
}
