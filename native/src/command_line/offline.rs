//! The subcommands of `raft-kv` that work on files while no node runs: `export`, `restore` and
//! `inspect`.

use super::archive;
use super::restore_target::{Target, TargetArgs};
use crate::error::ExitError;
use clap::{Args, Subcommand};
use raft_kv_backup::archive::is_archive;
use raft_kv_backup::file::{self, PartialBackup, Verified};
use raft_kv_backup::{Backup, Format, Progress, REVISION_BUMP, Size, Source, Summary};
use raft_kv_cli::shared::{ArchiveArgs, EXIT_IDENTITY, MomentArgs, describe_source, time_and_age};
use raft_kv_core::id::{ClusterId, Index, NodeId};
use raft_kv_net::clock::format_time;
use raft_kv_server::data_dir::{self, Occupant};
use serde_json::{Value, json};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

const EXPORT_EXAMPLES: &str = "\
Examples:
  raft-kv export --data-dir raft-data/node-1 rescue.backup
  raft-kv export --format etcd --from monday.backup snapshot.db
  raft-kv export --from s3://backups/db --time 1h earlier.backup
For a running cluster, use raft-cli backup or etcdctl snapshot save. Of several stopped nodes,
export the one whose last entry has the highest term, and then the highest index (raft-kv inspect
DIR). The source is not changed.";

const RESTORE_EXAMPLES: &str = "\
Examples:
  On each machine, with the same file and list, and its own --id:
    raft-kv restore monday.backup --id 1 --cluster db1:8001,db2:8001,db3:8001 --data-dir data
    raft-kv --id 1 --cluster db1:8001,db2:8001,db3:8001 --data-dir data --no-bootstrap
  From an archive, first on one machine, and then with the flags that it prints on the others:
    raft-kv restore s3://backups/db --time 2027-03-01T14:05:00Z --config node.toml
  For a node that runs with etcd's flags, with the values of those flags:
    raft-kv restore etcd.db --name db1 --initial-cluster db1=https://db1:2380,... --data-dir data
  After members were replaced or added, with each node's own settings:
    raft-kv restore rescue.backup --config node.toml --replace --keep-members
The result is a new cluster. If it has an address of the old one, it stops all old members that it
meets, so stop those first. At other addresses it is a copy, and the old cluster goes on.
To replace one node of a working cluster, do not restore: start it with an empty directory.";

const INSPECT_EXAMPLES: &str = "\
Examples:
  raft-kv inspect monday.backup
  raft-kv inspect raft-data/node-1 --json
  raft-kv inspect s3://backups/db --verify --identity backup.key
Reads and checks everything that a restore or a start would, and exits with 0 only if it is intact.
For an archive without --verify, it checks only that no object is missing.";

/// A subcommand of `raft-kv`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Command {
    /// Write a backup file or a snapshot for etcd, from a stopped node, a file or an archive
    #[command(after_help = EXPORT_EXAMPLES)]
    Export(Export),
    /// Create one node's data directory for a new cluster from a backup, a snapshot of etcd or an
    /// archive
    #[command(after_help = RESTORE_EXAMPLES)]
    Restore(Restore),
    /// Verify and summarise a backup, a snapshot of etcd, an archive, or a stopped node's directory
    #[command(after_help = INSPECT_EXAMPLES)]
    Inspect {
        /// The file, the directory, or the archive's URL
        #[arg(value_name = "FILE|DIR|URL")]
        path: PathBuf,
        /// Replay the whole archive, and compare it with the state hashes of its cluster
        #[arg(long)]
        verify: bool,
        #[command(flatten)]
        archive: ArchiveArgs,
        #[command(flatten)]
        check: HashCheck,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
}

