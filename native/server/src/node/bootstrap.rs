//! Bootstrap: describes the flags and the data directory to a [`Start`], asks the peers for it, and
//! opens the directory as it has decided.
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
use crate::node::{Previous, by_address, force, inquiry, messages};
use crate::options::{BootstrapMode, NodeOptions};
use crate::settings::Tls;
use raft_kv_consensus::Hold;
use raft_kv_disk::error::NodeError;
use raft_kv_disk::identity::{Identity, Origin, random};
use raft_kv_disk::markers::Marker;
use raft_kv_disk::quarantine;
use raft_kv_disk::startup::hold::{self, Doubt};
use raft_kv_disk::startup::labels::Labels;
use raft_kv_disk::startup::recovery::{self, Content, Inspected, Opened};
use raft_kv_disk::startup::{etcd_directory, permission, place, succession, wal_dir};
use raft_kv_disk::transfer::{conversion, replace};
use raft_kv_net::clock::Clock;
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId, StartId};
use raft_kv_protocol::text::shell;
use raft_kv_replica::Standing;
use raft_kv_replica::lifecycle::{
    Bootstrap, Decision, Directory, Flags, Next, Opening, Refusal, Restart, Start,
};
use tokio::time::sleep;
use tracing::warn;

/// The result of a successful bootstrap.
#[derive(Debug)]
pub(super) struct Bootstrapped {
    /// The options, with the node's id [resolved](by_address::resolve).
    pub options: NodeOptions,
    /// What the node has decided.
    pub opening: Opening,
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
/// or the node has decided to exit.
pub(super) async fn bootstrap(
    options: &NodeOptions,
    tls: &Tls,
    standby: &mut Standby<'_>,
    previous: Option<&Previous>,
    clock: Clock,
) -> Result<Bootstrapped, NodeError> {
    let (dir, connect) = (&options.data_dir, &tls.connect_options());
    let runs_as_etcd = matches!(options.mode, BootstrapMode::ByAddress(_));
    let is_forced = matches!(&options.mode, BootstrapMode::ByAddress(it) if it.is_forced);
    replace::settle(dir)?;
    if !hold::read(dir)?.holds.stops() {
        rewrite(options, tls, standby, is_forced && previous.is_none()).await?;
    }
    let inspected = recovery::inspect(dir)?.with_wal_dir(options.wal_dir.clone());
    inspected.check_cluster_version(options.cluster_version_max)?;
    inspected.check_commands()?;
    let record = hold::read(dir)?;
    let labels = Labels::new(&options.profile.name, options.cluster_token.as_deref());
    let labels = labels.check(dir, &inspected)?;
    let options = &match previous {
        Some(Previous { restart: Restart::Decided(_) | Restart::Empty(_), options }) => {
            options.clone()
        }
        _ => by_address::resolve(options, connect, &inspected, &record.data_at).await?,
    };
    let listed = match &options.mode {
        BootstrapMode::Cluster(addresses) => {
            // Only a member that has joined later has an id outside the list of today's members.
            let is_typo = !options.is_initial_member() && addresses.contains(&options.address);
            if is_typo && inspected.cluster().is_none() {
                return Err(NodeError::options(options.outside_of(addresses)));
            }
            Some(cluster_at(options, addresses, connect, (&inspected, &record)).await)
        }
        BootstrapMode::Join(_) | BootstrapMode::ByAddress(_) => None,
    };
    inspected.check_owner(options.id, listed)?;
    let mut known = KnownCluster::discover(options, connect, &inspected, listed).await?;
    inspected.check_owner(options.id, Some(known.cluster))?;
    known.members.retain(|(id, address)| *id != options.id && *address != options.address);

    let restart = previous.map(|previous| &previous.restart);
    let found = Found::new(options, inspected, known.cluster, restart)?;
    let flags = Flags {
        is_directory_assumed: matches!(found.inspected.content, Content::Empty)
            && options.has_default_data_dir
            && !options.is_local(),
        runs_as_etcd,
        ..flags(options)
    };
    let may_create = flags.is_initial_member() && flags.bootstrap != Bootstrap::Forbidden;
    let directory = Directory { record, ..found.directory()? };
    let now = (&options.timing, clock.now());
    let mut start = Start::new(flags, directory, standing(&found.inspected), restart, now);
    let opening = loop {
        match start.poll(clock.now()) {
            Next::Ask { pause, obstacle } => {
                if obstacle.is_some() {
                    warn!("{}", messages::OTHER_CLUSTER);
                }
                sleep(pause).await;
                let process = (&found.identity, StartId::new(start.count(), found.nonce));
                start.on_answers(inquiry::ask(options, tls, process, &start, &known).await);
            }
            Next::Run(opening) => break *opening,
            Next::Exit(refusal) => return Err(found.refuse(&refusal)),
        }
    };
    check_join(options, connect, &found.inspected, &opening.record).await?;
    let is_new = matches!(found.inspected.content, Content::Empty)
        && !matches!(opening.decision, Decision::Join(_));
    if let Some(wal_dir) = options.wal_dir.as_ref().filter(|_| is_new && may_create) {
        wal_dir::check_unused(dir, wal_dir)?;
    }
    let bootstrapped = found.open(opening, known)?;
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

/// What a node has found in its directory.
struct Found<'a> {
    options: &'a NodeOptions,
    inspected: Inspected,
    /// The stored identity, or a new incarnation.
    identity: Identity,
    /// Tells this process from others with the same start count.
    nonce: u32,
    /// Why the stored incarnation cannot continue.
    corruption: Option<String>,
    doubt: Option<Doubt>,
}

impl<'a> Found<'a> {
    fn new(
        options: &'a NodeOptions,
        inspected: Inspected,
        cluster: ClusterId,
        restart: Option<&Restart>,
    ) -> Result<Self, NodeError> {
        let (stored, corruption) = match (&inspected.content, restart) {
            (Content::Empty, _) => (None, None),
            (Content::Corrupt { reason, .. }, _) | (_, Some(Restart::Corrupt(reason))) => {
                (None, Some(reason.clone()))
            }
            (Content::Intact(recovered), _) => (Some(recovered.identity.clone()), None),
        };
        let identity = stored.map_or_else(|| new_incarnation(options, cluster), Ok)?;
        let doubt = hold::doubt(&options.data_dir, &inspected)?;
        Ok(Self { options, inspected, identity, nonce: random()? as u32, corruption, doubt })
    }

