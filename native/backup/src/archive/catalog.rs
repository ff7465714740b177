//! Works out from a listing what an archive can restore.

use crate::archive::bucket::Listed;
use crate::archive::name::{self, Kind, TimelineId};
use crate::error::{BackupError, ErrorKind};
use raft_kv_net::clock::format_time;
use raft_kv_protocol::api::{Moment, Point};
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::time::UnixTime;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// The objects of one log.
#[derive(Clone, Debug)]
pub(crate) struct Timeline {
    pub(crate) id: TimelineId,
    /// By their point and the time of their creation.
    pub(crate) fulls: BTreeMap<(Point, UnixTime), Full>,
    /// Sorted by their start. Those of different archivers overlap.
    pub(crate) segments: Vec<StoredSegment>,
    pub(crate) gaps: BTreeMap<Index, Listed>,
    pub(crate) hashes: BTreeMap<(Index, u32), Listed>,
    pub(crate) alive_markers: BTreeMap<UnixTime, Listed>,
    /// The last entry that an archiver is known to have reached, even if its object is gone.
    pub(crate) last_index: Index,
    /// The last state that any object is about.
    pub(crate) newest: Point,
    /// The full backup before which the log has not been listed, or the default.
    pub(crate) listed_from: Point,
    /// The names of the objects that were [discarded](Timeline::discard), and what was wrong.
    pub(crate) discarded: Vec<(String, String)>,
}

/// A full backup, whose parts may not all exist.
#[derive(Clone, Debug)]
pub(crate) struct Full {
    pub(crate) point: Point,
    pub(crate) created_at: UnixTime,
    pub(crate) count: u32,
    pub(crate) parts: BTreeMap<u32, Listed>,
}

#[derive(Clone, Debug)]
pub(crate) struct StoredSegment {
    pub(crate) after: Index,
    pub(crate) end: Point,
    pub(crate) object: Listed,
}

/// A full backup, and the segments that follow it without a hole.
pub(crate) struct Chain<'a> {
    pub(crate) full: &'a Full,
    pub(crate) segments: Vec<&'a StoredSegment>,
}

/// A span in which every revision can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Period {
    /// The first state.
    pub start: Point,
    /// The last state.
    pub end: Point,
}

/// What a listing says about one timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TimelineSummary {
    /// The timeline's name.
    pub name: String,
    /// What can be restored, oldest first.
    pub periods: Vec<Period>,
    /// The number of complete full backups.
    pub full_backups: usize,
    /// The number of segments.
    pub segments: usize,
    /// The stored size of all objects.
    pub bytes: u64,
    /// How often an archiver has recorded that it lacks some entries.
    pub gaps: usize,
    /// The objects that should exist and do not, as sentences.
    pub faults: Vec<String>,
}

impl Full {
    pub(crate) fn is_complete(&self) -> bool {
        self.parts.len() == self.count as usize
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.parts.values().map(|part| part.bytes).sum()
    }
}

impl Chain<'_> {
    pub(crate) fn period(&self) -> Period {
        let start = self.full.point;
        Period { start, end: self.segments.last().map_or(start, |segment| segment.end) }
    }
}

/// Where `point` lies on the scale of `moment`, and where `moment` itself does.
fn compare(point: Point, moment: Moment) -> (u64, u64) {
    match moment {
        Moment::Revision(revision) => (point.revision.0, revision.0),
        Moment::Time(time) => (point.time.0, time.0),
    }
}

/// Whether the state at `point` is known to come after `moment`.
pub(crate) fn is_after(point: Point, moment: Moment) -> bool {
    let (found, wanted) = compare(point, moment);
    found > wanted
}

impl Period {
    fn contains(self, moment: Moment) -> bool {
        let ((start, wanted), (end, _)) = (compare(self.start, moment), compare(self.end, moment));
        (start..=end).contains(&wanted)
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", describe(self.start), describe(self.end))
    }
}

pub(crate) fn describe(point: Point) -> String {
    format!("revision {} ({})", point.revision, format_time(point.time))
}

