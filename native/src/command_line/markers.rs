//! The subcommands with which an operator states an intent in a data directory.

use crate::error::ExitError;
use raft_kv_server::data_dir;
use std::io::{self, Write as _};
use std::path::Path;

/// `raft-kv init`.
pub(super) fn init(dir: &Path, ignores_archive: bool) -> Result<(), ExitError> {
    data_dir::check_path("--data-dir", dir)?;
    report(
        dir,
        data_dir::permit_bootstrap(dir, ignores_archive)?,
        "may take part in a new cluster; run init on at least a majority of the initial members",
        "already belongs to a cluster",
    )
}

/// `raft-kv confirm`.
pub(super) fn confirm(dir: &Path) -> Result<(), ExitError> {
    data_dir::check_path("--data-dir", dir)?;
    let outcome = "is confirmed, so its node's vote counts again";
    report(dir, data_dir::confirm(dir)?, outcome, "needs no confirmation")
}

/// `raft-kv unfence`.
pub(super) fn unfence(dir: &Path) -> Result<(), ExitError> {
    data_dir::check_path("--data-dir", dir)?;
    let outcome = "is no longer fenced; stop the cluster that has replaced it, and start the node";
    report(dir, data_dir::unfence(dir)?, outcome, "is not fenced")
}

/// Prints the `outcome` if the directory `is_changed`, and otherwise the `reason` why not.
fn report(dir: &Path, is_changed: bool, outcome: &str, reason: &str) -> Result<(), ExitError> {
    let text =
        if is_changed { outcome.to_owned() } else { format!("{reason}; nothing was changed") };
    // The reader may have closed the pipe.
    let _ = writeln!(io::stdout(), "OK ({} {text})", dir.display());
    Ok(())
}
