//! `raft-cli history` and `diff`: what has changed, who changed it, and when.

use super::difference::ValueArgs;
use super::error::CliError;
use super::output::{Output, escape, event_name, print, warn};
use super::past::{Past, READING, SourceArgs, starts_at};
use super::shared::MomentArgs;
use super::values::{bytes, name};
use clap::{ArgGroup, Args};
use raft_kv_admin::history::{Row, Rows, detail, revisions};
use raft_kv_admin::kubernetes;
use raft_kv_admin::plan::{Filter, Selection, Step};
use raft_kv_backup::Progress;
use raft_kv_client::{Author, Client, ClientError, Error, Item, KeyRange, Stamp};
use raft_kv_net::clock::format_time;
use raft_kv_protocol::api::{ChangeQuery, KeyHistory, Moment, Read, StampedChange};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::AuthError;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::TxnLimits;
use raft_kv_protocol::text::shell;
use raft_kv_protocol::time::UnixTime;
use serde_json::{Value as Json, json};
use std::ffi::OsString;
use std::io::{self, Write as _};

pub(super) const HISTORY_EXAMPLES: &str = "\
Examples:
  raft-cli history --deletes         # one row for each delete, however many keys it took
  raft-cli history --by ann --time 2h
  raft-cli history name
  raft-cli history app/ --prefix --keys-only --limit 100
Each line has a revision, its time, its user, PUT or DELETE, the key and the value, separated by
tabs. Without a KEY, or with --summary, it describes a whole change, whose revisions `undo` takes.
The user is - without a log-in or a certificate. With --revision or --time, only later changes are
shown. Kubernetes' objects are decoded and secrets are masked, but --json has the whole values. The
nodes reach back as far as their --undo-retention, and their archive may reach further.";

pub(super) const DIFF_EXAMPLES: &str = "\
Examples:
  raft-cli diff app/ --prefix --time 10m
  raft-cli diff name --revision 17
  raft-cli diff /registry/ --prefix --namespace shop --time 2027-03-01T14:05:00Z
Shows each key whose value or lease is not what it was then, with its last change. Lines with - are
from the old value, and those with + from the new. Kubernetes' objects are decoded and secrets are
masked, but --json has the whole values.";

const FILTERS: &str = "Filters";

/// The flags that select keys.
#[derive(Args, Debug)]
pub(super) struct KeyFilterArgs {
    /// Only keys that match this pattern, in which * stands for anything; can be repeated
    #[arg(long = "match", value_name = "PATTERN", value_parser = name(), help_heading = FILTERS)]
    patterns: Vec<Bytes>,
    /// No keys that match this pattern; can be repeated
    #[arg(long, value_name = "PATTERN", value_parser = name(), help_heading = FILTERS)]
    exclude: Vec<Bytes>,
    /// Only this Kubernetes namespace and its objects, of all kinds
    #[arg(long, value_name = "NAME", value_parser = name(), help_heading = FILTERS)]
    namespace: Option<Bytes>,
}

/// The flags that select changes.
#[derive(Args, Debug)]
pub(super) struct FilterArgs {
    #[command(flatten)]
    keys: KeyFilterArgs,
    /// Only the changes of this user
    #[arg(long, value_name = "USER", help_heading = FILTERS)]
    by: Option<String>,
    /// Only deletes
    #[arg(long, help_heading = FILTERS)]
    deletes: bool,
}

/// The arguments that select some keys and an earlier state of them.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("since").args(["revision", "time"]).required(true))]
pub(super) struct StateArgs {
    /// The key
    #[arg(required_unless_present = "all")]
    key: Option<OsString>,
    /// Include all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Include every key in the store
    #[arg(long, conflicts_with_all = ["key", "prefix"])]
    all: bool,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    filter: KeyFilterArgs,
    #[command(flatten)]
    pub(super) source: SourceArgs,
}

