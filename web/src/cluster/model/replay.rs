//! The cluster's past, and a cursor that moves through it.

use super::elections;
use super::events::{self, ClusterEvent};
use super::incidents::{self, Incident};
use super::node_history::NodeHistories;
use super::roles::{self, Lane};
use super::window::Window;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use std::rc::Rc;
use std::time::Duration;

/// The least and the most time shown before and after an incident.
const MARGIN_MIN: Duration = Duration::from_millis(50);
const MARGIN_MAX: Duration = Duration::from_secs(30);

/// How much further the charts reach, which is as far as the nodes keep each second.
const CHART_MARGIN: Duration = Duration::from_secs(60);

/// The longest part of a replay that the charts show.
const CHART_LENGTH_MAX: Duration = Duration::from_mins(8);

/// Everything that is derived from the nodes' events.
#[derive(Debug, Default)]
pub struct Past {
    /// The events in causal order.
    pub events: Vec<ClusterEvent>,
    /// The elections and outages, oldest first.
    pub incidents: Vec<Incident>,
    /// The nodes' roles.
    pub lanes: Vec<Lane>,
}

impl Past {
    /// Merges and analyzes the histories of a cluster with these `voters`.
    pub fn new(history: &NodeHistories, voters: &[NodeId]) -> Self {
        let events = events::merge(history);
        let elections = elections::find(&events, history);
        let incidents = incidents::find(&events, elections, history, voters);
        Self { lanes: roles::lanes(&events, history), incidents, events }
    }
}

/// A position in the past.
#[derive(Clone, Debug)]
pub struct Replay {
    /// The past as it was known when the replay began, so that new events cannot move the cursor.
    pub past: Rc<Past>,
    /// The part of the timeline in view. It contains `at`.
    pub window: Window,
    /// The cursor's time.
    pub at: Instant,
    /// The number of events that have happened. Several events can have the same time.
    pub position: usize,
}

impl Replay {
    /// Starts at the end of `window`, after all events.
    pub fn at_end(past: Rc<Past>, window: Window) -> Self {
        Self { position: past.events.len(), past, window, at: window.until }
    }

    /// Starts just before the cause of `incident`.
    pub fn before(past: Rc<Past>, incident: &Incident) -> Self {
        let margin = ((incident.ended_at - incident.started_at) / 4).clamp(MARGIN_MIN, MARGIN_MAX);
        // The margin must not reach back beyond the old leader's own election.
        let mut earlier = past.events.iter().filter(|event| event.at <= incident.started_at);
        let old = earlier.clone().filter_map(ClusterEvent::leadership).next_back();
        let old_since = earlier.find(|event| event.leadership() == old).map(|event| event.at);
        let from = (incident.started_at - margin).max(old_since.unwrap_or_default());
        let until = incident.ended_at + margin;
        let mut replay = Self::at_end(past, Window { from, until });
        replay.scrub(0.0);
        replay
    }

    /// Starts at `at`, with some time in view on both sides.
    pub fn around(past: Rc<Past>, at: Instant) -> Self {
        let mut replay =
            Self::at_end(past, Window { from: at - MARGIN_MAX, until: at + MARGIN_MAX });
        replay.scrub(0.5);
        replay
    }

    /// The time for the charts: the window and its surroundings, or the part around the cursor.
    pub fn chart_window(&self) -> Window {
        let Window { from, until } = self.window;
        let from = from.max(self.at - CHART_LENGTH_MAX / 2);
        let until = until.min(from + CHART_LENGTH_MAX);
        Window { from: from - CHART_MARGIN, until: until + CHART_MARGIN }
    }

    /// Moves to a fraction of the window, from 0 to 1.
    pub fn scrub(&mut self, fraction: f64) {
        self.at = self.window.time_at(fraction);
        self.position = self.past.events.partition_point(|event| event.at <= self.at);
    }

    /// Moves to just after the event at `index`, if there is one. The window follows.
    pub fn go_to(&mut self, index: usize) {
        let Some(event) = self.past.events.get(index) else { return };
        (self.at, self.position) = (event.at, index + 1);
        if !self.window.contains(self.at) {
            let length = self.window.length();
            self.window = Window::ending_at(self.at + length / 2, length);
        }
    }

    /// Moves to the next event.
    pub fn step_forward(&mut self) {
        self.go_to(self.position);
    }

    /// Moves to the previous event.
    pub fn step_back(&mut self) {
        let distance = if self.current().is_some() { 2 } else { 1 };
        if let Some(index) = self.position.checked_sub(distance) {
            self.go_to(index);
        }
    }

    /// The latest event that has happened.
    pub fn latest(&self) -> Option<&ClusterEvent> {
        self.past.events[..self.position].last()
    }

    /// The event exactly at the cursor.
    pub fn current(&self) -> Option<&ClusterEvent> {
        self.latest().filter(|event| event.at == self.at)
    }
}
