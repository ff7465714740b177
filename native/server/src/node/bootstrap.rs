//! Bootstrap: describes the flags and the data directory to [`decide`], asks the peers, and opens
//! the directory as it has decided.
//!
//! Some things are settled before that:
//!
//! | data directory | result |
//! |---|---|
//! | of another node or cluster, or with another name or cluster token | the start is refused |
//! | etcd's | [converted](etcd_directory) with etcd's flags, or else refused |
//! | intact, with `--force-new-cluster` | the only member of a [new cluster](force) |
//!
//! Otherwise nothing is written until the node has decided to run.

use crate::node::discovery::{KnownCluster, check_join, cluster_at};
use crate::node::standby::Standby;
use crate::node::{Exit, by_address, force, inquiry, refusal};
use crate::options::{BootstrapMode, NodeOptions};
use crate::settings::Tls;
use crate::view::Position;
use raft_kv_disk::error::NodeError;
use raft_kv_disk::identity::{Identity, Origin, random};
use raft_kv_disk::markers::Marker;
use raft_kv_disk::quarantine;
use raft_kv_disk::startup::confirmation::{self, Doubt};
use raft_kv_disk::startup::labels::Labels;
use raft_kv_disk::startup::recovery::{self, Content, Inspected, Opened};
use raft_kv_disk::startup::{etcd_directory, halt, permission, succession, wal_dir};
use raft_kv_disk::transfer::{conversion, replace};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId, Process, StartId};
use raft_kv_protocol::text::shell;
use raft_kv_replica::fencing::Fence;
use raft_kv_replica::link::Settings;
use raft_kv_replica::startup::{
    self, Answer, Bootstrap, Decision, Directory, Flags, Refusal, decide,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::warn;

/// The delay before asking again if a peer reports that this node's id is in use. The previous
/// process may have been killed a moment ago.
const TAKEN_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The delay before asking again while another cluster is in the way.
const OTHER_CLUSTER_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The result of a successful bootstrap.
#[derive(Debug)]
pub(super) struct Bootstrapped {
    /// The options, with the node's id [resolved](by_address::resolve).
    pub options: NodeOptions,
    /// What the node does. It is never [`Decision::Stop`].
    pub decision: Decision,
    /// Decides again while the node runs.
    pub fence: Fence,
    /// Whether the directory may lack something that the node has promised.
    pub is_unconfirmed: bool,
    /// The data directory and the recovered state.
    pub opened: Opened,
    /// Identifies this process in its hellos.
    pub start: StartId,
    /// The known members, other than this node.
    pub peers: Vec<(NodeId, String)>,
    /// The known addresses of the cluster.
    pub addresses: Vec<String>,
    /// Messages for the operator about the state of the directory.
    pub warnings: Vec<String>,
}

/// Checks the data directory against the flags and the peers, and opens it. `previous` is how the
/// last run in this process has ended, if there was one.
///
/// # Errors
/// The directory is unusable or belongs to another node or cluster, no `--join` address responds,
/// or the node has decided to stop.
pub(super) async fn bootstrap(
    options: &NodeOptions,
    tls: &Tls,
    standby: &mut Standby<'_>,
    previous: Option<&Exit>,
) -> Result<Bootstrapped, NodeError> {
    let (dir, connect) = (&options.data_dir, &tls.connect_options());
    let is_by_address = matches!(options.mode, BootstrapMode::ByAddress(_));
    let is_forced = matches!(&options.mode, BootstrapMode::ByAddress(it) if it.is_forced);
    replace::settle(dir)?;
    if halt::read(dir)?.is_none() {
        let may_force =
            is_forced && !matches!(previous, Some(Exit::Corruption(_) | Exit::Stale { .. }));
        rewrite(options, tls, standby, may_force).await?;
    }
    let inspected = recovery::inspect(dir)?.with_wal_dir(options.wal_dir.clone());
    inspected.check_cluster_version(options.cluster_version_max)?;
    inspected.check_commands()?;
    let labels = Labels::new(&options.profile.name, options.cluster_token.as_deref());
    let labels = labels.check(dir, &inspected)?;
    // The peers may be restarting at the same moment, so it would take long to ask them again.
    let (options, mut answers) = match previous {
        Some(Exit::Decided(resolved, answers)) => ((**resolved).clone(), Some(answers.clone())),
        _ => (by_address::resolve(options, connect, &inspected).await?, None),
    };
    let expected_cluster = match &options.mode {
        BootstrapMode::Cluster(addresses) => Some(cluster_at(&options, addresses, &inspected)),
        BootstrapMode::Join(_) | BootstrapMode::ByAddress(_) => None,
    };
    inspected.check_owner(options.id, expected_cluster)?;
    let mut known = KnownCluster::discover(&options, connect, &inspected).await?;
    inspected.check_owner(options.id, Some(known.cluster))?;
    known.members.retain(|(id, address)| *id != options.id && *address != options.address);

    let mut start = Start::new(&options, inspected, &known, previous)?;
    let deadline = Instant::now() + 2 * Settings::new(&options.timing).silence_timeout;
    let (decision, answers) = loop {
        // Some refusals need no answer, and no peer should hear of such a node.
        let answers = match (answers.take(), decide(&start.flags, &start.directory, &[])) {
            (Some(answers), _) => answers,
            (None, Decision::Stop(_)) => Vec::new(),
            (None, _) => start.ask(tls, &known).await,
        };
        match decide(&start.flags, &start.directory, &answers) {
            Decision::Stop(Refusal::Unwelcome(Error::NodeTaken { .. }))
                if Instant::now() < deadline =>
            {
                sleep(TAKEN_RETRY_DELAY).await;
            }
            // As in etcd, a cluster can be rebuilt in place, one member at a time.
            Decision::Stop(refusal) if is_by_address && refusal::is_temporary(&refusal) => {
                warn!("{}", refusal::waiting_message(&refusal));
                sleep(OTHER_CLUSTER_RETRY_DELAY).await;
            }
            Decision::Stop(refusal) => return Err(start.refuse(&refusal)),
            _ if startup::is_stale(&answers) => start.on_stale(false),
            decision => break (decision, answers),
        }
    };
    check_join(&options, connect, &start.inspected).await?;
    let is_fellow = |answer: &Answer| answer.announcement().is_some_and(|other| other.has_data);
    if let (Content::Empty, true, Some(wal_dir), false) = (
        &start.inspected.content,
        start.flags.is_initial_member() && start.flags.bootstrap != Bootstrap::Forbidden,
        &options.wal_dir,
        answers.iter().any(is_fellow),
    ) {
        wal_dir::check_unused(dir, wal_dir)?;
    }
    let bootstrapped = start.open(decision, known)?;
    Marker::Forced.of(dir).set(is_forced)?;
    labels.record(dir);
    Ok(bootstrapped)
}

/// Converts etcd's directory, and forces a new cluster, if the node's flags ask for that.
async fn rewrite(
    options: &NodeOptions,
    tls: &Tls,
    standby: &mut Standby<'_>,
    may_force: bool,
) -> Result<(), NodeError> {
    let initial = if let BootstrapMode::ByAddress(it) = &options.mode { Some(it) } else { None };
    if let Some(initial) = initial.filter(|_| etcd_directory::needs_conversion(&options.data_dir)) {
        let progress = standby.begin("converting the data of etcd")?;
        let conversion = conversion::Conversion {
            data_dir: &options.data_dir,
            wal_dir: options.wal_dir.as_deref(),
            address: &options.address,
            cluster_token: options.cluster_token.as_ref(),
            initial_members: initial.addresses.len(),
            is_forced: initial.is_forced,
        };
        conversion::convert(conversion, &progress)?;
    }
    options.wal_dir.iter().try_for_each(|dir| wal_dir::follow(&options.data_dir, dir))?;
    if let Some(initial) = initial.filter(|_| may_force) {
        let connect = &tls.connect_options();
        force::new_cluster(options, initial.is_address_given, connect, standby).await?;
    }
    Ok(())
}

/// A node that has read its directory, and has yet to decide.
struct Start<'a> {
    options: &'a NodeOptions,
    inspected: Inspected,
    flags: Flags,
    directory: Directory,
    /// The stored identity with this start counted, or a new incarnation.
    identity: Identity,
    /// Tells this process from others with the same start count.
    nonce: u32,
    /// Why the stored incarnation cannot continue.
    corruption: Option<String>,
    doubt: Option<Doubt>,
}

