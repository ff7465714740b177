//! `raft-cli list --folders`: one level of the keys under a prefix.

use super::error::CliError;
use super::history::key_as_json;
use super::output::{Output, escape};
use raft_kv_client::{Bytes, Client, Item, KeyRange, Scan};
use serde_json::json;

/// The fewest keys that a read asks for.
const PAGE_MIN: u64 = 16;

/// Lists with the options of `scan`. It skips to the end of each folder, so the time depends on the
/// rows that it prints, and not on the keys in the folders.
pub(super) async fn run(
    prefix: Bytes,
    mut scan: Scan,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let folder_of = |item: &Item| {
        let slash = item.key[prefix.len()..].iter().position(|byte| *byte == b'/')?;
        Some(item.key.slice(0..prefix.len() + slash + 1))
    };
    let (all, mut rows_left) = (KeyRange::Prefix(prefix.clone()), scan.limit);
    scan.limit = PAGE_MIN;
    while let Some(items) = scan.next_page(client).await? {
        let Some(last) = items.last() else { break };
        let rest = match folder_of(last).and_then(|folder| KeyRange::Prefix(folder).end()) {
            Some(end) => KeyRange::new(end, all.end()),
            None => all.after(&last.key),
        };
        let mut rows = Vec::from_iter(items.iter().map(|item| folder_of(item).ok_or(item)));
        rows.dedup();
        rows.truncate(rows_left.try_into().unwrap_or(usize::MAX));
        for row in &rows {
            match row {
                Ok(folder) => {
                    output.line(&json!({ "folder": key_as_json(folder) }), &escape(folder))?;
                }
                Err(item) => output.page(std::slice::from_ref(item))?,
            }
        }
        rows_left -= rows.len() as u64;
        if rows_left == 0 || rest.is_empty() {
            break;
        }
        let Scan { revision, keys_only, consistency, .. } = scan;
        scan = Scan::new(rest);
        (scan.revision, scan.keys_only, scan.consistency) = (revision, keys_only, consistency);
        scan.limit = PAGE_MIN + 2 * rows.len() as u64;
    }
    Ok(())
}
