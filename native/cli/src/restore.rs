//! `raft-cli restore`: restores all waiting nodes from a backup or an archive, over the network.
//!
//! The ID of the new cluster follows from the source and the options. A repeated command therefore
//! recognizes the nodes that an interrupted one has restored.

use super::error::CliError;
use super::init::{NODE_TIMEOUT, POLL_INTERVAL, contact};
use super::output::Output;
use super::shared::{ArchiveArgs, EXIT_IDENTITY, MomentArgs};
use clap::Args;
use futures_util::future::{join_all, try_join_all};
use raft_kv_backup::archive::is_url;
use raft_kv_backup::{Backup, Checksum, Format, Progress, REVISION_BUMP, file};
use raft_kv_client::{ClientError, ConnectOptions, Error, Monitor};
use raft_kv_core::bytes::Bytes;
use raft_kv_core::id::{ClusterId, Incarnation, Index};
use raft_kv_core::request::Status;
use raft_kv_core::wire::{RestoreOrder, RestoreStep};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli --cluster db1:8001,db2:8001,db3:8001 --certs-dir certs restore s3://backups/db
  raft-cli restore s3://backups/db --time 2027-03-01T14:05:00Z --identity backup.key
  raft-cli restore monday.backup
The nodes must be running with empty data directories, and with --no-bootstrap or --archive. As for
init, it needs the client certificate of root, and every node in --cluster. This command reads the
source, so the nodes need no access to it. It changes nothing if any node has other data. If it is
interrupted, run it again. For stopped nodes, or without TLS, see raft-kv restore.";

/// How much of the backup one frame carries.
const PIECE_BYTES: usize = 64 << 10;

/// After the upload, the nodes get this long to restore and to elect a leader, and a second more
/// for each MiB.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
pub(super) struct RestoreArgs {
    /// The backup, the snapshot of etcd, - for standard input, or the archive's URL. An archive
    /// gives its latest state by default
    #[arg(value_name = "FILE|URL")]
    source: PathBuf,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Add N to the revision and compact the history, as in raft-kv restore [default: 10^12, or a
    /// multiple if the archive has such revisions]
    #[arg(long, value_name = "N")]
    bump_revision: Option<u64>,
    /// Turn authentication off in the new cluster. Users and roles are kept
    #[arg(long)]
    disable_auth: bool,
}

/// A restore in progress.
struct Restore<'a> {
    options: &'a ConnectOptions,
    progress: Progress,
    backup: Backup,
    seed: u32,
    bump: u64,
    /// The checksum of the file that each node has received.
    uploaded: BTreeMap<&'a String, Bytes>,
    deadline: Instant,
}

/// Why an attempt has not succeeded.
enum Obstacle {
    /// A clause that says what may yet change.
    Passing(String),
    Final(ClientError),
}

impl From<ClientError> for Obstacle {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Unreachable { address, reason } => {
                Self::Passing(format!("{address} does not respond ({reason})"))
            }
            ClientError::Api(Error::Incomplete) => Self::Passing("a node is starting".to_owned()),
            refusal => Self::Final(refusal),
        }
    }
}

pub(super) async fn run(
    args: RestoreArgs,
    addresses: &[String],
    options: &ConnectOptions,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let progress = Progress::new(!output.json);
    let (mut backup, checksum, bump) = read(&args, &progress).await?;
    if args.disable_auth {
        backup.disable_auth();
    }
    let (summary, bump) = (backup.summary(), args.bump_revision.unwrap_or(bump));
    summary.warnings.iter().for_each(|warning| output.info(&format!("warning: {warning}")));
    let first = backup.clone().first_snapshot(&[], bump);
    let revision = first.map(|it| it.store.revision()).ok_or_else(|| {
        CliError::usage("the revision cannot be raised that far; give a smaller --bump-revision")
    })?;
    let (seed, deadline) = (backup.seed(checksum, bump), Instant::now() + timeout);
    let uploaded = BTreeMap::new();
    let mut restore = Restore { options, progress, backup, seed, bump, uploaded, deadline };
    restore.finish(addresses, output).await?;
    let is_changed = !restore.uploaded.is_empty();
    drop(restore);
    let (keys, users, backup_revision) = (summary.keys, summary.users, summary.revision);
    let text = if is_changed {
        format!(
            "OK (restored {keys} keys and {users} users of revision {backup_revision}; the \
             revision is now {revision})"
        )
    } else {
        "OK (the cluster was restored from this state earlier; nothing was changed)".to_owned()
    };
    let json = json!({
        "restored": is_changed,
        "keys": keys,
        "revision": revision,
        "backup_revision": backup_revision,
    });
    Ok(output.line(&json, &text)?)
}

