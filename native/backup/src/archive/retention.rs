//! Deletes the objects that no retained moment needs.

use crate::archive::Archive;
use crate::archive::bucket::Listed;
use crate::archive::catalog::{Full, Timeline};
use crate::archive::envelope::is_intact;
use crate::archive::listing::Scope;
use crate::archive::name::TimelineId;
use crate::error::BackupError;
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::time::UnixTime;
use std::time::Duration;

impl Archive {
    /// Keeps the newest intact full backup that is older than `retention`, and all that follows it.
    /// Returns the number of deleted objects.
    ///
    /// Other timelines may be all that is left of an earlier cluster, and are never touched.
    pub(crate) async fn prune(
        &self,
        id: TimelineId,
        retention: Duration,
    ) -> Result<usize, BackupError> {
        let timeline = &self.timeline(id, Scope::All).await?;
        let now = last_stored(timeline.objects()).min(wall_time());
        let fulls = Vec::from_iter(timeline.complete_fulls().rev());
        let ages = ages(now, fulls.iter().map(|full| last_stored(full.parts.values())));
        for (full, _) in fulls.iter().zip(ages).filter(|(_, age)| *age >= retention) {
            let rounds = superseded(timeline, full);
            if rounds.iter().all(Vec::is_empty) {
                break;
            }
            if self.is_intact(full).await? {
                for objects in &rounds {
                    self.bucket.delete(objects.iter().map(|object| &object.name)).await?;
                }
                return Ok(rounds.iter().map(Vec::len).sum());
            }
        }
        Ok(0)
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

/// The objects that only the moments before `kept` need, in two rounds. The first has the last part
/// of each full backup, so that an interrupted deletion does not look like corruption.
fn superseded<'a>(timeline: &'a Timeline, kept: &Full) -> [Vec<&'a Listed>; 2] {
    let (index, mut last_parts, mut rest) = (kept.point.index, Vec::new(), Vec::new());
    for full in timeline.fulls.values().filter(|full| full.point.index < index) {
        for (number, part) in &full.parts {
            (if *number == full.count { &mut last_parts } else { &mut rest }).push(part);
        }
    }
    rest.extend(timeline.segments.iter().filter(|it| it.end.index <= index).map(|it| &it.object));
    rest.extend(timeline.gaps.range(..index).map(|(_, gap)| gap));
    rest.extend(timeline.hashes.range(..(index, 0)).map(|(_, hash)| hash));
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