#[derive(Args, Debug)]
pub(super) struct HistoryArgs {
    /// The key [default: a summary for all keys]
    key: Option<OsString>,
    /// Include all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Show a change to many keys as one row
    #[arg(long)]
    summary: bool,
    /// Stop after this many revisions, and say how to go on
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    values: ValueArgs,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Args, Debug)]
pub(super) struct DiffArgs {
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    values: ValueArgs,
}

impl KeyFilterArgs {
    fn filter(&self) -> Filter {
        let (patterns, excluded) = (self.patterns.clone(), self.exclude.clone());
        let namespace = self.namespace.clone().map(kubernetes::namespace);
        Filter { patterns, excluded, namespace, ..Filter::default() }
    }
}

impl FilterArgs {
    pub(super) fn filter(&self) -> Filter {
        Filter { user: self.by.clone(), deletes_only: self.deletes, ..self.keys.filter() }
    }
}

impl StateArgs {
    /// What leads back to the state.
    pub(super) async fn select(&self, past: &mut Past<'_>) -> Result<Selection, CliError> {
        let keys = range(self.key.clone().unwrap_or_default(), self.prefix || self.all);
        let goal = past.back_to(&keys, self.moment.moment().expect("clap requires one")).await?;
        Ok(Selection { filter: self.filter.filter(), ..Selection::new(goal, keys) })
    }

    /// Whether every key is selected without `--all`, as by a variable that is not set.
    pub(super) fn selects_all_by_omission(&self) -> bool {
        let KeyFilterArgs { patterns, namespace, .. } = &self.filter;
        let matches_all = |pattern: &Bytes| pattern.iter().all(|byte| *byte == b'*');
        let is_narrowed =
            namespace.is_some() || (!patterns.is_empty() && !patterns.iter().any(matches_all));
        self.prefix && self.key.as_ref().is_some_and(|key| key.is_empty()) && !is_narrowed
    }

    /// For a result without keys: fails if the operator has probably forgotten `--prefix`.
    pub(super) fn check_empty(&self) -> Result<(), CliError> {
        let key = escape(&bytes(self.key.clone().unwrap_or_default()));
        if self.prefix || !key.ends_with('/') {
            return Ok(());
        }
        let advice = "for the keys that start with it, add --prefix";
        Err(CliError::usage(format!("no key named {key} has changed; {advice}")))
    }
}

fn range(key: OsString, is_prefix: bool) -> KeyRange {
    if is_prefix { KeyRange::Prefix(bytes(key)) } else { KeyRange::Key(bytes(key)) }
}

/// Tells a user who may read only some keys how to select those. Other errors stay as they are.
pub(super) fn advise_narrowing(error: CliError) -> CliError {
    let CliError::Request(
        denial @ ClientError::Api(Error::Auth { reason: AuthError::PermissionDenied }),
    ) = &error
    else {
        return error;
    };
    let message = "you may not read all of these keys; narrow them with --match 'PREFIX*'";
    CliError::reworded(denial, message.to_owned())
}

