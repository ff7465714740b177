//! Earlier moments: how they are typed, which revision they are, and what has changed since.

use super::access;
use super::client::Client;
use crate::cluster::model::format::Clock;
use raft_kv_admin::plan::{Baseline, Goal, Planner, Selection, Step};
use raft_kv_admin::typed;
use raft_kv_protocol::api::{ChangePage, ChangeQuery, KeyRange, Moment, Read, StampedChange};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::request::{Consistency, Reply, Request, TxnLimits};
use raft_kv_protocol::time::{Instant, UnixTime};

/// A comparison gives up after reading this much, which also bounds its memory.
const COMPARED_BYTES_MAX: usize = 32 << 20;

/// How the current keys differ from those of an earlier revision.
pub(super) struct Comparison {
    /// `None` if too much has changed.
    pub differences: Option<Vec<Step>>,
    /// How much was read.
    pub bytes: usize,
    pub baseline: Baseline,
    /// See [`Planner::origin`].
    pub origin: Option<(Revision, UnixTime)>,
}

/// Parses a revision or a time. Without a zone, that is one that `clock` shows.
pub(super) fn parse(text: &str, now: UnixTime, clock: Clock) -> Result<Moment, String> {
    if let Ok(revision) = text.parse::<u64>() {
        return Ok(Moment::Revision(Revision(revision.max(1))));
    }
    let zones = |name: Option<&str>, near: UnixTime| {
        let offset_us = clock.local_us(Instant(near.0)).wrapping_sub(near.0).cast_signed();
        name.is_none().then_some((offset_us / 1_000_000) as i32)
    };
    typed::time(text, now, &zones).map(Moment::Time)
}

/// Looks up the revision and the time of a moment. Some keys under `prefix` must be readable.
pub(super) async fn resolve(
    client: Client,
    prefix: Bytes,
    moment: Moment,
) -> Result<ChangePage, Error> {
    let readable = access::readable(&client, KeyRange::Prefix(prefix)).await?;
    client
        .read(Read::Changes(ChangeQuery::resolving(&readable.ranges[0], moment)))
        .await?
        .try_into()
}

/// Compares the readable part of `keys` with its state at `since`, as `raft-cli diff` does. The
/// differences are in key order.
pub(super) async fn compare(
    client: Client,
    keys: KeyRange,
    since: Revision,
) -> Result<Comparison, Error> {
    let (all, limits) = (Selection::new(Goal::Revert(since), keys), TxnLimits::default());
    let mut found = plan(&client, all, limits, Consistency::Local, COMPARED_BYTES_MAX).await?;
    found.differences.iter_mut().for_each(|steps| steps.order_by(|step| step.key.clone()));
    Ok(found)
}

/// Plans for the readable part of `selection`, unless its changes take more than `bytes_max`.
pub(super) async fn plan(
    client: &Client,
    mut selection: Selection,
    limits: TxnLimits,
    consistency: Consistency,
    bytes_max: usize,
) -> Result<Comparison, Error> {
    for keys in std::mem::take(&mut selection.ranges) {
        selection.ranges.extend(access::readable(client, keys).await?.ranges);
    }
    let mut planner = Planner::new(selection, limits, bytes_max);
    let (mut steps, mut bytes) = (Vec::new(), 0);
    while bytes <= bytes_max
        && let Some(read) = planner.next_read()
    {
        let response = client.call(Request::Read { read, consistency }).await;
        if let Ok(Reply::Changes(page)) = &response {
            bytes += page.changes.iter().map(StampedChange::size).sum::<usize>();
        }
        steps.extend(planner.on_response(response)?);
    }
    let differences = (bytes <= bytes_max).then_some(steps);
    Ok(Comparison {
        differences,
        bytes,
        baseline: planner.baseline().clone(),
        origin: planner.origin(),
    })
}

impl Comparison {
    /// The differences whose keys are in `keys`.
    pub(super) fn within(&self, keys: &KeyRange) -> &[Step] {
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
        let parse = |text| parse(text, time(86_400 + 7_200), Clock::Elapsed).ok();
        assert_eq!(parse("17"), Some(Moment::Revision(Revision(17))));
        for (text, seconds) in [("1h 30m", 88_200), ("1:00:05", 90_005), ("03:00", 10_800)] {
            assert_eq!(parse(text), Some(Moment::Time(time(seconds))), "{text}");
        }
        for text in ["", "-1", "24:00", "1:60", "1:2:3:4", "soon"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn every_time_that_the_page_shows_is_read_back() {
        use crate::cluster::model::format::LocalDate;
        let clock =
            Clock::Wall(|_| LocalDate { day: "Mar 01".into(), utc_offset_us: -12_600_000_000 });
        // That day of 2027 in Newfoundland.
        let start = 1_803_871_800;
        for at in (start..start + 86_400).step_by(97).map(|seconds| seconds * 1_000_000) {
            let (now, shown) = (UnixTime(at + 5_000_000), Instant(at));
            for text in
                [clock.date_time(shown), clock.day_and_second(shown), clock.millisecond(shown)]
            {
                assert_eq!(parse(&text, now, clock), Ok(Moment::Time(UnixTime(at))), "{text}");
            }
        }
    }
}
