//! The incidents of a cluster's past, each with its cause and its effect on writes.

use super::elections::Election;
use super::events::ClusterEvent;
use super::node_history::NodeHistories;
use super::outages::{self, Downtime, Outage, Stop};
use super::window::Window;
use super::{format, load};
use raft_kv_admin::health::{capitalize, list_nodes};
use raft_kv_consensus::Event;
use raft_kv_protocol::id::NodeId;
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
    /// In an outage, the time for which each voter was down.
    pub downtimes: Vec<Downtime>,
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

/// The incidents of a cluster that now has these `voters`, oldest first.
pub fn find(
    events: &[ClusterEvent],
    mut elections: Vec<Election>,
    history: &NodeHistories,
    voters: &[NodeId],
) -> Vec<Incident> {
    let (outages, mut incidents) = (outages::find(events, history, voters), Vec::new());
    for (index, found) in outages.iter().enumerate().rev() {
        let next = outages.get(index + 1).map_or(Instant::MAX, |next| next.window.from);
        // An election of which the outage is the cause has begun by the outage's end.
        let ends_it = |it: &Election| {
            found.is_over
                && (found.window.until..next).contains(&it.at)
                && (it.pause.is_none() || it.started_at <= found.window.until)
        };
        let election = elections.iter().position(ends_it).map(|index| elections.remove(index));
        incidents.push(outage(found, election, events, history));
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
        downtimes: Vec::new(),
    }));
    incidents.order_by(|incident| incident.at);
    incidents
}

impl Incident {
    /// An incident that is listed under its end, and has not paused writes by itself.
    fn new(kind: Kind, [started_at, at]: [Instant; 2], title: String, reason: String) -> Self {
        Self {
            kind,
            started_at,
            at,
            ended_at: at,
            title,
            reason,
            pause: None,
            downtimes: Vec::new(),
        }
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

fn outage(
    outage: &Outage,
    election: Option<Election>,
    events: &[ClusterEvent],
    history: &NodeHistories,
) -> Incident {
    let Window { from, until } = outage.window;
    let stopped = |stop| {
        let matching = outage.downtimes.iter().filter(|it| it.stop == stop).map(|it| it.node);
        list_nodes(BTreeSet::from_iter(matching)).map(|nodes| capitalize(&nodes))
    };
    let unrecorded = stopped(Stop::LostContact);
    let stalled = stopped(Stop::Stall);
    let state = if unrecorded.is_some() || stalled.is_some() { "out of reach" } else { "down" };
    let title = match outage.all_down.filter(|_| unrecorded.is_none()) {
        _ if !outage.is_over => format!("A majority is {state}"),
        Some(length) => format!("All nodes were down for {}", format::duration(length)),
        None => format!("A majority was {state} for {}", format::duration(until - from)),
    };
    let sentences = [
        stopped(Stop::Crash).map(|nodes| format!("{nodes} stopped without a shutdown.")),
        stopped(Stop::Shutdown).map(|nodes| format!("{nodes} shut down.")),
        stalled.map(|nodes| format!("{nodes} hung, or ran short of CPU.")),
        unrecorded.map(|nodes| format!("{nodes} left no history of that time.")),
        load_before(history, from),
        Some(event_before(outage, events)),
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
        downtimes: outage.downtimes.clone(),
    }
}

/// Names the last event before the majority was lost, apart from the stops that have lost it.
fn event_before(outage: &Outage, events: &[ClusterEvent]) -> String {
    let is_down = |node, at| outage.downtimes.iter().any(|it| it.node == node && it.from <= at);
    let is_telling = |it: &&ClusterEvent| match it.event {
        NodeEvent::Raft(Event::SnapshotTaken { .. }) => false,
        NodeEvent::Stopped { .. } => !is_down(it.node, it.at),
        NodeEvent::PeerLost { node } => !is_down(node, it.at),
        _ => true,
    };
    let last = events[..outage.first_event].iter().rfind(is_telling);
    match last.map(|last| (outage.window.from - last.at, last.text())) {
        Some((age, text)) if age <= EVENT_BEFORE => {
            format!("The last other event, {} earlier: {text}.", format::duration(age))
        }
        _ => format!("No other event came in the {} before.", format::duration(EVENT_BEFORE)),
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