pub(super) async fn history(
    args: HistoryArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let HistoryArgs { key, prefix, summary, limit, moment, values, filter, source } = args;
    let (filter, moment) = (filter.filter(), moment.moment());
    let rows = (summary || key.is_none()).then(Rows::default);
    let keys = key.map_or(KeyRange::Prefix(filter.prefix()), |key| range(key, prefix));
    let mut past = Past::new(client, source, Progress::new(!output.json));
    past.tolerate_outage(&keys).await;
    let (left, last) = (limit.unwrap_or(u64::MAX), Revision(0));
    let undo = UndoFlags::new(&keys, &filter, &past.args);
    let mut list =
        List { undo, output, values, filter, rows, left, last, after: None, is_cut: false };
    let mut query = ChangeQuery::new(keys.clone(), moment);
    query.previous = list.rows.is_some() || !(values.keys_only || output.json);
    if let Some(moment @ Moment::Time(time)) = moment {
        query.since = match past.resolve(&keys, moment).await {
            // A list needs no state. It has the later changes that are left, and names the gap.
            Err(CliError::Other { code: "compacted", .. }) => None,
            Err(CliError::Other { message, .. }) => {
                warn(&format!("listing the changes by their own times, because {message}"));
                None
            }
            since => Some(Moment::Revision(since?)),
        };
        list.after = Some(time);
    }
    // The versions of one key need no scan, and include one from before the history.
    let (mut versions, mut previous) = (Vec::new(), None);
    let key = if let (KeyRange::Key(key), None) = (&keys, moment) { Some(key) } else { None };
    if let Some(key) = key.filter(|_| !past.args.is_foreign()) {
        query.until = Some(read_versions(&mut past, key, &mut versions).await?);
    }
    let gaps = list.read(&mut past, query).await.map_err(advise_narrowing)?;
    past.progress.erase();
    for (item, stamp) in versions.into_iter().rev() {
        let previous = previous.replace(item.clone());
        if item.mod_revision > list.last {
            list.add(StampedChange { item, previous, stamp })?;
        }
    }
    let rest = list.rows.take().map(Rows::finish).unwrap_or_default();
    rest.iter().try_for_each(|row| print_row(row, &list.undo, output))?;
    if list.is_cut {
        output.info(&format!("there are more changes; go on with --revision {}", list.last));
    }
    // A script must see this too.
    gaps.iter().for_each(|gap| warn(&format!("{gap}; {}", past.advice())));
    if key.is_some() && list.last == Revision(0) && list.filter == Filter::default() {
        return Err(ClientError::Api(Error::NotFound).into());
    }
    Ok(())
}

/// Prints the changes of `history`.
struct List<'a> {
    output: &'a Output,
    values: ValueArgs,
    filter: Filter,
    undo: UndoFlags,
    after: Option<UnixTime>,
    /// Set for a summary.
    rows: Option<Rows>,
    /// How many more revisions may be shown, the last that was, and whether there was another.
    left: u64,
    last: Revision,
    is_cut: bool,
}

impl List<'_> {
    /// Adds the changes of `query`. Without a start, it reads all that is left, and describes the
    /// gaps.
    async fn read(
        &mut self,
        past: &mut Past<'_>,
        mut query: ChangeQuery,
    ) -> Result<Vec<String>, CliError> {
        let (skips_gaps, mut gaps, mut first) = (query.since.is_none(), Vec::new(), None);
        let mut at = if let Some(Moment::Revision(at)) = query.since { at } else { Revision(1) };
        while !self.is_cut && query.until.is_none_or(|until| at < until) {
            query.since = Some(Moment::Revision(at));
            let page = match past.changes(query.clone()).await {
                Ok(page) => page,
                Err(error) => {
                    match starts_at(&error).filter(|start| skips_gaps && *start > at) {
                        Some(start) if first.is_none() => {
                            gaps = vec![format!("the history starts at revision {start}")];
                            at = start;
                        }
                        Some(start) => {
                            gaps.push(format!("the history skips from revision {at} to {start}"));
                            (at, query.skip) = (start, 0);
                        }
                        None => past.do_without_archive(error).map_err(|it| past.explain(it))?,
                    }
                    continue;
                }
            };
            past.show_progress(*first.get_or_insert(at), &page);
            if !page.changes.is_empty() {
                past.progress.erase();
            }
            query.until = Some(page.until);
            (at, query.skip) = page.next.unwrap_or((page.until, 0));
            page.changes.into_iter().try_for_each(|change| self.add(change))?;
        }
        Ok(gaps)
    }

    fn add(&mut self, change: StampedChange) -> io::Result<()> {
        let is_shown = Some(change.stamp.time) > self.after
            && (self.rows.is_some() || self.filter.accepts(&change));
        let Some(mut row) = Row::of(&change, &self.filter).filter(|_| is_shown) else {
            return Ok(());
        };
        let is_next = row.first > self.last && !row.is_hidden();
        self.is_cut |= is_next && self.left == 0;
        if self.is_cut {
            return Ok(());
        }
        if is_next {
            (self.left, self.last) = (self.left - 1, row.first);
        }
        let (StampedChange { mut item, previous, stamp }, values) = (change, self.values);
        let (event, is_purged) = (event_name(&item), item.is_purged());
        let has_detail = !values.keys_only && !item.is_delete();
        item.value.take_if(|_| values.keys_only);
        let describe = || detail(values.of(&item), previous.as_ref().map(|it| values.of(it)));
        if let Some(rows) = &mut self.rows {
            row.detail = (is_next && has_detail).then(describe);
            rows.push(row);
            let mut complete = std::iter::from_fn(|| rows.pop());
            return complete.try_for_each(|row| print_row(&row, &self.undo, self.output));
        }
        if self.output.json {
            let mut object = stamp_as_json(json!(item), &stamp);
            object["event"] = json!(event);
            if is_purged {
                object["purged"] = json!(true);
            }
            return self.output.json(&object);
        }
        let value = match &item.value {
            Some(value) if values.of(&item).is_plain() => format!("\t{}", escape(value)),
            Some(_) if values.reveal => format!("\t{}", values.of(&item).on_one_line()),
            _ if has_detail => format!("\t{}", describe()),
            _ => String::new(),
        };
        let (stamp, event) = (stamp_as_text(&stamp), event.to_ascii_uppercase());
        let (revision, key) = (item.mod_revision, escape(&item.key));
        print(|out| writeln!(out, "{revision}\t{stamp}\t{event}\t{key}{value}"))
    }
}

