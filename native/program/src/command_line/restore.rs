//! `raft-kv restore`: creates one node's data directory for a new cluster.
//!
//! Every check precedes the first change, so a refusal leaves the directory as it was.

use super::archive;
use super::restore_source::{PeerTlsArgs, check_has_no_leader};
use super::restore_target::{Target, TargetArgs};
use crate::command_line::report::{HashCheck, Report, refusal};
use crate::error::ExitError;
use clap::Args;
use raft_kv_admin::escape;
use raft_kv_backup::source::{Loaded, Place};
use raft_kv_backup::{Backup, Progress, Summary};
use raft_kv_cli::shared::{
    ArchiveArgs, IntentArgs, LossArgs, MomentArgs, Refusal, RevisionArgs, check_source,
    describe_source, time_and_age,
};
use raft_kv_consensus::Member;
use raft_kv_net::clock::format_time;
use raft_kv_protocol::announcement::{Intent, Succession};
use raft_kv_protocol::api::Moment;
use raft_kv_protocol::id::{ClusterId, Incarnation, Index, NodeId};
use raft_kv_protocol::text::shell;
use raft_kv_server::data_dir::{self, Comparison, Occupant};
use serde_json::json;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

pub(super) const EXAMPLES: &str = "\
Examples:
  On each machine, with the same file and list, and its own --id:
    raft-kv restore monday.backup --id 1 --cluster db1:8001,db2:8001,db3:8001 --data-dir data
    raft-kv --id 1 --cluster db1:8001,db2:8001,db3:8001 --data-dir data --no-bootstrap \\
      --certs-dir certs
  From an archive, first on one machine, and then with the flags that it prints on the others:
    raft-kv restore s3://backups/db --time 2027-03-01T14:05:00Z --config node.toml
  For a node that runs with etcd's flags, with the values of those flags:
    raft-kv restore etcd.db --name db1 --initial-cluster db1=https://db1:2380 --data-dir data
  After members were replaced or added, with each node's own settings:
    raft-kv restore rescue.backup --config node.toml --replace --keep-members
  As a drill, while the cluster keeps running:
    raft-kv restore monday.backup --copy --id 1 --cluster db5:8001 --data-dir drill
The result is a new cluster. A replacement stops the members of its source when it meets them, and
is refused while they have a leader. A copy stops nobody. See --replaces and --copy.
To replace one node of a working cluster, do not restore: start it with an empty directory.";

/// The arguments of `raft-kv restore`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Restore {
    /// The backup, the snapshot of etcd, - for standard input, or the archive's URL; the same on
    /// every node. An archive gives its latest state by default
    source: PathBuf,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    archive: ArchiveArgs,
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    intent: IntentArgs,
    #[command(flatten)]
    losses: LossArgs,
    /// Go on even if the source was taken without a quorum or, with --replace, if the directory has
    /// writes that it lacks. --revision, --time and, for another cluster's data, --other-cluster
    /// imply the latter
    #[arg(long)]
    discard_newer: bool,
    /// With --replace: accept the data of another cluster than the one in the directory
    #[arg(long)]
    other_cluster: bool,
    #[command(flatten)]
    revisions: RevisionArgs,
    /// Turn authentication off in the new cluster, to replace a lost root password; the same on
    /// every node. Users and roles are kept
    #[arg(long)]
    disable_auth: bool,
    #[command(flatten)]
    check: HashCheck,
    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    tls: PeerTlsArgs,
}

