//! Builds the timeline from a run's record.

use crate::simulation::branches::{self, Branch, Branches};
use crate::simulation::event::{EventKind, RunEvent};
use crate::simulation::message::MessageKind;
use crate::simulation::playback::typical_latency_us;
use crate::simulation::record::{Arrow, RequestSpan};
use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::view::scene::timeline::{
    BranchInfo, Comparison, Flag, IN_FLIGHT, Lane, Omission, Timeline, Window,
};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::{Instant, micros};
use std::time::Duration;

/// The most arrows in a timeline. More would be illegible and slow to draw.
pub const ARROWS_MAX: usize = 400;

/// The most recorded messages that are examined for one timeline.
const SCANNED_ARROWS_MAX: usize = 10_000;

/// Flags and requests are thinned to about this many per window.
const MARKS_MAX: u64 = 100;

/// The timeline of the current branch. It has the messages of the selected nodes or link. Without
/// such a selection it has all messages, but only if the window is zoomed in.
pub fn timeline(branches: &Branches, window: Window, selection: Option<Selection>) -> Timeline {
    let run = branches.run();
    let (arrows, omission) = arrows(run, window, selection);
    Timeline {
        window,
        now: run.sim().now(),
        end: end(run),
        lanes: lanes(branches, window, selection),
        arrows,
        omission,
        requests: requests(run, window),
        flags: flags(run, window),
        branches: branch_list(branches),
        comparison: comparison(branches),
    }
}

/// The latest time that a run has reached.
pub fn end(run: &Run) -> Instant {
    run.record().end().max(run.sim().now())
}

/// The window that fits the whole run.
pub fn full_window(run: &Run) -> Window {
    Window::fitting(end(run), shortest_window(run))
}

/// The limit of zooming in: two round trips.
pub fn shortest_window(run: &Run) -> Duration {
    Duration::from_micros(typical_latency_us(run).max(10)) * 4
}

fn is_selected(selection: Option<Selection>, node: NodeId) -> bool {
    match selection {
        Some(Selection::Node(selected)) => selected == node,
        Some(Selection::Group(group)) => group.contains(node),
        Some(Selection::Link(a, b)) => a == node || b == node,
        _ => false,
    }
}

fn lanes(branches: &Branches, window: Window, selection: Option<Selection>) -> Vec<Lane> {
    let (from, until) = (window.from, window.until());
    let compared = branches.comparison().map(|other| branches.all()[other].run().record());
    let recorded = branches.run().record().lanes().iter().enumerate();
    let lanes = recorded.filter(|(_, lane)| lane.has_run()).map(|(index, lane)| Lane {
        node: lane.node,
        selected: is_selected(selection, lane.node),
        spans: lane.spans(from, until).to_vec(),
        compared_spans: (compared.and_then(|record| record.lanes().get(index)))
            .map_or_else(Vec::new, |lane| lane.spans(from, until).to_vec()),
    });
    lanes.collect()
}

/// The messages to draw. If there are too many, heartbeats are omitted first, and then all.
fn arrows(
    run: &Run,
    window: Window,
    selection: Option<Selection>,
) -> (Vec<Arrow>, Option<Omission>) {
    let (sim, record) = (run.sim(), run.record());
    // How many of a message's two ends must be selected.
    let selected_ends = match selection {
        Some(Selection::Link(..)) => 2,
        Some(Selection::Node(_) | Selection::Group(_)) => 1,
        _ if window.covers(end(run)) => return (Vec::new(), None),
        _ => 0,
    };
    if window.until() < record.arrows_from() {
        return (Vec::new(), Some(Omission::Expired));
    }
    let is_wanted = |arrow: &Arrow| {
        let count = |node| u8::from(is_selected(selection, node));
        count(arrow.from) + count(arrow.to) >= selected_ends
    };
    let mut recorded = record.arrows(window.from, window.until()).copied();
    let mut arrows: Vec<Arrow> =
        recorded.by_ref().take(SCANNED_ARROWS_MAX).filter(is_wanted).collect();
    if run.steps() == record.steps() {
        // A held message has no arrival time.
        let flights = sim.flights().filter(|it| it.sent_at <= window.until() && !it.held);
        let in_flight = flights.filter_map(|flight| Arrow::of(sim, flight)).filter(is_wanted);
        arrows.extend(in_flight.map(|arrow| Arrow { step: IN_FLIGHT, ..arrow }));
    }
    let is_complete = recorded.next().is_none();
    if is_complete && arrows.len() <= ARROWS_MAX {
        return (arrows, None);
    }
    arrows.retain(|arrow| is_complete && arrow.kind != MessageKind::Heartbeat);
    if arrows.len() > ARROWS_MAX {
        arrows.clear();
    }
    (arrows, Some(Omission::TooMany))
}