/// Returns the state, what identifies it, and the default of `--bump-revision`.
async fn read(
    args: &RestoreArgs,
    progress: &Progress,
) -> Result<(Backup, Checksum, u64), CliError> {
    let RestoreArgs { source, archive, .. } = args;
    let moment = args.moment.moment();
    let Some(url) = source.to_str().filter(|text| is_url(text)) else {
        if moment.is_some() || *archive != ArchiveArgs::default() {
            return Err(CliError::usage(
                "--revision, --time, --timeline and --identity apply to an archive; give an s3:// \
                 or file:/// URL, or leave them out",
            ));
        }
        let (backup, verified) = file::read(source, false, progress)?;
        return Ok((backup, verified.checksum, REVISION_BUMP));
    };
    let restored =
        archive.open(url)?.restore(archive.timeline.as_deref(), moment, progress).await?;
    let (checksum, bump) = (restored.checksum(), restored.revision_bump());
    let backup = restored.into_backup().ok_or_else(|| CliError::Other {
        code: "version_mismatch",
        message: format!("this version cannot restore {url}; use the version that wrote it"),
        exit_code: EXIT_IDENTITY,
    })?;
    Ok((backup, checksum, bump))
}

impl<'a> Restore<'a> {
    /// Repeats attempts until the restored cluster has a leader.
    async fn finish(&mut self, addresses: &'a [String], output: &Output) -> Result<(), CliError> {
        let mut last_problem = String::new();
        // With etcd's flags, the ID also depends on a token. A waiting node's ID includes that.
        let mut waiting_cluster = None;
        loop {
            let contacts = join_all(addresses.iter().map(|at| contact(at, self.options))).await;
            let waiting = contacts.iter().flatten().find(|(_, status)| is_empty(status));
            waiting_cluster = waiting_cluster.or(waiting.map(|(node, _)| node.welcome.cluster));
            let (mut has_leader, mut restored) = (false, 0);
            for (Monitor { welcome, .. }, status) in contacts.iter().flatten() {
                if is_empty(status) {
                    continue;
                }
                let members = status.configuration.members.values().map(|it| &it.address);
                let is_origin = |it: ClusterId| it.restored(self.seed) == welcome.cluster;
                if !is_origin(ClusterId::of(&Vec::from_iter(members)))
                    && !waiting_cluster.is_some_and(is_origin)
                {
                    return Err(has_other_data(status));
                }
                has_leader |= status.leader.is_some() && has_formed(status);
                restored += 1;
            }
            let is_late = Instant::now() >= self.deadline;
            if has_leader && (restored == addresses.len() || is_late) {
                return Ok(());
            }
            let problem = match self.attempt(addresses, contacts).await {
                Ok(()) => "the nodes have elected no leader".to_owned(),
                Err(Obstacle::Passing(problem)) => problem,
                Err(Obstacle::Final(refusal)) => return Err(refusal.into()),
            };
            if is_late && Instant::now() >= self.deadline {
                let message = format!(
                    "{problem}; check that all initial members run and are in --cluster, and run \
                     the command again"
                );
                let is_begun = !self.uploaded.is_empty();
                let (code, exit_code) =
                    if is_begun { ("outcome_unknown", 6) } else { ("unreachable", 5) };
                return Err(CliError::Other { code, message, exit_code });
            }
            // It is no news that a node is silent while it restores, and then has data.
            let is_about_peer = problem.starts_with("the node at") && problem.ends_with("has data");
            let is_news = self.uploaded.is_empty() || is_about_peer;
            if is_news && problem != last_problem {
                output.info(&format!("Waiting, because {problem}"));
                last_problem = problem;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Orders every empty node to restore, once all nodes respond and have the file.
    async fn attempt(
        &mut self,
        addresses: &'a [String],
        contacts: Vec<Result<(Monitor, Status), ClientError>>,
    ) -> Result<(), Obstacle> {
        let statuses = contacts.into_iter().map(|contact| Ok(contact?.1));
        let statuses = statuses.collect::<Result<Vec<Status>, ClientError>>()?;
        if statuses.iter().any(has_formed) {
            // Its leader resyncs the other nodes.
            return Ok(());
        }
        let waiting = addresses.iter().zip(&statuses).filter(|(_, status)| is_empty(status));
        let waiting: Vec<&String> = waiting.map(|(address, _)| address).collect();
        let lacking = waiting.iter().copied().filter(|it| !self.uploaded.contains_key(it));
        let lacking: Vec<&String> = lacking.collect();
        if !lacking.is_empty() {
            self.upload(&lacking).await?;
        }
        let orders = waiting.iter().map(async |address| {
            let checksum = self.uploaded[address].clone();
            let order = RestoreOrder { checksum, seed: self.seed, bump: self.bump };
            let mut node = Monitor::open(address, None, self.options, NODE_TIMEOUT).await?;
            node.restore(RestoreStep::Order(order)).await?.map_err(Obstacle::Passing)
        });
        join_all(orders).await.into_iter().collect()
    }

    async fn upload(&mut self, addresses: &[&'a String]) -> Result<(), Obstacle> {
        let unreadable = |_| Obstacle::Passing("a temporary file is unreadable".to_owned());
        let chunks = Format::RaftKv.encode(&self.backup, |_| {}).map_err(unreadable)?;
        let open = |at: &&'a String| Monitor::open(at, None, self.options, NODE_TIMEOUT);
        let mut nodes = try_join_all(addresses.iter().map(open)).await?;
        let (total, mut offset, mut last) = (chunks.remaining_bytes(), 0, Bytes::default());
        for chunk in chunks {
            let (chunk, _) = chunk.map_err(unreadable)?;
            for piece in chunk.chunks(PIECE_BYTES) {
                last = Bytes::copy_from_slice(piece);
                let step = RestoreStep::Upload { offset, data: last.clone() };
                for result in join_all(nodes.iter_mut().map(|it| it.restore(step.clone()))).await {
                    result?.map_err(Obstacle::Passing)?;
                }
                offset += piece.len() as u64;
                self.progress.bytes("Uploading", offset, total);
            }
        }
        // The last chunk of a file is its checksum.
        self.uploaded.extend(addresses.iter().map(|address| (*address, last.clone())));
        let time = RESTORE_TIMEOUT + Duration::from_secs(total >> 20);
        self.deadline = self.deadline.max(Instant::now() + time);
        Ok(())
    }
}

fn is_empty(status: &Status) -> bool {
    status.last_index == Index(0)
}

/// Whether the node's cluster has had a leader.
fn has_formed(status: &Status) -> bool {
    status.configuration.cluster_incarnation != Incarnation::UNKNOWN
}

fn has_other_data(status: &Status) -> CliError {
    let message = format!(
        "node {} has data, which this command never replaces; if a majority has its data, the \
         other nodes are resynced by themselves; otherwise see \"Lost quorum\" in \
         docs/operations.md, or stop the node, move its data directory away and start it again",
        status.node
    );
    CliError::Other { code: "cluster_mismatch", message, exit_code: EXIT_IDENTITY }
}
