//! Words on the stage that have a ground of their own: what is the matter with links, and where
//! there is room to say it.

use crate::render::sides;
use crate::render::stage::{RING, place, words_at};
use crate::render::vnode::VNode;
use crate::simulation::role::Role;
use crate::view::layout::Point;
use crate::view::scene::{Degradation, Link, Scene};

/// How high a pill is.
const HIGH: f64 = 18.0;

/// How far beside its link a label stands, best first: beside the lanes, where fewer messages cover
/// it; on the link; further off.
const BESIDE: [f64; 8] = [32.0, -32.0, 0.0, 54.0, -54.0, -76.0, -98.0, -120.0];

/// How far along its link, best first.
const ALONG: [f64; 5] = [0.5, 0.4, 0.6, 0.3, 0.7];

/// What something takes of the stage: a box round a middle, and so much more on every side, which
/// rounds its corners.
#[derive(Clone, Copy)]
struct Room {
    at: Point,
    half: Point,
    more: f64,
}

impl Room {
    fn round(at: Point, radius: f64) -> Self {
        Self { at, half: Point::default(), more: radius }
    }

    fn of_pill(at: Point, words: &str) -> Self {
        Self { at, half: Point { x: (wide(words) - HIGH) / 2.0, y: 0.0 }, more: HIGH / 2.0 }
    }

    fn meets(&self, other: &Self) -> bool {
        let x = ((self.at.x - other.at.x).abs() - self.half.x - other.half.x).max(0.0);
        let y = ((self.at.y - other.at.y).abs() - self.half.y - other.half.y).max(0.0);
        Point::default().distance(Point { x, y }) < self.more + other.more
    }
}

/// What is the matter with single links. A label names its nodes, so it can step aside; one for
/// which there is no room is left out: its link is dashed all the same, and says the rest when it
/// is picked.
pub(super) fn links(scene: &Scene) -> Vec<VNode> {
    let (mut taken, mut marks) = (Vec::new(), Vec::new());
    for link in &scene.links {
        for words in of_link(link) {
            if taken.is_empty() {
                taken = self::taken(scene);
            }
            let Some(room) = free(scene, link, &words, &taken) else { continue };
            taken.push(room);
            let act = format!("link:{}-{}", link.pair.0, link.pair.1);
            marks.push(pill(room.at, &words).set("data-action", act));
        }
    }
    marks
}

/// What is the matter with all links alike, in the corner that the ring leaves free.
pub(super) fn everywhere(scene: &Scene) -> Option<VNode> {
    of_all(scene).map(|(at, words)| pill(at, &words))
}

/// Words on a ground of their own.
pub(super) fn pill(at: Point, words: &str) -> VNode {
    let shape = [-wide(words) / 2.0, -HIGH / 2.0, wide(words), HIGH, HIGH / 2.0];
    VNode::of("g", "pill")
        .at(at)
        .child(VNode::new("rect").lengths("x y width height rx", &shape))
        .child(VNode::new("text").lengths("y", &[4.0]).text(words))
}

fn wide(words: &str) -> f64 {
    12.0 + 6.4 * words.chars().count() as f64
}

/// A label for each direction that has a trouble, or one for both if it is the same.
fn of_link(
    &Link { pair: (a, b), forward: there, backward: back, .. }: &Link,
) -> impl Iterator<Item = String> {
    let ways = if there == back {
        [(a, '–', b, there), (a, '–', b, Degradation::default())]
    } else {
        [(a, '→', b, there), (b, '→', a, back)]
    };
    ways.into_iter()
        .filter(|(.., trouble)| *trouble != Degradation::default())
        .map(|(from, way, to, trouble)| format!("{from}{way}{to}{}", words(trouble)))
}

fn of_all(scene: &Scene) -> Option<(Point, String)> {
    let corner = scene.layout.client();
    let at = Point { x: scene.layout.width - corner.x - 70.0, y: corner.y };
    (scene.network != Degradation::default())
        .then(|| (at, format!("all links{}", words(scene.network))))
}

/// With a space before each part.
fn words(trouble: Degradation) -> String {
    let later = match trouble.delay_ms {
        0 => String::new(),
        ms if ms % 1_000 == 0 || ms > 10_000 => format!(" +{} s", ms / 1_000),
        ms => format!(" +{ms} ms"),
    };
    match trouble.loss_percent {
        0 => later,
        percent => format!("{later} ✕ {percent} %"),
    }
}

/// What no label may cover.
fn taken(scene: &Scene) -> Vec<Room> {
    let reach = scene.layout.radius + RING + 2.0;
    // The client, with room for what it asked.
    let (client, asked) = (scene.layout.client(), if scene.layout.narrow { 10.0 } else { 80.0 });
    let at = Point { x: client.x + asked, y: client.y + 8.0 };
    let mut taken = vec![Room { at, half: Point { x: asked, y: 8.0 }, more: 22.0 }];
    for node in &scene.nodes {
        let beside = |x, y| Point { x: node.position.x + x, y: node.position.y + y };
        taken.push(Room::round(node.position, reach));
        if node.role == Role::Leader {
            taken.push(Room::round(beside(0.0, -reach - 8.0), 15.0));
        }
        if node.machine.has_faults() {
            // Its second mark, as wide as the longest.
            taken.push(Room::of_pill(beside(0.0, reach), "slow clock"));
        }
        taken.push(if scene.layout.narrow {
            Room::of_pill(beside(0.0, reach + 8.0), node.role_label())
        } else {
            let Point { x, y } = words_at(scene, node);
            let at = beside(x + 40.0_f64.copysign(x), y + 4.0);
            Room { at, half: Point { x: 40.0, y: 16.0 }, more: 0.0 }
        });
    }
    let cut = scene.links.iter().filter(|link| link.cut_forward || link.cut_backward);
    taken.extend(cut.map(|link| Room::round(along(scene, link, 0.5, 0.0), 10.0)));
    let names = scene.sides.iter().filter_map(|side| sides::name_at(scene, side));
    taken.extend(names.chain(of_all(scene)).map(|(at, words)| Room::of_pill(at, &words)));
    taken
}

/// The best place for these words that is not taken.
fn free(scene: &Scene, link: &Link, words: &str, taken: &[Room]) -> Option<Room> {
    let (layout, half) = (&scene.layout, wide(words) / 2.0);
    let places = BESIDE.iter().flat_map(|beside| ALONG.iter().map(move |share| (*share, *beside)));
    let mut rooms = places.map(|(share, beside)| {
        let Point { x, y } = along(scene, link, share, beside);
        // Not `clamp`, which would panic for a label that is wider than the stage.
        let x = x.max(half).min(layout.width - half);
        let y = y.clamp(HIGH, layout.height - HIGH);
        Room::of_pill(Point { x, y }, words)
    });
    rooms.find(|room| !taken.iter().any(|taken| taken.meets(room)))
}

/// The place a share of the way along a link, and so far beside it: away from the middle of the
/// stage, or towards it if negative.
fn along(scene: &Scene, link: &Link, share: f64, beside: f64) -> Point {
    let (a, b) = (place(scene, link.pair.0), place(scene, link.pair.1));
    let (heading, center) = (a.towards(b), scene.layout.center());
    let (at, left) =
        (a.along(heading, a.distance(b) * share), Point { x: heading.y, y: -heading.x });
    let is_outwards = (at.x - center.x) * left.x + (at.y - center.y) * left.y >= 0.0;
    at.along(left, if is_outwards { beside } else { -beside })
}
