//! The space-time diagram: time runs along, nodes stand across. On a narrow screen time runs down
//! the page, elsewhere to the right; nothing else differs.

mod frame;

pub use frame::Frame;

use crate::render::vnode::{VNode, length};
use crate::render::{is_striped, term_class};
use crate::simulation::event::EventKind;
use crate::simulation::record::{Arrow, REQUEST_ROWS, RequestSpan, RoleSpan};
use crate::simulation::role::Role;
use crate::view::layout::Point;
use crate::view::scene::timeline::{Flag, Lane, Timeline, Versus};
use frame::{BANDS, GAP, GUTTER, OVERVIEW};
use raft_core::time::{Instant, micros};

/// Everything inside the timeline's `<svg>`, from back to front. `before` is what is there already,
/// in the same frame: what looks the same is not drawn again.
pub fn draw(timeline: &Timeline, frame: &Frame, before: Option<&Timeline>) -> Vec<VNode> {
    let before = before.filter(|before| {
        let mut lanes = before.lanes.iter().zip(&timeline.lanes);
        before.window == timeline.window
            && before.lanes.len() == timeline.lanes.len()
            && lanes.all(|(before, now)| before.node == now.node)
    });
    let layer = |class, marks: Vec<VNode>| VNode::of("g", class).children(marks);
    let places = || timeline.lanes.iter().enumerate();
    let (mut spells, mut terms) = (Vec::new(), Vec::new());
    for (place, lane) in places() {
        spells.extend(self::lane(timeline, frame, place, lane, &mut terms));
    }
    let names = places().map(|(place, lane)| name(timeline, frame, place, lane));
    // In the same window things come one after the other, and stay in their places.
    let arrow = |(place, arrow): (usize, &Arrow)| {
        let is_over = |timeline: &&Timeline| arrow.arrived <= timeline.now;
        let known = before.filter(|before| is_over(before) && is_over(&timeline));
        let stays = known.is_some_and(|known| known.arrows.get(place) == Some(arrow));
        self::arrow(timeline, frame, arrow, stays)
    };
    let flag = |(place, flag): (usize, &Flag)| {
        let key = flag.step * 16 + flag.node.map_or(0, |node| node.0 % 16);
        if before.is_some_and(|before| before.flags.get(place) == Some(flag)) {
            VNode::unchanged("g", key)
        } else {
            self::flag(timeline, frame, flag).key(key)
        }
    };
    vec![
        layer("axis", axis(timeline, frame)),
        layer("spells", spells),
        layer("arrows", timeline.arrows.iter().enumerate().filter_map(arrow).collect()),
        layer("bands", bands(timeline, frame)),
        layer("flags", timeline.flags.iter().enumerate().map(flag).collect()),
        layer("terms", terms),
        layer("names", names.collect()),
        layer("overview", overview(timeline, frame)),
        layer("present", present(timeline, frame)),
    ]
}

/// The timeline as a picture of its own, for files and tests; colours come from the style sheet.
pub fn svg_string(timeline: &Timeline, frame: &Frame) -> String {
    let (width, height) = frame.size();
    let svg = VNode::of("svg", "timeline")
        .set("xmlns", "http://www.w3.org/2000/svg")
        .set("viewBox", format!("0 0 {} {}", length(width), length(height)))
        .children(draw(timeline, frame, None));
    svg.print()
}

/// A time in seconds, as on the clock, with as many decimals as tell it from one that is `step_us`
/// later.
fn tick(at: Instant, step_us: u64) -> String {
    let mut text = format!("{}.{:06}", at.0 / 1_000_000, at.0 % 1_000_000);
    let needless = step_us.ilog10() as usize;
    text.truncate(text.len() - if needless < 6 { needless } else { ".000000".len() });
    text + " s"
}

