//! Rebuilds the state of a moment from a full backup and the segments after it.

use crate::archive::Archive;
use crate::archive::bucket::Listed;
use crate::archive::catalog::{Chain, Timeline, describe, is_after, nearest};
use crate::archive::envelope::Unreadable;
use crate::archive::full::spill_error;
use crate::content::Backup;
use crate::error::{BackupError, ErrorKind};
use crate::format::Checksum;
use crate::progress::Progress;
use crate::restore::REVISION_BUMP;
use crate::scratch::Scratch;
use futures_util::{Stream, StreamExt as _, stream};
use raft_kv_core::archive::{BackupHeader, Point, Replay, Segment, Stop};
use raft_kv_core::id::Revision;
use raft_kv_core::store::changes::{Moment, StampedChange};
use raft_kv_core::time::UnixTime;
use raft_kv_core::wal::ReplayError;
use raft_kv_core::wal::Snapshot;
use raft_kv_net::clock::{format_time, wall_time};
use ring::digest::{SHA256, digest};
use std::ops::ControlFlow;
use std::pin::pin;
use tokio::task::spawn_blocking;

/// How many objects are read ahead. Each takes up to about 8 MiB.
const READ_AHEAD: usize = 12;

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
    /// The timelines that were passed over, and the damaged objects that were not needed.
    pub warnings: Vec<String>,
}

/// Why a replay has ended early.
pub(crate) enum Failure {
    /// This object is useless, but others may have the same content.
    Object {
        name: String,
        fault: String,
    },
    /// This object is for other keys.
    NoKey {
        name: String,
    },
    Fatal(BackupError),
}

impl Failure {
    pub(crate) fn of(object: &Listed, fault: &str) -> Self {
        Self::Object { name: object.name.clone(), fault: format!("{} {fault}", object.name) }
    }

    /// Removes the object from `timeline`, so that the caller can look for another way.
    pub(crate) fn discard_from(self, timeline: &mut Timeline) -> Result<(), BackupError> {
        match self {
            Self::Object { name, fault } => {
                timeline.discard(&name, fault);
                Ok(())
            }
            Self::NoKey { name } => Err(ErrorKind::Usage.because(format!(
                "{name} is encrypted for a key that was not given; give the file with the private \
                 key as --identity"
            ))),
            Self::Fatal(error) => Err(error),
        }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        Self::Fatal(error)
    }
}

