//! Rebuilds the state of a moment from a full backup and the segments after it.

use crate::archive::bucket::Listed;
use crate::archive::catalog::{
    Chain, Choice, StoredSegment, Timeline, describe, is_after, nearest,
};
use crate::archive::envelope::Unreadable;
use crate::archive::failure::Failure;
use crate::archive::full::spill_error;
use crate::archive::listing::Scope;
use crate::archive::name::TimelineId;
use crate::archive::{Archive, name};
use crate::content::Backup;
use crate::error::{BackupError, ErrorKind};
use crate::format::Checksum;
use crate::progress::Progress;
use crate::scratch::Scratch;
use aws_lc_rs::digest::{SHA256, digest};
use futures_util::{Stream, StreamExt as _, stream};
use raft_kv_consensus::Entry;
use raft_kv_log::archive::{BackupHeader, Replay, Stop, decode_segment};
use raft_kv_log::wal::{ReplayError, Snapshot};
use raft_kv_net::clock::{format_time, wall_time};
use raft_kv_protocol::api::{Moment, Point};
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::time::UnixTime;
use raft_kv_store::Store;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use tokio::task::{JoinHandle, spawn_blocking};

/// How many objects are read ahead. Each takes up to about 8 MiB.
const READ_AHEAD: usize = 12;

/// See [`Restored::revision_floor`]. The clock of a revision jump passes this many within 25 s.
const FLOOR_STEP: u64 = 1_000_000;

/// A state from an archive.
#[derive(Debug)]
pub struct Restored {
    /// The state.
    pub snapshot: Snapshot,
    /// The header of the full backup from which the replay started.
    pub header: BackupHeader,
    /// The name of the timeline.
    pub timeline: String,
    /// The first entry that was left out, if the archive has any.
    pub stop: Option<Stop>,
    /// The highest revision in the whole archive.
    pub highest_revision: Revision,
    /// The timelines that were passed over, and the corrupt objects that were not needed.
    pub warnings: Vec<String>,
}

/// Checks that a time is known to stand for the state of `store`. `replaced_at` is the time of the
/// next revision.
fn check_clocks(moment: Moment, store: &Store, replaced_at: UnixTime) -> Result<(), BackupError> {
    let times = [store.time_of(store.revision()), replaced_at];
    let checked = moment.check_clocks(store.revision(), times, wall_time());
    checked.and(moment.check_written(store.revision())).map_err(|reason| {
        ErrorKind::NotRestorable.because(format!("{reason}; give a --revision instead"))
    })
}

/// The error for a `copy` that would be restored in place of one of its `rivals`.
fn unasked_copy(copy: TimelineId, rivals: &[TimelineId]) -> BackupError {
    let rivals = Vec::from_iter(rivals.iter().map(ToString::to_string)).join(" and ");
    ErrorKind::Usage.because(format!(
        "timeline {copy} is of a cluster that was restored as a copy, as in a drill, and the \
         archive also has {rivals}; compare them with raft-kv inspect, and give one as --timeline"
    ))
}

/// The error for a moment that `timeline` does not have.
fn not_restorable(timeline: &Timeline, until: Option<Moment>) -> BackupError {
    let wanted = match until {
        None => "the latest state".to_owned(),
        Some(Moment::Revision(revision)) => format!("revision {revision}"),
        Some(Moment::Time(time)) => format!("the state at {}", format_time(time)),
    };
    let is_outside = |moment| {
        let first = timeline.fulls.values().next();
        first.is_none_or(|full| is_after(full.point, moment))
            || (!is_after(timeline.newest, moment) && timeline.discarded.is_empty())
    };
    let fault = timeline.faults().next_back().or_else(|| timeline.missing().pop());
    let (kind, reason) = match fault.filter(|_| !until.is_some_and(is_outside)) {
        Some(fault) => (ErrorKind::Corrupt, fault),
        None if until.is_none() => (
            ErrorKind::NotRestorable,
            "the archiver has not completed a full backup of it".to_owned(),
        ),
        None => (ErrorKind::NotRestorable, "the archive does not cover it".to_owned()),
    };
    let advice = match nearest(timeline, until) {
        Some((_, point)) => format!(
            "the nearest restorable moment is {}, so give --revision {} if that will do",
            describe(point),
            point.revision
        ),
        None => "there is no complete full backup in this timeline, so use another".to_owned(),
    };
    kind.because(format!("{wanted} cannot be restored, because {reason}; {advice}"))
}

impl Restored {
    /// Identifies the state, as a checksum does a file.
    pub fn checksum(&self) -> Checksum {
        let Point { index, revision, .. } = self.snapshot.point();
        let digest = digest(&SHA256, format!("{} {index} {revision}", self.timeline).as_bytes());
        Checksum(digest.as_ref().try_into().expect("32 bytes"))
    }

    /// A revision that no timeline of the archive has exceeded. It is rounded up, so that nodes
    /// that are restored one after the other nearly always agree while the archive grows.
    pub fn revision_floor(&self) -> Revision {
        Revision((self.highest_revision.0 / FLOOR_STEP + 1).saturating_mul(FLOOR_STEP))
    }