/// Times, at round distances that leave room for their digits.
fn axis(timeline: &Timeline, frame: &Frame) -> Vec<VNode> {
    let room = if frame.down { 48.0 } else { 72.0 };
    let least_us = micros(timeline.window.length) as f64 / frame.reach() * room;
    let mut step_us = 1_u64;
    for times in [2, 5, 10].into_iter().cycle() {
        if step_us as f64 >= least_us {
            break;
        }
        // 1, 2, 5, 10, 20 and so on.
        step_us = match times {
            2 => step_us * 2,
            5 => step_us / 2 * 5,
            _ => step_us / 5 * 10,
        };
    }
    let first = timeline.window.from.0.div_ceil(step_us) * step_us;
    let bottom = frame.across - OVERVIEW - GAP;
    let (mut at, mut marks) = (Instant(first), Vec::new());
    while at <= timeline.window.until() {
        let along = frame.along(timeline, at);
        let mut text = tick(at, step_us);
        // Its end would be cut off.
        let half = if frame.down { 6.0 } else { 3.2 * text.len() as f64 };
        if along + half > frame.along {
            text.clear();
        }
        let word = if frame.down {
            frame.text("time down", along + 4.0, 2.0, text)
        } else {
            frame.text("time", along, 11.0, text)
        };
        marks.push(frame.line("tick", (along, frame.axis()), (along, bottom)).key(at.0 * 2));
        marks.push(word.key(at.0 * 2 + 1));
        at = Instant(at.0 + step_us);
    }
    marks
}

/// The words on its spells go to `terms`, which stand before the arrows.
fn lane(
    timeline: &Timeline,
    frame: &Frame,
    place: usize,
    lane: &Lane,
    terms: &mut Vec<VNode>,
) -> Vec<VNode> {
    let (middle, height) = (frame.lane(timeline, place), frame.lane_height(timeline));
    let until = timeline.end.min(timeline.window.until());
    let base = frame.line("base", (GUTTER, middle), (frame.along, middle));
    let mut marks = vec![base];
    marks.extend(stretches(&lane.spells, until).map(|(spell, from, until)| {
        let along = (frame.along(timeline, from).max(GUTTER), frame.along(timeline, until));
        terms.extend(term(frame, spell, along, middle, height));
        self::spell(frame, spell, along, middle, height)
    }));
    // The other branch, from where it parted and as far as it was played: close below a follower's
    // bar, and within a leader's.
    let Some(Versus { at: parted, end, .. }) = timeline.difference else { return marks };
    let (edge, thick) = (middle + height * 0.22, (height / 6.0).min(4.0));
    for (spell, from, until) in stretches(&lane.beside, end.min(timeline.window.until())) {
        let from = frame.along(timeline, from.max(parted)).max(GUTTER);
        let along = (from, frame.along(timeline, until));
        let class = class("beside", spell);
        marks.extend((along.0 < along.1).then(|| frame.rect(class, along, (edge, edge + thick))));
    }
    marks
}

/// Each spell with its beginning and its end, which is the beginning of the next.
fn stretches(
    spells: &[RoleSpan],
    until: Instant,
) -> impl Iterator<Item = (&RoleSpan, Instant, Instant)> {
    let ends = spells.iter().skip(1).map(|next| next.from).chain([until]);
    spells
        .iter()
        .zip(ends)
        .map(move |(spell, end)| (spell, spell.from, end.min(until).max(spell.from)))
}

/// The classes of something that stands for a spell.
fn class(what: &str, spell: &RoleSpan) -> String {
    let frozen = if spell.paused { " frozen" } else { "" };
    format!("{what} {} {}{frozen}", spell.role.name(), term_class(spell.term))
}

/// The higher the role, the more of the lane it fills; the hue is the term's.
fn spell(frame: &Frame, spell: &RoleSpan, along: (f64, f64), middle: f64, height: f64) -> VNode {
    let half = match spell.role {
        Role::Leader => height * 0.38,
        Role::Candidate | Role::PreCandidate => height * 0.30,
        Role::Follower => height * 0.17,
        Role::Down | Role::Unreachable => 0.0,
    };
    let along = (along.0, along.1.max(along.0));
    let class = class("spell", spell);
    let mut mark = VNode::of("g", class);
    if !spell.role.is_up() {
        return mark.child(frame.line("gone", (along.0, middle), (along.1, middle)));
    }
    let across = (middle - half, middle + half);
    mark = mark.child(frame.rect("body".to_owned(), along, across));
    if is_striped(spell.term) {
        mark = mark.child(frame.rect("stripes".to_owned(), along, across));
    }
    mark
}