    /// Describes the directory, except for its record.
    fn directory(&self) -> Result<Directory, NodeError> {
        let (dir, Identity { cluster, starts, origin, .. }) =
            (&self.options.data_dir, &self.identity);
        Ok(Directory {
            cluster: *cluster,
            starts: *starts,
            is_corrupt: self.corruption.is_some(),
            // Release 0.4 recorded no place, and gave this origin to every empty initial member.
            is_initial_member: *origin != Origin::Joined && Marker::Place.of(dir).exists()?,
            is_doubted: self.doubt.is_some(),
            has_quarantined_data: quarantine::has_data(dir),
            succession: succession::read(dir, *cluster),
            ..Directory::default()
        })
    }

    fn refuse(&self, refusal: &Refusal) -> NodeError {
        match (refusal, &self.corruption) {
            (Refusal::SoleMemberCorrupt, Some(reason)) => self.inspected.sole_member_error(reason),
            _ => messages::exit(self.options, refusal),
        }
    }

    /// Opens the directory for what the node has decided to do.
    fn open(self, opening: Opening, known: KnownCluster) -> Result<Bootstrapped, NodeError> {
        let mut warnings = Vec::from_iter(self.warning(&opening, &known));
        let Self { options, inspected, mut identity, nonce, .. } = self;
        let dir = &options.data_dir;
        if opening.cluster != identity.cluster {
            identity = new_incarnation(options, opening.cluster)?;
        }
        identity.starts = opening.starts;
        match opening.decision {
            Decision::Create => {
                identity.origin = Origin::Bootstrapped(options.initial_members().to_vec());
            }
            Decision::Resume => {}
            _ => identity.origin = Origin::Joined,
        }
        let opened = match (inspected.cluster(), opening.starts_over) {
            (Some(_), false) => {
                hold::write(dir, &opening.record)?;
                inspected.open(identity)?
            }
            (None, _) if matches!(inspected.content, Content::Empty) => inspected.open(identity)?,
            _ => inspected.quarantine_and_open(identity)?,
        };
        hold::write(dir, &opening.record)?;
        place::record(dir, opened.identity.segment.max(1));
        warnings.extend(opened.repair.clone());
        Ok(Bootstrapped {
            options: options.clone(),
            start: StartId::new(opening.starts, nonce),
            opening,
            opened,
            peers: known.members,
            addresses: known.addresses,
            warnings,
        })
    }

    /// What the operator must know about the way in which the directory is opened.
    fn warning(&self, opening: &Opening, known: &KnownCluster) -> Option<String> {
        let (dir, cluster) = (&self.options.data_dir, opening.cluster);
        let path = dir.display();
        if let Some(reason) = &self.corruption {
            return Some(format!(
                "data directory {path} is unusable: {reason}; its files are quarantined as \
                 corrupt-*, and the node will catch up if the other members have a leader"
            ));
        }
        let listed = self.options.cluster_id(self.options.initial_members());
        if opening.starts_over && cluster != listed && cluster.has_same_addresses(listed) {
            return Some(format!(
                "data directory {path} is empty, and the other members were restored from a \
                 backup; joining cluster {cluster} without a vote until the node has caught up"
            ));
        }
        let finding = match self.doubt {
            _ if opening.starts > self.identity.starts + 1 => {
                "is an old copy of a directory that has been used since"
            }
            Some(Doubt::Copied) => "was copied or moved",
            Some(Doubt::CorruptRecord) => "has lost the last record of its log, which was corrupt",
            None => "has not been confirmed since an earlier start",
        };
        let is_unconfirmed = opening.record.holds.contains(Hold::Unconfirmed);
        (is_unconfirmed && !known.members.is_empty()).then(|| {
            format!(
                "data directory {} {finding}, so this node is unconfirmed; a leader confirms it at \
                 once, and without one its vote counts only if all voters are up, or after \
                 raft-cli recover vote",
                shell::path(dir)
            )
        })
    }
}

/// The standing of a node that has yet to start on the `inspected` directory.
fn standing(inspected: &Inspected) -> Standing {
    let mut standing = Standing { has_data: !inspected.has_no_log(), ..Standing::default() };
    if let Content::Intact(recovered) = &inspected.content {
        standing.configuration = recovered.configuration().cloned().unwrap_or_default();
        standing.has_formed = recovered.has_formed();
    }
    standing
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
        runs_as_etcd: false,
    }
}

/// The identity of an incarnation that has yet to start.
pub(super) fn new_incarnation(
    options: &NodeOptions,
    cluster: ClusterId,
) -> Result<Identity, NodeError> {
    Ok(Identity {
        cluster,
        node: options.id,
        incarnation: Incarnation(random()?.max(1)),
        salt: random()? as u32,
        starts: 0,
        segment: 0,
        origin: Origin::Joined,
    })
}
