//! The stage: the ring of nodes, the links between them and the messages on their way.

use crate::render::vnode::{VNode, decimal, length};
use crate::render::{is_striped, labels, messages, panels, sides, term_class};
use crate::simulation::role::Role;
use crate::view::layout::{Layout, Point};
use crate::view::scene::{Ballot, BallotState, Crowd, Degradation, Link, Membership, Node, Scene};
use raft_core::id::{NodeId, Term};
use raft_core::raft::quorum;

/// How far outside a node's rim its timer runs.
pub(super) const RING: f64 = 12.0;

/// How far outside a leader's rim its second ring runs.
const SECOND_RING: f64 = 6.0;

/// How many letters of a request have room between the client and the highest node.
const ASKS_MAX: usize = 20;

/// Everything inside the stage's `<svg>`, from back to front. `before` is the scene that is there
/// already: what looks the same is not drawn again.
pub fn draw(scene: &Scene, before: Option<&Scene>) -> Vec<VNode> {
    let before = before.filter(|before| {
        // The layout says how many there are.
        let mut nodes = before.nodes.iter().zip(&scene.nodes);
        before.layout == scene.layout
            && before.network == scene.network
            && nodes.all(|(before, now)| before.id == now.id)
    });
    let layer = |class, marks: Vec<VNode>| VNode::of("g", class).children(marks);
    // Links and messages have their equals in words: what is near a node, and the story.
    let unsaid = |class, marks| layer(class, marks).set("aria-hidden", "true");
    vec![
        stripes(),
        unsaid("sides", scene.sides.iter().map(|side| sides::area(scene, side)).collect()),
        unsaid("sets", sides::sets(scene)),
        client(scene),
        unsaid("links", links(scene, before)),
        unsaid("timers", scene.nodes.iter().filter_map(|node| timer(scene, node)).collect()),
        layer("nodes", nodes(scene, before)),
        unsaid("labels", labels::links(scene)),
        unsaid(
            if scene.crowd == Some(Crowd::Moving) { "messages moving" } else { "messages" },
            messages::draw(scene, before),
        ),
        unsaid(
            "side-names",
            scene.sides.iter().filter_map(|side| sides::name(scene, side)).collect(),
        ),
        layer("everywhere", labels::everywhere(scene).into_iter().collect()),
    ]
}

/// The loop that is being drawn.
pub fn lasso(corners: &[Point]) -> Option<VNode> {
    (corners.len() > 1).then(|| VNode::polygon("lasso", corners))
}

/// The stage as a picture of its own, for files and tests; colours come from the style sheet.
pub fn svg_string(scene: &Scene) -> String {
    let view_box = format!("0 0 {} {}", length(scene.layout.width), length(scene.layout.height));
    let svg = VNode::of("svg", "stage")
        .set("xmlns", "http://www.w3.org/2000/svg")
        .set("viewBox", view_box)
        .children(draw(scene, None));
    svg.print()
}

/// What is laid over the hue of every second lap of terms. Upright: slanted is what is not
/// committed.
fn stripes() -> VNode {
    let stripe = VNode::of("rect", "stripe").lengths("width height", &[3.0, 8.0]);
    let pattern = VNode::new("pattern")
        .set("id", "stripes")
        .set("patternUnits", "userSpaceOnUse")
        .lengths("width height", &[8.0, 8.0])
        .child(stripe);
    VNode::new("defs").child(pattern)
}

fn links(scene: &Scene, before: Option<&Scene>) -> Vec<VNode> {
    let before = before.map_or(&[][..], |before| &before.links);
    let link = |(place, link): (usize, &Link)| {
        let key = link.pair.0.0 * 16 + link.pair.1.0;
        if before.get(place) == Some(link) {
            VNode::unchanged("g", key)
        } else {
            self::link(scene, link).key(key)
        }
    };
    scene.links.iter().enumerate().map(link).collect()
}