impl Restore {
    pub(super) fn run(&self, progress: &Progress) -> Result<Report, ExitError> {
        let (source, moment) = (&self.source, self.moment.moment());
        let target = self.target.clone().resolve()?;
        let Target { id, data_dir, .. } = &target;
        if !self.target.replace {
            data_dir::check_target(data_dir)?;
        }
        data_dir::check_unused(data_dir)?;
        let skips_hash_check = self.check.skip_hash_check;
        let loaded = archive::block_on(async || {
            self.archive.load(source, moment, skips_hash_check, progress).await
        })?;
        if !self.json {
            progress.erase();
            let description = escape::text(describe_source(&loaded.backup).as_bytes());
            let _ = writeln!(io::stderr(), "{description}");
        }
        let place = data_dir.display().to_string();
        let checked =
            check_source(&loaded, &place, self.losses, self.revisions, self.discard_newer);
        let (bump, revision) = checked.map_err(|refused| match refused {
            Refusal::Lossy(message) | Refusal::Stale(message) => refusal(message),
            Refusal::Revision(message) => ExitError::usage(message),
        })?;
        let Loaded { mut backup, checksum, place, .. } = loaded;
        let Summary { revision: backup_revision, keys, leases, mut warnings, .. } =
            backup.summary();
        let (members, base) = target.members(&backup)?;
        let intent = self.intent(&target, &backup, &members, &mut warnings)?;
        let (succession, occupant) = (backup.succession(intent), data_dir::occupant(data_dir));
        if intent == Intent::Replacement {
            let mut addresses = target.addresses.clone();
            addresses.extend(occupant.iter().flat_map(|it| it.addresses.clone()));
            warnings.extend(check_has_no_leader(
                &succession,
                &addresses,
                &self.tls,
                target.runs_as_etcd,
            )?);
        }
        warnings.extend(self.check_old_data(data_dir, occupant.as_ref(), &backup, progress)?);
        warnings.extend(occupant.and_then(|it| survivor_warning(&it, &succession)));
        let meaning = IntentArgs::describe(intent, &backup);
        warnings.extend(target.membership_warning(&backup));

        if self.disable_auth {
            backup.snapshot.store.disable_auth();
        }
        let restored = backup.restore(checksum, &members, base, bump, intent);
        let restored = restored.expect("the bump has been checked");
        let cluster = restored.id;
        // The process is about to end, which frees the memory much faster.
        std::mem::forget(restored.snapshot.store.clone());
        let moved = if self.target.replace {
            data_dir::replace(data_dir, restored, NodeId(*id), progress)?
        } else {
            data_dir::create(data_dir, restored, NodeId(*id), progress)?;
            None
        };

        let moved = moved.map(|path| path.display().to_string());
        let mut lines = Vec::from_iter(moved.iter().map(|it| format!("The old data is in {it}")));
        let first = revision.map_or("set by the leader's clock".to_owned(), |it| it.to_string());
        lines.extend([
            format!("Restored {keys} keys and {leases} leases into {}", data_dir.display()),
            format!("  Cluster:     {cluster}, which must be the same on every node"),
            format!("  Intent:      {meaning}"),
            format!("  Revision:    {first} ({backup_revision} in the backup)"),
        ]);
        let mut json = json!({
            "node": id,
            "cluster": cluster,
            "intent": intent,
            "revision": revision,
            "backup_revision": backup_revision,
            "keys": keys,
            "leases": leases,
            "moved": moved,
            "warnings": warnings,
        });
        let advice = place.map(|Place { timeline, moment, time }| {
            let mut flags = match moment {
                Moment::Time(time) => format!("--time {}", format_time(time)),
                Moment::Revision(revision) => format!("--revision {revision}"),
            };
            flags += &format!(" --timeline {timeline} {}", RevisionArgs::flag(bump));
            flags.extend(self.intent.stated().map(|it| format!(" {}", IntentArgs::flag(it))));
            flags.extend(self.disable_auth.then_some(" --disable-auth"));
            flags.extend(target.keeps_members.then_some(" --keep-members"));
            lines.push(format!("  Last change: {}", time_and_age(time)));
            (json["time"], json["timeline"]) = (json!(format_time(time)), json!(timeline));
            json["flags"] = json!(flags);
            format!("Restore the other nodes with {flags}")
        });
        lines.push("Start the node with its usual options and:".to_owned());
        lines.push(format!("  {}", start_command(&target)));
        lines.extend(advice);
        Ok(Report { json, lines, error: None })
    }