/// The arguments of `raft-kv export`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Export {
    /// The data directory of a stopped node
    #[arg(long, value_name = "DIR", required_unless_present = "from")]
    data_dir: Option<PathBuf>,
    /// Convert this backup, snapshot of etcd or archive instead
    #[arg(long, value_name = "FILE|URL", conflicts_with = "data_dir")]
    from: Option<PathBuf>,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    archive: ArchiveArgs,
    /// The file to write, which must not exist, or - for standard output
    file: PathBuf,
    /// If the directory is corrupt, export the writes before the corruption, and say what is lost.
    /// If the node has quarantined its files as corrupt-*, and has no data since, read those
    #[arg(long, conflicts_with = "from")]
    salvage: bool,
    /// With --salvage: read the corrupt-* files even if the node has other data by now
    #[arg(long, requires = "salvage")]
    quarantined: bool,
    /// The format to write
    #[arg(long, value_enum, default_value_t = FormatArg::RaftKv)]
    format: FormatArg,
    #[command(flatten)]
    check: HashCheck,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum FormatArg {
    /// For raft-kv restore
    RaftKv,
    /// For etcdutl snapshot restore, and for raft-kv restore
    Etcd,
}

/// The option of all subcommands that read a file. It has the name that it has in etcdutl.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct HashCheck {
    /// Accept the file member/snap/db of a stopped etcd. It has no checksum, and can lack the last
    /// writes in etcd's WAL. A file with a wrong checksum is still refused
    #[arg(long)]
    skip_hash_check: bool,
}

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
    /// Add N to the revision and compact the history, so that clients never see the revision go
    /// back; the same on every node. Double it each time that you restore the same file or an older
    /// one again. 0 keeps the revision and the history, and is safe only if nothing was written
    /// after the backup [default: 10^12, or a multiple if the archive has such revisions]
    #[arg(long, value_name = "N")]
    bump_revision: Option<u64>,
    /// Turn authentication off in the new cluster, to replace a lost root password; the same on
    /// every node. Users and roles are kept
    #[arg(long)]
    disable_auth: bool,
    /// With --replace: accept the data of another cluster than the one in the directory
    #[arg(long)]
    other_cluster: bool,
    #[command(flatten)]
    check: HashCheck,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The result of a subcommand, for scripts and for people.
pub(super) struct Report {
    pub(super) json: Value,
    pub(super) lines: Vec<String>,
    /// Makes the subcommand fail after it has printed the rest.
    pub(super) error: Option<ExitError>,
}

impl Command {
    /// Runs the subcommand and prints its result.
    ///
    /// # Errors
    /// A file or directory is unusable. No backup or data directory has then been completed.
    pub(crate) fn run(self) -> Result<(), ExitError> {
        let (Self::Export(Export { json, .. })
        | Self::Restore(Restore { json, .. })
        | Self::Inspect { json, .. }) = self;
        let progress = Progress::new(!json);
        let is_piped = matches!(&self, Self::Export(it) if file::is_standard_stream(&it.file));
        let report = match self {
            Self::Export(arguments) => export(&arguments, &progress),
            Self::Restore(restore) => restore.run(&progress),
            Self::Inspect { path, verify, archive, check, .. } => {
                match archive::url(&archive, &path, None)? {
                    Some(url) => archive::inspect(url, &archive, verify, &progress),
                    None => inspect(&path, check, &progress),
                }
            }
        }?;
        drop(progress);
        let text = if json { report.json.to_string() } else { report.lines.join("\n") };
        // The reader may have closed the pipe.
        let _ = if is_piped {
            writeln!(io::stderr(), "{text}")
        } else {
            writeln!(io::stdout(), "{text}")
        };
        let warnings = report.json["warnings"].as_array().filter(|_| !json);
        for warning in warnings.into_iter().flatten().filter_map(Value::as_str) {
            let _ = writeln!(io::stderr(), "warning: {warning}");
        }
        report.error.map_or(Ok(()), Err)
    }
}

