//! `raft-cli export`: writes the keys under a prefix as a file of settings.

mod update;

use super::document::{Entry, Format, directory};
use super::error::CliError;
use super::keys::list_all;
use super::names::{folder, is_folder_key};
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
  raft-cli export app/ --update settings.yaml    # after a key was changed by hand
  raft-cli export app/ --format yaml
  raft-cli export app/ --time 10m
  raft-cli export templates/ --dir templates
The key app/db/host becomes {\"db\": {\"host\": ...}}. The store has no types, so a new file may
not mean what the applied one did. --update changes only the keys that differ, and keeps the file's
types, order and comments. Keys with a lease belong to running programs, and are left out. `apply`
takes the result back with no difference, also under another prefix. If the format cannot hold a
key, nothing is written; jsonl holds all.";

/// How many keys a warning names.
const NAMES_SHOWN_MAX: usize = 5;

#[derive(Args, Debug)]
pub(super) struct ExportArgs {
    /// The start of the keys, such as app/
    #[arg(value_parser = folder())]
    prefix: Bytes,
    /// Bring this file up to date, instead of printing a new one
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    update: Option<PathBuf>,
    /// The format of the file [default: json; with --update, from its name]
    #[arg(long)]
    format: Option<Format>,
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
    progress.erase();
    let mut entries = Vec::new();
    let mut leased = Vec::new();
    for item in items {
        let name = item.key.slice(prefix.len()..item.key.len());
        match item.lease {
            Some(_) => leased.push(name),
            None => entries.push(Entry::new(name, item.value.unwrap_or_default())),
        }
    }
    if !leased.is_empty() {
        output.info(&format!("Left out {} with a lease", count_keys(leased.len() as u64)));
    }
    if let Some(path) = &args.update {
        return update::run(path, args.format, prefix, entries, &leased, output);
    }
    if entries.is_empty() && leased.is_empty() {
        warn(&format!("no key starts with {}, so the export is empty", escape(prefix)));
    }
    let format = args.format.unwrap_or(Format::Json);
    let count = entries.len();
    entries.retain(|it| format == Format::Jsonl || !is_folder_key(&it.name, &it.value));
    if let folders @ 1.. = (count - entries.len()) as u64 {
        output.info(&format!(
            "Left out {} with no value and the name of a folder",
            count_keys(folders)
        ));
    }
    // Nothing is written before all is read, so a failure cannot leave a shorter, valid file.
    let Some(dir) = args.dir else {
        let text = format.write(&entries, prefix).map_err(CliError::usage)?;
        print(|out| out.write_all(text.as_bytes()))?;
        let guessed = entries.iter().filter(|entry| format.must_guess(entry));
        let advice = "--update FILE keeps those of a file that you have applied";
        warn_of_guesses(&Vec::from_iter(guessed.map(|it| it.name.clone())), prefix, advice);
        return Ok(());
    };
    directory::write(&dir, &entries, prefix, &progress).map_err(CliError::usage)?;
    progress.erase();
    let text = format!("OK (wrote {} to {})", count_keys(entries.len() as u64), dir.display());
    Ok(output.line(&json!({ "keys": entries.len() }), &text)?)
}

fn warn_of_guesses(names: &[Bytes], prefix: &[u8], advice: &str) {
    if names.is_empty() {
        return;
    }
    let shown = names.iter().take(NAMES_SHOWN_MAX).map(|name| escape(&[prefix, name].concat()));
    let mut keys = Vec::from_iter(shown).join(", ");
    if names.len() > NAMES_SHOWN_MAX {
        keys += &format!(" and {} more", names.len() - NAMES_SHOWN_MAX);
    }
    warn(&format!("the store has no types, so the type or nesting of {keys} is a guess; {advice}"));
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
