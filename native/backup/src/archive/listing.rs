//! Lists as much of an archive as a command needs, while archivers may be changing it.
//!
//! A listing is no snapshot. A directory may show a new file and miss the one before it, and the
//! retention and the merging of segments delete objects between a listing and a read.

use crate::archive::catalog::{Catalog, Timeline, TimelineSummary, is_after};
use crate::archive::failure::Failure;
use crate::archive::name::TimelineId;
use crate::archive::{Archive, DESCRIPTOR};
use crate::error::{BackupError, ErrorKind};
use raft_kv_protocol::api::{Moment, Point};
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::text::shell;

/// How much of a timeline's log is listed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope {
    All,
    /// What follows the last full backup before this moment, or the last one of all.
    From(Option<Moment>),
}

impl Archive {
    /// The timelines that have a folder.
    pub(crate) async fn timeline_ids(&self) -> Result<Vec<TimelineId>, BackupError> {
        let folders = self.bucket.folders().await?;
        let parse = |name: &String| TimelineId::parse(name).filter(|id| id.to_string() == *name);
        Ok(folders.iter().filter_map(parse).collect())
    }

    /// Lists the archive, which may be empty.
    pub(crate) async fn catalog(&self, scope: Scope) -> Result<Catalog, BackupError> {
        let mut timelines = Vec::new();
        for id in self.timeline_ids().await? {
            timelines.push(self.timeline(id, scope).await?);
        }
        Ok(Catalog::new(timelines))
    }

    /// Lists one timeline. Something counts as missing only if two listings in a row lack it.
    pub(crate) async fn timeline(
        &self,
        id: TimelineId,
        scope: Scope,
    ) -> Result<Timeline, BackupError> {
        let mut timeline = self.list_timeline(id, scope, Index(u64::MAX)).await?;
        // Objects are stored in order, so all up to here exist before the next listing begins.
        let (horizon, mut missing) = (timeline.last_index, Vec::new());
        while timeline.missing() != missing {
            missing = timeline.missing();
            timeline = self.list_timeline(id, scope, horizon).await?;
            if timeline.missing().is_empty() {
                break;
            }
        }
        Ok(timeline)
    }

    /// Lists a timeline's folders in such an order that each has what the earlier ones refer to.
    /// Leaves out the log beyond `horizon`.
    async fn list_timeline(
        &self,
        id: TimelineId,
        scope: Scope,
        horizon: Index,
    ) -> Result<Timeline, BackupError> {
        let list = async |folder: &str, from: Index| {
            self.bucket.list_after(&format!("{id}/{folder}/{:012}", from.0)).await
        };
        let mut timeline = Timeline::new(id);
        timeline.extend(list("full", Index(0)).await?, Index(u64::MAX));
        if let Scope::From(moment) = scope {
            let is_early = |point: &Point| moment.is_none_or(|moment| !is_after(*point, moment));
            let start = timeline.complete_fulls().map(|full| full.point).rfind(is_early);
            timeline.listed_from = start.unwrap_or_default();
        }
        let from = timeline.listed_from.index;
        timeline.extend(list("hash", from).await?, horizon);
        let mut segments = list("log", from).await?;
        if segments.is_empty() && from > Index(0) {
            // A single backup can be ahead of the log, which an archiver must continue.
            segments = list("log", Index(0)).await?;
            timeline.listed_from = Point::default();
        }
        timeline.extend(segments, horizon);
        timeline.extend(list("gap", Index(0)).await?, horizon);
        timeline.extend(list("alive", Index(0)).await?, horizon);
        Ok(timeline)
    }

    /// Changes `timeline` so that the caller can look for a way around `failure`. An object that an
    /// archiver has deleted since the listing is no fault.
    pub(crate) async fn recover(
        &self,
        failure: Failure,
        timeline: &mut Timeline,
    ) -> Result<(), BackupError> {
        let (name, fault) = failure.into_fault()?;
        if timeline.is_partial() || !self.bucket.exists(&name).await? {
            self.list_again(timeline, Scope::All).await?;
        }
        if timeline.objects().any(|object| object.name == name) {
            timeline.discard(name, fault);
        }
        Ok(())
    }

    /// Replaces `timeline` by a new listing, without the objects that were found to be corrupt.
    pub(crate) async fn list_again(
        &self,
        timeline: &mut Timeline,
        scope: Scope,
    ) -> Result<(), BackupError> {
        let earlier = std::mem::replace(timeline, self.timeline(timeline.id, scope).await?);
        earlier.discarded.into_iter().for_each(|(name, fault)| timeline.discard(name, fault));
        Ok(())
    }

    /// Lists an archive that must have a backup, or only its `timeline` of that name. Also returns
    /// the highest revision of any timeline.
    pub(crate) async fn existing_catalog(
        &self,
        timeline: Option<&str>,
        scope: Scope,
    ) -> Result<(Catalog, Revision), BackupError> {
        let mut catalog = self.catalog(scope).await?;
        let highest_revision = catalog.highest_revision();
        // An archiver may have stopped before it had stored anything of a cluster's state.
        catalog.timelines.retain(|it| it.newest != Point::default());
        let ids = self.select(catalog.timelines.iter().map(|it| it.id).collect(), timeline).await?;
        catalog.timelines.retain(|it| ids.contains(&it.id));
        Ok((catalog, highest_revision))
    }

    /// All of `ids`, or the one of this `name`.
    ///
    /// # Errors
    /// There is none, or the archive has another format.
    pub(crate) async fn select(
        &self,
        mut ids: Vec<TimelineId>,
        name: Option<&str>,
    ) -> Result<Vec<TimelineId>, BackupError> {
        let url = &self.bucket.url;
        self.descriptor().await?;
        if ids.is_empty() {
            let advice = if self.bucket.has_version(DESCRIPTOR).await
                && !self.bucket.exists(DESCRIPTOR).await?
            {
                "its objects were deleted, but the bucket has kept their versions, so remove the \
                 delete markers to get them back"
            } else {
                "check the URL"
            };
            let message = format!("there is no backup at {url}; {advice}");
            return Err(ErrorKind::NotRestorable.because(message));
        }
        ids.retain(|id| name.is_none_or(|name| id.to_string() == name));
        if ids.is_empty() {
            let message = format!(
                "{url} has no such timeline; raft-kv inspect {} lists them",
                shell::word(url)
            );
            return Err(ErrorKind::Usage.because(message));
        }
        Ok(ids)
    }

    /// Describes all timelines, oldest first, or only the one of this name. It reads no content.
    ///
    /// # Errors
    /// The archive cannot be listed, or has no backup.
    pub async fn inspect(
        &self,
        timeline: Option<&str>,
    ) -> Result<Vec<TimelineSummary>, BackupError> {
        let (catalog, _) = self.existing_catalog(timeline, Scope::All).await?;
        Ok(catalog.timelines.iter().map(Timeline::summary).collect())
    }
}