fn export(arguments: &Export, progress: &Progress) -> Result<Report, ExitError> {
    let Export { data_dir, from, moment, archive, file, salvage, format, check, .. } = arguments;
    let format = match format {
        FormatArg::RaftKv => Format::RaftKv,
        FormatArg::Etcd => Format::Etcd,
    };
    let is_piped = file::is_standard_stream(file);
    if !is_piped && data_dir.as_ref().is_some_and(|dir| is_inside(file, dir)) {
        return Err(ExitError::usage(format!(
            "{} is inside the data directory; write the backup elsewhere",
            file.display()
        )));
    }
    // The file may be the only backup of a cluster that is lost.
    if !is_piped && file.symlink_metadata().is_ok() {
        return Err(ExitError::usage(format!(
            "{} already exists; choose another name, or move that file away",
            file.display()
        )));
    }
    let source = data_dir.as_ref().or(from.as_ref()).expect("clap requires one");
    // A state from quarantined files reads its values from this directory until it is written.
    let mut _temporary = None;
    let (node, backup) = if let Some(url) = archive::url(archive, source, moment.moment())? {
        (None, archive::read(url, archive, moment.moment(), progress)?.backup)
    } else if from.is_some() {
        let (backup, _) = file::read(source, check.skip_hash_check, progress)?;
        (None, backup)
    } else if *salvage {
        let rescued = data_dir::salvage(source, arguments.quarantined, progress)?;
        _temporary = rescued.temporary;
        (Some(rescued.node), rescued.backup)
    } else {
        data_dir::read(source, false, progress).map(|(node, backup)| (Some(node), backup))?
    };
    let mut summary = backup.summary();
    summary.warnings.extend(format.warning(&backup));
    let (verified, target) = if is_piped {
        file::print(&backup, format)?;
        (None, "standard output".into())
    } else {
        let verified = PartialBackup::create(file)?.save(&backup, format, progress)?;
        (Some(verified), file.to_string_lossy())
    };
    let source = node.map_or_else(|| source.display().to_string(), |node| format!("node {node}"));
    let title = format!("Exported {source} to {target}");
    let mut report = describe(title, &summary, verified);
    report.lines.extend(summary.uncommitted.map(|entries| {
        format!(
            "Included, but not known to be committed: {entries}. Their clients were told either \
             that the writes succeeded or that the outcome is unknown."
        )
    }));
    if let Some(node) = node {
        report.lines.push("Writes that never reached this node are not included.".to_owned());
        report.json["node"] = json!(node);
    }
    Ok(report)
}

/// Whether `file` would be somewhere in `directory`.
fn is_inside(file: &Path, directory: &Path) -> bool {
    file::parent(file)
        .canonicalize()
        .is_ok_and(|it| directory.canonicalize().is_ok_and(|dir| it.starts_with(dir)))
}

fn inspect(path: &Path, check: HashCheck, progress: &Progress) -> Result<Report, ExitError> {
    let name = path.display();
    if !path.is_dir() {
        let (backup, verified) = file::read(path, check.skip_hash_check, progress)?;
        let verdict = if check.skip_hash_check { "readable" } else { "intact" };
        let title = format!("Backup {name} is {verdict}");
        let mut summary = backup.summary();
        if summary.source == Source::Etcd {
            summary.warnings.extend(Format::Etcd.warning(&backup));
        }
        return Ok(describe(title, &summary, Some(verified)));
    }
    if is_archive(path) {
        return Err(ExitError::usage(format!(
            "{name} is an archive; give it as file:// followed by its absolute path"
        )));
    }
    let (node, backup) = data_dir::read(path, false, progress)?;
    let title = format!("Data directory {name} of node {node} is intact");
    let mut report = describe(title, &Summary { created_at: None, ..backup.summary() }, None);
    report.json["node"] = json!(node);
    Ok(report)
}

