//! `raft-kv restore`, `export` and `inspect` for the URL of an archive.

use super::offline::Report;
use crate::backup::file::Checksum;
use crate::backup::{Backup, REVISION_BUMP};
use crate::error::{EXIT_IDENTITY, EXIT_OTHER, EXIT_USAGE, StartupError};
use crate::progress::{Progress, Size};
use raft_kv_archive::{Archive, ArchiveError, ErrorKind, Keys, Restored, TimelineSummary, is_url};
use raft_kv_core::archive::{BackupHeader, Point};
use raft_kv_core::id::Revision;
use raft_kv_core::store::changes::Moment;
use raft_kv_core::time::UnixTime;
use raft_kv_net::clock::{format_time, parse_time, wall_time};
use ring::digest::{SHA256, digest};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{panic, thread};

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
    /// The state at this time: RFC 3339, such as 2027-03-01T14:05:00Z, or a duration before now,
    /// such as 10m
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
    /// Opens the archive at `url` for reading.
    ///
    /// # Errors
    /// The URL or the identity is invalid.
    pub fn open(&self, url: &str) -> Result<Archive, ArchiveError> {
        Archive::open(url, Keys::for_reading(self.identity.as_deref())?)
    }

    /// The URL, if `source` is one.
    ///
    /// # Errors
    /// It is a path, although these flags or a `moment` were given.
    pub(super) fn url<'a>(
        &self,
        source: &'a Path,
        moment: Option<Moment>,
    ) -> Result<Option<&'a str>, StartupError> {
        let url = source.to_str().filter(|text| is_url(text));
        if url.is_none() && (*self != Self::default() || moment.is_some()) {
            return Err(StartupError::usage(format!(
                "--revision, --time, --timeline and --identity apply to an archive, but {} is a \
                 path; give an s3:// or file:/// URL, or leave them out",
                source.display()
            )));
        }
        Ok(url)
    }
}

impl From<ArchiveError> for StartupError {
    fn from(error: ArchiveError) -> Self {
        let exit = match error.kind {
            ErrorKind::Usage => EXIT_USAGE,
            ErrorKind::Foreign | ErrorKind::Unsupported => EXIT_IDENTITY,
            _ => EXIT_OTHER,
        };
        Self { exit, message: error.to_string() }
    }
}

/// Runs `work` on a runtime of its own, because the caller may be inside another.
fn block_on<T: Send>(
    work: impl AsyncFnOnce() -> Result<T, ArchiveError> + Send,
) -> Result<T, StartupError> {
    let run = || {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        Ok(runtime.map_err(StartupError::cannot_start)?.block_on(work())?)
    };
    thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|it| panic::resume_unwind(it))
}

/// A state from an archive.
pub(super) struct Archived {
    pub(super) backup: Backup,
    /// Identifies the state, as a checksum does a file.
    pub(super) checksum: Checksum,
    /// The default for `--bump-revision`. It also clears what clusters that were restored earlier
    /// have archived.
    pub(super) bump: u64,
    /// The flags that select this very state again.
    pub(super) flags: String,
    /// The time of its revision, and the timeline.
    pub(super) time: UnixTime,
    pub(super) timeline: String,
}

