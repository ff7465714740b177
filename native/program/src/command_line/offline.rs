//! The subcommands of `raft-kv` that work on files while no node runs: `export`, `inspect`,
//! `set-aside` and [`restore`](super::restore).

use super::archive;
use super::restore::{self, Restore};
use crate::command_line::report::{HashCheck, Report, refusal};
use crate::error::ExitError;
use clap::{Args, Subcommand};
use raft_kv_admin::escape;
use raft_kv_backup::archive::is_archive;
use raft_kv_backup::file::{self, PartialBackup, Verified};
use raft_kv_backup::{Format, Progress, Source, Summary};
use raft_kv_cli::shared::{ArchiveArgs, LossArgs, MomentArgs};
use raft_kv_protocol::text::size;
use raft_kv_server::data_dir;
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

const SET_ASIDE_EXAMPLES: &str = "\
Examples:
  raft-kv set-aside --data-dir raft-data/node-4
  raft-kv set-aside --config node.toml
Nothing is deleted, and a directory without data is left as it is. Use it for a node that must get
its data from a cluster, such as one that was not among the members of a restore.";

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
    #[command(after_help = restore::EXAMPLES)]
    Restore(Box<Restore>),
    /// Move a stopped node's data to DIR/before-restore-TIME, so that the node starts empty
    #[command(after_help = SET_ASIDE_EXAMPLES)]
    SetAside {
        /// The data directory
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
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
    losses: LossArgs,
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

impl Command {
    /// Runs the subcommand and prints its result.
    ///
    /// # Errors
    /// A file or directory is unusable. No backup or data directory has then been completed.
    pub(crate) fn run(self) -> Result<(), ExitError> {
        let json = match &self {
            Self::Export(Export { json, .. })
            | Self::SetAside { json, .. }
            | Self::Inspect { json, .. } => *json,
            Self::Restore(restore) => restore.json,
        };
        let progress = Progress::new(!json);
        let is_piped = matches!(&self, Self::Export(it) if file::is_standard_stream(&it.file));
        let report = match self {
            Self::Export(arguments) => export(&arguments, &progress),
            Self::Restore(restore) => restore.run(&progress),
            Self::SetAside { data_dir, .. } => set_aside(&data_dir),
            Self::Inspect { path, verify, archive, check, .. } => {
                match archive.url(&path, None)? {
                    Some(url) => archive::inspect(url, &archive, verify, &progress),
                    None => inspect(&path, check, &progress),
                }
            }
        }?;
        drop(progress);
        let text = if json { report.json.to_string() } else { report.lines.join("\n") };
        let text = if json { escape::json(text.as_bytes()) } else { escape::text(text.as_bytes()) };
        // The reader may have closed the pipe.
        let _ = if is_piped {
            writeln!(io::stderr(), "{text}")
        } else {
            writeln!(io::stdout(), "{text}")
        };
        let warnings = report.json["warnings"].as_array().filter(|_| !json);
        for warning in warnings.into_iter().flatten().filter_map(Value::as_str) {
            let _ = writeln!(io::stderr(), "warning: {}", escape::text(warning.as_bytes()));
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
    let moment = moment.moment();
    let (node, backup) = if archive.url(source, moment)?.is_some() || from.is_some() {
        let load = async || archive.load(source, moment, check.skip_hash_check, progress).await;
        (None, archive::block_on(load)?.backup)
    } else if *salvage {
        let rescued = data_dir::salvage(source, arguments.quarantined, progress)?;
        _temporary = rescued.temporary;
        (Some(rescued.node), rescued.backup)
    } else {
        data_dir::read(source, false, progress).map(|(node, backup)| (Some(node), backup))?
    };
    arguments.losses.check(backup.losses.iter().chain(&format.loss(&backup))).map_err(refusal)?;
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
        // The process is about to end, which frees the memory much faster.
        std::mem::forget(backup);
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
        row("File:", format!("{}, checksum {checksum}", size(bytes)));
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
    row("Keys:", format!("{keys}, {} with history", size(summary.store_bytes)));
    row("Leases:", leases.to_string());
    let auth = if summary.is_auth_enabled { "on" } else { "off" };
    row(
        "Users:",
        format!("{}, with {} roles; authentication is {auth}", summary.users, summary.roles),
    );
    report
}

fn set_aside(dir: &Path) -> Result<Report, ExitError> {
    let moved = data_dir::move_aside(dir)?.map(|path| path.display().to_string());
    let line = match &moved {
        Some(moved) => format!("The old data is in {moved}, and the node will start empty"),
        None if !dir.exists() => format!("{} does not exist; nothing was changed", dir.display()),
        None => format!("{} has no data; nothing was changed", dir.display()),
    };
    Ok(Report { json: json!({ "moved": moved }), lines: vec![line], error: None })
}