impl<'a> Start<'a> {
    fn new(
        options: &'a NodeOptions,
        inspected: Inspected,
        known: &KnownCluster,
        previous: Option<&Exit>,
    ) -> Result<Self, NodeError> {
        let (dir, cluster) = (&options.data_dir, known.cluster);
        let (stored, corruption) = match (&inspected.content, previous) {
            (Content::Empty, _) => (None, None),
            (Content::Corrupt { reason, .. }, _) | (_, Some(Exit::Corruption(reason))) => {
                (None, Some(reason.clone()))
            }
            (Content::Intact(recovered), _) => (Some(recovered), None),
        };
        let flags = Flags {
            is_directory_assumed: matches!(inspected.content, Content::Empty)
                && options.has_default_data_dir
                && !options.is_local(),
            ..flags(options)
        };
        // The cluster of a sole initial member may have grown, but only its data could tell where.
        let has_peers = match &options.mode {
            BootstrapMode::Join(addresses) if addresses.is_empty() => !known.members.is_empty(),
            _ => !(flags.is_initial_member() && flags.initial_members.len() == 1),
        };
        let doubt = stored.map_or(Ok(None), |_| confirmation::doubt(dir, &inspected))?;
        let identity = match stored {
            Some(recovered) => recovered.identity.clone().started(),
            None => new_incarnation(options, cluster)?,
        };
        let directory = Directory {
            cluster,
            content: match corruption {
                Some(_) => startup::Content::Corrupt { has_peers },
                None => startup::Content::of(Position::before_start(&inspected).standing()),
            },
            // Release 0.4 recorded no place, and gave this origin to every empty initial member.
            is_initial_member: identity.origin != Origin::Joined
                && Marker::Place.of(dir).exists()?,
            is_doubted: doubt.is_some(),
            has_quarantined_data: quarantine::has_data(dir),
            marker: halt::read(dir)?,
            succession: succession::read(dir, cluster),
            unfenced_from: halt::unfenced_from(dir)?,
        };
        let nonce = random()? as u32;
        let mut start =
            Self { options, inspected, flags, directory, identity, nonce, corruption, doubt };
        if let Some(Exit::Stale { is_vouched_for }) = previous {
            start.on_stale(*is_vouched_for);
        }
        Ok(start)
    }

