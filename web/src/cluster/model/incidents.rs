//! The incidents of a cluster's past, each with its cause and its effect on writes.

use super::elections::Election;
use super::events::ClusterEvent;
use super::node_history::NodeHistories;
use super::window::Window;
use super::{format, load};
use raft_kv_admin::health::{capitalize, list_nodes};
use raft_kv_consensus::Event;
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::telemetry::mass_delete::MassDelete;
use raft_kv_protocol::telemetry::node_history::{CRASH_LOOP_MIN, FAILOVER_WINDOW, NodeEvent};
use raft_kv_protocol::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An outage names the load of this much time before it.
const LOAD_BEFORE: Duration = Duration::from_secs(10);

/// It names the last event, if that was at most this long before.
const EVENT_BEFORE: Duration = Duration::from_mins(10);

/// The most outages that are described. They are the latest.
const OUTAGES_MAX: usize = 200;

/// Something that has kept a cluster from serving, or has put its data at risk.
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
    /// A node crashed again and again.
    CrashLoop,
    /// The store lost many of its keys.
    MassDelete,
    /// The cluster started from a backup. It includes the election that followed.
    Restore,
}

impl Kind {
    /// The name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Election => "election",
            Self::Failover => "failover",
            Self::Outage => "outage",
            Self::CrashLoop => "crash loop",
            Self::MassDelete => "mass delete",
            Self::Restore => "restore",
        }
    }
}

/// A time in which the running voters were no majority.
struct Outage<'a> {
    window: Window,
    /// Each stopped voter, with the event that shows its stop, and that event's index.
    stops: BTreeMap<NodeId, (usize, &'a ClusterEvent)>,
    /// The longest time in which no voter ran, if there was one.
    all_down: Option<Duration>,
}

/// The incidents of a cluster that now has these `voters`, oldest first.
pub fn find(
    events: &[ClusterEvent],
    mut elections: Vec<Election>,
    history: &NodeHistories,
    voters: &[NodeId],
) -> Vec<Incident> {
    let (outages, mut incidents) = (outages(events, history, voters), Vec::new());
    for (index, outage) in outages.iter().enumerate().rev().take(OUTAGES_MAX) {
        let next = outages.get(index + 1).map_or(Instant::MAX, |next| next.window.from);
        // An election of which the outage is the cause has begun by the outage's end.
        let ends_it = |it: &Election| {
            (outage.window.until..next).contains(&it.at)
                && (it.pause.is_none() || it.started_at <= outage.window.until)
        };
        let election = elections.iter().position(ends_it).map(|index| elections.remove(index));
        incidents.push(outage.describe(election, events, history));
    }
    incidents.extend(restores(events, &mut elections));
    incidents.extend(crash_loops(events));
    incidents.extend(events.iter().filter_map(mass_delete));
    incidents.extend(elections.into_iter().map(|election| Incident {
        kind: if election.old_leader.is_some() { Kind::Failover } else { Kind::Election },
        started_at: election.started_at,
        at: election.at,
        ended_at: election.ended_at,
        title: election.title(),
        pause: election.pause,
        reason: election.reason,
    }));
    incidents.order_by(|incident| incident.at);
    incidents
}

impl Incident {
    /// An incident that is listed under its end, and has not paused writes by itself.
    fn new(kind: Kind, [started_at, at]: [Instant; 2], title: String, reason: String) -> Self {
        Self { kind, started_at, at, ended_at: at, title, reason, pause: None }
    }
}

fn mass_delete(event: &ClusterEvent) -> Option<Incident> {
    let NodeEvent::MassDelete(delete) = event.event else { return None };
    let reason = format!(
        "To see who did it, or to undo it, open Keys and choose Deletes, or run {}.",
        MassDelete::COMMAND
    );
    Some(Incident::new(Kind::MassDelete, [event.at; 2], delete.to_string(), reason))
}

/// A loop lasts until its node has run for [`FAILOVER_WINDOW`].
fn crash_loops(events: &[ClusterEvent]) -> Vec<Incident> {
    let crashes = events.iter().filter(|it| it.event == NodeEvent::Stopped { is_clean: false });
    let mut crashes = Vec::from_iter(crashes.map(|event| (event.node, event.at)));
    crashes.order();
    let runs = crashes.chunk_by(|one, next| one.0 == next.0 && next.1 - one.1 < FAILOVER_WINDOW);
    let loops = runs.filter(|run| run.len() as u64 >= CRASH_LOOP_MIN).map(|run| {
        let ((node, first), (_, last)) = (run[0], run[run.len() - 1]);
        let length = format::duration(last - first);
        let title = format!("Node {node} crashed {} times in {length}", run.len());
        let reason = "It stopped without a shutdown each time. Its log may name the cause.";
        Incident::new(Kind::CrashLoop, [first, last], title, reason.to_owned())
    });
    loops.collect()
}

