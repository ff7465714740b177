//! Earlier moments: how they are typed, which revision they are, and what has changed since.

use super::access;
use super::client::Client;
use crate::cluster::model::format::Clock;
use raft_kv_core::bytes::Bytes;
use raft_kv_core::client::revert::{Diff, Difference};
use raft_kv_core::error::Error;
use raft_kv_core::id::Revision;
use raft_kv_core::request::{Consistency, Request};
use raft_kv_core::store::changes::{ChangePage, ChangeQuery, Moment, StampedChange};
use raft_kv_core::store::command::Read;
use raft_kv_core::store::range::KeyRange;
use raft_kv_core::time::{Instant, UnixTime};
use std::time::Duration;

/// A comparison gives up after reading this much, which also bounds its memory.
pub(super) const COMPARED_BYTES_MAX: usize = 32 << 20;

const DAY_US: u64 = 86_400_000_000;

/// How the current keys differ from those of an earlier revision.
pub(super) struct Comparison {
    /// In key order, or `None` if too much has changed.
    pub differences: Option<Vec<Difference>>,
    /// How much was read.
    pub bytes: usize,
}

/// Parses a revision, a duration before `now` such as `10m`, or a time of day such as `14:05`,
/// which means the last time that `clock` has shown it.
pub(super) fn parse(text: &str, now: UnixTime, clock: Clock) -> Option<Moment> {
    if let Ok(revision) = text.parse::<u64>() {
        return Some(Moment::Revision(Revision(revision.max(1))));
    }
    if let Ok(duration) = humantime::parse_duration(text) {
        return Some(Moment::Time(now - duration));
    }
    let fields = text.split(':').map(|field| field.parse::<u64>().ok());
    let seconds = match fields.collect::<Option<Vec<_>>>()?[..] {
        [hour @ ..24, minute @ ..60] => 3_600 * hour + 60 * minute,
        [hour @ ..24, minute @ ..60, second @ ..60] => 3_600 * hour + 60 * minute + second,
        _ => return None,
    };
    let ago = (clock.local_us(Instant(now.0)) % DAY_US + DAY_US - seconds * 1_000_000) % DAY_US;
    Some(Moment::Time(now - Duration::from_micros(ago)))
}

/// Looks up the revision and the time of a moment. Some keys under `prefix` must be readable.
pub(super) async fn resolve(
    client: Client,
    prefix: Bytes,
    moment: Moment,
) -> Result<ChangePage, Error> {
    let readable = access::readable(&client, KeyRange::Prefix(prefix)).await?;
    let start = readable.ranges[0].start().clone();
    let no_keys = KeyRange::Between { start: start.clone(), end: start };
    let until = if let Moment::Revision(revision) = moment { Some(revision) } else { None };
    let query = ChangeQuery { until, ..ChangeQuery::new(no_keys, Some(moment)) };
    client.read(Read::Changes(query)).await?.try_into()
}

/// Compares the readable part of `keys` with its state at `since`, as `raft-cli diff` does.
pub(super) async fn compare(
    client: Client,
    keys: KeyRange,
    since: Revision,
    consistency: Consistency,
) -> Result<Comparison, Error> {
    let (mut diff, mut bytes) = (Diff::default(), 0);
    for keys in access::readable(&client, keys).await?.ranges {
        let query = ChangeQuery::new(keys, Some(Moment::Revision(since)));
        let mut next = Some(ChangeQuery { previous: true, ..query });
        while let Some(query) = next {
            let request = Request::Read { read: Read::Changes(query.clone()), consistency };
            let page = ChangePage::try_from(client.call(request).await?)?;
            bytes += page.changes.iter().map(StampedChange::size).sum::<usize>();
            if bytes > COMPARED_BYTES_MAX {
                return Ok(Comparison { differences: None, bytes });
            }
            next = query.after(&page);
            page.changes.into_iter().for_each(|change| diff.add_change(change));
        }
    }
    Ok(Comparison { differences: Some(diff.finish()), bytes })
}

impl Comparison {
    /// The differences whose keys are in `keys`.
    pub(super) fn within(&self, keys: &KeyRange) -> &[Difference] {
        let all = self.differences.as_deref().unwrap_or_default();
        let rest = &all[all.partition_point(|it| it.key < *keys.start())..];
        &rest[..rest.partition_point(|it| keys.contains(&it.key))]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_a_revision_a_duration_or_the_last_such_time_of_day() {
        let time = |seconds: u64| UnixTime(seconds * 1_000_000);
        let parse = |text| parse(text, time(86_400 + 7_200), Clock::Elapsed);
        assert_eq!(parse("17"), Some(Moment::Revision(Revision(17))));
        for (text, seconds) in [("1h 30m", 88_200), ("1:00:05", 90_005), ("03:00", 10_800)] {
            assert_eq!(parse(text), Some(Moment::Time(time(seconds))), "{text}");
        }
        for text in ["", "-1", "24:00", "1:60", "1:2:3:4", "soon"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
