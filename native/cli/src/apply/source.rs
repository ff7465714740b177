//! Reads the file, the directory or the standard input of `apply`.

use crate::document::{BYTES_MAX, Document, Format, UNKNOWN_FORMAT, directory};
use crate::error::CliError;
use crate::output::{count_keys, warn};
use crate::values::{read_file, read_text};
use raft_kv_backup::Progress;
use std::path::Path;

pub(super) fn read(
    path: &Path,
    format: Option<Format>,
    prefix: &[u8],
    progress: &Progress,
) -> Result<Document, CliError> {
    let is_stdin = path == Path::new("-");
    let document = match format.or(Format::of(path)) {
        _ if is_stdin => format.unwrap_or(Format::Json).read(&read_text(BYTES_MAX)?, prefix),
        _ if path.is_dir() && format.is_some() => {
            Err("it is a directory, whose files become values as they are; remove --format".into())
        }
        _ if path.is_dir() => directory::read(path, progress),
        None if path.exists() => Err(UNKNOWN_FORMAT.into()),
        format => format.unwrap_or(Format::Json).read(&read_file(path, BYTES_MAX)?, prefix),
    };
    progress.erase();
    let name = if is_stdin { "standard input".into() } else { path.to_string_lossy() };
    let document = document.map_err(|problem| CliError::usage(format!("{name}: {problem}")))?;
    if document.leased > 0 {
        warn(&format!("ignoring {} of the file that had a lease", count_keys(document.leased)));
    }
    if document.flagged > 0 {
        warn(&format!("ignoring Consul's flags of {}", count_keys(document.flagged)));
    }
    Ok(document)
}