/// Reads the `versions` of `key` at the nodes, newest first. Returns how far they reach back.
async fn read_versions(
    past: &mut Past<'_>,
    key: &Bytes,
    versions: &mut Vec<(Item, Stamp)>,
) -> Result<Revision, ClientError> {
    let mut before = None;
    loop {
        let cut_at = |page: &KeyHistory| page.next.is_none().then_some(page.oldest);
        let page = past.nodes.read(Read::History { key: key.clone(), before }, cut_at).await?;
        versions.extend(page.items.into_iter().zip(page.stamps));
        let Some(next) = page.next else { return Ok(page.oldest) };
        let since = |revision: Revision| page.compact_revision.0.saturating_sub(revision.0);
        past.progress.items(READING, since(next), since(page.oldest));
        before = Some(next);
    }
}

/// The flags with which `undo` selects what a history shows. Other changes can lie between the
/// revisions of a row.
struct UndoFlags {
    source: String,
    /// `None` for a single key, which needs no summary.
    filter: Option<String>,
}

impl UndoFlags {
    fn new(keys: &KeyRange, filter: &Filter, source: &SourceArgs) -> Self {
        let Filter { patterns, excluded, namespace, user, .. } = filter;
        let under = Some(keys.start()).filter(|start| !filter.prefix().starts_with(start));
        let flags = (under.iter().map(|it| flag("under", it)))
            .chain(patterns.iter().map(|it| flag("match", it)))
            .chain(excluded.iter().map(|it| flag("exclude", it)))
            .chain(namespace.iter().map(|namespace| flag("namespace", &namespace.name)))
            .chain(user.iter().map(|it| flag("by", it.as_bytes())));
        let is_prefix = matches!(keys, KeyRange::Prefix(_));
        Self { source: source.flags(flag), filter: is_prefix.then(|| flags.collect()) }
    }
}

