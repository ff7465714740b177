//! `raft-cli export --update`: brings a file of settings up to date with the store.

use super::warn_of_guesses;
use crate::document::{BYTES_MAX, Entry, Format, UNKNOWN_FORMAT};
use crate::error::CliError;
use crate::names::is_folder_key;
use crate::output::{Output, escape};
use crate::render::file::Staged;
use crate::values::read_file;
use raft_kv_client::{Bytes, Error};
use serde_json::json;
use std::collections::HashMap;
use std::io;
use std::path::Path;

/// `stored` has the keys under `prefix` in order, except for the `leased` ones.
pub(super) fn run(
    path: &Path,
    format: Option<Format>,
    prefix: &[u8],
    stored: Vec<Entry>,
    leased: &[Bytes],
    output: &Output,
) -> Result<(), CliError> {
    let name = path.display();
    let refuse = |problem: &str| CliError::usage(format!("{name} was not changed: {problem}"));
    if path.is_dir() {
        return Err(refuse("it is a directory; use --dir"));
    }
    let text = read_file(path, BYTES_MAX)?;
    let format = format.or(Format::of(path)).ok_or_else(|| refuse(UNKNOWN_FORMAT))?;
    let old = format.read(&text, prefix).map_err(|problem| refuse(&problem))?.entries;
    let Some(stored) = wanted(format, &old, stored, leased) else {
        let prefix = escape(prefix);
        let message = format!(
            "{name} was not changed: no key starts with {prefix}, apart from folders and keys with \
             a lease; check the prefix"
        );
        return Err(CliError::reworded(&Error::NotFound.into(), message));
    };
    let before = HashMap::<&Bytes, &Entry>::from_iter(old.iter().map(|it| (&it.name, it)));
    let updated = format.update(&text, &old, &stored, prefix).map_err(|it| refuse(&it))?;
    let mut added = 0;
    let mut changed = 0;
    for entry in &updated.entries {
        match before.get(&entry.name) {
            None => added += 1,
            Some(old) if old.value != entry.value => changed += 1,
            Some(_) => {}
        }
    }
    let removed = old.len() + added - updated.entries.len();
    let result = json!({ "added": added, "changed": changed, "removed": removed });
    if updated.entries == old {
        return Ok(output.line(&result, &format!("OK ({name} is up to date)"))?);
    }
    replace(path, &updated.text).map_err(|error| {
        CliError::io(format!("cannot replace {name} ({error}); check it and its directory"))
    })?;
    warn_of_guesses(&updated.guessed, prefix, "check that in the file");
    let text = format!("OK (added {added}, changed {changed} and removed {removed} in {name})");
    Ok(output.line(&result, &text)?)
}

/// The entries that a file with the `old` ones must get. Returns `None` if it would lose all its
/// settings: a mistyped prefix, or the wrong cluster, is no wish for an empty file.
fn wanted(
    format: Format,
    old: &[Entry],
    mut stored: Vec<Entry>,
    leased: &[Bytes],
) -> Option<Vec<Entry>> {
    let before = HashMap::<&Bytes, &Entry>::from_iter(old.iter().map(|it| (&it.name, it)));
    let is_setting = |it: &Entry| !is_folder_key(&it.name, &it.value);
    stored.retain(|it| format == Format::Jsonl || is_setting(it) || before.contains_key(&it.name));
    // A key with a lease belongs to a running program, so the file keeps what it says about it.
    stored.extend(leased.iter().filter_map(|name| before.get(name).copied().cloned()));
    stored.sort_by(|one, other| one.name.cmp(&other.name));
    (stored.iter().any(is_setting) || !old.iter().any(is_setting)).then_some(stored)
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    if let Some(staged) = Staged::unless_equal(path, text.as_bytes())? {
        staged.install()?.keep();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_keys_and_leases_of_others_do_not_empty_a_file() {
        let old = [Entry::new("a", "1")];
        let folders = vec![Entry::new("", ""), Entry::new("b/", "")];
        for format in [Format::Yaml, Format::Jsonl] {
            assert_eq!(wanted(format, &old, folders.clone(), &[]), None);
            assert_eq!(wanted(format, &old, Vec::new(), &["x".into()]), None);
            assert_eq!(wanted(format, &old, Vec::new(), &["a".into()]), Some(old.to_vec()));
            assert!(wanted(format, &[], folders.clone(), &["x".into()]).is_some());
        }
    }
}