/// A link: a hairline where one may cut, a plain gap where one has, and dashed if something else is
/// the matter.
fn link(scene: &Scene, link: &Link) -> VNode {
    let (a, b) = (place(scene, link.pair.0), place(scene, link.pair.1));
    let (from, to) = (rim(&scene.layout, a, b), rim(&scene.layout, b, a));
    let cut = link.cut_forward || link.cut_backward;
    let line = |class, from: Point, to: Point| {
        VNode::of("line", class).lengths("x1 y1 x2 y2", &[from.x, from.y, to.x, to.y])
    };
    let ill = link.has_faults() || scene.network != Degradation::default();
    let class = match (cut, ill) {
        (true, _) => "link cut",
        (false, true) => "link ill",
        (false, false) => "link",
    };
    let selected = if link.selected { " selected" } else { "" };
    let (heading, whole) = (from.towards(to), from.distance(to));
    let part = |share: f64| from.along(heading, whole * share);
    let mut mark = VNode::of("g", format!("{class}{selected}"))
        .set("data-action", format!("link:{}-{}", link.pair.0, link.pair.1))
        .child(VNode::new("title").text(format!("Link {}–{}", link.pair.0, link.pair.1)))
        .child(line("reach", from, to));
    if !cut {
        mark = mark.child(line("wire", from, to));
    } else {
        // Two slashes for a link that is gone; with one direction left, an arrow along it.
        let glyph = match (link.cut_forward, link.cut_backward) {
            (true, true) => "M-7 9 L-1 -9 M1 9 L7 -9",
            (false, _) => "M-6 -7 L6 0 L-6 7",
            (true, false) => "M6 -7 L-6 0 L6 7",
        };
        mark =
            mark.child(line("wire", from, part(0.44))).child(line("wire", part(0.56), to)).child(
                VNode::of("path", "break")
                    .set("d", glyph)
                    .set("transform", turned(part(0.5), heading)),
            );
    }
    if scene.shows_traffic {
        let lanes = [(a, b, link.traffic.0), (b, a, link.traffic.1)];
        mark = mark.children(lanes.into_iter().filter(|(.., traffic)| *traffic > 0).map(
            |(from, to, traffic)| {
                let rim = scene.layout.radius;
                let lane = scene.layout.lane((from, rim), (to, rim));
                line("traffic", lane.start, lane.end)
                    .lengths("stroke-width", &[(1.0 + 1.5 * traffic as f64).min(12.0)])
            },
        ));
    }
    mark
}

/// The clients, as one thing outside the ring, and what they asked last.
fn client(scene: &Scene) -> VNode {
    let (at, r) = (scene.layout.client(), scene.layout.client_radius());
    let first = scene.preferred_node.and_then(|id| scene.node(id)).filter(|node| node.role.is_up());
    let words = first.map_or("client".to_owned(), |node| format!("client → {}", node.id));
    let mark = VNode::of("g", "client")
        .set("aria-hidden", "true")
        .set("data-action", "panel:client")
        .at(at)
        .child(
            VNode::new("rect")
                .lengths("x y width height rx", &[-r, -r, 2.0 * r, 2.0 * r, r * 0.45]),
        )
        .child(VNode::new("path").set("d", "M-6 -5 L0 0 L-6 5 M2 6 H8"))
        .child(VNode::of("text", "note").lengths("y", &[r + 16.0]).text(words));
    let Some(request) = scene.requests.first().filter(|_| !scene.layout.narrow) else {
        return mark;
    };
    let glyph = match request.succeeded {
        None => "…",
        Some(true) => "✓",
        Some(false) => "✕",
    };
    let word =
        |class, y, text: String| VNode::of("text", class).lengths("x y", &[r + 8.0, y]).text(text);
    // There is room for the main thing; the panel has the rest.
    let answer = request.status.split([',', ';']).next().unwrap_or_default();
    let asks = match request.label.char_indices().nth(ASKS_MAX) {
        Some((end, _)) => format!("{}…", &request.label[..end]),
        None => request.label.clone(),
    };
    mark.child(word("asks", -3.0, format!("{asks} {glyph}"))).child(word(
        "answer",
        14.0,
        answer.to_owned(),
    ))
}

/// The ring that drains round a node. It changes with every frame, and the node seldom.
fn timer(scene: &Scene, node: &Node) -> Option<VNode> {
    let circle = |class| VNode::of("circle", class).lengths("r", &[scene.layout.radius + RING]);
    let left = 100.0 * node.timer_fraction?.clamp(0.0, 1.0);
    let timer = circle(if left < 20.0 { "timer urgent" } else { "timer" })
        .set("pathLength", "100")
        .set("stroke-dasharray", format!("0 {} {}", length(100.0 - left), length(left)))
        .set("transform", "rotate(-90)");
    Some(VNode::new("g").key(node.id.0).at(node.position).child(circle("track")).child(timer))
}