fn print_row(row: &Row, flags: &UndoFlags, output: &Output) -> io::Result<()> {
    let (revisions, title) = (revisions(&[(row.first, row.last)]), row.title(b""));
    let undo = |which| Some(format!("raft-cli undo {revisions}{which}{}", flags.source));
    let detail = match (&row.namespace, &flags.filter) {
        (Some(name), _) if !name.contains(&0) => undo(flag("namespace", name)),
        (_, Some(filter)) if row.first < row.last => undo(format!(" --deletes{filter}")),
        _ if row.removes_namespace() => Some("its deletion may have begun earlier".to_owned()),
        _ => row.detail.clone(),
    };
    let object = json!({
        "first_revision": row.first,
        "last_revision": row.last,
        "puts": row.puts,
        "deletes": row.deletes,
        "title": title,
        "detail": detail,
    });
    let detail = detail.map(|detail| format!("\t{detail}")).unwrap_or_default();
    let text = format!("{revisions}\t{}\t{title}{detail}", stamp_as_text(&row.stamp));
    output.line(&stamp_as_json(object, &row.stamp), &text)
}

/// A flag with its value, after a blank. A writer may choose the value, and an operator pastes it.
fn flag(name: &str, value: &[u8]) -> String {
    let separator = if value.starts_with(b"-") { '=' } else { ' ' };
    format!(" --{name}{separator}{}", shell::word(value))
}

/// The time and the user, with a tab between them.
fn stamp_as_text(Stamp { time, author }: &Stamp) -> String {
    let user = match author.as_deref() {
        Some(Author::User(name)) => escape(name.as_bytes()),
        Some(Author::LeaseExpiry) => "(lease expired)".to_owned(),
        None => "-".to_owned(),
    };
    format!("{}\t{user}", time.known().map_or("-".to_owned(), format_time))
}

/// Adds the fields of a stamp to `object`.
fn stamp_as_json(mut object: Json, Stamp { time, author }: &Stamp) -> Json {
    let user = if let Some(Author::User(name)) = author.as_deref() { Some(name) } else { None };
    object["time"] = json!(time.known().map(format_time));
    object["user"] = json!(user);
    object["lease_expired"] = json!(author.as_deref() == Some(&Author::LeaseExpiry));
    object
}

pub(super) async fn diff(args: DiffArgs, client: &Client, output: &Output) -> Result<(), CliError> {
    let mut past = Past::new(client, args.state.source.clone(), Progress::new(!output.json));
    let selection = args.state.select(&mut past).await?;
    let (since, mut count) = (selection.goal.since(), 0);
    let show = |mut steps: Vec<Step>| {
        count += steps.len();
        steps.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(steps.into_iter().try_for_each(|step| print_difference(step, args.values, output))?)
    };
    past.plan(selection, TxnLimits::default(), show).await?;
    if count == 0 {
        args.state.check_empty()?;
    }
    let verb = if count == 1 { "key differs" } else { "keys differ" };
    output.info(&format!("{count} {verb} from revision {since}"));
    Ok(())
}

fn print_difference(mut step: Step, values: ValueArgs, output: &Output) -> io::Result<()> {
    for item in step.old.iter_mut().chain(&mut step.new) {
        item.value.take_if(|_| values.keys_only);
    }
    let (Step { key, old, new, .. }, change) = (&step, step.cause());
    if output.json {
        let last = step.last_change.as_ref();
        let last = last.map(|(revision, it)| stamp_as_json(json!({ "revision": revision }), it));
        return output.json(&json!({
            "key": key_as_json(key), "old": old, "new": new, "change": change, "last_change": last,
        }));
    }
    let diff = values.diff(old.as_ref(), new.as_ref());
    print(|out| writeln!(out, "{change}\t{}{}{diff}", escape(key), last_change(&step)))
}

pub(super) fn key_as_json(key: &Bytes) -> Json {
    raft_kv_protocol::text::serialize(key, serde_json::value::Serializer).unwrap_or_default()
}

/// The revision, the time and the user of the last change, each after a tab, if they are known.
pub(super) fn last_change(step: &Step) -> String {
    match &step.last_change {
        Some((revision, stamp)) if *stamp == Stamp::default() => format!("\t{revision}"),
        Some((revision, stamp)) => format!("\t{revision}\t{}", stamp_as_text(stamp)),
        None => String::new(),
    }
}
