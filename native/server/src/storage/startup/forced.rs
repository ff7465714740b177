//! The marker file that records that a node's last start had `--force-new-cluster`.

use crate::error::NodeError;
use crate::storage::files::datadir::{DataDir, create_marker, io_error};
use crate::storage::files::layout::member;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The name of the marker, an empty file in `member`.
const MARKER: &str = "forced";

/// The path of the marker of the data directory `dir`.
pub(crate) fn marker(dir: &Path) -> PathBuf {
    member(dir).join(MARKER)
}

/// Durably records whether this start has the flag.
///
/// # Errors
/// The directory cannot be written.
pub(crate) fn record(dir: &DataDir, is_forced: bool) -> Result<(), NodeError> {
    let file = dir.path().join(MARKER);
    let recorded: io::Result<()> = match (is_forced, file.exists()) {
        (true, false) => create_marker(dir.path(), MARKER),
        (false, true) => fs::remove_file(file).and_then(|()| dir.sync()),
        _ => Ok(()),
    };
    recorded.map_err(|error| io_error("write to", dir.path(), &error))
}
