//! `raft-cli export`: writes the keys under a prefix as a file of settings.

use super::document::{Entry, Format, directory};
use super::error::CliError;
use super::keys::list_all;
use super::names::folder;
use super::output::{Output, count_keys, escape, print, warn};
use super::past::{Past, SourceArgs, refusal, starts_at};
use super::shared::MomentArgs;
use clap::Args;
use raft_kv_backup::Progress;
use raft_kv_client::{Bytes, Client, Item, KeyRange, Revision};
use raft_kv_protocol::api::{ChangeQuery, Moment};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::PathBuf;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli export app/ --format yaml
  raft-cli export app/ --time 10m
  raft-cli export app/ > new.json && mv new.json settings.json
  raft-cli export templates/ --dir templates
The key app/db/host becomes {\"db\": {\"host\": ...}}. Keys with a lease belong to running programs,
and are left out. `apply` takes the result back with no difference, also under another prefix. If
the format cannot hold a key, nothing is written; jsonl holds all.";

#[derive(Args, Debug)]
pub(super) struct ExportArgs {
    /// The start of the keys, such as app/
    #[arg(value_parser = folder())]
    prefix: Bytes,
    /// The format of the file, which goes to standard output
    #[arg(long, default_value = "json")]
    format: Format,
    /// Write each key as a file in this directory instead
    #[arg(long, value_name = "DIR", conflicts_with = "format")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    moment: MomentArgs,
}

pub(super) async fn run(
    args: ExportArgs,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let (prefix, progress) = (&args.prefix, Progress::new(!output.json));
    let items = match args.moment.moment() {
        Some(moment) => read_past(client, prefix, moment, output).await?,
        None => list_all(client, prefix, None, &progress).await?.0,
    };
    let count = items.len();
    let entries = Vec::from_iter(items.into_iter().filter(|it| it.lease.is_none()).map(|item| {
        Entry::new(item.key.slice(prefix.len()..item.key.len()), item.value.unwrap_or_default())
    }));
    progress.erase();
    if let leased @ 1.. = (count - entries.len()) as u64 {
        output.info(&format!("Left out {} with a lease", count_keys(leased)));
    } else if count == 0 {
        warn(&format!("no key starts with {}, so the export is empty", escape(prefix)));
    }
    // Nothing is written before all is read, so a failure cannot leave a shorter, valid file.
    let Some(dir) = args.dir else {
        let text = args.format.write(&entries, prefix).map_err(CliError::usage)?;
        return Ok(print(|out| out.write_all(text.as_bytes()))?);
    };
    directory::write(&dir, &entries, prefix, &progress).map_err(CliError::usage)?;
    progress.erase();
    let text = format!("OK (wrote {} to {})", count_keys(entries.len() as u64), dir.display());
    Ok(output.line(&json!({ "keys": entries.len() }), &text)?)
}

/// The items at `moment`, also if only the undo history still has it.
async fn read_past(
    client: &Client,
    prefix: &Bytes,
    moment: Moment,
    output: &Output,
) -> Result<Vec<Item>, CliError> {
    let mut past = Past::new(client, SourceArgs::default(), Progress::new(!output.json));
    let keys = KeyRange::Prefix(prefix.clone());
    let then = past.resolve(&keys, moment).await?;
    match list_all(client, prefix, Some(then), &past.progress).await.map_err(CliError::from) {
        Err(error) if starts_at(&error).is_some() => {}
        listed => return Ok(listed?.0),
    }
    let (items, now): (_, Revision) = list_all(client, prefix, None, &past.progress).await?;
    let query = ChangeQuery::new(keys, Some(Moment::Revision(then)));
    let mut next = Some(ChangeQuery { until: Some(now), previous: true, ..query });
    // A key was what its first change since then has replaced, or else what it is now.
    let mut state = BTreeMap::new();
    while let Some(query) = next {
        let page = past.changes(query.clone()).await.map_err(|error| past.explain(error))?;
        past.show_progress(then, &page);
        next = query.after(&page);
        for change in page.changes {
            state.entry(change.item.key).or_insert(change.previous);
        }
    }
    for item in items {
        state.entry(item.key.clone()).or_insert(Some(item));
    }
    let items = Vec::from_iter(state.into_values().flatten());
    match items.iter().find(|item| item.is_purged()) {
        Some(item) => {
            let key = escape(&item.key);
            Err(refusal(format!("that value of {key} has been purged; give a later moment")))
        }
        None => Ok(items),
    }
}
