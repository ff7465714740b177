//! What the command lines of `raft-cli` and `raft-kv` have in common.

use raft_kv_admin::{escape, typed};
use raft_kv_backup::archive::{Archive, Keys};
use raft_kv_backup::source::{Loaded, archive_url};
use raft_kv_backup::{Backup, BackupError, ErrorKind, Progress};
use raft_kv_net::clock::{format_time, wall_time};
use raft_kv_protocol::api::Moment;
use raft_kv_protocol::id::{ClusterId, Revision};
use raft_kv_protocol::time::UnixTime;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use crate::restore_args::{IntentArgs, LossArgs, Refusal, RevisionArgs, check_source};

/// Exit code for errors without a more specific code.
pub const EXIT_OTHER: u8 = 1;

/// Exit code for an unknown flag or a bad value.
pub const EXIT_USAGE: u8 = 2;

/// Exit code for a wrong cluster, node identity or version.
pub const EXIT_IDENTITY: u8 = 9;

/// The exit code for an error of a backup file or an archive.
pub fn backup_exit_code(error: &BackupError) -> u8 {
    match error.kind {
        ErrorKind::Usage => EXIT_USAGE,
        ErrorKind::Foreign | ErrorKind::Unsupported => EXIT_IDENTITY,
        _ => EXIT_OTHER,
    }
}

/// Condenses clap's error into one line, with clap's tip or a pointer to `program --help`.
pub fn usage_message(error: &clap::Error, program: &str) -> String {
    let text = escape::text(error.to_string().as_bytes());
    let mut paragraphs = text.split("\n\n").map(str::trim);
    let problem = paragraphs.next().unwrap_or_default().trim_start_matches("error: ");
    let problem = problem.split_whitespace().collect::<Vec<&str>>().join(" ");
    let tip = paragraphs.find_map(|paragraph| paragraph.strip_prefix("tip: "));
    match tip {
        _ if problem.contains("; ") => problem,
        Some(tip) => format!("{problem}; {}", tip.lines().next().unwrap_or_default()),
        None => format!("{problem}; see {program} --help"),
    }
}

/// Writes a manual page for `command` and for each of its subcommands into `dir`.
///
/// # Errors
/// The directory is missing or cannot be written.
pub fn write_manual(command: clap::Command, dir: &Path) -> Result<(), String> {
    clap_mangen::generate_to(command, dir).map_err(|error| {
        let dir = dir.display();
        format!("cannot write to {dir} ({error}); give an existing directory")
    })
}

const HEADING: &str = "Archive options";

/// The flags that say how to read an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct ArchiveArgs {
    /// Decrypt the archive with the private key in this file from age-keygen
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    identity: Option<PathBuf>,
    /// Use this timeline of the archive, as raft-kv inspect names it
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub timeline: Option<String>,
}

/// The flags that select a state in the past.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
#[group(id = "moment", multiple = false)]
pub struct MomentArgs {
    /// The state at this revision
    #[arg(long, alias = "rev", value_name = "R")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,
    /// The state at this time: one with its zone, such as 2027-03-01T14:05:00Z, or a duration
    /// before now, such as 10m
    #[arg(long, value_name = "T", value_parser = parse_time)]
    time: Option<UnixTime>,
}

impl MomentArgs {
    /// The state, if either flag is given.
    pub fn moment(self) -> Option<Moment> {
        self.revision.map(Revision).map(Moment::Revision).or(self.time.map(Moment::Time))
    }
}

impl ArchiveArgs {
    /// The URL, if `source` is one.
    ///
    /// # Errors
    /// It is a path, although these flags or a `moment` were given.
    pub fn url<'a>(
        &self,
        source: &'a Path,
        moment: Option<Moment>,
    ) -> Result<Option<&'a str>, BackupError> {
        archive_url(source, *self != Self::default() || moment.is_some())
    }

    /// Reads the state at `moment` from the archive `source`, or else the file of that name.
    ///
    /// # Errors
    /// The flags do not fit the source, or it cannot be read.
    pub async fn load(
        &self,
        source: &Path,
        moment: Option<Moment>,
        skips_hash_check: bool,
        progress: &Progress,
    ) -> Result<Loaded, BackupError> {
        let Some(url) = self.url(source, moment)? else {
            return Loaded::from_file(source, skips_hash_check, progress);
        };
        Loaded::from_archive(&self.open(url)?, self.timeline.as_deref(), moment, progress).await
    }

    /// Opens the archive at `url` for reading.
    ///
    /// # Errors
    /// The URL or the identity is invalid.
    pub fn open(&self, url: &str) -> Result<Archive, BackupError> {
        let archive = Archive::open(url, Keys::for_reading(self.identity.as_deref())?)?;
        Ok(archive.retrying(|error| {
            let error = escape::text(error.to_string().as_bytes());
            let _ = writeln!(io::stderr(), "warning: retrying for 5 minutes: {error}");
        }))
    }
}

/// Parses a time, or a duration before now.
pub(crate) fn parse_time(text: &str) -> Result<UnixTime, String> {
    typed::time(text, wall_time(), &typed::system_zones)
}

/// Formats a time with its age, such as `2027-03-01T14:05:00.000Z, 2m 5s ago`.
pub fn time_and_age(time: UnixTime) -> String {
    let age = Duration::from_secs((wall_time() - time).as_secs());
    format!("{}, {} ago", format_time(time), typed::show_duration(age))
}

/// The line with which a restore shows whose data it has read, and how old that is.
pub fn describe_source(backup: &Backup) -> String {
    let summary = backup.summary();
    let origin = if summary.cluster == ClusterId::default() {
        "data in etcd's format".to_owned()
    } else {
        format!("cluster {} [{}]", summary.cluster, summary.members.join(", "))
    };
    let written_at = backup.snapshot.store.time_of(summary.revision);
    let created_at = UnixTime(backup.created_at.max(0).unsigned_abs().saturating_mul(1_000_000));
    let time = match (written_at, created_at) {
        (UnixTime(0), UnixTime(0)) => "of an unknown time".to_owned(),
        (UnixTime(0), _) => format!("saved at {}", time_and_age(created_at)),
        _ => format!("written at {}", time_and_age(written_at)),
    };
    let auth = if summary.is_auth_enabled { "on" } else { "off" };
    format!("Source: {origin}\n  Revision {}, {time}; authentication is {auth}", summary.revision)
}
