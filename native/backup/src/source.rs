//! The source of a restore or an export: a file, or a moment in an archive.

use crate::archive::{Archive, is_url};
use crate::content::Backup;
use crate::error::{BackupError, ErrorKind};
use crate::file;
use crate::format::Checksum;
use crate::progress::Progress;
use raft_kv_protocol::api::{Moment, Point};
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::UnixTime;
use std::path::Path;

/// A state that has been read and verified.
#[derive(Debug)]
pub struct Loaded {
    /// The state.
    pub backup: Backup,
    /// Identifies it.
    pub checksum: Checksum,
    /// The revision above which a restored cluster should start, as far as the source tells.
    pub floor: Revision,
    /// Where in an archive it is from, unless it is from a file.
    pub place: Option<Place>,
}

/// The place of a state in an archive.
#[derive(Clone, Debug)]
pub struct Place {
    /// The name of the timeline.
    pub timeline: String,
    /// The moment that selects this very state again.
    pub moment: Moment,
    /// The time of its revision.
    pub time: UnixTime,
}

/// The URL, if `source` is one.
///
/// # Errors
/// It is a path, although the command `has_archive_flags`.
pub fn archive_url(source: &Path, has_archive_flags: bool) -> Result<Option<&str>, BackupError> {
    let url = source.to_str().filter(|text| is_url(text));
    if url.is_none() && has_archive_flags {
        return Err(ErrorKind::Usage.because(format!(
            "--revision, --time, --timeline and --identity apply to an archive, but {} is a \
             path; give an s3:// or file:/// URL, or leave them out",
            source.display()
        )));
    }
    Ok(url)
}

impl Loaded {
    /// Reads a backup or a snapshot of etcd.
    ///
    /// # Errors
    /// As for [`file::read`].
    pub fn from_file(
        path: &Path,
        skips_hash_check: bool,
        progress: &Progress,
    ) -> Result<Self, BackupError> {
        let (backup, verified) = file::read(path, skips_hash_check, progress)?;
        Ok(Self { backup, checksum: verified.checksum, floor: Revision(0), place: None })
    }

    /// Rebuilds the state at `moment`, or the latest one.
    ///
    /// # Errors
    /// As for [`Archive::restore`], or this version cannot start a cluster from that state.
    pub async fn from_archive(
        archive: &Archive,
        timeline: Option<&str>,
        moment: Option<Moment>,
        progress: &Progress,
    ) -> Result<Self, BackupError> {
        let restored = archive.restore(timeline, moment, progress).await?;
        let Point { revision, time, .. } = restored.snapshot.point();
        let time = restored.snapshot.store.time_of(revision).known().unwrap_or(time);
        let moment = match (moment, &restored.stop) {
            // Users have changed after that time, but within the same revision.
            (Some(time @ Moment::Time(_)), Some(stop)) if stop.is_auth_change => time,
            _ => Moment::Revision(revision),
        };
        let place = Some(Place { timeline: restored.timeline.clone(), moment, time });
        let (checksum, floor) = (restored.checksum(), restored.revision_floor());
        let backup = restored.into_backup().ok_or_else(|| {
            ErrorKind::Unsupported.because(format!(
                "{} has a state that this version cannot restore; use the version that wrote it",
                archive.url()
            ))
        })?;
        Ok(Self { backup, checksum, floor, place })
    }
}
