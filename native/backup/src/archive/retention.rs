//! Deletes the objects that no retained moment needs.

use crate::archive::bucket::Listed;
use crate::archive::catalog::{Full, Timeline};
use crate::archive::envelope::is_intact;
use crate::archive::listing::Scope;
use crate::archive::name::{self, FOLDERS, Kind, TimelineId};
use crate::archive::{Archive, DESCRIPTOR};
use crate::error::BackupError;
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::time::UnixTime;
use std::time::Duration;

impl Archive {
    /// Keeps the newest intact full backup that is older than `retention`, and all that follows it.
    /// Returns the number of deleted objects, and the index of that backup if there is one.
    ///
    /// Other timelines may be all that is left of an earlier cluster, and are never touched.
    pub(crate) async fn prune(
        &self,
        id: TimelineId,
        retention: Duration,
    ) -> Result<(usize, Option<Index>), BackupError> {
        let timeline = &self.timeline(id, Scope::All).await?;
        let now = last_stored(timeline.objects()).min(wall_time());
        let fulls = Vec::from_iter(timeline.complete_fulls().rev());
        let ages = ages(now, fulls.iter().map(|full| last_stored(full.parts.values())));
        for (full, _) in fulls.iter().zip(ages).filter(|(_, age)| *age >= retention) {
            let rounds = superseded(timeline, full);
            // Even if nothing is left to delete, the locks of earlier versions may have ended.
            if rounds.iter().all(Vec::is_empty) && !self.bucket.is_versioned() {
                break;
            }
            if self.is_intact(full).await? {
                for objects in &rounds {
                    self.bucket.delete(objects.iter().map(|object| &object.name)).await?;
                }
                return Ok((rounds.iter().map(Vec::len).sum(), Some(full.point.index)));
            }
        }
        Ok((0, None))
    }

    /// Frees the versions of what [`Archive::prune`] has deleted before the full backup at `kept`.
    ///
    /// It goes by their names. An object that somebody else has deleted may still be needed, and
    /// its version is then the only way back.
    pub(crate) async fn free_versions(
        &self,
        id: TimelineId,
        kept: Index,
    ) -> Result<(), BackupError> {
        // A bucket whose versioning is suspended gives no sign, but has kept its old versions.
        if !self.bucket.is_versioned() && !self.bucket.has_version(DESCRIPTOR).await {
            return Ok(());
        }
        let unwanted = |name: &str| name::parse(name).is_some_and(|it| is_superseded(it.1, kept));
        let mut result = Ok(());
        for folder in FOLDERS {
            let swept = self.bucket.sweep(&format!("{id}/{folder}/"), unwanted).await;
            result = result.and(swept.map(drop));
        }
        result
    }

    async fn is_intact(&self, full: &Full) -> Result<bool, BackupError> {
        for Listed { name, .. } in full.parts.values() {
            if !self.bucket.get(name).await?.is_some_and(|bytes| is_intact(name, &bytes)) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The least ages at `now` of the full backups that were stored at these `times`, newest first.
///
/// The bucket's clock and the archiver's may be one and the same, and may have jumped. A time that
/// is ahead of a later one is wrong. A jump that has lasted lies between two backups, so the
/// longest such interval does not count.
fn ages(now: UnixTime, times: impl Iterator<Item = UnixTime>) -> impl Iterator<Item = Duration> {
    let (mut later, mut longest) = (now, Duration::ZERO);
    times.map(move |time| {
        longest = longest.max(later - time);
        later = later.min(time);
        now - later - longest
    })
}

fn last_stored<'a>(objects: impl Iterator<Item = &'a Listed>) -> UnixTime {
    objects.map(|object| object.stored_at).max().unwrap_or_default()
}

/// Whether only the moments before the full backup at `kept` need such an object.
fn is_superseded(kind: Kind, kept: Index) -> bool {
    match kind {
        Kind::Part { point, .. } => point.index < kept,
        Kind::Segment { end, .. } => end.index <= kept,
        Kind::Gap { resumed: index } | Kind::Hash { index, .. } => index < kept,
        Kind::Alive { .. } => false,
    }
}

/// The objects that only the moments before `kept` need, in two rounds. The first has the last part
/// of each full backup, so that an interrupted deletion does not look like corruption.
fn superseded<'a>(timeline: &'a Timeline, kept: &Full) -> [Vec<&'a Listed>; 2] {
    let (mut last_parts, mut rest) = (Vec::new(), Vec::new());
    for object in timeline.objects() {
        match name::parse(&object.name) {
            Some((_, kind)) if !is_superseded(kind, kept.point.index) => {}
            Some((_, Kind::Part { number, count, .. })) if number == count => {
                last_parts.push(object);
            }
            Some(_) => rest.push(object),
            None => {}
        }
    }
    [last_parts, rest]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_jump_of_the_clock_makes_a_backup_seem_older_than_it_is() {
        let ages_of = |seconds: [u64; 5]| {
            let times = seconds.map(|seconds| UnixTime(seconds * 1_000_000));
            Vec::from_iter(ages(times[0], times.into_iter()).map(|age| age.as_secs()))
        };
        assert_eq!(ages_of([140, 130, 120, 110, 100]), [0, 0, 10, 20, 30]);
        assert_eq!(ages_of([940, 130, 120, 110, 100]), [0, 0, 10, 20, 30]);
        assert_eq!(ages_of([940, 930, 920, 110, 100]), [0, 0, 10, 20, 30]);
        assert_eq!(ages_of([940, 130, 920, 110, 100]), [0, 0, 0, 20, 30]);
        assert_eq!(ages_of([140, 130, 20, 110, 100]), [0, 0, 10, 10, 10]);
    }
}