/// The number of a spell's term, where there is room for it.
fn term(
    frame: &Frame,
    spell: &RoleSpan,
    along: (f64, f64),
    middle: f64,
    height: f64,
) -> Option<VNode> {
    // In thin lanes the numbers of neighbours would run into each other.
    let has_room = spell.role == Role::Leader || (spell.term.0 > 0 && height >= 10.0);
    let word = match along.1 - along.0 {
        long if long <= 26.0 || !has_room || !spell.role.is_up() => return None,
        long if long > 46.0 && spell.paused => "frozen".to_owned(),
        long if long > 70.0 && spell.role == Role::Leader => format!("leads {}", spell.term),
        _ => spell.term.to_string(),
    };
    let class = class("term", spell);
    Some(if frame.down {
        frame.text(class + " middle", along.0 + 12.0, middle, word)
    } else {
        frame.text(class, along.0 + 5.0, middle + 4.0, word)
    })
}

fn name(timeline: &Timeline, frame: &Frame, place: usize, lane: &Lane) -> VNode {
    let middle = frame.lane(timeline, place);
    // Where lanes are lower than a digit, their names take turns in two columns.
    let along = if frame.lane_height(timeline) < 10.0 { [10.0, 22.0][place % 2] } else { 14.0 };
    let (at, now) = (frame.point(along, middle), stretch_at(lane, timeline.now));
    let class = match now {
        Some(spell) => class("name", spell),
        None => "name".to_owned(),
    };
    let class = if lane.selected { format!("{class} selected") } else { class };
    let radius = (frame.lane_height(timeline) * 0.42).min(11.0);
    let class = if radius < 7.5 { format!("{class} tiny") } else { class };
    let (wide, round) = (2.0 * radius, if lane.votes { radius } else { 2.0 });
    let shape = [at.x - radius, at.y - radius, wide, wide, round];
    let mut id = VNode::new("text").lengths("x y", &[at.x, at.y + 4.0]).text(lane.node.to_string());
    // A real node may have any number; two digits fill the circle.
    if lane.node.0 > 99 {
        id = id.lengths("textLength", &[18.0]).set("lengthAdjust", "spacingAndGlyphs");
    }
    VNode::of("g", class)
        .set("data-action", format!("select:{}", lane.node))
        .child(VNode::new("rect").lengths("x y width height rx", &shape))
        .child(id)
}

fn stretch_at(lane: &Lane, at: Instant) -> Option<&RoleSpan> {
    lane.spells.iter().rev().find(|spell| spell.from <= at)
}

/// From the sender when it was sent to the receiver when it arrived. What is lost ends half a lane
/// before, on nobody's; a no ends in a dot. One that stays as it was is only named.
fn arrow(timeline: &Timeline, frame: &Frame, arrow: &Arrow, stays: bool) -> Option<VNode> {
    let place = |node| timeline.lanes.iter().position(|lane| lane.node == node);
    let (from, to) = (place(arrow.from)?, place(arrow.to)?);
    let sent = (frame.along(timeline, arrow.sent), frame.lane(timeline, from));
    let heard = (frame.along(timeline, arrow.arrived), frame.lane(timeline, to));
    let part =
        |share: f64| (sent.0 + (heard.0 - sent.0) * share, sent.1 + (heard.1 - sent.1) * share);
    let flight_us = (arrow.arrived.0 - arrow.sent.0).max(1) as f64;
    let flown = timeline.now.0.saturating_sub(arrow.sent.0) as f64 / flight_us;
    let tip = if arrow.lost { 1.0 - 0.5 / from.abs_diff(to).max(1) as f64 } else { 1.0 };
    // One that is under way reaches as far as it has come.
    let tip = if arrow.step == u64::MAX { flown.clamp(0.0, tip) } else { tip };
    // The names stand before the window's beginning.
    let tail = ((GUTTER - sent.0) / (heard.0 - sent.0).max(0.1)).max(0.0);
    if tail >= tip {
        return None;
    }
    if stays {
        return Some(VNode::unchanged("path", arrow.id));
    }
    let (start, end, arrived) = (part(tail), part(tip), arrow.arrived <= timeline.now);
    let (a, b) = (frame.point(start.0, start.1), frame.point(end.0, end.1));
    let heading = a.towards(b);
    let side = Point { x: -heading.y, y: heading.x };
    let back = b.along(heading, -5.0);
    let head = match (arrow.lost, arrow.step == u64::MAX) {
        (true, _) => {
            let spot = |x: f64, y: f64| Point { x: b.x + x, y: b.y + y };
            let (a, b, c, d) = (spot(-3.5, -3.5), spot(3.5, 3.5), spot(-3.5, 3.5), spot(3.5, -3.5));
            format!(" M{a} L{b} M{c} L{d}")
        }
        (false, true) => String::new(),
        (false, false) if arrow.reply == Some(false) => " m-3 0a3 3 0 1 0 0-.01".to_owned(),
        (false, false) => {
            let (left, right) = (back.along(side, 2.8), back.along(side, -2.8));
            format!(" M{left} L{b} L{right}")
        }
    };
    let kind = arrow.kind.name();
    let mut class = format!("arrow {kind} {}", term_class(arrow.term));
    for (is, word) in [
        (arrow.reply == Some(true), " yes"),
        (arrow.reply == Some(false), " no"),
        (arrow.lost, " lost"),
        (!arrived, " ahead"),
    ] {
        class.push_str(if is { word } else { "" });
    }
    Some(VNode::of("path", class).key(arrow.id).set("d", format!("M{a} L{b}{head}")))
}