fn nodes(scene: &Scene, before: Option<&Scene>) -> Vec<VNode> {
    // A node's name says whom it is cut off from.
    let cuts = |link: &Link| (link.cut_forward, link.cut_backward);
    let before = before.filter(|before| {
        let mut links = before.links.iter().zip(&scene.links);
        before.joint == scene.joint && links.all(|(before, now)| cuts(before) == cuts(now))
    });
    let mark = |(place, node): (usize, &Node)| {
        let (timer, timer_us) = (node.timer_fraction, node.timer_us);
        let known = before.and_then(|before| before.nodes.get(place));
        if known
            .is_some_and(|known| Node { timer_fraction: timer, timer_us, ..known.clone() } == *node)
        {
            VNode::unchanged("g", node.id.0)
        } else {
            self::node(scene, node)
        }
    };
    scene.nodes.iter().enumerate().map(mark).collect()
}

fn node(scene: &Scene, node: &Node) -> VNode {
    let r = scene.layout.radius;
    let circle = |class: &'static str, r: f64| VNode::of("circle", class).lengths("r", &[r]);
    // One without a vote is a square, whatever else it is.
    let body = |class: &'static str| match node.membership {
        Membership::Voter => circle(class, r),
        Membership::Learner | Membership::NonMember => VNode::of("rect", class)
            .lengths("x y width height rx", &[-r * 0.9, -r * 0.9, r * 1.8, r * 1.8, 8.0]),
    };
    let selected = if node.selected { " selected" } else { "" };
    let outside = if node.membership == Membership::NonMember { " outside" } else { "" };
    let class = format!("node {} {}{selected}{outside}", node.role.name(), term_class(node.term));
    let mut mark = VNode::of("g", class)
        .key(node.id.0)
        .set("data-action", format!("select:{}", node.id))
        .set("data-node", node.id.to_string())
        .set("data-role", node.role.name())
        .set("data-term", node.term.to_string())
        .set("role", "button")
        .set("tabindex", "0")
        .flag("aria-pressed", node.selected)
        .at(node.position)
        .child(VNode::new("title").text(format!(
            "Node {}, {}, term {}{}",
            node.id,
            node.role_label(),
            node.term,
            troubles(scene, node)
        )))
        .child(circle("reach", r + RING + 4.0))
        .child(VNode::of("path", "corners").set("d", corners(r + RING + 6.0)));
    if node.role == Role::Leader {
        mark = mark.child(circle("ring", r + SECOND_RING)).child(
            VNode::of("path", "crown")
                .set("d", "M-12 0 L-15 -14 L-7 -6 L0 -17 L7 -6 L15 -14 L12 0 Z")
                .at(Point { x: 0.0, y: -r - RING - 2.0 }),
        );
    }
    mark = mark.child(body("body"));
    if is_striped(node.term) && node.role.is_up() {
        mark = mark.child(body("stripes"));
    }
    if !node.role.is_up() {
        let arm = length(r * 0.71);
        mark = mark.child(
            VNode::of("path", "cross")
                .set("d", format!("M-{arm} -{arm} L{arm} {arm} M{arm} -{arm} L-{arm} {arm}")),
        );
    }
    let mark = mark.children(words(scene, node));
    // A third would stand on the neighbour, or below the stage. The node's title has them all.
    let count = marks_of(scene, node).count();
    let more = format!("+{} more", count.saturating_sub(1));
    let pills = marks_of(scene, node).take(2).enumerate().map(|(place, words)| {
        let words = if place == 1 && count > 2 { &more } else { words };
        labels::pill(Point { x: 0.0, y: r - 2.0 + 17.0 * place as f64 }, words)
    });
    mark.children(pills).children(node.ballots.iter().map(|ballot| self::ballot(ballot, r)))
}

/// What is the matter with a node's machine, and in which set of voters it is if in one alone.
fn marks_of(scene: &Scene, node: &Node) -> impl Iterator<Item = &'static str> {
    node.machine.labels().chain(sides::set_of(scene, node.id))
}

