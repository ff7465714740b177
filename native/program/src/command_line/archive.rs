//! `raft-kv inspect` for the URL of an archive, and the runtime that reading one needs.

use crate::command_line::report::Report;
use crate::error::ExitError;
use raft_kv_backup::archive::TimelineSummary;
use raft_kv_backup::{BackupError, Progress};
use raft_kv_cli::shared::{ArchiveArgs, time_and_age};
use raft_kv_protocol::text::{shell, size};
use serde_json::json;
use std::{panic, thread};

/// Runs `work` on a runtime of its own, because the caller may be inside another.
pub(super) fn block_on<T: Send>(
    work: impl AsyncFnOnce() -> Result<T, BackupError> + Send,
) -> Result<T, ExitError> {
    let run = || {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        Ok(runtime.map_err(ExitError::cannot_start)?.block_on(work())?)
    };
    thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|it| panic::resume_unwind(it))
}

/// Lists the restorable periods. With `verify`, also replays them.
pub(super) fn inspect(
    url: &str,
    arguments: &ArchiveArgs,
    verify: bool,
    progress: &Progress,
) -> Result<Report, ExitError> {
    let timelines: Vec<(TimelineSummary, Option<usize>)> = block_on(async || {
        let (archive, timeline) = (arguments.open(url)?, arguments.timeline.as_deref());
        if !verify {
            return Ok(archive.inspect(timeline).await?.into_iter().map(|it| (it, None)).collect());
        }
        let verified = archive.verify(timeline, progress).await?;
        Ok(verified.into_iter().map(|it| (it.summary, Some(it.hashes_compared))).collect())
    })?;
    let faults: usize = timelines.iter().map(|(timeline, _)| timeline.faults.len()).sum();
    let is_empty = timelines.iter().all(|(timeline, _)| timeline.periods.is_empty());
    let verdict = match (faults, verify) {
        (1.., _) => "is corrupt",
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
        let size = size(*bytes);
        row("Objects:", format!("{size}; full backups: {full_backups}, segments: {segments}"));
        if timeline.gaps > 0 {
            row("Gaps:", format!("{}, where an archiver had fallen behind", timeline.gaps));
        }
        hashes_compared.inspect(|it| row("Replayed:", format!("state hashes compared: {it}")));
        faults.iter().for_each(|fault| row("Corruption:", fault.clone()));
        json.push(json!(timeline));
        json.last_mut().expect("it was just added")["hashes_compared"] = json!(hashes_compared);
    }
    let error = (faults > 0 || is_empty).then(|| {
        ExitError::other(format!(
            "archive {url} {verdict}, and only the listed periods can be restored; add a full \
             backup with raft-cli backup {}",
            shell::word(url)
        ))
    });
    Ok(Report { json: json!({ "ok": error.is_none(), "timelines": json }), lines, error })
}