/// Clients' operations, from asking to the answer, in as many rows as there is room for.
fn bands(timeline: &Timeline, frame: &Frame) -> Vec<VNode> {
    let mut ends = [Instant(0); REQUEST_ROWS];
    let mut marks = Vec::new();
    for band in &timeline.bands {
        let until = band.until.map_or(timeline.end, |(_, at)| at);
        let Some(row) = ends.iter().position(|end| *end <= band.from) else { continue };
        ends[row] = until;
        marks.push(self::band(
            timeline,
            frame,
            band,
            until,
            frame.axis() + row as f64 * BANDS / 2.0,
        ));
    }
    marks
}

fn band(timeline: &Timeline, frame: &Frame, band: &RequestSpan, until: Instant, top: f64) -> VNode {
    let from = frame.along(timeline, band.from).max(GUTTER);
    let to = frame.along(timeline, until.min(timeline.window.until())).max(from + 2.0);
    let (state, word) = match band.executed {
        None if band.until.is_some() => ("waiting", "outcome unknown"),
        None => ("waiting", "waits"),
        Some(true) => ("done", "done"),
        Some(false) => ("failed", "refused"),
    };
    VNode::of("g", format!("band {state}"))
        .key(band.operation as u64)
        .child(VNode::new("title").text(format!("{}: {word}", band.text)))
        .child(frame.rect("body".to_owned(), (from, to), (top + 1.0, top + BANDS / 2.0 - 1.0)))
}

/// A pennant at what was done to the cluster, a tick at what a node did itself.
fn flag(timeline: &Timeline, frame: &Frame, flag: &Flag) -> VNode {
    let along = frame.along(timeline, flag.at);
    let place = flag.node.and_then(|node| timeline.lanes.iter().position(|lane| lane.node == node));
    let half = frame.lane_height(timeline) * 0.42;
    let class = match flag.turn {
        EventKind::CheckFailed => "flag check",
        EventKind::Fault => "flag fault",
        EventKind::Committed => "flag commit",
        EventKind::NoWinner | EventKind::SecondLeader => "flag odd",
        _ => "flag",
    };
    let mark = VNode::of("g", class)
        .set("data-action", format!("go:{}", flag.step))
        .child(VNode::new("title").text(&*flag.says));
    let bottom = frame.across - OVERVIEW - GAP;
    match place {
        Some(place) => {
            let middle = frame.lane(timeline, place);
            mark.child(frame.line("reach", (along, middle - half), (along, middle + half)))
                .child(frame.line("pole", (along, middle - half), (along, middle + half)))
        }
        None => {
            let corners = [(0.0, 3.0), (8.0, 7.0), (0.0, 11.0)]
                .map(|(x, y)| frame.point(along + x, frame.axis() + y - 3.0));
            mark.child(frame.line("reach", (along, frame.axis()), (along, bottom)))
                .child(frame.line("pole", (along, frame.axis()), (along, bottom)))
                .child(VNode::polygon("cloth", &corners))
        }
    }
}