/// All that the stage shows of a node besides its role, in words, with a comma before each.
pub(super) fn troubles(scene: &Scene, node: &Node) -> String {
    let mut words =
        marks_of(scene, node).fold(String::new(), |words, word| format!("{words}, {word}"));
    match node.membership {
        Membership::Voter if node.is_unadmitted => words += ", has lost its vote",
        Membership::Learner | Membership::NonMember if node.role == Role::Leader => {
            words += ", leads"
        }
        _ => {}
    }
    for (way, mut begins) in [
        ((false, false), ", cut off from"),
        ((false, true), ", does not reach"),
        ((true, false), ", does not hear"),
    ] {
        for other in scene.nodes.iter().map(|other| other.id).filter(|other| *other != node.id) {
            if (scene.can_send(node.id, other), scene.can_send(other, node.id)) == way {
                words += &format!("{begins} {other}");
                begins = ",";
            }
        }
    }
    words
}

/// A node's name, term and role, as far as there is room.
fn words(scene: &Scene, node: &Node) -> Vec<VNode> {
    let r = scene.layout.radius;
    let word = |class: &'static str, x: f64, y: f64, size: f64, text: String| {
        VNode::of("text", class)
            .set("aria-hidden", "true")
            .lengths("x y font-size", &[x, y, size])
            .text(text)
    };
    let term = if r < 30.0 { format!("t{}", node.term) } else { format!("term {}", node.term) };
    // A real node may have any number; three digits fill the circle.
    let id = node.id.to_string();
    let size = r * 0.74 * (3.0 / id.len().max(3) as f64);
    let mut words = match node.role {
        Role::Down | Role::Unreachable => vec![word("id", 0.0, r * 0.26, size, id)],
        _ => vec![
            word("id", 0.0, r * 0.12, size, id),
            word("term", 0.0, r * 0.52, (r * 0.31).max(10.5), term),
        ],
    };
    if scene.layout.narrow {
        // Where a neighbour's crown would stand on the word, following goes without saying. A
        // second mark takes its place.
        let is_plain =
            r < 30.0 && node.role == Role::Follower && node.membership == Membership::Voter;
        if !is_plain && marks_of(scene, node).count() < 2 {
            words.push(word("role", 0.0, r + RING + 15.0, 12.5, node.role_label().to_owned()));
        }
        return words;
    }
    let Point { x, y } = words_at(scene, node);
    let anchor = if x < 0.0 { "end" } else { "start" };
    words.push(word("role", x, y, 15.0, capital(node.role_label())).set("text-anchor", anchor));
    words.push(word("note", x, y + 17.0, 13.0, note(scene, node)).set("text-anchor", anchor));
    words
}

/// Where the words beside a node begin, from its middle: outwards, clear of the corners that say it
/// is picked.
pub(super) fn words_at(scene: &Scene, node: &Node) -> Point {
    let (Point { x: cos, y: sin }, reach) = (node.outward, scene.layout.radius + RING + 13.0);
    let y = reach * if cos.abs() > 0.35 { sin * 0.8 } else { sin.signum() * 0.72 };
    // A saved picture ends where the stage does.
    let y = y.min(scene.layout.height - node.position.y - 22.0);
    Point { x: if cos < -0.1 { -reach } else { reach }, y }
}

fn note(scene: &Scene, node: &Node) -> String {
    let granted = || node.ballots.iter().filter(|ballot| ballot.state == BallotState::Granted);
    let vote = if node.role == Role::PreCandidate { "pre-vote" } else { "vote" };
    match node.role {
        // Even a vote would have a term.
        Role::Down if node.term == Term(0) => "its disk is empty".to_owned(),
        Role::Down => "its disk is safe".to_owned(),
        Role::Unreachable => "not heard from".to_owned(),
        Role::Follower if node.is_unadmitted && node.membership == Membership::Voter => {
            "lost its vote".to_owned()
        }
        Role::Leader => format!("committed {}", panels::short(node.commit)),
        // Who watches a real node is told only what happened, not which votes it has.
        Role::PreCandidate | Role::Candidate => match (node.ballots.is_empty(), node.majority) {
            (true, Some(majority)) => format!("needs {majority} {vote}s"),
            (true, None) => "needs two majorities".to_owned(),
            (false, Some(majority)) => format!("{} of {majority} {vote}s", granted().count()),
            (false, None) => match &scene.joint {
                Some([old, new]) => {
                    let count = |set: &[NodeId]| {
                        let have = granted().filter(|ballot| set.contains(&ballot.voter)).count();
                        format!("{have}/{}", quorum::majority(set.len()))
                    };
                    format!("old {}, new {}", count(old), count(new))
                }
                // It stands by two sets that count no more.
                None => match granted().count() {
                    1 => format!("1 {vote}"),
                    many => format!("{many} {vote}s"),
                },
            },
        },
        Role::Follower => match (node.leader, node.vote) {
            (Some(leader), _) => format!("follows {leader}"),
            (None, Some(vote)) => format!("voted for {vote}"),
            (None, None) => "no leader".to_owned(),
        },
    }
}