impl Timeline {
    pub(crate) fn new(id: TimelineId) -> Self {
        Self {
            id,
            fulls: BTreeMap::new(),
            segments: Vec::new(),
            gaps: BTreeMap::new(),
            hashes: BTreeMap::new(),
            alive_markers: BTreeMap::new(),
            last_index: Index(0),
            newest: Point::default(),
            listed_from: Point::default(),
            discarded: Vec::new(),
        }
    }

    /// Adds those of `objects` that are part of an archive, unless they lie beyond `horizon`.
    pub(crate) fn extend(&mut self, objects: Vec<Listed>, horizon: Index) {
        for object in objects {
            match name::parse(&object.name) {
                Some((_, Kind::Segment { after, .. })) if after >= horizon => {}
                Some((_, Kind::Gap { resumed: index } | Kind::Hash { index, .. }))
                    if index > horizon => {}
                Some((_, kind)) => self.add(kind, object),
                None => {}
            }
        }
        self.segments.sort_by_key(|segment| (segment.after, segment.end));
    }

    /// Whether the older part of the log has not been listed.
    pub(crate) fn is_partial(&self) -> bool {
        self.listed_from.index > Index(0)
    }

    /// What was wrong with the objects that were discarded.
    pub(crate) fn faults(&self) -> impl DoubleEndedIterator<Item = String> {
        self.discarded.iter().map(|(_, fault)| fault.clone())
    }

    fn add(&mut self, kind: Kind, object: Listed) {
        match kind {
            Kind::Part { point, created_at, number, count } => {
                let new = || Full { point, created_at, count, parts: BTreeMap::new() };
                let full = self.fulls.entry((point, created_at)).or_insert_with(new);
                if full.count == count {
                    full.parts.insert(number, object);
                }
                if number == count {
                    self.last_index = self.last_index.max(point.index);
                }
                self.newest = self.newest.max(point);
            }
            Kind::Segment { after, end } => {
                self.segments.push(StoredSegment { after, end, object });
                self.last_index = self.last_index.max(end.index);
                self.newest = self.newest.max(end);
            }
            Kind::Gap { resumed } => {
                self.gaps.insert(resumed, object);
                self.last_index = self.last_index.max(resumed);
            }
            Kind::Hash { index, hash } => {
                self.hashes.insert((index, hash), object);
                self.last_index = self.last_index.max(index);
            }
            Kind::Alive { time } => drop(self.alive_markers.insert(time, object)),
        }
    }

    /// Goes on as if the object `name` did not exist, because of `fault`.
    pub(crate) fn discard(&mut self, name: String, fault: String) {
        self.segments.retain(|segment| segment.object.name != name);
        self.fulls.values_mut().for_each(|full| full.parts.retain(|_, part| part.name != name));
        self.discarded.push((name, fault));
    }

    /// The complete full backups, oldest first.
    pub(crate) fn complete_fulls(&self) -> impl DoubleEndedIterator<Item = &Full> {
        self.fulls.values().filter(|full| full.is_complete())
    }

    /// The longest chain from `full` on.
    pub(crate) fn chain<'a>(&'a self, full: &'a Full) -> Chain<'a> {
        let (mut segments, mut reached, mut rest) =
            (Vec::new(), full.point.index, &self.segments[..]);
        loop {
            let (started, later) = rest.split_at(rest.partition_point(|it| it.after <= reached));
            match started.iter().max_by_key(|segment| segment.end.index) {
                Some(furthest) if furthest.end.index > reached => {
                    (reached, rest) = (furthest.end.index, later);
                    segments.push(furthest);
                }
                _ => return Chain { full, segments },
            }
        }
    }