/// Each node records a restore. One that then finds a leader has only joined it late.
fn restores(events: &[ClusterEvent], elections: &mut Vec<Election>) -> Vec<Incident> {
    let (mut restores, mut restored) = (Vec::new(), BTreeMap::new());
    for event in events {
        if event.event == NodeEvent::Restored {
            restored.insert(event.node, event.at);
        } else if event.leadership().is_some()
            && let Some(from) = restored.remove(&event.node)
            && let Some(index) = elections.iter().position(|it| (from..=event.at).contains(&it.at))
        {
            let title = "The cluster was restored from a backup".to_owned();
            let reason = "It has none of the writes that came after that backup.".to_owned();
            let times = [from, elections.remove(index).ended_at];
            restores.push(Incident::new(Kind::Restore, times, title, reason));
        }
    }
    restores
}

fn outages<'a>(
    events: &'a [ClusterEvent],
    history: &NodeHistories,
    voters: &[NodeId],
) -> Vec<Outage<'a>> {
    let (mut outages, mut down, mut current) = (Vec::new(), BTreeMap::new(), None::<Outage>);
    let (mut voters, mut changed_at) = (first_voters(events, voters), Instant(0));
    // A new cluster that waits for its members has no outage.
    let first_leader = events.iter().position(|event| event.leadership().is_some());
    let mut waiting = BTreeSet::new();
    for (index, event) in events.iter().enumerate() {
        let down_before = down.len();
        // Any event shows that its node runs, even if the record of the start is lost.
        down.remove(&event.node);
        match &event.event {
            // `init` and a restore restart nodes that have never been in a cluster.
            NodeEvent::Started { term: Term(0), .. } => _ = waiting.insert(event.node),
            _ if event.leadership().is_some() => _ = waiting.remove(&event.node),
            NodeEvent::Stopped { .. } if waiting.contains(&event.node) => {}
            NodeEvent::Stopped { .. } => _ = down.insert(event.node, (index, event)),
            // Without a node's own history, the others' view of it stands in.
            NodeEvent::PeerLost { node }
                if first_leader.is_some_and(|first| first < index)
                    && !history.covers(*node, event.at) =>
            {
                down.entry(*node).or_insert((index, event));
            }
            NodeEvent::PeerBack { node } => _ = down.remove(node),
            NodeEvent::Raft(Event::ConfigurationAdopted { configuration, .. }) => {
                voters.clone_from(&configuration.voters);
            }
            _ => {}
        }
        down.retain(|node, _| voters.contains(node));
        if down.len() != down_before {
            let elapsed = event.at - std::mem::replace(&mut changed_at, event.at);
            if let Some(outage) = current.as_mut().filter(|_| down_before == voters.len()) {
                outage.all_down = outage.all_down.max(Some(elapsed));
            }
        }
        if down.is_empty() || voters.len() - down.len() > voters.len() / 2 {
            outages.extend(current.take().map(|mut outage| {
                outage.window.until = event.at;
                outage
            }));
            continue;
        }
        let outage = current.get_or_insert_with(|| Outage {
            window: Window { from: event.at, until: event.at },
            stops: BTreeMap::new(),
            all_down: None,
        });
        for (node, stop) in &down {
            outage.stops.entry(*node).or_insert(*stop);
        }
    }
    outages
}

/// The voters before the first recorded configuration: those of it, and any node that ran by then.
fn first_voters(events: &[ClusterEvent], present: &[NodeId]) -> BTreeSet<NodeId> {
    let mut earlier = BTreeSet::new();
    for event in events {
        if let NodeEvent::Raft(Event::ConfigurationAdopted { configuration, .. }) = &event.event {
            earlier.retain(|node| !configuration.learners.contains_key(node));
            return &earlier | &configuration.voters;
        }
        earlier.insert(event.node);
    }
    present.iter().copied().collect()
}

impl Outage<'_> {
    fn describe(
        &self,
        election: Option<Election>,
        events: &[ClusterEvent],
        history: &NodeHistories,
    ) -> Incident {
        let Window { from, until } = self.window;
        let stopped = |event: &dyn Fn(NodeId) -> NodeEvent| {
            let matching = self.stops.iter().filter(|(node, (_, it))| it.event == event(**node));
            list_nodes(matching.map(|(node, _)| *node)).map(|nodes| capitalize(&nodes))
        };
        let unrecorded = stopped(&|node| NodeEvent::PeerLost { node });
        let stopped = |is_clean| stopped(&|_| NodeEvent::Stopped { is_clean });
        let title = match self.all_down.filter(|_| self.stops.len() > 1 && unrecorded.is_none()) {
            Some(length) => format!("All nodes were down for {}", format::duration(length)),
            None => format!(
                "{} {} {} for {}",
                capitalize(&list_nodes(self.stops.keys().copied()).unwrap_or_default()),
                if self.stops.len() == 1 { "was" } else { "were" },
                if unrecorded.is_some() { "out of reach" } else { "down" },
                format::duration(until - from)
            ),
        };
        let sentences = [
            stopped(false).map(|nodes| format!("{nodes} stopped without a shutdown.")),
            stopped(true).map(|nodes| format!("{nodes} shut down.")),
            unrecorded.map(|nodes| format!("{nodes} left no history of that time.")),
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
        let is_routine =
            |it: &&ClusterEvent| matches!(it.event, NodeEvent::Raft(Event::SnapshotTaken { .. }));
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

fn load_before(history: &NodeHistories, at: Instant) -> Option<String> {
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