    /// The intent of the restore. A script that was written for `etcdutl` cannot state one, so with
    /// its flags an unclear intent gives a copy and a warning.
    fn intent(
        &self,
        target: &Target,
        backup: &Backup,
        members: &[Member],
        warnings: &mut Vec<String>,
    ) -> Result<Intent, ExitError> {
        match self.intent.intent(backup, members) {
            Err(_) if target.runs_as_etcd => {
                warnings.push(
                    "the new cluster has some of the source's addresses, but no majority, so it is \
                     a copy, and the source's members can go on serving; to have them stop, \
                     restore every node with --replaces, and otherwise confirm with --copy"
                        .to_owned(),
                );
                Ok(Intent::Copy)
            }
            intent => intent.map_err(refusal),
        }
    }

    /// Refuses to set aside data in `dir` that the flags do not give up. Returns warnings.
    fn check_old_data(
        &self,
        dir: &Path,
        occupant: Option<&Occupant>,
        backup: &Backup,
        progress: &Progress,
    ) -> Result<Vec<String>, ExitError> {
        if let Some(occupant) = occupant.filter(|it| is_unrelated(backup, it)) {
            if self.other_cluster {
                return Ok(Vec::new());
            }
            return Err(refusal(format!(
                "the directory has the data of cluster {}, and the source is from cluster {}, \
                 which had other addresses; check the source, or add --other-cluster",
                occupant.cluster, backup.cluster
            )));
        }
        if self.discard_newer || self.moment.moment().is_some() {
            return Ok(Vec::new());
        }
        let Comparison { newer, warnings } = data_dir::compare(dir, backup, progress);
        newer.map_or(Ok(warnings), |newer| {
            Err(refusal(format!(
                "{} {newer}, so nothing was changed; to keep them, restore a file from raft-kv \
                 export of this directory (with --salvage if it is corrupt; for etcd's, a newer \
                 snapshot), and to give \
                 them up, add --discard-newer",
                dir.display()
            )))
        })
    }
}

/// Whether `backup` is known to be from a cluster that has nothing to do with the `occupant`'s. The
/// data of etcd names no cluster.
fn is_unrelated(backup: &Backup, occupant: &Occupant) -> bool {
    let source = backup.cluster;
    let own_source = occupant.succession.as_ref().map(|own| own.source_cluster);
    let is_related =
        own_source.into_iter().chain([occupant.cluster]).any(|it| it.has_same_addresses(source));
    !is_related && source != ClusterId::default() && occupant.last.index > Index(0)
}

/// A warning if the `occupant` has fellow members that the new cluster will not stop, as when one
/// backup is restored twice.
fn survivor_warning(occupant: &Occupant, succession: &Succession) -> Option<String> {
    let has_fellows = occupant.incarnation != Incarnation::UNKNOWN && occupant.addresses.len() > 1;
    (has_fellows && !succession.replaces(occupant.incarnation)).then(|| {
        format!(
            "the directory belonged to cluster {} [{}], which the new cluster does not stop, \
             because it {}; unless that cluster is to go on, restore or set aside the data of each \
             of its members",
            occupant.cluster,
            occupant.addresses.join(", ").escape_debug(),
            if succession.is_from(occupant.incarnation) {
                "is a copy"
            } else {
                "replaces only the cluster that has made the backup"
            }
        )
    })
}

fn start_command(target: &Target) -> String {
    let (id, dir) = (target.id, shell::path(&target.data_dir));
    if target.runs_as_etcd {
        format!("raft-kv etcd --data-dir {dir}")
    } else if target.keeps_members {
        format!("raft-kv --id {id} --data-dir {dir}")
    } else {
        let list = shell::word(target.addresses.join(","));
        format!("raft-kv --id {id} --cluster {list} --data-dir {dir} --no-bootstrap")
    }
}
