//! Decides when an archiver replaces its small segments by one that has all their entries.
//!
//! A busy cluster gets a segment each second, so that little can be lost. Unmerged, those of a week
//! would take minutes to list, and all the inodes of a small file system.

use crate::archive::envelope::CONTENT_BYTES;
use raft_kv_consensus::LogSize;
use raft_kv_protocol::api::Segment;
use std::mem::take;

/// This many segments are merged, unless they fill an object sooner.
const SEGMENTS_MAX: usize = 60;

/// Fewer segments are not worth a second upload of their entries.
const SEGMENTS_MIN: usize = 8;

/// Consecutive segments that are stored.
#[derive(Debug, Default)]
pub(super) struct Run {
    /// All their entries.
    pub(super) joined: Segment,
    /// Their objects.
    pub(super) names: Vec<String>,
    bytes: usize,
}

impl Run {
    /// Adds a segment that was stored as `name`. Returns a run that is to be merged now.
    pub(super) fn push(&mut self, segment: Segment, name: String) -> Option<Self> {
        let bytes = LogSize::of(&segment.entries).memory();
        let is_over = self.names.len() >= SEGMENTS_MAX
            || self.bytes + bytes > CONTENT_BYTES
            || segment.after() != self.joined.end.index;
        let finished = is_over.then(|| take(self));
        self.joined.entries.extend(segment.entries);
        (self.joined.end, self.bytes) = (segment.end, self.bytes + bytes);
        self.names.push(name);
        finished.filter(|run| run.names.len() >= SEGMENTS_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_consensus::{Entry, Payload};
    use raft_kv_protocol::api::Point;
    use raft_kv_protocol::id::{Index, Term};
    use raft_kv_protocol::time::ClusterTime;

    /// The first and the last entry of each merge, for segments of one entry of this size.
    fn merges(indexes: impl IntoIterator<Item = u64>, bytes: usize) -> Vec<(u64, u64)> {
        let (mut run, payload) = (Run::default(), Payload::Command(vec![0; bytes].into()));
        let push = |index| {
            let entry = Entry { term: Term(1), time: ClusterTime(0), payload: payload.clone() };
            let end = Point { index: Index(index), ..Point::default() };
            let merged = run.push(Segment { entries: vec![entry], end }, index.to_string())?;
            let (first, last) = (merged.joined.after().0 + 1, merged.joined.end.index.0);
            assert_eq!(merged.names, Vec::from_iter((first..=last).map(|it| it.to_string())));
            Some((first, last))
        };
        indexes.into_iter().filter_map(push).collect()
    }

    #[test]
    fn merged_segment_has_no_gap_and_fits_into_an_object() {
        assert_eq!(merges(1..=130, 10), [(1, 60), (61, 120)]);
        assert_eq!(merges((1..=20).chain(31..=33).chain(41..=101), 10), [(1, 20), (41, 100)]);
        assert_eq!(merges(1..=20, CONTENT_BYTES / 10), [(1, 9), (10, 18)]);
        assert_eq!(merges(1..=20, CONTENT_BYTES / 3), []);
    }

    #[test]
    fn a_week_of_busy_seconds_leaves_room_for_the_other_objects() {
        assert_eq!(merges(1..=7 * 86_400, 0).len(), 10_079);
    }
}
