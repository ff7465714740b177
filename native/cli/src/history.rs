//! `raft-cli history` and `diff`: what has changed, who changed it, and when.

use super::error::CliError;
use super::furthest::{Furthest, compacted_at};
use super::output::{Output, escape, event_name, print};
use super::shared::{ArchiveArgs, EXIT_IDENTITY, MomentArgs};
use super::values::bytes;
use clap::{ArgGroup, Args};
use raft_kv_backup::Progress;
use raft_kv_backup::archive::check_clock;
use raft_kv_client::{Author, Client, ClientError, Error, Item, KeyRange, Scan, Stamp};
use raft_kv_core::archive::Lineage;
use raft_kv_core::bytes::Bytes;
use raft_kv_core::client::revert::{Diff, Difference};
use raft_kv_core::id::Revision;
use raft_kv_core::request::{Request, Status};
use raft_kv_core::store::changes::{ChangePage, ChangeQuery, Moment, StampedChange};
use raft_kv_core::store::command::{History, Read};
use raft_kv_core::time::UnixTime;
use raft_kv_core::wal::Snapshot;
use raft_kv_net::clock::format_time;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::ops::ControlFlow;

pub(super) const HISTORY_EXAMPLES: &str = "\
Examples:
  raft-cli history name
  raft-cli history app/ --prefix --time 10m --keys-only
  raft-cli history app/ --prefix --from s3://backups/db | grep DELETE
Each line has a revision, its time, its user, PUT or DELETE, the key and the value, separated by
tabs and escaped as in `list`. The user is - without a log-in or a certificate. With --revision or
--time, only later changes are shown. The cluster reaches back as far as the nodes'
--undo-retention, by default 24 hours; an archive may reach further.";

pub(super) const DIFF_EXAMPLES: &str = "\
Examples:
  raft-cli diff app/ --prefix --time 10m
  raft-cli diff name --revision 17
  raft-cli diff app/ --prefix --time 2027-03-01T14:05:00Z --from s3://backups/db
Shows each key whose value or lease is not what it was then, with its last change. A line with - has
the start of the old value, and one with + that of the new. --json prints the whole values.";

/// The step that the progress line names.
const READING: &str = "Reading revisions";

/// How much of a value `diff` shows, in bytes.
const VALUE_BYTES_MAX: usize = 160;

/// The arguments that select keys and their past.
#[derive(Args, Debug)]
pub(super) struct Past {
    /// The key
    key: OsString,
    /// Include all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    #[command(flatten)]
    moment: MomentArgs,
    /// Read the past from this archive, and not from the cluster's retained history
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// Accept the archive of a cluster that this one was not restored from
    #[arg(long, requires = "from")]
    other_cluster: bool,
    #[command(flatten)]
    archive: ArchiveArgs,
}

#[derive(Args, Debug)]
pub(super) struct HistoryArgs {
    #[command(flatten)]
    past: Past,
    /// Omit the values
    #[arg(long)]
    keys_only: bool,
}

#[derive(Args, Debug)]
#[command(group = required_moment())]
pub(super) struct DiffArgs {
    #[command(flatten)]
    past: Past,
    /// Omit the values
    #[arg(long)]
    keys_only: bool,
}

/// Makes a command require `--revision` or `--time`.
pub(super) fn required_moment() -> ArgGroup {
    ArgGroup::new("since").args(["revision", "time"]).required(true)
}

/// The differences between the current state and an earlier one.
pub(super) struct Comparison {
    /// The earlier state, and its time if that is known.
    pub(super) revision: Revision,
    time: UnixTime,
    pub(super) differences: Vec<Difference>,
}

impl Comparison {
    /// Names the earlier state.
    pub(super) fn moment(&self) -> String {
        match self.time {
            UnixTime(0) => format!("revision {}", self.revision),
            time => format!("revision {} ({})", self.revision, format_time(time)),
        }
    }
}

impl Past {
    fn keys(&self) -> KeyRange {
        let key = bytes(self.key.clone());
        if self.prefix { KeyRange::Prefix(key) } else { KeyRange::Key(key) }
    }

    /// Passes each page of the retained changes to `visit`.
    async fn read_pages(
        &self,
        client: &Client,
        previous: bool,
        progress: &Progress,
        mut visit: impl FnMut(ChangePage) -> io::Result<()>,
    ) -> Result<(), CliError> {
        let (mut source, mut first) = (Furthest::new(client), None);
        let mut next =
            Some(ChangeQuery { previous, ..ChangeQuery::new(self.keys(), self.moment.moment()) });
        while let Some(query) = next {
            let cut_at = |page: &ChangePage| query.since.is_none().then_some(page.oldest);
            let page = source.read(Read::Changes(query.clone()), cut_at).await.map_err(too_old)?;
            check_clock(query.since, page.replaced_at)?;
            let first = first.get_or_insert(page.since).0;
            progress.items(READING, page.since.0 - first, page.until.0.saturating_sub(first));
            next = query.after(&page);
            visit(page)?;
        }
        Ok(())
    }

