//! Files that a command writes for its user.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Writes `bytes` to `path`, replacing its contents. Only the owner can read a new file.
///
/// # Errors
/// The file cannot be created or written.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?.write_all(bytes)
}

/// The user's directory for state, by the XDG specification.
pub(super) fn state_dir() -> PathBuf {
    let chosen = std::env::var_os("XDG_STATE_HOME").filter(|it| !it.is_empty()).map(PathBuf::from);
    let usual = || std::env::home_dir().unwrap_or_default().join(".local/state");
    chosen.unwrap_or_else(usual).join("raft-kv")
}