/// Checks that a time selects the intended state. `replaced_at` is the time of the next revision.
///
/// # Errors
/// That revision was made under a clock that was far ahead, so it may be older than the time.
pub fn check_clock(moment: Option<Moment>, replaced_at: UnixTime) -> Result<(), BackupError> {
    if moment.is_some_and(|moment| moment.is_unreliable(replaced_at, wall_time())) {
        return Err(ErrorKind::NotRestorable.because(format!(
            "the next revision has the time {}, so a leader's clock was ahead, or this machine's \
             is behind; give a --revision instead",
            format_time(replaced_at)
        )));
    }
    Ok(())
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
            || (!is_after(timeline.newest, moment) && timeline.faults.is_empty())
    };
    let fault = timeline.faults.last().cloned().or_else(|| timeline.missing().pop());
    let (kind, reason) = match fault.filter(|_| !until.is_some_and(is_outside)) {
        Some(fault) => (ErrorKind::Damaged, fault),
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
        let Point { index, revision, .. } = Point::of(&self.snapshot);
        let digest = digest(&SHA256, format!("{} {index} {revision}", self.timeline).as_bytes());
        Checksum(digest.as_ref().try_into().expect("32 bytes"))
    }

    /// What a restore should add to the revision. It also clears what clusters that were restored
    /// earlier have archived.
    pub fn revision_bump(&self) -> u64 {
        let ahead = self.highest_revision.0.saturating_sub(self.snapshot.store.revision().0);
        ((ahead + REVISION_BUMP / 2) / REVISION_BUMP + 1).saturating_mul(REVISION_BUMP)
    }

    /// The state as a backup, unless this version cannot start a cluster from it.
    pub fn into_backup(self) -> Option<Backup> {
        let Point { index, revision, time, .. } = Point::of(&self.snapshot);
        Some(Backup {
            committed_index: index,
            committed_revision: revision,
            created_at: (time.0 / 1_000_000).cast_signed(),
            warnings: self.warnings,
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
        let (catalog, highest_revision) = self.existing_catalog(timeline).await?;
        let (mut timeline, mut warnings) = catalog.take(until)?;
        loop {
            let chain = timeline.plan(until).ok_or_else(|| not_restorable(&timeline, until))?;
            match self.replay(&chain, until, progress, |_| ControlFlow::Continue(())).await {
                Ok((header, replay)) => {
                    let (stop, snapshot) = (replay.stop(), replay.finish());
                    check_clock(until, stop.map(|stop| stop.time).unwrap_or_default())?;
                    warnings.extend(
                        timeline.faults.iter().map(|it| format!("{it}, but was not needed")),
                    );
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
                Err(failure) => failure.discard_from(&mut timeline)?,
            }
        }
    }

    /// Passes every archived change after `since` to `visit`, oldest first, until that breaks. By
    /// default it starts with the oldest state of the latest timeline. Returns a warning for each
    /// timeline and each span of revisions that is left out.
    ///
    /// # Errors
    /// The archive cannot be read, or lacks the state at `since`.
    pub async fn changes(
        &self,
        timeline: Option<&str>,
        since: Option<Moment>,
        progress: &Progress,
        mut visit: impl FnMut(StampedChange) -> ControlFlow<()>,
    ) -> Result<Vec<String>, BackupError> {
        let (mut timeline, others) = self.existing_catalog(timeline).await?.0.take(since)?;
        let (mut seen, mut is_done, mut absent) = (None, false, Vec::new());
        let (mut next, mut damage) = (since, None);
        while !is_done {
            // Each round replays one period, or the rest of one up to a damaged object.
            let later = || timeline.complete_fulls().find(|it| Some(it.point.revision) > seen);
            let chain = next.and_then(|moment| timeline.plan(Some(moment)));
            let Some(chain) = chain.or_else(|| Some(timeline.chain(later()?))) else { break };
            let on_state = |Snapshot { store, .. }: &Snapshot| {
                let (last, oldest) = (seen.unwrap_or_default(), store.compact_revision());
                if seen.is_some() && last.next() < oldest {
                    absent.push(format!(
                        "revisions {} to {} are not in the archive",
                        last.next(),
                        oldest.prev()
                    ));
                }
                seen = seen.max(Some(store.revision()));
                let is_wanted = |change: &StampedChange| match since {
                    Some(Moment::Revision(revision)) => change.item.mod_revision > revision,
                    Some(Moment::Time(time)) => change.stamp.time > time,
                    None => true,
                };
                let changes = store.changes_after(last);
                let readable = changes.map_while(|it| it.inspect_err(|it| damage = Some(*it)).ok());
                let flow = readable.filter(is_wanted).try_for_each(&mut visit);
                is_done = flow.is_break();
                flow
            };
            match self.replay(&chain, None, progress, on_state).await {
                Ok(_) => next = None,
                Err(failure) => {
                    failure.discard_from(&mut timeline)?;
                    next = seen.map(Moment::Revision).or(since);
                }
            }
        }
        damage.map_or(Ok(()), Err)?;
        if seen.is_none() {
            return Err(not_restorable(&timeline, since));
        }
        Ok([others, timeline.faults, absent].concat())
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
        let (header, snapshot) = self.load(chain.full, progress).await?;
        let (mut replay, mut scratch) = (Replay::new(snapshot, until), Scratch::new(None));
        let mut flow = on_state(replay.state());
        let needed =
            chain.segments.iter().take_while(|it| until.is_none_or(|at| !is_after(it.end, at)));
        let (total, mut done) = (needed.map(|segment| segment.object.bytes).sum(), 0);
        let mut contents = pin!(self.read_all(chain.segments.iter().map(|it| &it.object)));
        for stored in &chain.segments {
            if flow.is_break() || replay.stop().is_some() {
                break;
            }
            let (object, content) = contents.next().await.expect("there is one for each segment");
            let unsupported = || BackupError::unsupported(&object.name);
            let segment = Segment::decode(&content?).ok_or_else(unsupported)?;
            if (segment.after(), segment.end) != (stored.after, stored.end) {
                return Err(Failure::of(object, "has other entries than its name says"));
            }
            let known = replay.state().meta.last.index.0 - stored.after.0;
            for entry in segment.entries.iter().skip(known as usize) {
                replay.apply(entry).map_err(|error| match error {
                    ReplayError::Value(damage) => damage.into(),
                    _ => unsupported(),
                })?;
                flow = on_state(replay.state());
                if flow.is_break() || replay.stop().is_some() {
                    return Ok((header, replay));
                }
            }
            if Point::of(replay.state()) != stored.end {
                return Err(Failure::of(object, "does not lead to the state that the cluster had"));
            }
            replay.defragment();
            scratch.spill(replay.store_mut()).map_err(spill_error)?;
            done += object.bytes;
            progress.bytes("Replaying", done, total);
        }
        Ok((header, replay))
    }

    /// Yields the content of each object in order. Other tasks and threads read and open the next.
    pub(crate) fn read_all<'a>(
        &self,
        objects: impl Iterator<Item = &'a Listed>,
    ) -> impl Stream<Item = (&'a Listed, Result<Vec<u8>, Failure>)> {
        let read = |object: &'a Listed| {
            let (bucket, keys, owned) = (self.bucket.clone(), self.keys.clone(), object.clone());
            let task = tokio::spawn(async move {
                let object = owned.clone();
                let bytes = bucket.get(&owned.name).await?;
                let bytes = bytes.ok_or_else(|| Failure::of(&owned, "is missing"))?;
                let open = move || match keys.open(&owned.name, &bytes) {
                    Ok(content) => Ok(content),
                    Err(Unreadable::Damaged) => Err(Failure::of(&owned, "is damaged")),
                    Err(Unreadable::NoKey) => Err(Failure::NoKey { name: owned.name }),
                };
                // If the runtime shuts down meanwhile, nobody waits for the result.
                spawn_blocking(open)
                    .await
                    .unwrap_or_else(|_| Err(Failure::of(&object, "was not read")))
            });
            async move { (object, task.await.expect("reading does not panic")) }
        };
        stream::iter(objects).map(read).buffered(READ_AHEAD)
    }
}