    fn id(&self) -> StartId {
        StartId::new(self.identity.starts, self.nonce)
    }

    async fn ask(&self, tls: &Tls, known: &KnownCluster) -> Vec<Answer> {
        let fence = Fence::new(self.flags.clone(), self.directory.clone());
        let own = fence.announcement(Position::before_start(&self.inspected).standing());
        inquiry::ask(self.options, tls, (&self.identity, self.id()), &own, known).await
    }

    /// A peer has seen a later start. It accepts this process once that has a higher count.
    fn on_stale(&mut self, is_vouched_for: bool) {
        self.identity.starts = self.identity.starts.saturating_add(Process::STALE_STARTS);
        if !is_vouched_for {
            (self.doubt, self.directory.is_doubted) = (Some(Doubt::Stale), true);
        }
    }

    fn refuse(self, refusal: &Refusal) -> NodeError {
        if let (Refusal::SoleMemberCorrupt, Some(reason)) = (refusal, &self.corruption) {
            return self.inspected.sole_member_error(reason);
        }
        drop(self.inspected);
        refusal::execute(self.options, refusal)
    }

    /// Opens the directory for what the node has decided to do.
    fn open(self, decision: Decision, known: KnownCluster) -> Result<Bootstrapped, NodeError> {
        let start = self.id();
        let Self { options, inspected, mut flags, mut directory, mut identity, .. } = self;
        let (dir, path) = (&options.data_dir, options.data_dir.display());
        let cluster = match decision {
            Decision::Create => flags.new_cluster,
            Decision::Join(cluster) => cluster,
            _ => identity.cluster,
        };
        let has_other_cluster = cluster != identity.cluster;
        if has_other_cluster {
            identity = new_incarnation(options, cluster)?;
        }
        let start = if has_other_cluster { StartId::new(1, self.nonce) } else { start };
        if decision == Decision::Create {
            identity.origin = Origin::Bootstrapped(flags.initial_members.clone());
        } else if !matches!(decision, Decision::Resume { .. }) {
            identity.origin = Origin::Joined;
        }
        let mut warnings = Vec::new();
        let doubt = self.doubt.filter(|_| !has_other_cluster);
        if let Some(doubt) = doubt {
            // The repair of the log destroys the evidence, and so does the new place.
            Marker::Unconfirmed.of(dir).set(true)?;
            warnings.extend((!known.members.is_empty()).then(|| unconfirmed(options, doubt)));
        }
        let is_replaced = has_other_cluster && inspected.cluster().is_some();
        let opened = if self.corruption.is_some() || is_replaced {
            inspected.quarantine_and_open(identity)?
        } else {
            inspected.open(identity)?
        };
        if let Some(reason) = &self.corruption {
            warnings.push(format!(
                "data directory {path} is unusable: {reason}; its files are quarantined as \
                 corrupt-*, and the node will catch up if the other members have a leader"
            ));
        } else if has_other_cluster && cluster != flags.new_cluster {
            warnings.push(format!(
                "data directory {path} is empty, and the other members were restored from a \
                 backup; joining cluster {cluster} without a vote until the node has caught up"
            ));
        }
        warnings.extend(opened.repair.clone());
        confirmation::record_place(dir, opened.identity.segment.max(1));
        Marker::Unconfirmed.of(dir).set(doubt.is_some())?;
        // A fence does not hold a node without data, and must not apply to the data that it gets.
        halt::clear_fence(dir)?;

        flags.is_directory_assumed = false;
        directory = Directory {
            cluster,
            is_initial_member: decision == Decision::Create,
            // The replica keeps the doubt from here on.
            is_doubted: false,
            has_quarantined_data: quarantine::has_data(dir),
            marker: None,
            succession: directory.succession.filter(|_| !has_other_cluster),
            ..directory
        };
        Ok(Bootstrapped {
            options: options.clone(),
            decision,
            fence: Fence::new(flags, directory),
            is_unconfirmed: doubt.is_some(),
            opened,
            start,
            peers: known.members,
            addresses: known.addresses,
            warnings,
        })
    }
}

