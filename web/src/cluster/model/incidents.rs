//! The elections and outages of a cluster's past, each with its cause and its effect on writes.

use super::elections::Election;
use super::events::ClusterEvent;
use super::format;
use super::history::History;
use super::load;
use super::window::Window;
use raft_core::health::{capitalize, list_nodes};
use raft_core::id::NodeId;
use raft_core::raft::event::Event;
use raft_core::telemetry::history::HistoryEvent;
use raft_core::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// An outage names the load of this much time before it.
const LOAD_BEFORE: Duration = Duration::from_secs(10);

/// It names the last event, if that was at most this long before.
const EVENT_BEFORE: Duration = Duration::from_mins(10);

/// The most outages that are described. They are the latest.
const OUTAGES_MAX: usize = 200;

/// Something that has kept a cluster from serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    /// What it was.
    pub kind: Kind,
    /// When its cause began.
    pub started_at: Instant,
    /// The time under which it is listed: that of the victory, or of the loss of the majority.
    pub at: Instant,
    /// When commits resumed, or else when it was last seen to last.
    pub ended_at: Instant,
    /// What happened, in a few words.
    pub title: String,
    /// Why, in sentences.
    pub reason: String,
    /// How long writes were paused.
    pub pause: Option<Duration>,
}

/// The kinds of [`Incident`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An election without a known previous leader.
    Election,
    /// An election that replaced a leader.
    Failover,
    /// A majority of the voters was not running. It includes the election that followed.
    Outage,
}

impl Kind {
    /// The name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Election => "election",
            Self::Failover => "failover",
            Self::Outage => "outage",
        }
    }
}

/// A time in which the running voters were no majority.
struct Outage<'a> {
    window: Window,
    /// Each stopped voter, with the index of its stop in the events.
    stops: BTreeMap<NodeId, (usize, &'a ClusterEvent)>,
    /// The longest time in which none of them ran.
    all_down: Duration,
}

/// The incidents of a cluster with these `voters`, oldest first.
pub fn find(
    events: &[ClusterEvent],
    mut elections: Vec<Election>,
    history: &History,
    voters: &[NodeId],
) -> Vec<Incident> {
    let (outages, mut incidents) = (outages(events, voters), Vec::new());
    for (index, outage) in outages.iter().enumerate().rev().take(OUTAGES_MAX) {
        let next = outages.get(index + 1).map_or(Instant::MAX, |next| next.window.from);
        // An election of which the outage is the cause has begun by the outage's end.
        let ends_it = |it: &Election| {
            (outage.window.until..next).contains(&it.at)
                && (it.pause.is_none() || it.started_at <= outage.window.until)
        };
        let election = elections.iter().position(ends_it).map(|index| elections.remove(index));
        incidents.push(outage.describe(election, events, history, voters));
    }
    incidents.extend(elections.into_iter().map(|election| Incident {
        kind: if election.old_leader.is_some() { Kind::Failover } else { Kind::Election },
        started_at: election.started_at,
        at: election.at,
        ended_at: election.ended_at,
        title: election.title(),
        pause: election.pause,
        reason: election.reason,
    }));
    incidents.sort_by_key(|incident| incident.at);
    incidents
}

fn outages<'a>(events: &'a [ClusterEvent], voters: &[NodeId]) -> Vec<Outage<'a>> {
    let (mut outages, mut down, mut current) = (Vec::new(), BTreeMap::new(), None::<Outage>);
    let mut stopped_at = Instant(0);
    for (index, event) in events.iter().enumerate().filter(|it| voters.contains(&it.1.node)) {
        match event.event {
            HistoryEvent::Stopped { .. } => {
                down.insert(event.node, (index, event));
                stopped_at = event.at;
            }
            HistoryEvent::Started { .. } => {
                if let Some(outage) = current.as_mut().filter(|it| it.stops.len() == down.len()) {
                    outage.all_down = outage.all_down.max(event.at - stopped_at);
                }
                down.remove(&event.node);
            }
            _ => continue,
        }
        if voters.len() - down.len() > voters.len() / 2 {
            outages.extend(current.take().map(|mut outage| {
                outage.window.until = event.at;
                outage
            }));
            continue;
        }
        let outage = current.get_or_insert_with(|| Outage {
            window: Window { from: event.at, until: event.at },
            stops: BTreeMap::new(),
            all_down: Duration::ZERO,
        });
        for (node, stop) in &down {
            outage.stops.entry(*node).or_insert(*stop);
        }
    }
    outages
}

impl Outage<'_> {
    fn describe(
        &self,
        election: Option<Election>,
        events: &[ClusterEvent],
        history: &History,
        voters: &[NodeId],
    ) -> Incident {
        let Window { from, until } = self.window;
        let title = match list_nodes(self.stops.keys().copied()).unwrap_or_default() {
            _ if self.stops.len() == voters.len() && voters.len() > 1 => {
                format!("All nodes were down for {}", format::duration(self.all_down))
            }
            nodes => {
                let verb = if self.stops.len() == 1 { "was" } else { "were" };
                format!("{} {verb} down for {}", capitalize(&nodes), format::duration(until - from))
            }
        };
        let stopped = |is_clean| {
            let stops = self.stops.values().map(|(_, stop)| stop);
            let matching = stops.filter(|stop| stop.event == HistoryEvent::Stopped { is_clean });
            list_nodes(matching.map(|stop| stop.node)).map(|nodes| capitalize(&nodes))
        };
        let sentences = [
            stopped(false).map(|nodes| format!("{nodes} stopped without a shutdown.")),
            stopped(true).map(|nodes| format!("{nodes} shut down.")),
            load_before(history, from),
            Some(self.event_before(events)),
        ];
        let ended_at = election.as_ref().map_or(until, |election| election.ended_at);
        Incident {
            kind: Kind::Outage,
            started_at: from,
            at: from,
            ended_at,
            title,
            reason: sentences.into_iter().flatten().collect::<Vec<_>>().join(" "),
            pause: election.map(|_| ended_at - from),
        }
    }

    fn event_before(&self, events: &[ClusterEvent]) -> String {
        let first_stop = self.stops.values().min_by_key(|(index, _)| *index);
        let (end, at) = first_stop.map_or((0, Instant(0)), |(index, stop)| (*index, stop.at));
        let is_routine = |it: &&ClusterEvent| {
            matches!(it.event, HistoryEvent::Raft(Event::SnapshotTaken { .. }))
        };
        match events[..end].iter().rfind(|it| !is_routine(it)) {
            Some(last) if at - last.at <= EVENT_BEFORE => {
                format!(
                    "The last event, {} earlier: {}.",
                    format::duration(at - last.at),
                    last.text()
                )
            }
            _ => format!("No event came in the {} before.", format::duration(EVENT_BEFORE)),
        }
    }
}

fn load_before(history: &History, at: Instant) -> Option<String> {
    let scope = load::Scope { nodes: &[], lanes: &[], only: None };
    let mut series = load::series(history, Window::ending_at(at, LOAD_BEFORE), &scope);
    series.retain(|load| load.samples > 0);
    let count = series.len() as f64;
    let mean =
        |rate: fn(&load::Load) -> f64| format::number(series.iter().map(rate).sum::<f64>() / count);
    (count > 0.0).then(|| {
        let (writes, reads) = (mean(|it| it.writes), mean(|it| it.reads));
        format!("The load was {writes} writes and {reads} reads per second.")
    })
}