/// Describes a backup `file`, or a data directory if there is none.
fn describe(title: String, summary: &Summary, file: Option<Verified>) -> Report {
    let mut report = Report { json: json!(summary), lines: vec![title], error: None };
    let mut row = |name: &str, value: String| report.lines.push(format!("  {name:<13}{value}"));
    if let Some(Verified { bytes, checksum }) = file {
        let source = match summary.source {
            Source::Cluster => "a running cluster",
            Source::DataDirectory => "a stopped node",
            Source::Etcd => "a snapshot in etcd's format",
        };
        let time = summary.created_at.as_deref().unwrap_or("at an unknown time");
        row("Created:", format!("{time}, from {source}"));
        row("File:", format!("{}, checksum {checksum}", Size(bytes)));
        report.json["bytes"] = json!(bytes);
        report.json["checksum"] = json!(checksum.to_string());
    }
    let Summary { cluster, members, last_term, last_index, revision, keys, leases, .. } = summary;
    if summary.source != Source::Etcd {
        row("Cluster:", format!("{cluster} [{}]", members.join(", ")));
        row("Last entry:", format!("term {last_term}, index {last_index}"));
        let unknown = summary.uncommitted.map(|entries| format!("not known for {entries}"));
        row("Committed:", unknown.unwrap_or_else(|| "all entries".to_owned()));
    }
    let oldest = summary.compact_revision.0.max(1);
    row("Revision:", format!("{revision}, with history from {oldest}"));
    row("Keys:", format!("{keys}, {} with history", Size(summary.store_bytes)));
    row("Leases:", leases.to_string());
    let auth = if summary.is_auth_enabled { "on" } else { "off" };
    row(
        "Users:",
        format!("{}, with {} roles; authentication is {auth}", summary.users, summary.roles),
    );
    report
}

impl Restore {
    fn run(self, progress: &Progress) -> Result<Report, ExitError> {
        let (source, moment) = (self.source, self.moment.moment());
        let replace = self.target.replace;
        let target = self.target.resolve()?;
        let Target { id, data_dir, .. } = &target;
        if !replace {
            data_dir::check_target(data_dir)?;
        }
        let (mut backup, checksum, bump, archived) =
            match archive::url(&self.archive, &source, moment)? {
                Some(url) => {
                    let archive::Archived { backup, checksum, bump, flags, time, timeline } =
                        archive::read(url, &self.archive, moment, progress)?;
                    (backup, checksum, bump, Some((flags, time, timeline)))
                }
                None => {
                    let (backup, verified) =
                        file::read(&source, self.check.skip_hash_check, progress)?;
                    (backup, verified.checksum, REVISION_BUMP, None)
                }
            };
        let bump_revision = self.bump_revision.unwrap_or(bump);
        if !self.json {
            progress.erase();
            let _ = writeln!(io::stderr(), "{}", describe_source(&backup));
        }
        if self.disable_auth {
            backup.disable_auth();
        }
        let Summary { revision: backup_revision, keys, leases, mut warnings, .. } =
            backup.summary();
        if let Some(occupant) = data_dir::occupant(data_dir) {
            if !self.other_cluster {
                check_same_cluster(&backup, &occupant)?;
            }
            warnings.extend(newer_data_warning(&backup, &occupant));
        }
        warnings.extend(target.membership_warning(&backup));
        let (members, base) = target.members(&backup)?;
        let restored = backup.restore(checksum, &members, base, bump_revision);
        let restored = restored.ok_or_else(|| {
            ExitError::usage(format!(
                "revision {backup_revision} cannot be raised by {bump_revision}; give a smaller \
                 --bump-revision"
            ))
        })?;
        let cluster = restored.id;
        let revision = restored.snapshot.store.revision();
        let is_member = members.iter().any(|member| member.id == NodeId(*id));
        let moved = if !is_member {
            data_dir::move_aside(data_dir)?
        } else if replace {
            data_dir::replace(data_dir, restored, NodeId(*id), progress)?
        } else {
            data_dir::create(data_dir, restored, NodeId(*id), progress)?;
            None
        };
        let moved = moved.map(|path| path.display().to_string());
        let mut lines = Vec::from_iter(moved.iter().map(|it| format!("The old data is in {it}")));
        if !is_member {
            lines.push(format!("Node {id} is not an initial member; start it, and add it again"));
            let json = json!({ "node": id, "moved": moved, "warnings": warnings });
            return Ok(Report { json, lines, error: None });
        }

        let dir = data_dir.display();
        let list = target.addresses.join(",");
        let start = if target.runs_as_etcd {
            format!("  raft-kv etcd --data-dir {dir}")
        } else if target.keeps_members {
            format!("  raft-kv --id {id} --data-dir {dir}")
        } else {
            format!("  raft-kv --id {id} --cluster {list} --data-dir {dir} --no-bootstrap")
        };
        lines.extend([
            format!("Restored {keys} keys and {leases} leases into {dir}"),
            format!("  Cluster:     {cluster}, which must be the same on every node"),
            format!("  Revision:    {revision} ({backup_revision} in the backup)"),
        ]);
        let mut json = json!({
            "node": id,
            "cluster": cluster,
            "revision": revision,
            "backup_revision": backup_revision,
            "keys": keys,
            "leases": leases,
            "moved": moved,
            "warnings": warnings,
        });
        let advice = if let Some((mut flags, time, timeline)) = archived {
            flags += &format!(" --bump-revision {bump_revision}");
            flags.extend(self.disable_auth.then_some(" --disable-auth"));
            flags.extend(target.keeps_members.then_some(" --keep-members"));
            lines.push(format!("  Last change: {}", time_and_age(time)));
            (json["time"], json["timeline"]) = (json!(format_time(time)), json!(timeline));
            json["flags"] = json!(flags);
            format!("Restore the other nodes with {flags}")
        } else {
            format!(
                "If you restore this file or an older one later, give a --bump-revision above the \
                 highest revision that clients have seen by then (now {revision})."
            )
        };
        let next =
            "Stop any cluster that this replaces. Start the node with its usual options and:";
        lines.extend([next.to_owned(), start, advice]);
        Ok(Report { json, lines, error: None })
    }
}

