//! `raft-cli import-etcd`: saves a snapshot of a running etcd, and checks that it can be restored.

mod etcd;

use super::backup::{file_error, until_interrupted};
use super::error::CliError;
use super::output::Output;
use super::shared::LossArgs;
use clap::Args;
use etcd::{Etcd, EtcdArgs};
use raft_kv_backup::file::{PartialBackup, Verified};
use raft_kv_backup::{Progress, Summary};
use raft_kv_client::Login;
use raft_kv_protocol::text::size;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli import-etcd --endpoints localhost:2379 etcd.backup
  raft-cli import-etcd --endpoints https://etcd1:2379,https://etcd2:2379 \\
      --cacert ca.crt --cert client.crt --key client.key --user root etcd.backup
Stop etcd's clients first: the command fails if a key changes meanwhile. The file is the one that
etcdctl snapshot save writes, with keys, history, leases, users, passwords and roles. The check
holds all keys in memory. Nothing changes in etcd. Then start a cluster with raft-kv restore.
--user names a user of etcd. --cluster and the TLS options for raft-kv do not apply.";

#[derive(Args, Debug)]
pub(super) struct ImportArgs {
    #[command(flatten)]
    etcd: EtcdArgs,
    /// Keep the file even if etcd has accepted writes that it lacks
    #[arg(long)]
    discard_newer: bool,
    #[command(flatten)]
    losses: LossArgs,
    /// Replace FILE even if it is a backup of raft-kv or of a later revision
    #[arg(long)]
    overwrite: bool,
    /// The backup file to write
    file: PathBuf,
}

pub(super) async fn run(
    args: ImportArgs,
    login: Option<Login>,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let etcd = Etcd::new(&args.etcd, login, timeout)?;
    let progress = Progress::new(!output.json);
    let download = async {
        let explain = |status| etcd::explain(&status);
        let mut file =
            PartialBackup::create(&args.file).map_err(file_error)?.overwriting(args.overwrite);
        let (mut next, mut stream) = etcd.snapshot().await.map_err(explain)?;
        let mut received = 0;
        // etcd does not count the checksum among the remaining bytes, so 0 is not the end.
        while let Some(chunk) = next {
            file.append(&chunk.blob).map_err(file_error)?;
            received += chunk.blob.len() as u64;
            progress.bytes("Downloading", received, received.saturating_add(chunk.remaining_bytes));
            next = etcd.next(&mut stream).await.map_err(explain)?;
        }
        Ok((file, etcd.revision().await.map_err(explain)?))
    };
    let (mut file, latest) = until_interrupted(download).await?;
    let (backup, checksum) = file.decode(&progress).map_err(file_error)?;
    drop(progress);
    args.losses.check(&backup.losses).map_err(CliError::lossy)?;
    let Summary { revision, keys, leases, users, warnings, .. } = backup.summary();
    if latest > revision.0 && !args.discard_newer {
        return Err(CliError::newer_data(format!(
            "etcd is already at revision {latest}, and its snapshot at revision {revision}, so no \
             file was written; stop etcd's clients and import again (an expiring lease is a write \
             too), or add --discard-newer"
        )));
    }
    let Verified { bytes, checksum } = file.commit(checksum).map_err(file_error)?;

    let result = json!({
        "revision": revision,
        "latest_revision": latest,
        "keys": keys,
        "leases": leases,
        "users": users,
        "warnings": warnings,
        "bytes": bytes,
        "checksum": checksum.to_string(),
    });
    let (path, size) = (args.file.display(), size(bytes));
    let text = format!(
        "OK (saved {keys} keys, {leases} leases and {users} users at revision {revision} to \
         {path}, {size})"
    );
    output.line(&result, &text)?;
    warnings.iter().for_each(|warning| output.info(&format!("warning: {warning}")));
    if latest > revision.0 {
        output.info(&format!(
            "warning: etcd is already at revision {latest}, and the file lacks those writes"
        ));
    }
    Ok(())
}