    /// The state as a backup, unless this version cannot start a cluster from it.
    pub fn into_backup(self) -> Option<Backup> {
        let Point { index, revision, time, .. } = self.snapshot.point();
        Some(Backup {
            committed_index: index,
            committed_revision: revision,
            created_at: (time.0 / 1_000_000).cast_signed(),
            warnings: self.warnings,
            losses: Vec::new(),
            may_be_stale: false,
            ..Backup::of(self.header, self.snapshot)?
        })
    }
}

impl Archive {
    /// Rebuilds the state at `until`, or the latest one. It needs memory for the keys, and a
    /// [temporary file](Scratch) for the large values.
    ///
    /// # Errors
    /// The archive cannot be read, or lacks that state. It never returns an earlier one instead.
    pub async fn restore(
        &self,
        timeline: Option<&str>,
        until: Option<Moment>,
        progress: &Progress,
    ) -> Result<Restored, BackupError> {
        let (choice, highest_revision) = self.find(timeline, until).await?;
        let Choice { mut timeline, mut warnings, rivals } = choice;
        // Only the state itself tells what its cluster was meant to be.
        let may_be_drill = |state: &Snapshot| state.store.is_copy() && !rivals.is_empty();
        let on_state = |state: &Snapshot| match may_be_drill(state) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        };
        loop {
            let chain = timeline.plan(until).ok_or_else(|| not_restorable(&timeline, until))?;
            match self.replay(&chain, until, progress, on_state).await {
                Ok((header, replay)) => {
                    let (stop, snapshot) = (replay.stop(), replay.finish());
                    if may_be_drill(&snapshot) {
                        return Err(unasked_copy(timeline.id, &rivals));
                    }
                    let replaced_at = stop.map(|stop| stop.time).unwrap_or_default();
                    until.map_or(Ok(()), |it| check_clocks(it, &snapshot.store, replaced_at))?;
                    warnings
                        .extend(timeline.faults().map(|it| format!("{it}, but was not needed")));
                    let timeline = timeline.id.to_string();
                    return Ok(Restored {
                        snapshot,
                        header,
                        timeline,
                        stop,
                        highest_revision,
                        warnings,
                    });
                }
                Err(failure) => self.recover(failure, &mut timeline).await?,
            }
        }
    }

    /// The `timeline` of that name, or else the one that has the state at `until`. Also returns
    /// the highest revision of any.
    pub(crate) async fn find(
        &self,
        timeline: Option<&str>,
        until: Option<Moment>,
    ) -> Result<(Choice, Revision), BackupError> {
        let (catalog, highest) = self.existing_catalog(timeline, Scope::From(until)).await?;
        let is_partial = catalog.timelines.iter().any(Timeline::is_partial);
        let choice = catalog.take(until)?;
        if choice.timeline.plan(until).is_some() || !is_partial {
            return Ok((choice, highest));
        }
        // The nearest state that can be restored may be anywhere.
        let (catalog, highest) = self.existing_catalog(timeline, Scope::All).await?;
        Ok((catalog.take(until)?, highest))
    }

    /// A segment that continues after the entry `index`, once `merged` has been deleted.
    async fn successor(
        &self,
        merged: &StoredSegment,
        index: Index,
    ) -> Result<Option<StoredSegment>, BackupError> {
        let Some((id, _)) = name::parse(&merged.object.name) else { return Ok(None) };
        let mut timeline = Timeline::new(id);
        let later = self.bucket.list_after(&format!("{id}/log/{:012}", index.next().0)).await?;
        timeline.extend(later, index.next());
        let others =
            timeline.segments.into_iter().filter(|it| it.object.name != merged.object.name);
        Ok(others.max_by_key(|segment| segment.end.index))
    }

    /// Loads the chain's full backup, and applies its segments up to `until`. Shows `on_state` the
    /// first state and that after each entry, and ends when that breaks.
    pub(crate) async fn replay(
        &self,
        chain: &Chain<'_>,
        until: Option<Moment>,
        progress: &Progress,
        mut on_state: impl FnMut(&Snapshot) -> ControlFlow<()>,
    ) -> Result<(BackupHeader, Replay), Failure> {
        let (header, mut cursor) = Cursor::open(self, chain, until, progress).await?;
        while on_state(cursor.replay.state()).is_continue()
            && cursor.advance(self, progress).await?
        {}
        Ok((header, cursor.replay))
    }

    /// Yields the content of each object in order. Other tasks and threads read and open the next.
    pub(crate) fn read_all<'a>(
        &self,
        objects: impl Iterator<Item = &'a Listed>,
    ) -> impl Stream<Item = (&'a Listed, Result<Vec<u8>, Failure>)> {
        let read = |object: &'a Listed| {
            let task = self.start_read(object.clone());
            async move { (object, task.await.expect("reading does not panic")) }
        };
        stream::iter(objects).map(read).buffered(READ_AHEAD)
    }

    fn start_read(&self, object: Listed) -> Reading {
        let Self { bucket, keys } = self.clone();
        tokio::spawn(async move {
            let bytes = bucket.get(&object.name).await?;
            let bytes = bytes.ok_or_else(|| Failure::of(&object, "is missing"))?;
            // If the runtime shuts down meanwhile, nobody waits for the result.
            let unread = Failure::of(&object, "was not read");
            let open = move || match keys.open(&object.name, &bytes) {
                Ok(content) => Ok(content),
                Err(Unreadable::Corrupt) => Err(Failure::of(&object, "is corrupt")),
                Err(Unreadable::NoKey) => Err(Failure::NoKey { name: object.name }),
            };
            spawn_blocking(open).await.unwrap_or(Err(unread))
        })
    }
}

