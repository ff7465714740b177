//! The times in which a majority of the voters was down, and how long each of them was.

use super::events::ClusterEvent;
use super::node_history::NodeHistories;
use super::window::Window;
use raft_kv_consensus::Event;
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::telemetry::node_history::NodeEvent;
use raft_kv_protocol::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most outages that are reported. They are the latest.
const OUTAGES_MAX: usize = 200;

/// A time in which the running voters were no majority.
pub(super) struct Outage {
    /// The index of the event with which it began.
    pub(super) first_event: usize,
    /// If it is not over, this ends with the last event.
    pub(super) window: Window,
    pub(super) is_over: bool,
    /// The downtimes that overlap it, in the order of their starts.
    pub(super) downtimes: Vec<Downtime>,
    /// The longest time in which no voter ran, if there was one.
    pub(super) all_down: Option<Duration>,
}

/// A time in which one voter did not run. It can begin before an outage, and end after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Downtime {
    /// The voter.
    pub node: NodeId,
    /// How it is known to have stopped.
    pub stop: Stop,
    /// When it stopped.
    pub from: Instant,
    /// When it was back or was removed, unless it is still down.
    pub until: Option<Instant>,
}

/// How a [`Downtime`] began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The node stopped without a shutdown.
    Crash,
    /// The node shut down.
    Shutdown,
    /// Its own history is missing, and another node has lost contact with it.
    LostContact,
    /// It was suspended or short of CPU, and another node has lost contact with it.
    Stall,
}

/// The outages of a cluster that now has these `voters`, oldest first.
pub(super) fn find(
    events: &[ClusterEvent],
    history: &NodeHistories,
    voters: &[NodeId],
) -> Vec<Outage> {
    let (mut outages, mut current) = (Vec::new(), None::<Outage>);
    let (mut voters, mut changed_at) = (first_voters(events, voters), Instant(0));
    // All downtimes, and the index among them of each voter that is down.
    let (mut downtimes, mut down) = (Vec::<Downtime>::new(), BTreeMap::<NodeId, usize>::new());
    // A new cluster that waits for its members has no outage.
    let first_leader = events.iter().position(|event| event.leadership().is_some());
    let mut waiting = BTreeSet::new();
    for (index, event) in events.iter().enumerate() {
        let down_before = down.len();
        let (mut stopped, mut peer_back) = (None, None);
        match event.event {
            // `init` and a restore restart nodes that have never been in a cluster.
            NodeEvent::Started { term: Term(0), .. } => _ = waiting.insert(event.node),
            _ if event.leadership().is_some() => _ = waiting.remove(&event.node),
            NodeEvent::Stopped { .. } if waiting.contains(&event.node) => {}
            NodeEvent::Stopped { is_clean } => {
                stopped = Some((event.node, if is_clean { Stop::Shutdown } else { Stop::Crash }));
            }
            // Without a node's own history, the others' view of it stands in, or the recorder's.
            NodeEvent::PeerLost { node }
                if first_leader.is_some_and(|first| first < index)
                    && (node == event.node || !history.covers(node, event.at)) =>
            {
                stopped = Some((node, Stop::LostContact));
            }
            NodeEvent::PeerLost { node } if history.stall_at(node, event.at).is_some() => {
                stopped = Some((node, Stop::Stall));
            }
            NodeEvent::PeerBack { node } => peer_back = Some(node),
            NodeEvent::Raft(Event::ConfigurationAdopted { ref configuration, .. }) => {
                voters.clone_from(&configuration.voters);
            }
            _ => {}
        }
        // Any event shows that its node runs, even if the record of the start is lost.
        down.retain(|node, downtime| {
            let is_down = *node != event.node && Some(*node) != peer_back && voters.contains(node);
            downtimes[*downtime].until = (!is_down).then_some(event.at);
            is_down
        });
        if let Some((node, stop)) = stopped.filter(|(node, _)| voters.contains(node)) {
            down.entry(node).or_insert_with(|| {
                downtimes.push(Downtime { node, stop, from: event.at, until: None });
                downtimes.len() - 1
            });
        }
        if down.len() != down_before {
            let elapsed = event.at - std::mem::replace(&mut changed_at, event.at);
            if let Some(outage) = current.as_mut().filter(|_| down_before == voters.len()) {
                outage.all_down = outage.all_down.max(Some(elapsed));
            }
        }
        let has_majority = down.is_empty() || voters.len() - down.len() > voters.len() / 2;
        if !has_majority && current.is_none() {
            let window = Window { from: event.at, until: event.at };
            let (first_event, downtimes) = (index, Vec::new());
            current =
                Some(Outage { first_event, window, is_over: false, downtimes, all_down: None });
        }
        if let Some(outage) = &mut current {
            (outage.window.until, outage.is_over) = (event.at, has_majority);
        }
        outages.extend(current.take_if(|outage| outage.is_over));
    }
    // A commit proves that a majority is back, even if nobody has recorded its return.
    let has_commit = |outage: &Outage| {
        let later = &events[outage.first_event..];
        later.iter().any(|it| matches!(it.event, NodeEvent::CommitsResumed { .. }))
    };
    outages.extend(current.filter(|outage| !has_commit(outage)));
    outages.drain(..outages.len().saturating_sub(OUTAGES_MAX));
    for Outage { window, downtimes: own, .. } in &mut outages {
        let overlaps = |it: &&Downtime| {
            it.from <= window.until && it.until.is_none_or(|until| until >= window.from)
        };
        own.extend(downtimes.iter().filter(overlaps));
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
