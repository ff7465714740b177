//! `raft-cli recover writes`: writes back what only one node has.

use crate::apply::write_keys;
use crate::difference::ValueArgs;
use crate::error::CliError;
use crate::names::folder;
use crate::output::{Output, count_keys, escape, warn};
use crate::recover::inquiry::{Answers, Inquiry};
use clap::Args;
use raft_kv_admin::apply::Desired;
use raft_kv_backup::file::PartialBackup;
use raft_kv_backup::{Backup, Progress, Scratch};
use raft_kv_client::{Bytes, Download};
use std::path::Path;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli recover writes 3 --dry-run
  raft-cli recover writes db3:8001 app/
It previews and writes as apply does, and prints the undo. It leaves out keys with a lease, users
and roles. It needs room for two backups in the temporary directory.";

/// How many of the keys that are left out a warning names.
const NAMED_KEYS_MAX: usize = 20;

#[derive(Args, Debug)]
pub(super) struct WritesArgs {
    /// The ID or the address of the held node
    node: String,
    /// Only the keys that start with this
    #[arg(value_parser = folder())]
    prefix: Option<Bytes>,
    /// Also write the keys that the working cluster has changed since
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    values: ValueArgs,
}

pub(super) async fn run(
    WritesArgs { node, prefix, overwrite, values }: WritesArgs,
    (dry_run, yes): (bool, bool),
    inquiry: &Inquiry,
    answers: &Answers,
    output: &Output,
) -> Result<(), CliError> {
    let situation = &answers.situation;
    let nodes = situation.node(&node).and_then(|held| Ok((held, situation.source_for(held)?)));
    let (held, working) = nodes.map_err(|reason| answers.refusal(&reason))?;
    let (client, progress) = (inquiry.client(working), Progress::new(!output.json));
    let scratch = Scratch::directory().map_err(|error| {
        CliError::io(format!("cannot create a temporary directory ({error}); set TMPDIR"))
    })?;
    let own = inquiry.connect(&held.asked_at).await?.backup().await?;
    let (own, _own_file) = receive(own, &scratch.path().join("held"), &progress).await?;
    let other = client.backup().await?;
    let (other, _other_file) = receive(other, &scratch.path().join("working"), &progress).await?;
    progress.erase();

    let prefix = prefix.unwrap_or_default();
    let fork = own.fork_from(&other);
    let writes = own.writes_since(fork, &other, &prefix).map_err(|error| {
        CliError::io(format!("cannot read a backup in the temporary directory: {error}"))
    })?;
    let (mut desired, mut conflicts) = (Desired::default(), Vec::new());
    for write in writes {
        match write.value {
            _ if write.is_conflict && !overwrite => conflicts.push(write.key),
            Some(value) => _ = desired.values.insert(write.key, value),
            None => _ = desired.deletes.insert(write.key),
        }
    }
    output.info(&format!(
        "The history of {} is the cluster's up to revision {fork}. Its later users, roles and keys \
         with a lease are left out.",
        held.name()
    ));
    if !conflicts.is_empty() {
        let named = Vec::from_iter(conflicts.iter().take(NAMED_KEYS_MAX).map(|key| escape(key)));
        let more = if conflicts.len() > NAMED_KEYS_MAX { ", ..." } else { "" };
        warn(&format!(
            "leaving out {} that the cluster has changed too ({}{more}); --overwrite includes them",
            count_keys(conflicts.len() as u64),
            named.join(", ")
        ));
    }
    write_keys((prefix, desired), (dry_run, yes, values), &client, output).await
}

/// Downloads a backup to `path`. The backup may read its values from the file that it comes with.
async fn receive(
    mut download: Download,
    path: &Path,
    progress: &Progress,
) -> Result<(Backup, PartialBackup), CliError> {
    let (mut file, mut received) = (PartialBackup::create(path)?, 0);
    loop {
        let chunk = download.next().await?;
        file.append(&chunk.data)?;
        received += chunk.data.len() as u64;
        progress.bytes("Downloading", received, received + chunk.remaining_bytes);
        if chunk.remaining_bytes == 0 {
            return Ok((file.decode(progress)?.0, file));
        }
    }
}
