//! The timeline as data: the roles, messages and events within a window of time.

use crate::simulation::event::EventKind;
use crate::simulation::record::{Arrow, RequestSpan, RoleSpan};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::{Instant, micros};
use std::time::Duration;

/// The visible interval of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The start.
    pub from: Instant,
    /// The length.
    pub length: Duration,
}

impl Window {
    /// The window for all of a run that ends at `end`, but at least `shortest` long.
    pub fn fitting(end: Instant, shortest: Duration) -> Self {
        Self { from: Instant(0), length: (end - Instant(0)).max(shortest) }
    }

    /// The end.
    pub fn until(self) -> Instant {
        self.from + self.length
    }

    /// The relative position of a time: 0 at the start of the window, and 1 at its end.
    pub fn fraction(self, at: Instant) -> f64 {
        (at.0 as f64 - self.from.0 as f64) / micros(self.length).max(1) as f64
    }

    /// Whether the window contains all of a run that ends at `end`.
    pub fn covers(self, end: Instant) -> bool {
        self.from == Instant(0) && self.until() >= end
    }

    /// Scrolls as little as possible to keep `now` away from the edges, but never past `end`.
    pub fn following(self, now: Instant, end: Instant) -> Self {
        let length = micros(self.length);
        let earliest = now.0.saturating_sub(length - length / 10);
        let from = self.from.0.clamp(earliest, now.0.saturating_sub(length / 10));
        Self { from: Instant(from.min(end.0.saturating_sub(length))), ..self }
    }

    /// Changes the length, keeping `anchor` at the same relative position.
    pub fn resized(self, length: Duration, anchor: Instant) -> Self {
        let before = (micros(length) as f64 * self.fraction(anchor)) as u64;
        Self { from: Instant(anchor.0.saturating_sub(before)), length }
    }
}

/// A space-time diagram of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Timeline {
    /// The visible interval.
    pub window: Window,
    /// The time that the stage shows.
    pub now: Instant,
    /// The latest time that the run has reached.
    pub end: Instant,
    /// One lane per node.
    pub lanes: Vec<Lane>,
    /// The messages to draw. Those still in flight have the step [`IN_FLIGHT`].
    pub arrows: Vec<Arrow>,
    /// Why messages are missing from `arrows`, if the user would expect them.
    pub omission: Option<Omission>,
    /// The clients' requests.
    pub requests: Vec<RequestSpan>,
    /// Notable events, in order of time.
    pub flags: Vec<Flag>,
    /// The run's branches. Empty if there is only one.
    pub branches: Vec<BranchInfo>,
    /// How the current branch differs from the one that was viewed before it.
    pub comparison: Option<Comparison>,
}

/// The step of an [`Arrow`] whose message has not arrived yet.
pub const IN_FLIGHT: u64 = u64::MAX;

/// A reason for not drawing messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omission {
    /// The window has too many messages.
    TooMany,
    /// The record no longer has messages that old.
    Expired,
}

/// The history of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lane {
    /// The node.
    pub node: NodeId,
    /// Whether the user has selected the node.
    pub selected: bool,
    /// The node's roles within the window.
    pub spans: Vec<RoleSpan>,
    /// The node's roles in the compared branch.
    pub compared_spans: Vec<RoleSpan>,
}

/// An event that the user can seek to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flag {
    /// The event's step.
    pub step: u64,
    /// The event's time.
    pub at: Instant,
    /// The node where it happened, if any.
    pub node: Option<NodeId>,
    /// The kind of event.
    pub kind: EventKind,
    /// The tooltip.
    pub label: String,
}

/// A branch that the user can switch to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BranchInfo {
    /// The branch's name, such as "B".
    pub name: String,
    /// The parent's name and the time of the fork. `None` for the original run.
    pub fork: Option<(String, Instant)>,
    /// Whether this branch is shown.
    pub current: bool,
}

/// The difference between the current branch and another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The other branch's name.
    pub name: String,
    /// The time at which the branches diverge.
    pub at: Instant,
    /// The latest time that the other branch has reached.
    pub end: Instant,
    /// Summaries of the current branch and of the other, at the time shown.
    pub states: [String; 2],
    /// The nodes whose role or term has differed so far.
    pub nodes: Vec<NodeId>,
}