/// A vote on the candidate's rim, on the side where the voter stands.
fn ballot(ballot: &Ballot, r: f64) -> VNode {
    let (class, glyph) = match ballot.state {
        BallotState::Pending => ("ballot", None),
        BallotState::InFlight => ("ballot coming", Some("M-6 0 A6 6 0 0 0 6 0 Z")),
        BallotState::Granted => ("ballot granted", Some("M-3.4 0.4 L-1 2.8 L3.4 -2.6")),
        BallotState::Rejected => {
            ("ballot refused", Some("M-2.6 -2.6 L2.6 2.6 M2.6 -2.6 L-2.6 2.6"))
        }
    };
    let at = Point::default().along(ballot.direction, r);
    VNode::of("g", class)
        .at(at)
        .child(VNode::new("circle").lengths("r", &[7.0]))
        .children(glyph.map(|path| VNode::new("path").set("d", path)))
}

pub(super) fn place(scene: &Scene, id: NodeId) -> Point {
    scene.node(id).map_or_else(|| scene.layout.center(), |node| node.position)
}

/// Where the straight line from `a` to `b` leaves the surroundings of `a`.
fn rim(layout: &Layout, a: Point, b: Point) -> Point {
    a.along(a.towards(b), layout.radius + RING + 4.0)
}

/// The four corners of a square around the origin, like a viewfinder's.
pub(super) fn corners(half: f64) -> String {
    let (far, near) = (length(half), length(half - (half * 0.5).min(12.0)));
    format!(
        "M-{far} -{near} V-{far} H-{near} M{near} -{far} H{far} V-{near} \
         M{far} {near} V{far} H{near} M-{near} {far} H-{far} V{near}"
    )
}

fn turned(at: Point, heading: Point) -> String {
    format!("translate({at}) {}", turn(heading))
}

/// The rotation that makes right point in a direction.
fn turn(heading: Point) -> String {
    let (cos, sin) = (decimal(heading.x, 3), decimal(heading.y, 3));
    format!("matrix({cos} {sin} {} {cos} 0 0)", decimal(-heading.y, 3))
}

fn capital(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::run::Run;
    use crate::simulation::session::Session;
    use crate::view::build::{self, ViewOptions};
    use crate::view::scene::timeline::Window;
    use raft_core::time::Instant;
    use std::time::Duration;

    /// Asserts that what is `kept` as it was `before` is so `now`, and counts it.
    fn count_kept(kept: &VNode, before: Option<&VNode>, now: &VNode) -> usize {
        if kept.0.stays {
            let print = |mark: &VNode| mark.clone().at(Point::default()).print();
            assert_eq!(before.map(print), Some(print(now)));
            return 1;
        }
        let children = kept.0.children.iter().zip(&now.0.children).enumerate();
        let counts = children.map(|(place, (kept, now))| {
            let was = before.and_then(|before| match kept.0.key {
                Some(_) => before.0.children.iter().find(|was| was.0.key == kept.0.key),
                None => before.0.children.get(place),
            });
            count_kept(kept, was, now)
        });
        counts.sum()
    }

    #[test]
    fn what_is_not_drawn_again_would_be_drawn_the_same() {
        let view = ViewOptions::new(Window { from: Instant(0), length: Duration::from_secs(9) });
        let whole = |marks| VNode::new("svg").children(marks);
        for seed in 0..12 {
            let session = Session::from_link(&format!("v1.seed={seed}.run=swarm")).unwrap();
            let (mut run, mut kept) = (Run::new(session), 0);
            let mut before = build::scene(&run, &view);
            for _ in 0..150 {
                run.seek(run.steps() + 23);
                let now = build::scene(&run, &view);
                let [was, is] = [&before, &now].map(|scene| whole(draw(scene, None)));
                kept += count_kept(&whole(draw(&now, Some(&before))), Some(&was), &is);
                before = now;
            }
            assert!(kept > 0, "seed {seed}");
        }
    }
}