    /// The chains that make up the restorable periods, oldest first.
    pub(crate) fn chains(&self) -> Vec<Chain<'_>> {
        let mut chains = Vec::<Chain<'_>>::new();
        for full in self.complete_fulls() {
            if chains.last().is_none_or(|last| last.period().end.index < full.point.index) {
                chains.push(self.chain(full));
            }
        }
        chains
    }

    pub(crate) fn periods(&self) -> Vec<Period> {
        self.chains().iter().map(Chain::period).collect()
    }

    /// The shortest way to the state at `until`, or to the latest one that the archive has had.
    pub(crate) fn plan(&self, until: Option<Moment>) -> Option<Chain<'_>> {
        let is_early = |full: &&Full| until.is_none_or(|moment| !is_after(full.point, moment));
        let chain = self.chain(self.complete_fulls().rfind(is_early)?);
        let period = chain.period();
        let is_latest =
            period.end.index >= self.last_index && period.end.revision >= self.newest.revision;
        until.map_or(is_latest, |moment| period.contains(moment)).then_some(chain)
    }

    /// The evidence of lost objects: parts before a last one, and holes that are not recorded gaps.
    pub(crate) fn missing(&self) -> Vec<String> {
        let is_broken = |full: &&Full| !full.is_complete() && full.parts.contains_key(&full.count);
        let broken = self.fulls.values().filter(is_broken);
        let mut faults: Vec<String> = broken
            .map(|full| format!("the full backup of {} lacks a part", describe(full.point)))
            .collect();
        // Retention may be deleting what precedes the first full backup.
        let mut reached = self.complete_fulls().next().map_or(Index(u64::MAX), |it| it.point.index);
        reached = reached.max(self.listed_from.index);
        for &StoredSegment { after, end, .. } in &self.segments {
            if after > reached && !self.gaps.contains_key(&after) {
                faults.push(format!("the log entries {} to {after} are missing", reached.next()));
            }
            reached = reached.max(end.index);
        }
        // A hash is stored after the entries before it.
        let ends = self.fulls.keys().map(|(point, _)| point.index).chain(self.gaps.keys().copied());
        let reached = ends.fold(reached, Ord::max);
        if let Some(((last, _), _)) = self.hashes.last_key_value().filter(|(it, _)| it.0 > reached)
        {
            faults.push(format!("the log entries {} to {last} are missing", reached.next()));
        }
        faults
    }

    pub(crate) fn objects(&self) -> impl Iterator<Item = &Listed> {
        let parts = self.fulls.values().flat_map(|full| full.parts.values());
        let segments = self.segments.iter().map(|segment| &segment.object);
        let markers = self.gaps.values().chain(self.hashes.values());
        parts.chain(segments).chain(markers).chain(self.alive_markers.values())
    }

    pub(crate) fn summary(&self) -> TimelineSummary {
        TimelineSummary {
            name: self.id.to_string(),
            periods: self.periods(),
            full_backups: self.complete_fulls().count(),
            segments: self.segments.len(),
            bytes: self.objects().map(|object| object.bytes).sum(),
            gaps: self.gaps.len(),
            faults: self.missing(),
        }
    }

    /// When its oldest full backup was made. A restored cluster's states can be older than that.
    fn started_at(&self) -> UnixTime {
        self.fulls.values().map(|full| full.created_at).min().unwrap_or(self.newest.time)
    }

    /// The last time at which its cluster is known to have run.
    fn ended_at(&self) -> UnixTime {
        let times = self.fulls.values().map(|full| full.created_at);
        times.chain(self.alive_markers.keys().copied()).fold(self.newest.time, Ord::max)
    }

    /// Whether this timeline has certainly ended before `next` began. Clocks can be wrong, so the
    /// revisions or the branches must agree with them.
    fn precedes(&self, next: &Self) -> bool {
        let is_lower = match self.id.cluster == next.id.cluster {
            true => self.id.branch < next.id.branch,
            false => self.newest.revision < next.newest.revision,
        };
        is_lower && self.ended_at() < next.started_at()
    }
}

/// The timeline that was chosen for a moment.
pub(crate) struct Choice {
    pub(crate) timeline: Timeline,
    /// Name the other timelines, unless a revision has made the choice certain.
    pub(crate) warnings: Vec<String>,
    /// Those of them that belong to other clusters.
    pub(crate) rivals: Vec<TimelineId>,
}