    /// Compares the current state with the selected one.
    pub(super) async fn compare(
        &self,
        client: &Client,
        output: &Output,
    ) -> Result<Comparison, CliError> {
        let (mut diff, mut earlier) = (Diff::default(), None);
        if let Some(url) = &self.from {
            let (progress, timeline) =
                (Progress::new(!output.json), self.archive.timeline.as_deref());
            let restored =
                self.archive.open(url)?.restore(timeline, self.moment.moment(), &progress).await?;
            drop(progress);
            restored.warnings.iter().for_each(|it| output.info(&format!("warning: {it}")));
            let (Snapshot { meta, store }, keys) = (restored.snapshot, self.keys());
            let first_cluster = client.call::<Status>(Request::Status).await?.first_cluster;
            if Lineage::of(&meta.configuration, &store).first_cluster != first_cluster
                && !self.other_cluster
            {
                let message = format!(
                    "{url} is the archive of another cluster; check the URL, or add --other-cluster"
                );
                return Err(CliError::Other {
                    code: "cluster_mismatch",
                    message,
                    exit_code: EXIT_IDENTITY,
                });
            }
            earlier = Some((store.revision(), store.time_of(store.revision())));
            diff = Diff::of(store.items().filter(|item| keys.contains(&item.key)));
            let mut scan = Scan::new(keys);
            while let Some(items) = scan.next_page(client).await? {
                items.into_iter().for_each(|item| diff.add_current(item));
            }
        } else {
            let add = |page: ChangePage| {
                earlier.get_or_insert((page.since, page.since_time));
                page.changes.into_iter().for_each(|change| diff.add_change(change));
                Ok(())
            };
            self.read_pages(client, true, &Progress::new(!output.json), add).await?;
        }
        let (revision, time) = earlier.unwrap_or_default();
        Ok(Comparison { revision, time, differences: diff.finish() })
    }
}

fn too_old(failure: ClientError) -> CliError {
    let Some(oldest) = compacted_at(&failure) else { return failure.into() };
    let message = format!(
        "the history of the nodes that respond starts later, at revision {oldest}; give a later \
         moment, or an archive as --from URL"
    );
    CliError::reworded(&failure, message)
}

pub(super) async fn history(
    args: HistoryArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let (HistoryArgs { past, keys_only }, mut count) = (args, 0);
    let (keys, since) = (past.keys(), past.moment.moment());
    let (progress, mut oldest) = (Progress::new(!output.json), None);
    let mut show = |item: Item, stamp: Stamp| {
        count += 1;
        print_change(item, &stamp, keys_only, output)
    };
    match (&past.from, &keys) {
        (Some(url), _) => from_archive(&past, url, since, output, &mut show).await?,
        // This also shows a version from before the last compaction that is still current.
        (None, KeyRange::Key(key)) if since.is_none() => {
            let (versions, reach) = read_versions(client, key, &progress).await?;
            progress.erase();
            oldest = Some(reach);
            versions.into_iter().rev().try_for_each(|(item, stamp)| show(item, stamp))?;
        }
        (None, _) => {
            let show = |page: ChangePage| {
                oldest.get_or_insert(page.oldest);
                if !page.changes.is_empty() {
                    progress.erase();
                }
                page.changes.into_iter().try_for_each(|it| show(it.item, it.stamp))
            };
            past.read_pages(client, false, &progress, show).await?;
        }
    }
    drop(progress);
    if let Some(oldest) = oldest.filter(|oldest| since.is_none() && *oldest > Revision(1)) {
        output.info(&format!("at the nodes that respond, history starts at revision {oldest}"));
    }
    if count == 0 && !past.prefix && since.is_none() {
        return Err(ClientError::Api(Error::NotFound).into());
    }
    Ok(())
}

/// Reads the versions of `key`, newest first, and the revision to which they reach back.
async fn read_versions(
    client: &Client,
    key: &Bytes,
    progress: &Progress,
) -> Result<(Vec<(Item, Stamp)>, Revision), ClientError> {
    let (mut source, mut before, mut versions) = (Furthest::new(client), None, Vec::new());
    loop {
        let cut_at = |page: &History| page.next.is_none().then_some(page.oldest);
        let page = source.read(Read::History { key: key.clone(), before }, cut_at).await?;
        versions.extend(page.items.into_iter().zip(page.stamps));
        let Some(next) = page.next else { return Ok((versions, page.oldest)) };
        let since = |revision: Revision| page.compact_revision.0.saturating_sub(revision.0);
        progress.items(READING, since(next), since(page.oldest));
        before = Some(next);
    }
}

