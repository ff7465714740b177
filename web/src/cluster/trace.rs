//! Traces: what nodes showed of themselves, as a file with a line of JSON for each time. The
//! simulator writes them, and so does `raft-cli --json events`. A trace may come from anywhere, so
//! that nothing in it is believed.

use crate::cluster::live::{NUMBER_MAX, believe};
use crate::sandbox::link::{Link, Seen};
use crate::simulation::play::Play;
use crate::simulation::session::Session;
use crate::view::layout::NODES_MAX;
use raft_core::telemetry::StatusReport;
use raft_core::time::Instant;
use raft_sim::trace::{print_report, print_run, read_report, read_run};

/// The longest trace that is read or written, in bytes: a run of some 20,000 sightings, and what a
/// browser takes in within a second or two.
pub const BYTES_MAX: usize = 16 << 20;

/// What was shown, and how long after the first line. All lines have the clock of who wrote them.
/// With nothing shown, that one listened and heard nobody.
pub type Moments = Vec<(Instant, Option<StatusReport>)>;

/// How long nothing is taken to have been recorded between a trace and one that was appended, in
/// microseconds: so long that nothing is believed to have lasted through it.
const APART_US: u64 = 3_000_000;

/// The trace of a session up to so many steps, and whether that is all of it: a trace that would be
/// too long ends before.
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
    play.sim.record_reports();
    let mut is_whole = true;
    while is_whole && play.steps < steps && play.step(session) {
        let shown = play.sim.take_reports();
        is_whole = shown.iter().all(|sighting| add(&print_report(sighting)));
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
    let link = Link::read(read_run(split_last(text.trim_end()).1)?).ok()?;
    let (mut play, seen) = (Play::begin(&link.session), link.seen?);
    while play.steps < seen.steps && play.step(&link.session) {}
    ((play.steps, play.sim.trace_hash()) == (seen.steps, seen.hash)).then_some(link)
}

/// The lines before the last, if that was cut short: whoever wrote it was killed, or its disk was
/// full.
pub fn before_cut(text: &str) -> Option<&str> {
    let (before, last) = split_last(text);
    (!says_nothing(before) && !says_nothing(last) && moment(last).is_err()).then_some(before)
}

/// All lines but the last, and that one.
fn split_last(text: &str) -> (&str, &str) {
    let (before, last) = text.split_at(text.bytes().rposition(|byte| byte == b'\n').unwrap_or(0));
    (before, last.trim())
}

/// Errors of `raft-cli` are among the lines if both of its outputs went to the file.
fn says_nothing(line: &str) -> bool {
    line.trim().is_empty() || read_run(line).is_some() || line.starts_with("{\"code\":")
}

/// The moments of a trace, in order.
///
/// # Errors
/// A sentence, with the number of the line if one is to blame.
pub fn read(text: &str) -> Result<Moments, String> {
    if text.len() > BYTES_MAX {
        return Err(too_long());
    }
    let (mut moments, mut clock) = (Moments::new(), 0);
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !says_nothing(line)) {
        let (at, sighting) = moment(line).map_err(|why| {
            let why: String = why.chars().take(150).collect();
            format!("Line {number} of this trace cannot be read: {why}.")
        })?;
        // A clock that goes back is that of another recording, which was appended.
        let passed = at.checked_sub(clock).unwrap_or(APART_US);
        let since = moments.last().map_or(0, |(last, _)| last.0.saturating_add(passed));
        moments.push((Instant(since.min(NUMBER_MAX)), sighting));
        clock = at;
    }
    if moments.is_empty() {
        Err("This trace is empty: it wants a line of JSON for each moment.".to_owned())
    } else {
        Ok(moments)
    }
}

/// What there is to say of a trace that is too long.
pub fn too_long() -> String {
    format!("A trace has at most {} MiB: take a part of it.", BYTES_MAX >> 20)
}

/// The time of a line, and its sighting if it has one, which a node could have shown and for whose
/// cluster there is room.
fn moment(line: &str) -> Result<(u64, Option<StatusReport>), String> {
    let alone = line.strip_prefix("{\"at\":").and_then(|rest| rest.strip_suffix("}"));
    if let Some(at) = alone.and_then(|at| at.parse().ok()) {
        return Ok((at, None));
    }
    let sighting = read_report(line)?;
    believe(&sighting)?;
    let members = sighting.status.configuration.members.len();
    if members > NODES_MAX {
        Err(format!("{members} nodes are more than the {NODES_MAX} that can be shown"))
    } else {
        Ok((sighting.at.0, Some(sighting)))
    }
}
