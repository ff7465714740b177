//! `raft-kv init`, with which an operator permits a new cluster in a data directory.

use crate::error::ExitError;
use raft_kv_server::data_dir;
use std::io::{self, Write as _};
use std::path::Path;

pub(super) fn run(dir: &Path, ignores_archive: bool) -> Result<(), ExitError> {
    data_dir::check_path("--data-dir", dir)?;
    // No node can be waiting in such a directory, so its path is most likely mistyped.
    if let Some(parent) = dir.parent().filter(|it| !it.as_os_str().is_empty() && !it.exists()) {
        return Err(ExitError::usage(format!(
            "{} does not exist, so nothing was changed; give the node's --data-dir, or start the \
             node first",
            parent.display()
        )));
    }
    let outcome = if data_dir::permit_bootstrap(dir, ignores_archive)? {
        "may take part in a new cluster; run init on at least a majority of the initial members"
    } else {
        "already belongs to a cluster; nothing was changed"
    };
    // The reader may have closed the pipe.
    let _ = writeln!(io::stdout(), "OK ({} {outcome})", dir.display());
    Ok(())
}