/// The task that yields the content of an object.
type Reading = JoinHandle<Result<Vec<u8>, Failure>>;

/// The replay of a chain, one entry at a time.
pub(crate) struct Cursor {
    pub(crate) replay: Replay,
    scratch: Scratch,
    /// The segments that are not fully applied.
    segments: VecDeque<StoredSegment>,
    /// The rest of the first of them, once it is decoded, and the reads of the next ones.
    entries: VecDeque<Entry>,
    reads: VecDeque<Reading>,
    /// The stored size of the applied segments, and of all that are needed.
    done_bytes: u64,
    total_bytes: u64,
}

impl Cursor {
    /// Loads the chain's full backup.
    pub(crate) async fn open(
        archive: &Archive,
        chain: &Chain<'_>,
        until: Option<Moment>,
        progress: &Progress,
    ) -> Result<(BackupHeader, Self), Failure> {
        let (header, snapshot) = archive.load(chain.full, progress).await?;
        let needed =
            chain.segments.iter().take_while(|it| until.is_none_or(|at| !is_after(it.end, at)));
        let cursor = Self {
            replay: Replay::new(snapshot, until),
            scratch: Scratch::new(None),
            segments: chain.segments.iter().copied().cloned().collect(),
            entries: VecDeque::new(),
            reads: VecDeque::new(),
            done_bytes: 0,
            total_bytes: needed.map(|segment| segment.object.bytes).sum(),
        };
        Ok((header, cursor))
    }

    pub(crate) fn revision(&self) -> Revision {
        self.replay.state().store.revision()
    }

    /// Reads the first segment. If an archiver has merged that with others since the listing, the
    /// result takes their place, because a long replay would never end if it had to start again.
    async fn read_next(&mut self, archive: &Archive) -> Result<Vec<u8>, Failure> {
        let Self { replay, segments, reads, .. } = self;
        loop {
            let unread = segments.iter().take(READ_AHEAD).skip(reads.len());
            reads.extend(unread.map(|segment| archive.start_read(segment.object.clone())));
            let read = reads.pop_front().expect("there is one for each segment");
            let failure = match read.await.expect("reading does not panic") {
                Err(failure @ Failure::Object { .. }) => failure,
                result => return result,
            };
            if archive.bucket.exists(&segments[0].object.name).await? {
                return Err(failure);
            }
            let successor = archive.successor(&segments[0], replay.state().meta.last.index).await?;
            let successor = successor.ok_or(failure)?;
            segments.pop_front();
            segments.retain(|segment| segment.end.index > successor.end.index);
            segments.push_front(successor);
            reads.clear();
        }
    }

    /// Applies the next entry. Returns `false` if the chain has ended, or the moment is reached.
    pub(crate) async fn advance(
        &mut self,
        archive: &Archive,
        progress: &Progress,
    ) -> Result<bool, Failure> {
        let is_due = self.entries.is_empty() && !self.segments.is_empty();
        let content = if is_due { Some(self.read_next(archive).await?) } else { None };
        let Self { replay, segments, entries, .. } = self;
        let Some(StoredSegment { after, end, object }) = segments.front() else { return Ok(false) };
        let unsupported = || BackupError::unsupported(&object.name);
        if let Some(content) = content {
            let segment = decode_segment(&content).ok_or_else(unsupported)?;
            if (segment.after(), segment.end) != (*after, *end) {
                return Err(Failure::of(object, "has other entries than its name says"));
            }
            let known = replay.state().meta.last.index.0 - after.0;
            entries.extend(segment.entries.into_iter().skip(known as usize));
        }
        if let Some(entry) = entries.pop_front() {
            replay.apply(&entry).map_err(|error| match error {
                ReplayError::Value(corruption) => corruption.into(),
                _ => unsupported(),
            })?;
        }
        if entries.is_empty() && replay.stop().is_none() {
            if replay.state().point() != *end {
                return Err(Failure::of(object, "does not lead to the state that the cluster had"));
            }
            replay.defragment();
            self.scratch.spill(replay.store_mut()).map_err(spill_error)?;
            self.done_bytes += object.bytes;
            progress.bytes("Replaying", self.done_bytes, self.total_bytes);
            segments.pop_front();
        }
        Ok(replay.stop().is_none())
    }
}