/// The timelines of an archive, oldest first.
#[derive(Debug)]
pub(crate) struct Catalog {
    pub(crate) timelines: Vec<Timeline>,
}

impl Catalog {
    pub(crate) fn new(mut timelines: Vec<Timeline>) -> Self {
        timelines.retain(|timeline| timeline.objects().next().is_some());
        timelines.sort_by_key(|timeline| timeline.id);
        timelines.sort_by_key(Timeline::started_at);
        Self { timelines }
    }

    /// The highest revision of any timeline.
    pub(crate) fn highest_revision(&self) -> Revision {
        self.timelines.iter().map(|timeline| timeline.newest.revision).max().unwrap_or_default()
    }

    /// Removes the timeline that has the state at `until`, or else the nearest one.
    ///
    /// # Errors
    /// As for [`Catalog::choose`].
    pub(crate) fn take(mut self, until: Option<Moment>) -> Result<Choice, BackupError> {
        let timeline = self.timelines.remove(self.choose(until)?);
        let others = self.timelines.iter().filter(|_| !matches!(until, Some(Moment::Revision(_))));
        let warning = |other: &Timeline| {
            format!(
                "using timeline {}, and not {}, which ends at {}; --timeline selects another",
                timeline.id,
                other.id,
                describe(other.newest)
            )
        };
        let warnings = others.clone().map(warning).collect();
        let rivals =
            others.map(|it| it.id).filter(|id| id.cluster != timeline.id.cluster).collect();
        Ok(Choice { timeline, warnings, rivals })
    }

    /// The position of the timeline that has the state at `until`, or else of the nearest one.
    ///
    /// # Errors
    /// Several clusters had a state then. Only the operator knows which of them is meant.
    fn choose(&self, until: Option<Moment>) -> Result<usize, BackupError> {
        let all = || self.timelines.iter().enumerate();
        let has =
            |timeline: &Timeline, moment| timeline.periods().iter().any(|it| it.contains(moment));
        let last = &self.timelines[self.timelines.len() - 1];
        let mut found: Vec<_> = match until {
            None => all().filter(|(_, it)| !it.precedes(last)).collect(),
            Some(moment) => all().filter(|(_, it)| has(it, moment)).collect(),
        };
        // A restored cluster starts with a state from before its own time.
        if let Some(Moment::Time(time)) = until {
            found.retain(|(position, it)| *position == 0 || it.started_at() <= time);
            // An older cluster that ran on beside it had a state too, even if it was idle.
            if let [(position, only)] = found[..] {
                found
                    .extend(all().take(position).filter(|it| it.1.ended_at() >= only.started_at()));
            }
        }
        match (&found[..], until) {
            ([(position, _)], _) => Ok(*position),
            ([], Some(moment)) => {
                let distance =
                    |it: &Timeline| nearest(it, Some(moment)).map_or(u64::MAX, |it| it.0);
                let has_started = |(position, it): &(usize, &Timeline)| {
                    *position == 0
                        || !matches!(moment, Moment::Time(time) if time < it.started_at())
                };
                Ok(all()
                    .filter(has_started)
                    .min_by_key(|(_, it)| distance(it))
                    .map_or(0, |(position, _)| position))
            }
            _ => {
                let names: Vec<String> = found.iter().map(|(_, it)| it.id.to_string()).collect();
                Err(ErrorKind::Usage.because(format!(
                    "several clusters may have had a state at that moment, as timelines {}; \
                     compare them with raft-kv inspect, and give one as --timeline",
                    names.join(" and ")
                )))
            }
        }
    }
}

/// The restorable state that is closest to `until`, with its distance.
pub(crate) fn nearest(timeline: &Timeline, until: Option<Moment>) -> Option<(u64, Point)> {
    let ends = timeline.periods().into_iter().flat_map(|period| [period.start, period.end]);
    let distance = |point| {
        let (found, wanted) = compare(point, until.unwrap_or(Moment::Revision(Revision(u64::MAX))));
        (found.abs_diff(wanted), point)
    };
    ends.map(distance).min()
}
