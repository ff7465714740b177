//! Deletes the objects that no retained moment needs.

use crate::archive::Archive;
use crate::archive::bucket::Listed;
use crate::archive::catalog::{Full, Timeline};
use crate::archive::envelope::is_intact;
use crate::archive::listing::Scope;
use crate::archive::name::TimelineId;
use crate::error::BackupError;
use raft_kv_core::time::UnixTime;
use raft_kv_net::clock::wall_time;
use std::time::Duration;

impl Archive {
    /// Keeps the newest intact full backup that is older than `retention`, and all that follows it.
    /// Returns the number of deleted objects.
    ///
    /// Ages are by the bucket's clock, and by this machine's if that is earlier, so that one
    /// of them may jump ahead. Other timelines may be all that is left of an earlier
    /// cluster, and are never touched.
    pub(crate) async fn prune(
        &self,
        id: TimelineId,
        retention: Duration,
    ) -> Result<usize, BackupError> {
        let timeline = &self.timeline(id, Scope::All).await?;
        let cutoff = last_stored(timeline.objects()).min(wall_time()) - retention;
        let is_old = |full: &&Full| last_stored(full.parts.values()) <= cutoff;
        for full in timeline.complete_fulls().rev().filter(is_old) {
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
