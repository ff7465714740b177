//! Reads the changes of one timeline in pages, as a node does from its own history.

use crate::archive::Archive;
use crate::archive::catalog::{Choice, Timeline, describe};
use crate::archive::failure::Failure;
use crate::archive::listing::Scope;
use crate::archive::replay::Cursor;
use crate::error::{BackupError, ErrorKind};
use crate::progress::Progress;
use raft_kv_protocol::api::{ChangePage, ChangeQuery, Lineage, Moment, Point, StampedChange};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::Revision;

/// The changes of a timeline. Pages that follow each other share one replay.
pub struct Changes {
    archive: Archive,
    timeline: Timeline,
    /// The replay, and the last revision that it can reach.
    cursor: Option<(Cursor, Revision)>,
    /// The timelines that were passed over, and the corrupt objects that were found.
    pub warnings: Vec<String>,
}

/// The timeline lacks the changes right after a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The next revision after which it has them, if there is one.
    pub end: Option<Revision>,
}

impl Archive {
    /// The name of the timeline of a running cluster, or the `chosen` one of a related cluster.
    ///
    /// # Errors
    /// The archive cannot be read, is that of an unrelated cluster, or has nothing of this one.
    pub async fn timeline_for(
        &self,
        lineage: Lineage,
        chosen: Option<&str>,
    ) -> Result<String, BackupError> {
        let (ids, url) = (self.select(self.timeline_ids().await?, chosen).await?, &self.bucket.url);
        if self.descriptor().await?.is_some_and(|it| it.first_cluster != lineage.first_cluster) {
            return Err(ErrorKind::Foreign.because(format!(
                "{url} is the archive of another cluster; check the URL, or add --other-cluster"
            )));
        }
        let mut latest = None;
        for id in ids.into_iter().filter(|id| chosen.is_some() || id.cluster == lineage.cluster) {
            // An archiver may have stopped before it had stored anything of a cluster's state.
            if self.timeline(id, Scope::From(None)).await?.newest != Point::default() {
                latest = latest.max(Some(id));
            }
        }
        latest.map(|id| id.to_string()).ok_or_else(|| {
            ErrorKind::NotRestorable.because(format!(
                "{url} has only the timelines of related clusters; list them with raft-kv inspect, \
                 and give one as --timeline"
            ))
        })
    }

    /// Opens the `timeline` of that name, or else the one that has the state at `since`.
    ///
    /// # Errors
    /// The archive cannot be listed, or the timeline is not certain.
    pub async fn changes(
        &self,
        timeline: Option<&str>,
        since: Option<Moment>,
    ) -> Result<Changes, BackupError> {
        let (Choice { timeline, warnings, .. }, _) = self.find(timeline, since).await?;
        Ok(Changes { archive: self.clone(), timeline, cursor: None, warnings })
    }
}

impl Changes {
    /// The name of the timeline.
    pub fn timeline(&self) -> String {
        self.timeline.id.to_string()
    }

    /// Its last revision with its time, as a phrase.
    pub fn end(&self) -> String {
        describe(self.timeline.newest)
    }

    /// Reads the page of `query` that starts after revision `since`.
    ///
    /// # Errors
    /// The archive or the temporary file cannot be read. A corrupt object only leaves a gap.
    pub async fn page(
        &mut self,
        since: Revision,
        query: &ChangeQuery,
        progress: &Progress,
    ) -> Result<Result<ChangePage, Gap>, BackupError> {
        // The archiver may have gone on since the listing.
        if !(self.timeline.listed_from.revision..self.timeline.newest.revision).contains(&since) {
            let scope = Scope::From(Some(Moment::Revision(since)));
            self.archive.list_again(&mut self.timeline, scope).await?;
        }
        loop {
            let known = self.timeline.discarded.len();
            match self.try_page(since.max(Revision(1)), query.clone(), progress).await {
                Ok(page) => return Ok(page),
                Err(failure) => self.archive.recover(failure, &mut self.timeline).await?,
            }
            self.warnings.extend(self.timeline.faults().skip(known));
        }
    }

    async fn try_page(
        &mut self,
        since: Revision,
        mut query: ChangeQuery,
        progress: &Progress,
    ) -> Result<Result<ChangePage, Gap>, Failure> {
        let until = query.until.unwrap_or(self.timeline.newest.revision).max(since);
        let Some((mut cursor, end)) = self.seek(since, until, progress).await? else {
            return Ok(Err(Gap { end: None }));
        };
        let mut result = Err(Gap { end: Some(cursor.replay.oldest()) });
        let (mut at, mut bytes, mut changes) = (since, 0, Vec::new());
        // An entry can compact the changes of the one before it, so each is read at once.
        while cursor.replay.oldest() <= at {
            while cursor.revision() <= at && cursor.revision() < until {
                if !cursor.advance(&self.archive, progress).await? {
                    return Ok(Err(Gap { end: None }));
                }
            }
            let reached = cursor.revision().min(until);
            (query.since, query.until) = (Some(Moment::Revision(at)), Some(reached));
            let mut page = cursor.replay.changes(&query).map_err(|_| {
                let message = "a value cannot be read from the temporary file; check TMPDIR";
                ErrorKind::Storage.because(message.to_owned())
            })?;
            bytes += page.changes.iter().map(StampedChange::size).sum::<usize>();
            changes.append(&mut page.changes);
            (at, query.skip) = page.next.unwrap_or((reached, 0));
            let next = (at < until).then_some((at, query.skip));
            result = Ok(ChangePage { until, next, ..result.unwrap_or(page) });
            if at >= until.min(end) || bytes >= Limits::default().list_bytes_max {
                break;
            }
        }
        self.cursor = Some((cursor, end));
        Ok(result.map(|page| ChangePage { changes, ..page }))
    }

    /// The replay that gets to the changes after `since` soonest, or else the next one.
    async fn seek(
        &mut self,
        since: Revision,
        until: Revision,
        progress: &Progress,
    ) -> Result<Option<(Cursor, Revision)>, Failure> {
        let (timeline, reaches) = (&self.timeline, |end: Revision| end > since || end >= until);
        // A later full backup has some history too.
        let later = || timeline.complete_fulls().find(|full| full.point.revision > since);
        let chain = timeline.plan(Some(Moment::Revision(since)));
        let chain = chain.filter(|chain| reaches(chain.period().end.revision));
        let Some(chain) = chain.or_else(|| Some(timeline.chain(later()?))) else { return Ok(None) };
        let current = self.cursor.take().filter(|(cursor, end)| {
            let (index, start) = (cursor.replay.state().meta.last.index, chain.full.point);
            let is_near = cursor.revision() >= start.revision && cursor.replay.oldest() <= since;
            reaches(*end) && (is_near || index == start.index)
        });
        if current.is_some() {
            return Ok(current);
        }
        let (_, cursor) = Cursor::open(&self.archive, &chain, None, progress).await?;
        Ok(Some((cursor, chain.period().end.revision)))
    }
}
