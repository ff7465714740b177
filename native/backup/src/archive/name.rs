//! The names of objects, which say all that is needed to plan a restore.

use raft_kv_protocol::api::Point;
use raft_kv_protocol::id::{Incarnation, Index, Revision};
use raft_kv_protocol::time::UnixTime;
use std::fmt;

/// The folders of a timeline.
pub(crate) const FOLDERS: [&str; 5] = ["full", "log", "hash", "gap", "alive"];

/// Identifies one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimelineId {
    /// The cluster incarnation.
    pub(crate) cluster: Incarnation,
    /// Starts at 1, and grows whenever that cluster's log no longer continues the archived one.
    pub(crate) branch: u32,
}

/// What an object is. The first two kinds have content, in an [envelope](crate::archive::envelope).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A piece of a backup file. Pieces are numbered from 1, and are stored in order.
    Part { point: Point, created_at: UnixTime, number: u32, count: u32 },
    /// The entries from `after` to `end`.
    Segment { after: Index, end: Point },
    /// The entries up to `resumed` may be absent, because no archiver had them.
    Gap { resumed: Index },
    /// A quorum had this state hash after the entry at `index`.
    Hash { index: Index, hash: u32 },
    /// The cluster still ran at this time, after another had started a timeline.
    Alive { time: UnixTime },
}

impl TimelineId {
    /// The inverse of `Display`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (cluster, branch) = text.split_once('-')?;
        let cluster = Incarnation(u64::from_str_radix(cluster, 16).ok()?);
        Some(Self { cluster, branch: branch.parse().ok()? })
    }

    /// The name of an object in this timeline, without the suffix of its envelope.
    pub(crate) fn stem(self, kind: Kind) -> String {
        let text = |Point { index, revision, time, mark }| {
            format!("{:012}-{revision}-{}-{mark}", index.0, time.0)
        };
        match kind {
            Kind::Part { point, created_at, number, count } => {
                format!("{self}/full/{}-{}-{number:04}-{count}", text(point), created_at.0)
            }
            Kind::Segment { after, end } => format!("{self}/log/{}-{after}", text(end)),
            Kind::Alive { time } => format!("{self}/alive/{}", time.0),
            Kind::Gap { resumed } => format!("{self}/gap/{:012}", resumed.0),
            Kind::Hash { index, hash } => format!("{self}/hash/{:012}-{hash}", index.0),
        }
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.cluster.0, self.branch)
    }
}

/// The inverse of [`TimelineId::stem`], for a whole name. Returns `None` for any other object.
pub(crate) fn parse(name: &str) -> Option<(TimelineId, Kind)> {
    let (stem, suffix) = name.split_once('.').unwrap_or((name, ""));
    let [timeline, folder, fields] = stem.split('/').collect::<Vec<_>>().try_into().ok()?;
    let timeline = TimelineId::parse(timeline)?;
    // No log comes near 2^63, so the arithmetic on these numbers cannot overflow.
    let number = |text: &str| u64::try_from(text.parse::<i64>().ok()?).ok();
    let fields: Vec<u64> = fields.split('-').map(number).collect::<Option<_>>()?;
    let point = |index, revision, time, mark| Point {
        index: Index(index),
        revision: Revision(revision),
        time: UnixTime(time),
        mark: mark as u32,
    };
    let has_content = suffix.ends_with(".zst") || suffix.ends_with(".zst.age");
    let kind = match (folder, &fields[..]) {
        ("full", &[index, revision, time, mark, created_at, number, count])
            if has_content && (1..=count).contains(&number) =>
        {
            let (point, created_at) = (point(index, revision, time, mark), UnixTime(created_at));
            Kind::Part { point, created_at, number: number as u32, count: count as u32 }
        }
        ("log", &[index, revision, time, mark, after]) if has_content && after < index => {
            Kind::Segment { after: Index(after), end: point(index, revision, time, mark) }
        }
        ("alive", &[time]) => Kind::Alive { time: UnixTime(time) },
        ("gap", &[resumed]) => Kind::Gap { resumed: Index(resumed) },
        ("hash", &[index, hash]) => Kind::Hash { index: Index(index), hash: hash as u32 },
        _ => return None,
    };
    // This also rejects the numbers that were truncated above.
    (timeline.stem(kind) == stem).then_some((timeline, kind))
}
