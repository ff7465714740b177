//! Traces: what nodes showed of themselves, as a file with a line of JSON for each time. The simulator writes
//! them, and so does `raft-cli --json watch`. A trace may come from anywhere, so that nothing in it is believed.

use crate::layout::NODES_MAX;
use crate::link::{Link, Seen};
use crate::live::{NUMBER_MAX, believe};
use crate::play::Play;
use crate::session::Session;
use raft_core::id::NodeId;
use raft_core::sighting::Sighting;
use raft_core::time::{Instant, micros};
use raft_core::vec_map::VecMap;
use raft_sim::trace::{print_run, print_sighting, read_run, read_sighting};
use std::time::Duration;

/// The longest trace that is read or written, in bytes: a run of some 20,000 sightings, and what a browser
/// takes in within a second or two.
pub const BYTES_MAX: usize = 16 << 20;

/// The clocks of nodes that differ by less than this when they are first seen are one clock.
const SAME_CLOCK: Duration = Duration::from_secs(1);

/// What was shown, and when by one clock for all nodes, which begins with the trace.
pub type Moments = Vec<(Instant, Sighting)>;

/// The trace of a session up to so many steps, and whether that is all of it: a trace that would be too long
/// ends before.
pub fn print(session: &Session, steps: u64) -> (String, bool) {
    let (mut play, mut text) = (Play::begin(session), String::new());
    let mut add = |line: &str| {
        let has_room = text.len() + line.len() < BYTES_MAX;
        if has_room {
            text.push_str(line);
            text.push('\n');
        }
        has_room
    };
    play.sim.keep_sightings();
    let mut is_whole = true;
    while is_whole && play.steps < steps && play.step(session) {
        let shown = play.sim.take_sightings();
        is_whole = shown.iter().all(|sighting| add(&print_sighting(sighting)));
    }
    if is_whole {
        let seen = Some(Seen::of(play.steps, play.sim.trace_hash(), None));
        let link = Link { seen, ..Link::of_session(session.clone()) };
        is_whole = add(&print_run(&link.print()));
    }
    (text, is_whole)
}

/// A link to the end of the run that a trace is of, if it is one of this simulator.
pub fn run(text: &str) -> Option<Link> {
    let link = Link::read(read_run(text.trim_end().lines().next_back()?)?).ok()?;
    let (mut play, seen) = (Play::begin(&link.session), link.seen?);
    while play.steps < seen.steps && play.step(&link.session) {}
    ((play.steps, play.sim.trace_hash()) == (seen.steps, seen.hash)).then_some(link)
}

/// The lines before the last, if that was cut short: whoever wrote it was killed, or its disk was full.
pub fn before_cut(text: &str) -> Option<&str> {
    let (before, last) = text.split_at(text.bytes().rposition(|byte| byte == b'\n')?);
    let last = last.trim();
    (!says_nothing(before) && !says_nothing(last) && read_sighting(last).is_err()).then_some(before)
}

fn says_nothing(line: &str) -> bool {
    line.trim().is_empty() || read_run(line).is_some()
}

/// The moments of a trace, in order.
///
/// # Errors
/// A sentence, with the number of the line if one is to blame.
pub fn read(text: &str) -> Result<Moments, String> {
    if text.len() > BYTES_MAX {
        return Err(too_long());
    }
    let (mut moments, mut clocks) = (Moments::new(), Clocks::default());
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !says_nothing(line)) {
        let sighting = read_sighting(line).and_then(believable);
        let sighting = sighting.map_err(|why| {
            let why: String = why.chars().take(150).collect();
            format!("Line {number} of this trace cannot be read: {why}.")
        })?;
        let at = clocks.time(sighting.status.node, sighting.at);
        moments.push((at, sighting));
    }
    match moments.is_empty() {
        true => Err("This trace is empty: it wants a line of JSON for each moment.".to_owned()),
        false => Ok(moments),
    }
}

/// What there is to say of a trace that is too long.
pub fn too_long() -> String {
    format!("A trace has at most {} MiB: take a part of it.", BYTES_MAX >> 20)
}

/// The sighting, if a node could have shown it and there is room for its cluster.
fn believable(sighting: Sighting) -> Result<Sighting, String> {
    believe(&sighting)?;
    let members = sighting.status.configuration.members.len();
    match members > NODES_MAX {
        true => Err(format!("{members} nodes are more than the {NODES_MAX} that can be shown")),
        false => Ok(sighting),
    }
}

/// Puts the clocks of nodes, which have nothing to do with each other, on that of the trace.
#[derive(Default)]
struct Clocks {
    /// The newest moment.
    now: Instant,
    /// They are one, as in a simulator, which begins at zero. Those of real nodes begin at [`SAME_CLOCK`], each by itself.
    are_one: bool,
    /// What each node's clock showed last, and what the trace's did then.
    last: VecMap<NodeId, (Instant, Instant)>,
}

impl Clocks {
    fn time(&mut self, node: NodeId, shows: Instant) -> Instant {
        let began = self.last.is_empty();
        self.are_one |= began && shows.0 < micros(SAME_CLOCK);
        let at = match self.last.get(&node) {
            Some((before, at)) if shows >= *before => *at + (shows - *before),
            // It is another start of the node, and another clock.
            Some(_) => self.now,
            None if began => Instant(0),
            None => {
                let (before, at) = self.last.values().max_by_key(|(_, at)| *at).expect("not empty");
                let apart = shows.0.abs_diff(before.0);
                match self.are_one && apart < micros(SAME_CLOCK) {
                    true => Instant(at.0.saturating_add(shows.0).saturating_sub(before.0)),
                    false => self.now,
                }
            }
        };
        // Clocks that jump may add up to more than can be shown.
        let at = at.min(Instant(NUMBER_MAX));
        self.last.insert(node, (shows, at));
        // Lines are in the order in which they were heard.
        self.now = self.now.max(at);
        self.now
    }
}
