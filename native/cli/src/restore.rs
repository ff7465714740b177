//! `raft-cli restore`: restores all waiting nodes from a backup or an archive, over the network.
//!
//! Every node checks the plan, receives the file and prepares, before the first one restores. The
//! ID of the new cluster follows from the source, the members and the options. A repeated command
//! therefore recognizes the nodes that an interrupted one has restored.

use super::confirmation::{name_cluster, the_cluster};
use super::error::CliError;
use super::init::{NODE_TIMEOUT, POLL_INTERVAL, contact};
use super::output::Output;
use super::shared::{
    ArchiveArgs, EXIT_IDENTITY, IntentArgs, LossArgs, MomentArgs, Refusal, RevisionArgs,
    check_source, describe_source,
};
use clap::Args;
use futures_util::future::{join_all, try_join_all};
use raft_kv_admin::health::list_nodes;
use raft_kv_backup::archive::is_url;
use raft_kv_backup::source::Loaded;
use raft_kv_backup::{Backup, Checksum, Format, Progress};
use raft_kv_client::{ClientError, ConnectOptions, Error, Monitor};
use raft_kv_log::space::free_bytes_needed;
use raft_kv_log::wal::{Snapshot, snapshot};
use raft_kv_net::address::Address;
use raft_kv_protocol::announcement::Intent;
use raft_kv_protocol::api::Bump;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{ClusterId, Incarnation, Index, NodeId, Revision};
use raft_kv_protocol::raft::Member;
use raft_kv_protocol::request::Status;
use raft_kv_protocol::telemetry::bundle::Diagnostics;
use raft_kv_protocol::wire::{RestoreOrder, RestorePlan, RestoreRefusal, RestoreStep};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli --cluster db1:8001,db2:8001,db3:8001 --certs-dir certs restore s3://backups/db
  raft-cli restore s3://backups/db --time 2027-03-01T14:05:00Z --identity backup.key
  raft-cli restore monday.backup --dry-run
The nodes in --cluster become the members of the new cluster. They must be running with empty data
directories, and with --no-bootstrap, --archive or --join. As for init, it needs the client
certificate of root. This command reads the source, so the nodes need no access to it. It changes
nothing if any member that the nodes can reach has data. If it is interrupted, run it again. For
stopped nodes, or without TLS, see raft-kv restore.";

/// How much of the backup one frame carries.
const PIECE_BYTES: usize = 64 << 10;

/// How long a node may take for a step. It waits for its peers to respond.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);

/// The shortest time between two lines about the progress of the nodes.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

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
    #[command(flatten)]
    intent: IntentArgs,
    #[command(flatten)]
    revisions: RevisionArgs,
    #[command(flatten)]
    losses: LossArgs,
    /// Restore although the source was taken without a quorum, or nodes have corrupt-* files, which
    /// may have writes that it lacks. The files are kept. --revision and --time imply the latter
    #[arg(long)]
    discard_newer: bool,
    /// Turn authentication off in the new cluster. Users and roles are kept
    #[arg(long)]
    disable_auth: bool,
    /// Accept a source that does not belong to the cluster of the nodes' --archive
    #[arg(long)]
    other_cluster: bool,
    /// Restore without this initial member, which has been replaced since the backup or is gone for
    /// good. Any newer data on it is lost. Can be repeated
    #[arg(long, value_name = "HOST:PORT")]
    without: Vec<Address>,
    /// Show the source and have the nodes check the plan, but change nothing
    #[arg(long)]
    dry_run: bool,
}

/// A restore in progress.
struct Restore<'a> {
    args: &'a RestoreArgs,
    addresses: &'a [String],
    options: &'a ConnectOptions,
    output: &'a Output,
    progress: Progress,
    backup: Backup,
    checksum: Checksum,
    /// See [`RestorePlan::needed_bytes`].
    needed_bytes: u64,
    bump: Bump,
    /// The plan that the nodes have accepted, once they have.
    accepted: Option<RestorePlan>,
    /// The checksum of the file that each node has received.
    uploaded: BTreeMap<&'a str, Bytes>,
    /// Whether any node was told to restore.
    is_committed: bool,
    /// Whether this command may have made a node restore. That can precede the commit, because a
    /// prepared node follows a peer that an interrupted command has restored.
    has_begun: bool,
    deadline: Instant,
    /// The revision of the restored cluster, once it is known.
    revision: Option<Revision>,
    /// What the restore means for the source, once the nodes have told their addresses.
    intent: Option<Intent>,
}