/// Where the overview ends: a run that is shorter than the window stands below it, at the same
/// places.
fn overview_end(timeline: &Timeline) -> Instant {
    timeline.end.max(timeline.window.until())
}

/// The whole run, so that one sees where in it the window is.
fn overview(timeline: &Timeline, frame: &Frame) -> Vec<VNode> {
    let (top, bottom) = (frame.across - OVERVIEW, frame.across);
    let whole = overview_end(timeline).0.max(1) as f64;
    let along = |at: Instant| GUTTER + frame.reach() * (at.0 as f64 / whole);
    let end = along(timeline.end);
    let most = timeline.density.iter().copied().max().unwrap_or_default().max(1);
    let wide = (end - GUTTER) / timeline.density.len().max(1) as f64;
    let mut corners = vec![frame.point(GUTTER, bottom)];
    for (part, count) in timeline.density.iter().enumerate() {
        let height = (OVERVIEW - 4.0) * f64::from(*count) / f64::from(most);
        let (from, to) = (GUTTER + wide * part as f64, GUTTER + wide * (part + 1) as f64);
        corners.extend([from, to].map(|at| frame.point(at, bottom - height)));
    }
    corners.push(frame.point(end, bottom));
    let window = (along(timeline.window.from), along(timeline.window.until()));
    let now = along(timeline.now);
    let mut marks = vec![
        frame.rect("ground".to_owned(), (along(timeline.kept_from), frame.along), (top, bottom)),
        VNode::polygon("density", &corners),
        frame.rect("window".to_owned(), (window.0, window.1.max(window.0 + 3.0)), (top, bottom)),
    ];
    marks.extend(timeline.branches.iter().filter_map(|tab| {
        let (_, at) = tab.fork.as_ref()?;
        Some(frame.line("fork", (along(*at), top), (along(*at), bottom)))
    }));
    marks.push(frame.line("now", (now, top), (now, bottom)));
    marks
}

/// The present moment, where branches parted, and a veil over what is still to come.
fn present(timeline: &Timeline, frame: &Frame) -> Vec<VNode> {
    let bottom = frame.across - OVERVIEW - GAP;
    let now = frame.along(timeline, timeline.now).max(GUTTER).min(frame.along);
    let end = frame.along(timeline, timeline.end).max(now).min(frame.along);
    let mut marks = vec![frame.rect("veil".to_owned(), (now, end), (frame.axis(), bottom))];
    marks.extend(forks(timeline, frame, bottom));
    let top = frame.axis() - 3.5;
    let tip = [(-5.0, 0.0), (5.0, 0.0), (0.0, 6.0)].map(|(x, y)| frame.point(now + x, top + y));
    marks.push(frame.line("now", (now, top), (now, bottom)));
    marks.push(VNode::polygon("grip", &tip));
    marks
}

/// Where branches parted. Those with no room between them share their words, which stand behind the
/// last line.
fn forks(timeline: &Timeline, frame: &Frame, bottom: f64) -> Vec<VNode> {
    let mut forks: Vec<(f64, &str)> = Vec::new();
    for tab in &timeline.branches {
        let Some((_, at)) = tab.fork else { continue };
        if (timeline.window.from..=timeline.window.until()).contains(&at) {
            let along = frame.along(timeline, at);
            forks.insert(forks.partition_point(|fork| fork.0 <= along), (along, &tab.name));
        }
    }
    let (mut marks, mut names, mut first) = (Vec::new(), String::new(), 0);
    for (place, &(along, name)) in forks.iter().enumerate() {
        marks.push(frame.line("fork", (along, frame.axis()), (along, bottom)));
        names += name;
        let words = format!("{names} {}", if place == first { "begins" } else { "begin" });
        let long = if frame.down { 16.0 } else { 6.0 * words.len() as f64 + 8.0 };
        if forks.get(place + 1).is_some_and(|next| next.0 < along + long) {
            names += ", ";
            continue;
        }
        // At the end of the window they stand before the first.
        let from = if along + long > frame.along { forks[first].0 - long } else { along };
        marks.push(if frame.down {
            frame.text("fork-name", from + 12.0, frame.axis() + BANDS + 12.0, words)
        } else {
            frame.text("fork-name", from + 4.0, bottom - 3.0, words)
        });
        (names, first) = (String::new(), place + 1);
    }
    marks
}