/// Refuses to put the data of an unrelated cluster in the place of the `occupant`'s. The data of
/// etcd names no cluster, and passes.
fn check_same_cluster(backup: &Backup, occupant: &Occupant) -> Result<(), ExitError> {
    let source = backup.cluster;
    let is_predecessor = occupant.succession.iter().any(|own| own.has_predecessor_like(source));
    let is_related = source.has_same_addresses(occupant.cluster) || is_predecessor;
    if is_related || source == ClusterId::default() || occupant.last.index == Index(0) {
        return Ok(());
    }
    let message = format!(
        "the directory has the data of cluster {}, and the source is from cluster {source}, which \
         had other addresses; check the source, or add --other-cluster",
        occupant.cluster
    );
    Err(ExitError { exit: EXIT_IDENTITY, message })
}

/// A warning if the files that the restore moves aside may have writes that `backup` lacks.
fn newer_data_warning(backup: &Backup, occupant: &Occupant) -> Option<String> {
    let old = occupant.last;
    let source = backup.snapshot.meta.last;
    // A later leader can have committed writes at lower indexes than the source's last (§5.4.1).
    let is_later = (old.term, old.index) > (source.term, source.index);
    if backup.cluster != ClusterId::default() && is_later {
        return Some(format!(
            "the old data ends at term {}, index {}, and the source at term {}, index {}, so the \
             old data may have later writes; if you did not expect that, start no node, and \
             compare the two with raft-kv inspect",
            old.term, old.index, source.term, source.index
        ));
    }
    if backup.cluster == ClusterId::default() && old.index > Index(0) {
        return Some(
            "the old data cannot be compared with a snapshot in etcd's format, and may have later \
             writes; if you did not expect any, raft-kv inspect shows its revision"
                .to_owned(),
        );
    }
    occupant.has_quarantined_data.then(|| {
        "the old data has corrupt-* files, which raft-kv export --salvage can still read".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_core::id::EntryId;
    use raft_kv_core::wal::Snapshot;

    #[test]
    fn old_data_is_newer_if_its_last_entry_has_a_higher_term_or_then_a_higher_index() {
        let mut snapshot = Snapshot::default();
        snapshot.meta.last = EntryId::new(2, 20);
        let backup = Backup::new(Source::DataDirectory, ClusterId(1), snapshot);
        let cases = [(2, 20, false), (1, 30, false), (2, 21, true), (3, 19, true)];
        for (term, index, is_newer) in cases {
            let occupant = Occupant {
                cluster: ClusterId(1),
                incarnation: Default::default(),
                last: EntryId::new(term, index),
                succession: None,
                has_quarantined_data: false,
            };
            assert_eq!(
                newer_data_warning(&backup, &occupant).is_some(),
                is_newer,
                "{term} {index}"
            );
        }
    }
}