/// A node that has responded.
struct Node<'a> {
    /// Where this command reaches it, which need not be where its peers do.
    address: &'a str,
    cluster: ClusterId,
    status: Status,
    diagnostics: Diagnostics,
}

/// Why an attempt has not succeeded.
enum Obstacle {
    /// A clause that says what may yet change.
    Passing(String),
    Final(CliError),
}

impl From<ClientError> for Obstacle {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Unreachable { address, reason } => {
                Self::Passing(format!("{address} is unavailable: {reason}"))
            }
            ClientError::Api(Error::Incomplete) => Self::Passing("a node is starting".to_owned()),
            refusal => Self::Final(refusal.into()),
        }
    }
}

impl From<RestoreRefusal> for Obstacle {
    fn from(refusal: RestoreRefusal) -> Self {
        match refusal {
            RestoreRefusal::NotYet(problem) => Self::Passing(problem),
            RestoreRefusal::HasData(survivors) => has_data(survivors),
            RestoreRefusal::Impossible(message) => refuse(message),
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
    let loaded = args.archive.load(&args.source, args.moment.moment(), false, &progress).await?;
    progress.erase();
    output.info(&describe_source(&loaded.backup));
    let (target, discards_newer) = (the_cluster(addresses), args.discard_newer || args.dry_run);
    let checked = check_source(&loaded, &target, args.losses, args.revisions, discards_newer);
    let (bump, revision) = checked.map_err(|refusal| match refusal {
        Refusal::Lossy(message) => CliError::lossy(message),
        Refusal::Stale(message) => CliError::newer_data(message),
        Refusal::Revision(message) => CliError::usage(message),
    })?;
    let Loaded { mut backup, checksum, .. } = loaded;
    if args.disable_auth {
        backup.snapshot.store.disable_auth();
    }
    let summary = backup.summary();
    summary.warnings.iter().for_each(|warning| output.info(&format!("warning: {warning}")));
    let Snapshot { meta, store } = &backup.snapshot;
    let needed_bytes = snapshot::length(meta, store) + free_bytes_needed(store, 0);
    let mut restore = Restore {
        args: &args,
        addresses,
        options,
        output,
        progress,
        backup,
        checksum,
        needed_bytes,
        bump,
        accepted: None,
        uploaded: BTreeMap::new(),
        is_committed: false,
        has_begun: false,
        deadline: Instant::now() + timeout,
        revision,
        intent: None,
    };
    restore.finish().await?;
    let is_changed = restore.has_begun;
    let is_accepted = restore.accepted.is_some();
    let (revision, intent) = (restore.revision, restore.intent);
    drop(restore);
    let content = format!(
        "{} keys and {} users of revision {}",
        summary.keys, summary.users, summary.revision
    );
    let text = if is_changed {
        let now = revision.map(|revision| format!("; the revision is now {revision}"));
        format!("OK (restored {content}{})", now.unwrap_or_default())
    } else if args.dry_run && is_accepted {
        name_cluster(addresses, output);
        format!("Dry run (would restore {content})")
    } else {
        "OK (the cluster was restored from this state earlier; nothing was changed)".to_owned()
    };
    let json = json!({
        "restored": is_changed,
        "intent": intent,
        "keys": summary.keys,
        "revision": revision,
        "backup_revision": summary.revision,
        "backup_cluster": summary.cluster,
        "backup_created_at": summary.created_at,
    });
    Ok(output.line(&json, &text)?)
}

impl<'a> Restore<'a> {
    /// Repeats attempts until the restored cluster has a leader.
    async fn finish(&mut self) -> Result<(), CliError> {
        let mut last_problem = String::new();
        let mut next_report = Instant::now();
        loop {
            let is_late = Instant::now() >= self.deadline;
            let was_committed = self.is_committed;
            let problem = match self.attempt(is_late).await {
                Ok(()) => return Ok(()),
                Err(Obstacle::Passing(problem)) => problem,
                Err(Obstacle::Final(error)) => return Err(error),
            };
            if is_late && Instant::now() >= self.deadline {
                let message = format!(
                    "{problem}; check that all nodes in --cluster run, and run the command again"
                );
                let (code, exit_code) =
                    if self.has_begun { ("outcome_unknown", 6) } else { ("unreachable", 5) };
                return Err(CliError::Other { code, message, exit_code });
            }
            // A small restore is over before there is anything to report.
            if self.is_committed && !was_committed {
                next_report = Instant::now() + REPORT_INTERVAL;
            } else if problem != last_problem && Instant::now() >= next_report {
                self.progress.erase();
                self.output.info(&format!("Waiting, because {problem}"));
                last_problem = problem;
                next_report = Instant::now() + REPORT_INTERVAL;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Looks at all nodes, and takes the steps that they still need. If it `is_late`, a cluster
    /// with a leader is enough, even if some of its members are not ready.
    async fn attempt(&mut self, is_late: bool) -> Result<(), Obstacle> {
        let looks = self.addresses.iter().map(|address| look_at(address, self.options));
        let looks = join_all(looks).await;
        if let Some(plan) = self.accepted.as_ref().filter(|_| is_late)
            && looks.iter().flatten().any(|node| node.cluster == plan.cluster && node.is_working())
        {
            return Ok(());
        }
        let nodes = looks.into_iter().collect::<Result<Vec<Node>, ClientError>>()?;
        let plan = self.plan(&nodes)?;
        self.intent = Some(plan.intent);
        let (waiting, with_data): (Vec<&Node>, Vec<&Node>) =
            nodes.iter().partition(|node| node.status.last_index == Index(0));
        // A majority elects a leader, which resyncs the other nodes. An order would race with that.
        let needs_orders = with_data.len() <= waiting.len();
        // An earlier restore of this source has the same ID, and may have lost its quorum since.
        let is_newer = |node: &Node| needs_orders && node.has_formed() && !node.is_working();
        let survivors =
            with_data.iter().filter(|node| node.cluster != plan.cluster || is_newer(node));
        let survivors = survivors.map(|node| (node.status.node, node.address.to_owned()));
        let survivors = Vec::from_iter(survivors);
        if !survivors.is_empty() {
            return Err(has_data(survivors));
        }
        let working = with_data.iter().filter(|node| node.is_working());
        let revision = working.map(|node| node.status.store.revision).max();
        if revision.is_some() && (waiting.is_empty() || is_late) {
            // A node has a leader a moment before it has jumped.
            let is_ready = |node: &&Node| node.status.not_ready.is_empty();
            if with_data.iter().any(is_ready) {
                self.revision = revision;
            } else if !is_late && self.has_begun {
                return Err(Obstacle::Passing("no restored node is ready".to_owned()));
            }
            return Ok(());
        }
        if needs_orders {
            if self.accepted.as_ref() != Some(&plan) {
                self.check(&plan, &waiting).await?;
            }
            if self.args.dry_run {
                return Ok(());
            }
            self.order(&plan, &waiting, !with_data.is_empty()).await?;
        }
        let problem = match list_nodes(waiting.iter().map(|node| node.status.node)) {
            Some(nodes) => format!("the restored data has not reached {nodes}"),
            None => "the nodes have elected no leader".to_owned(),
        };
        Err(Obstacle::Passing(problem))
    }

    /// The cluster that has `nodes` as its members.
    fn plan(&self, nodes: &[Node]) -> Result<RestorePlan, Obstacle> {
        let member =
            |node: &Node| Member::new(node.status.node, &node.diagnostics.settings.address);
        let mut members: Vec<Member> = nodes.iter().map(member).collect();
        members.sort_by_key(|member| member.id);
        if let Some([twice, _]) = members.array_windows().find(|[one, next]| one.id == next.id) {
            return Err(refuse(format!(
                "two addresses in --cluster lead to a node with the id {}; list each node once, \
                 and give each its own id",
                twice.id
            )));
        }
        // Each node makes the first state by itself, and releases differ in how.
        let version = |node: &Node| node.diagnostics.settings.cluster_version_max;
        if let Some([one, other]) = nodes.array_windows().find(|[a, b]| version(a) != version(b)) {
            return Err(refuse(format!(
                "{} and {} run different releases, so nothing was changed; start all nodes with \
                 the same one",
                name(one.status.node, one.address),
                name(other.status.node, other.address)
            )));
        }
        let intent = self.args.intent.intent(&self.backup, &members).map_err(|message| {
            let (code, exit_code) = ("intent_unclear", EXIT_IDENTITY);
            Obstacle::Final(CliError::Other { code, message, exit_code })
        })?;
        let seed = self.backup.seed(self.checksum, &members, self.bump, intent);
        Ok(RestorePlan {
            cluster: nodes.first().map(|node| node.cluster).unwrap_or_default().restored(seed),
            members,
            bump: self.bump,
            intent,
            source: self.backup.cluster,
            source_members: self.backup.succession(intent).source_addresses,
            abandoned: self.args.without.iter().map(|address| address.0.clone()).collect(),
            needed_bytes: self.needed_bytes,
        })
    }

    /// Checks the source against the `waiting` nodes, has them check the plan, and shows it.
    async fn check(&mut self, plan: &RestorePlan, waiting: &[&Node<'a>]) -> Result<(), Obstacle> {
        if !self.args.other_cluster {
            waiting.iter().try_for_each(|node| self.check_source(plan, node))?;
        }
        self.take_step(waiting, |_| RestoreStep::Check(Box::new(plan.clone()))).await?;
        let members = plan.members.iter().map(|member| name(member.id, &member.address));
        self.output.info(&format!("Target: {}", Vec::from_iter(members).join(", ")));
        self.output.info(&format!("Intent: {}", IntentArgs::describe(plan.intent, &self.backup)));
        if is_from_other_addresses(plan) {
            self.output.info("warning: the source is from a cluster that had other addresses");
        }
        let is_left_out = |address: &&String| {
            plan.source.has_same_addresses(plan.cluster)
                && plan.members.iter().all(|member| member.address != **address)
        };
        for address in plan.source_members.iter().filter(is_left_out) {
            self.output.info(&format!(
                "warning: the member at {} is left out; if it still has its disk, that may have \
                 newer data",
                address.escape_debug()
            ));
        }
        let with_files = waiting.iter().filter(|node| node.diagnostics.has_quarantined_data);
        if let Some(nodes) = list_nodes(with_files.map(|node| node.status.node)) {
            let risk = format!("the corrupt-* files on {nodes} may have newer data");
            if !self.args.discard_newer && self.args.moment.moment().is_none() {
                return Err(Obstacle::Final(CliError::newer_data(format!(
                    "{risk}, so nothing was changed; see what raft-kv export --salvage rescues \
                     from them, and restore that, or add --discard-newer"
                ))));
            }
            self.output.info(&format!(
                "warning: {risk}; they move to before-restore-TIME, where raft-kv export \
                 --salvage can read them"
            ));
        }
        self.accepted = Some(plan.clone());
        Ok(())
    }

    /// Refuses a source that does not belong to the cluster whose archive `node` names. Without an
    /// archive, an empty node cannot tell another cluster from its own on new machines.
    fn check_source(&self, plan: &RestorePlan, node: &Node) -> Result<(), Obstacle> {
        let Some(own) = &node.diagnostics.settings.archive else { return Ok(()) };
        let own = own.trim_end_matches('/');
        let evidence = match self.args.source.to_str().filter(|text| is_url(text)) {
            Some(url) if url.trim_end_matches('/') != own => {
                format!("the nodes are archived at {}, not at {url}", own.escape_debug())
            }
            None if is_from_other_addresses(plan) => format!(
                "the nodes are archived at {}, and the file is from a cluster with other addresses",
                own.escape_debug()
            ),
            _ => return Ok(()),
        };
        Err(refuse(format!(
            "{evidence}, so this may be another cluster's data, with its users and permissions; \
             check the source, or add --other-cluster"
        )))
    }

    /// Has all `waiting` nodes receive the file and prepare, and then lets them restore.
    async fn order(
        &mut self,
        plan: &RestorePlan,
        waiting: &[&Node<'a>],
        has_restored_peer: bool,
    ) -> Result<(), Obstacle> {
        if !self.is_committed {
            let addresses = waiting.iter().map(|node| node.address);
            let lacking = Vec::from_iter(addresses.filter(|at| !self.uploaded.contains_key(at)));
            if !lacking.is_empty() {
                self.upload(&lacking).await?;
            }
            self.has_begun |= has_restored_peer;
            let prepare = |node: &Node| {
                let checksum = self.uploaded[node.address].clone();
                RestoreStep::Prepare(Box::new(RestoreOrder { checksum, plan: plan.clone() }))
            };
            self.take_step(waiting, prepare).await?;
            self.is_committed = true;
            self.has_begun = true;
        }
        // A node executes its order once, however often this is repeated.
        self.take_step(waiting, |_| RestoreStep::Commit(plan.cluster)).await
    }

    /// Takes a step at all `nodes`. If several decline, the most serious refusal counts.
    async fn take_step(
        &self,
        nodes: &[&Node<'a>],
        step: impl Fn(&Node) -> RestoreStep,
    ) -> Result<(), Obstacle> {
        let responses = nodes.iter().map(async |node| {
            let mut monitor = Monitor::open(node.address, None, self.options, STEP_TIMEOUT).await?;
            monitor.restore(step(node)).await
        });
        let mut survivors = Vec::new();
        let mut obstacles: Vec<Obstacle> = Vec::new();
        for response in join_all(responses).await {
            match response {
                Ok(Ok(())) => {}
                Ok(Err(RestoreRefusal::HasData(found))) => survivors.extend(found),
                Ok(Err(refusal)) => obstacles.push(refusal.into()),
                Err(error) => obstacles.push(error.into()),
            }
        }
        if !survivors.is_empty() {
            return Err(has_data(survivors));
        }
        let is_final = |obstacle: &Obstacle| matches!(obstacle, Obstacle::Final(_));
        obstacles.into_iter().max_by_key(is_final).map_or(Ok(()), Err)
    }

    async fn upload(&mut self, addresses: &[&'a str]) -> Result<(), Obstacle> {
        let unreadable = |_| Obstacle::Passing("a temporary file is unreadable".to_owned());
        let chunks = Format::RaftKv.encode(&self.backup, |_| {}).map_err(unreadable)?;
        let open = |at: &&'a str| Monitor::open(at, None, self.options, NODE_TIMEOUT);
        let mut nodes = try_join_all(addresses.iter().map(open)).await?;
        let (total, mut offset, mut last) = (chunks.remaining_bytes(), 0, Bytes::default());
        for chunk in chunks {
            let (chunk, _) = chunk.map_err(unreadable)?;
            for piece in chunk.chunks(PIECE_BYTES) {
                last = Bytes::copy_from_slice(piece);
                let step = RestoreStep::Upload { offset, data: last.clone() };
                for result in join_all(nodes.iter_mut().map(|it| it.restore(step.clone()))).await {
                    result??;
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

impl Node<'_> {
    /// Whether the node's cluster has had a leader.
    fn has_formed(&self) -> bool {
        self.status.configuration.cluster_incarnation != Incarnation::UNKNOWN
    }

    /// Whether it has one now.
    fn is_working(&self) -> bool {
        self.has_formed() && self.status.leader.is_some()
    }
}

async fn look_at<'a>(address: &'a str, options: &ConnectOptions) -> Result<Node<'a>, ClientError> {
    let (mut monitor, status) = contact(address, options).await?;
    let (diagnostics, _) = monitor.diagnostics().await?;
    Ok(Node { address, cluster: monitor.welcome.cluster, status, diagnostics })
}

/// Whether the source is known to be from a cluster with other initial members. The data of etcd
/// names no cluster.
fn is_from_other_addresses(plan: &RestorePlan) -> bool {
    plan.source != ClusterId::default() && !plan.source.has_same_addresses(plan.cluster)
}

fn name(node: NodeId, address: &str) -> String {
    format!("node {node} at {}", address.escape_debug())
}

/// The refusal because these nodes, given by ID and address, have data.
fn has_data(survivors: Vec<(NodeId, String)>) -> Obstacle {
    let names = BTreeSet::from_iter(survivors.iter().map(|(node, address)| name(*node, address)));
    let verb = if names.len() == 1 { "has" } else { "have" };
    refuse(format!(
        "{} {verb} data that may be newer than the source, so nothing was changed; keep that \
         data: if a majority has it, the other nodes are resynced by themselves, and otherwise run \
         raft-cli recover; to give it up on purpose, see \
         raft-cli manual go-back-to-an-earlier-state",
        Vec::from_iter(names).join(" and ")
    ))
}

fn refuse(message: String) -> Obstacle {
    Obstacle::Final(CliError::Other { code: "cluster_mismatch", message, exit_code: EXIT_IDENTITY })
}