/// Rebuilds the state at `moment`, or the latest one.
pub(super) fn read(
    url: &str,
    arguments: &ArchiveArgs,
    moment: Option<Moment>,
    progress: &Progress,
) -> Result<Archived, StartupError> {
    let Restored { snapshot, header, timeline, stop, highest_revision, warnings } =
        block_on(async || {
            let show = |step: &str, done, total| progress.bytes(step, done, total);
            arguments.open(url)?.restore(arguments.timeline.as_deref(), moment, &show).await
        })?;
    let Point { index, revision, time, .. } = Point::of(&snapshot);
    let changed_at = Some(snapshot.store.time_of(revision)).filter(|it| it.0 > 0).unwrap_or(time);
    let header = BackupHeader { committed_index: index, committed_revision: revision, ..header };
    let backup = Backup::of(header, snapshot).ok_or_else(|| {
        StartupError::identity(format!(
            "{url} has a state that this version cannot restore; use the version that wrote it"
        ))
    })?;
    let mut flags = match (moment, stop) {
        // Users have changed after that time, but within the same revision.
        (Some(Moment::Time(time)), Some(stop)) if stop.is_auth_change => {
            format!("--time {}", format_time(time))
        }
        _ => format!("--revision {revision}"),
    };
    flags += &format!(" --timeline {timeline}");
    let digest = digest(&SHA256, format!("{timeline} {index} {revision}").as_bytes());
    let restores =
        (highest_revision.0.saturating_sub(revision.0) + REVISION_BUMP / 2) / REVISION_BUMP;
    Ok(Archived {
        backup: Backup { warnings, created_at: (time.0 / 1_000_000).cast_signed(), ..backup },
        checksum: Checksum(digest.as_ref().try_into().expect("32 bytes")),
        bump: (restores + 1).saturating_mul(REVISION_BUMP),
        flags,
        time: changed_at,
        timeline,
    })
}

/// Formats a time with its age, such as `2027-03-01T14:05:00.000Z, 2m 5s ago`.
pub(super) fn time_and_age(time: UnixTime) -> String {
    let age = Duration::from_secs((wall_time() - time).as_secs());
    format!("{}, {} ago", format_time(time), humantime::format_duration(age))
}

/// Lists the restorable periods. With `verify`, also replays them.
pub(super) fn inspect(
    url: &str,
    arguments: &ArchiveArgs,
    verify: bool,
    progress: &Progress,
) -> Result<Report, StartupError> {
    let timelines: Vec<(TimelineSummary, Option<usize>)> = block_on(async || {
        let (archive, timeline) = (arguments.open(url)?, arguments.timeline.as_deref());
        if !verify {
            return Ok(archive.inspect(timeline).await?.into_iter().map(|it| (it, None)).collect());
        }
        let show = |step: &str, done, total| progress.bytes(step, done, total);
        let verified = archive.verify(timeline, &show).await?;
        Ok(verified.into_iter().map(|it| (it.summary, Some(it.hashes_compared))).collect())
    })?;
    let faults: usize = timelines.iter().map(|(timeline, _)| timeline.faults.len()).sum();
    let is_empty = timelines.iter().all(|(timeline, _)| timeline.periods.is_empty());
    let verdict = match (faults, verify) {
        (1.., _) => "is damaged",
        _ if is_empty => "has no complete full backup",
        (0, true) => "is intact",
        (0, false) => "lacks no object; --verify also reads and replays them",
    };
    let (mut lines, mut json) = (vec![format!("Archive {url} {verdict}")], Vec::new());
    for (timeline, hashes_compared) in timelines {
        let TimelineSummary { name, periods, full_backups, segments, bytes, faults, .. } =
            &timeline;
        lines.push(format!("Timeline {name}"));
        let mut row = |name: &str, value: String| lines.push(format!("  {name:<13}{value}"));
        periods.iter().for_each(|period| row("Restorable:", period.to_string()));
        periods.last().inspect(|period| row("Last state:", time_and_age(period.end.time)));
        let size = Size(*bytes);
        row("Objects:", format!("{size}; full backups: {full_backups}, segments: {segments}"));
        if timeline.gaps > 0 {
            row("Gaps:", format!("{}, where an archiver had fallen behind", timeline.gaps));
        }
        hashes_compared.inspect(|it| row("Replayed:", format!("state hashes compared: {it}")));
        faults.iter().for_each(|fault| row("Damage:", fault.clone()));
        json.push(json!(timeline));
        json.last_mut().expect("it was just added")["hashes_compared"] = json!(hashes_compared);
    }
    let error = (faults > 0 || is_empty).then(|| {
        StartupError::other(format!(
            "archive {url} {verdict}, and only the listed periods can be restored; add a full \
             backup with raft-cli backup {url}"
        ))
    });
    Ok(Report { json: json!({ "ok": error.is_none(), "timelines": json }), lines, error })
}
