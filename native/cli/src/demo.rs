//! Keeps the commands that are meant for `raft-kv demo` from the cluster of a settings file.
//!
//! A demo holds a lock on the file that `raft-cli` would find. Meanwhile a person at a terminal has
//! to say which cluster is meant. Services and scheduled jobs go on using the file.

use super::error::CliError;
use super::settings::Settings;
use raft_kv_protocol::text::shell;
use std::fs::{File, TryLockError};
use std::io::{self, IsTerminal as _};
use std::path::Path;

/// Suspends the settings file that `raft-cli` would find, if any, until the result is dropped.
pub fn suspend_settings() -> Option<File> {
    let (path, _) = Settings::find().ok()??;
    File::open(path).ok().filter(|file| file.try_lock().is_ok())
}

/// Checks that the file at `path`, which nobody has named, may choose the cluster.
pub(super) fn check_not_suspended(path: &Path) -> Result<(), CliError> {
    let is_locked = |file: File| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    let is_typed =
        io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal();
    if is_typed && File::open(path).is_ok_and(is_locked) {
        let path = shell::path(path);
        return Err(CliError::usage(format!(
            "a demo is running, but {path} names a cluster too; for the demo, run the `export \
             RAFT_CLUSTER` command that it has printed, and for the other cluster, add --config \
             {path}"
        )));
    }
    Ok(())
}