async fn from_archive(
    past: &Past,
    url: &str,
    since: Option<Moment>,
    output: &Output,
    mut show: impl FnMut(Item, Stamp) -> io::Result<()>,
) -> Result<(), CliError> {
    let (progress, keys, mut written) = (Progress::new(!output.json), past.keys(), Ok(()));
    let visit = |StampedChange { item, stamp, .. }| {
        if keys.contains(&item.key) {
            progress.erase();
            written = show(item, stamp);
        }
        if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    let (archive, timeline) = (past.archive.open(url)?, past.archive.timeline.as_deref());
    let warnings = archive.changes(timeline, since, &progress, visit).await?;
    progress.erase();
    for warning in warnings {
        // The list may be incomplete, which a script must see too.
        let _ = writeln!(io::stderr(), "warning: {warning}");
    }
    Ok(written?)
}

fn print_change(mut item: Item, stamp: &Stamp, keys_only: bool, output: &Output) -> io::Result<()> {
    let event = event_name(&item);
    item.value.take_if(|_| keys_only);
    if output.json {
        let mut value = stamp_as_json(json!(item), stamp);
        value["event"] = json!(event);
        return output.json(&value);
    }
    let ((time, user), event) = (stamp_as_text(stamp), event.to_ascii_uppercase());
    let value = item.value.map(|value| format!("\t{}", escape(&value))).unwrap_or_default();
    let (revision, key) = (item.mod_revision, escape(&item.key));
    print(|out| writeln!(out, "{revision}\t{time}\t{user}\t{event}\t{key}{value}"))
}

/// The time and the user.
fn stamp_as_text(Stamp { time, author }: &Stamp) -> (String, String) {
    let user = match author.as_deref() {
        Some(Author::User(name)) => escape(name.as_bytes()),
        Some(Author::LeaseExpiry) => "(lease expired)".to_owned(),
        None => "-".to_owned(),
    };
    (if time.0 == 0 { "-".to_owned() } else { format_time(*time) }, user)
}

/// Adds the fields of a stamp to `object`.
fn stamp_as_json(mut object: Value, Stamp { time, author }: &Stamp) -> Value {
    let user = if let Some(Author::User(name)) = author.as_deref() { Some(name) } else { None };
    object["time"] = json!((time.0 > 0).then(|| format_time(*time)));
    object["user"] = json!(user);
    object["lease_expired"] = json!(author.as_deref() == Some(&Author::LeaseExpiry));
    object
}

pub(super) async fn diff(args: DiffArgs, client: &Client, output: &Output) -> Result<(), CliError> {
    let comparison = args.past.compare(client, output).await?;
    for difference in &comparison.differences {
        print_difference(difference.clone(), args.keys_only, output)?;
    }
    let count = comparison.differences.len();
    let verb = if count == 1 { "key differs" } else { "keys differ" };
    output.info(&format!("{count} {verb} from {}", comparison.moment()));
    Ok(())
}

fn print_difference(
    mut difference: Difference,
    keys_only: bool,
    output: &Output,
) -> io::Result<()> {
    let change = difference.action().cause();
    for item in difference.old.iter_mut().chain(&mut difference.new) {
        item.value.take_if(|_| keys_only);
    }
    if output.json {
        let last = difference.last_change.as_ref();
        let last =
            last.map(|(revision, stamp)| stamp_as_json(json!({ "revision": revision }), stamp));
        let mut value = json!(difference);
        (value["change"], value["last_change"]) = (json!(change), json!(last));
        return output.json(&value);
    }
    print(|out| {
        writeln!(out, "{change}\t{}{}", escape(&difference.key), last_change(&difference))?;
        for (sign, item) in [('-', &difference.old), ('+', &difference.new)] {
            let Some(Item { value: Some(value), lease, .. }) = item else { continue };
            let shown = escape(&value[..value.len().min(VALUE_BYTES_MAX)]);
            let rest =
                (value.len() > VALUE_BYTES_MAX).then(|| format!("... ({} bytes)", value.len()));
            let lease = lease.map(|lease| format!(" (lease {lease})")).unwrap_or_default();
            writeln!(out, "  {sign} {shown}{}{lease}", rest.unwrap_or_default())?;
        }
        Ok(())
    })
}

/// The revision, the time and the user of the last change, each after a tab, if they are known.
pub(super) fn last_change(difference: &Difference) -> String {
    difference.last_change.as_ref().map_or(String::new(), |(revision, stamp)| {
        let (time, user) = stamp_as_text(stamp);
        format!("\t{revision}\t{time}\t{user}")
    })
}