/// What the resolved `options` and `raft-kv init` have told the node.
pub(super) fn flags(options: &NodeOptions) -> Flags {
    let initial_members = options.initial_members().to_vec();
    let bootstrap = if permission::exists(&options.data_dir, options.archive.is_some()) {
        Bootstrap::Permitted
    } else if options.no_bootstrap {
        Bootstrap::Forbidden
    } else {
        Bootstrap::Unanimous
    };
    Flags {
        node: options.id,
        address: options.address.clone(),
        new_cluster: options.cluster_id(&initial_members),
        initial_members,
        bootstrap,
        is_directory_assumed: false,
        is_local: options.is_local(),
    }
}

fn new_incarnation(options: &NodeOptions, cluster: ClusterId) -> Result<Identity, NodeError> {
    Ok(Identity {
        cluster,
        node: options.id,
        incarnation: Incarnation(random()?.max(1)),
        salt: random()? as u32,
        starts: 1,
        segment: 0,
        origin: Origin::Joined,
    })
}

fn unconfirmed(options: &NodeOptions, doubt: Doubt) -> String {
    format!(
        "data directory {0} {1}, so this node is unconfirmed; a leader confirms it at once, and \
         without one its vote counts only if all voters are up, or after raft-kv confirm \
         --data-dir {0}",
        shell::path(&options.data_dir),
        doubt.describe()
    )
}
