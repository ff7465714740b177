//! `raft-cli backup`.

use super::error::{CliError, exit_code};
use super::output::Output;
use raft_client::{Client, ClientError};
use raft_core::error::Error;
use raft_server::backup_file::{PartialBackup, Progress, Size, Verified};
use raft_server::{EXIT_OTHER, StartupError};
use serde_json::json;
use std::future::pending;
use std::path::Path;
use tokio::signal::unix::{SignalKind, signal};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli backup monday.backup
  raft-kv inspect monday.backup
The backup shows the store at one revision, and includes every write acknowledged before the
command started. An existing FILE is replaced only once the new backup is complete and verified.
Restore it with raft-kv restore. Without a quorum, use raft-kv export.";

pub(super) async fn run(path: &Path, client: &Client, output: &Output) -> Result<(), CliError> {
    let download = async {
        let mut file = PartialBackup::create(path).map_err(file_error)?;
        let progress = Progress::new(!output.json);
        let mut download = client.backup().await.map_err(|failure| not_made(failure, false))?;
        let mut received = 0;
        loop {
            let chunk = download.next().await.map_err(|failure| not_made(failure, true))?;
            file.append(&chunk.data).map_err(file_error)?;
            received += chunk.data.len() as u64;
            progress.bytes("Downloading", received, received.saturating_add(chunk.remaining_bytes));
            if chunk.remaining_bytes == 0 {
                return Ok((chunk.revision, file.finish(&progress).map_err(file_error)?));
            }
        }
    };
    let (revision, Verified { bytes, checksum }) = until_interrupted(download).await?;
    let result = json!({ "revision": revision, "bytes": bytes, "checksum": checksum.to_string() });
    let text = format!("OK (saved revision {revision} to {}, {})", path.display(), Size(bytes));
    Ok(output.line(&result, &text)?)
}

/// Runs `work`, but drops it on SIGINT or SIGTERM, so that it deletes its partial file.
pub(super) async fn until_interrupted<T>(
    work: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let received = async |kind| match signal(kind) {
        Ok(mut signal) => drop(signal.recv().await),
        Err(_) => pending().await,
    };
    tokio::select! {
        biased;
        () = received(SignalKind::interrupt()) => {}
        () = received(SignalKind::terminate()) => {}
        result = work => return result,
    }
    let message = "interrupted, so no backup was written; run the command again".to_owned();
    Err(CliError::Other { code: "interrupted", message, exit_code: EXIT_OTHER })
}

pub(super) fn file_error(error: StartupError) -> CliError {
    CliError::Other { code: "io", message: error.message, exit_code: error.exit }
}

/// Words a failed request for a backup. `has_started` is whether a node had been asked for it.
fn not_made(failure: ClientError, has_started: bool) -> CliError {
    const EXPORT: &str = "if the quorum is lost for good, stop a surviving node and run raft-kv \
        export --data-dir DIR FILE";
    let problem = match &failure {
        ClientError::Unreachable { address, reason } if has_started => {
            format!("the connection to {address} failed ({reason}); run the command again")
        }
        ClientError::Unreachable { address, reason } => {
            format!("no node is reachable ({address}: {reason}); check --cluster or, {EXPORT}")
        }
        ClientError::Api(Error::NoQuorum | Error::NotLeader { .. } | Error::Incomplete) => {
            format!("the cluster has no quorum; start a majority of its nodes or, {EXPORT}")
        }
        ClientError::Api(Error::Overloaded { .. }) if has_started => {
            "the node is busy with other backups; retry when they have finished".to_owned()
        }
        _ => return CliError::Request(failure),
    };
    let message = format!("no backup was made, because {problem}");
    CliError::Other { code: failure.code(), message, exit_code: exit_code(&failure) }
}
