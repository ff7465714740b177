//! Looking at a run over time.

use crate::simulation::branches::{self, Branches};
use crate::simulation::event::EventKind;
use crate::simulation::event::RunEvent;
use crate::simulation::message::MessageKind;
use crate::simulation::record::{Arrow, RoleSpan};
use crate::simulation::run::Run;
use crate::view::options::ViewOptions;
use crate::view::query::{configuration, membership};
use crate::view::scene::Membership;
use crate::view::scene::timeline::{Flag, Lane, Tab, Timeline, Versus, Window};
use raft_core::time::Instant;
use raft_sim::{Endpoint, Flight, Sim};
use std::rc::Rc;
use std::time::Duration;

/// The most arrows in one picture: more are neither told apart nor quickly drawn.
pub const ARROWS_MAX: usize = 400;

/// The most bands and flags in one picture.
const MARKS_MAX: usize = 200;

/// If there are more flags than a pointer can tell apart, commits have none.
const FLAGS_MAX: usize = 80;

/// Into how many parts the whole run is divided for its overview.
pub(crate) const PARTS: usize = 120;

/// How many usual flights long a window is at first: each is then wide enough to be followed.
const WINDOW_FLIGHTS: u32 = 50;

/// The timeline of the branch in view.
pub fn timeline(branches: &Branches, view: &ViewOptions) -> Timeline {
    let (run, window) = (branches.run(), view.window);
    let record = run.record();
    let (from, until) = (window.from, window.until());
    let (other, members) = (branches.comparison(), configuration(run));
    let lanes = record.lanes().iter().enumerate().filter(|(_, lane)| lane.has_run());
    let lanes = lanes.map(|(place, lane)| Lane {
        node: lane.node,
        selected: view.is_selected(lane.node),
        votes: membership(run.sim(), members, lane.node) == Membership::Voter,
        spells: lane.spans(from, until).to_vec(),
        beside: other
            .map_or_else(Vec::new, |other| beside(branches.all()[other].run(), place, from, until)),
    });
    let (arrows, crowded) = arrows(run, window);
    let (density, kept_from) = record.density(PARTS);
    Timeline {
        window,
        now: run.sim().now(),
        end: record.end().max(run.sim().now()),
        lanes: lanes.collect(),
        arrows,
        crowded,
        bands: record.requests(from, until).take(MARKS_MAX).cloned().collect(),
        flags: flags(record.events(), window),
        density,
        kept_from,
        branches: tabs(branches),
        difference: other.and_then(|other| versus(branches, other)),
    }
}

/// The first window of a run.
pub fn first_window(run: &Run) -> Window {
    Window { from: Instant(0), length: flights(run, WINDOW_FLIGHTS) }
}

/// The shortest window of a run.
pub fn shortest_window(run: &Run) -> Duration {
    flights(run, 4)
}

fn flights(run: &Run, flights: u32) -> Duration {
    Duration::from_micros(crate::simulation::playback::typical_latency_us(run).max(10)) * flights
}

fn beside(other: &Run, place: usize, from: Instant, until: Instant) -> Vec<RoleSpan> {
    let lane = other.record().lanes().get(place).filter(|_| from < other.record().end());
    lane.map_or_else(Vec::new, |lane| lane.spans(from, until).to_vec())
}

/// The messages in a window: if they are too many, those that do more than keep a leader in office;
/// and if even those are, none.
fn arrows(run: &Run, window: Window) -> (Vec<Arrow>, bool) {
    let tells = |arrow: &Arrow| arrow.kind != MessageKind::Heartbeat;
    let (mut arrows, mut crowded) = (Vec::new(), false);
    for arrow in run.record().arrows(window.from, window.until()) {
        if !crowded && arrows.len() == ARROWS_MAX - ARROWS_MAX / 8 {
            crowded = true;
            arrows.retain(tells);
        }
        if crowded && !tells(arrow) {
            continue;
        }
        if arrows.len() == ARROWS_MAX {
            return (Vec::new(), true);
        }
        arrows.push(*arrow);
    }
    if !crowded && run.steps() == run.record().steps() {
        // When one that is held arrives nobody knows.
        let sent =
            run.sim().flights().filter(|flight| flight.sent_at <= window.until() && !flight.held);
        let flying = sent.filter_map(|flight| under_way(run.sim(), flight));
        arrows.extend(flying.take(ARROWS_MAX - arrows.len()));
    }
    (arrows, crowded)
}

fn under_way(sim: &Sim, flight: &Flight) -> Option<Arrow> {
    let (Endpoint::Node(_), Endpoint::Node(_)) = (flight.from, flight.to) else { return None };
    Arrow::of(sim, flight).map(|arrow| Arrow { step: u64::MAX, ..arrow })
}

/// What happened in a window, to be gone to.
pub(crate) fn flags(events: &[Rc<RunEvent>], window: Window) -> Vec<Flag> {
    let first = events.partition_point(|happening| happening.at < window.from);
    let (mut flags, mut crowded) = (Vec::new(), false);
    for happening in &events[first..] {
        if happening.at > window.until() || flags.len() == MARKS_MAX {
            break;
        }
        let is_shown = match happening.kind {
            // Elections and their ends show in the lanes.
            EventKind::Campaign | EventKind::Elected | EventKind::SteppedDown => false,
            EventKind::Committed => !crowded,
            turn => turn.is_major(),
        };
        if !is_shown {
            continue;
        }
        flags.push(&**happening);
        if !crowded && flags.len() > FLAGS_MAX {
            crowded = true;
            flags.retain(|flag| flag.kind != EventKind::Committed);
        }
    }
    let flag = |happening: &RunEvent| Flag {
        step: happening.step,
        at: happening.at,
        node: happening.node,
        turn: happening.kind,
        says: match happening.node {
            Some(node) => format!("node {node} {}", happening.text),
            None => format!("{}: {}", happening.actor, happening.text),
        },
    };
    flags.into_iter().map(flag).collect()
}

fn tabs(branches: &Branches) -> Vec<Tab> {
    let all = branches.all();
    if all.len() == 1 {
        return Vec::new();
    }
    let tab = |(place, branch): (usize, &branches::Branch)| Tab {
        place,
        name: branches::name(branch.number),
        fork: branch.fork.map(|fork| (branches::name(fork.from), fork.at)),
        current: place == branches.current(),
    };
    all.iter().enumerate().map(tab).collect()
}

fn versus(branches: &Branches, other: usize) -> Option<Versus> {
    let difference = branches.difference(branches.current(), other)?;
    let now = branches.run().sim().now();
    let state = |place: usize| branches.all()[place].run().record().state_at(now);
    Some(Versus {
        name: branches::name(branches.all()[other].number),
        at: difference.at,
        end: branches.all()[other].run().record().end(),
        states: [state(branches.current()), state(other)],
        nodes: difference.nodes,
    })
}