/// The interval that holds at most one mark. A power of two, so that the choice of marks does not
/// flicker while the window grows.
fn bucket_us(window: Window) -> u64 {
    (micros(window.length) / MARKS_MAX).next_power_of_two()
}

fn requests(run: &Run, window: Window) -> Vec<RequestSpan> {
    let mut requests: Vec<_> = run.record().requests(window.from, window.until()).collect();
    if requests.len() as u64 > MARKS_MAX {
        let bucket_us = bucket_us(window);
        requests.dedup_by_key(|request| request.from.0 / bucket_us);
    }
    requests.into_iter().cloned().collect()
}

/// The notable events in a window. Of those too close to click separately, the most important wins.
fn flags(run: &Run, window: Window) -> Vec<Flag> {
    let (is_zoomed, bucket_us) = (!window.covers(end(run)), bucket_us(window));
    let importance = |event: &RunEvent| match event.kind {
        // The role bands already show these.
        EventKind::Campaign | EventKind::Elected | EventKind::SteppedDown | EventKind::Started => 0,
        EventKind::Committed if is_zoomed => 1,
        EventKind::Fault => 3,
        EventKind::CheckFailed => 4,
        kind if kind.is_major() => 2,
        _ => 0,
    };
    let events = run.record().events();
    let first = events.partition_point(|event| event.at < window.from);
    let visible = events[first..].iter().take_while(|event| event.at <= window.until());
    let mut chosen: Vec<&RunEvent> = Vec::new();
    for event in visible.filter(|event| importance(event) > 0) {
        match chosen.last_mut().filter(|last| last.at.0 / bucket_us == event.at.0 / bucket_us) {
            Some(last) if importance(event) > importance(last) => *last = event,
            Some(_) => {}
            None => chosen.push(event),
        }
    }
    chosen.into_iter().map(flag).collect()
}

fn flag(event: &RunEvent) -> Flag {
    let label = match event.node {
        Some(node) => format!("Node {node} {}", event.text),
        None => format!("{}: {}", event.actor, event.text),
    };
    Flag { step: event.step, at: event.at, node: event.node, kind: event.kind, label }
}

fn branch_list(branches: &Branches) -> Vec<BranchInfo> {
    if branches.all().len() == 1 {
        return Vec::new();
    }
    let info = |(index, branch): (usize, &Branch)| BranchInfo {
        name: branches::name(branch.number),
        fork: branch.fork.map(|fork| (branches::name(fork.from), fork.at)),
        current: index == branches.current(),
    };
    branches.all().iter().enumerate().map(info).collect()
}

fn comparison(branches: &Branches) -> Option<Comparison> {
    let index = branches.comparison()?;
    let difference = branches.difference(branches.current(), index)?;
    let (other, now) = (&branches.all()[index], branches.run().sim().now());
    Some(Comparison {
        name: branches::name(other.number),
        at: difference.at,
        end: other.run().record().end(),
        states: [branches.run(), other.run()].map(|run| run.record().state_at(now)),
        nodes: difference.nodes,
    })
}
