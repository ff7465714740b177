//! What the commands that need no running node have in common.

use crate::error::ExitError;
use clap::Args;
use raft_kv_cli::shared::EXIT_IDENTITY;
use serde_json::Value;

/// The option of all subcommands that read a file. It has the name that it has in etcdutl.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct HashCheck {
    /// Accept the file member/snap/db of a stopped etcd. It has no checksum, and can lack the last
    /// writes in etcd's WAL. A file with a wrong checksum is still refused
    #[arg(long)]
    pub(super) skip_hash_check: bool,
}

/// The result of a subcommand, for scripts and for people.
pub(super) struct Report {
    pub(super) json: Value,
    pub(super) lines: Vec<String>,
    /// Makes the subcommand fail after it has printed the rest.
    pub(super) error: Option<ExitError>,
}

pub(super) fn refusal(message: String) -> ExitError {
    ExitError { exit: EXIT_IDENTITY, message }
}
