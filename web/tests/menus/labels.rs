//! What the stage says of slow and lossy links, and of machines with many troubles.

use super::*;
use raft_sim::Command;
use raft_web::view::layout::Layout;

/// The middle and the words of each pill in a layer of the stage.
fn pills(scene: &Scene, layer: &str) -> Vec<((f64, f64), String)> {
    let mut layers = stage::draw(scene, None).into_iter().map(|mark| mark.print());
    let layer = layers.find(|svg| svg.starts_with(&format!("<g class=\"{layer}\""))).unwrap();
    let pill = |svg: &str| {
        let (at, rest) = svg.split_once(")\" class=\"pill\"")?;
        let (x, y) = at.split_once(' ')?;
        let words = rest.split_once("</text>")?.0.rsplit_once('>')?.1;
        Some(((x.parse().ok()?, y.parse().ok()?), words.to_owned()))
    };
    layer.split("translate(").filter_map(pill).collect()
}

fn words(scene: &Scene, layer: &str) -> Vec<String> {
    pills(scene, layer).into_iter().map(|(_, words)| words).collect()
}

/// Slow and lossy from one node to another.
fn trouble(run: &mut Run, from: NodeId, to: NodeId, ms: u64) {
    run.act(Command::SlowLink { from, to, by: Duration::from_millis(ms) });
    run.act(Command::LossyLink { from, to, ppm: 500_000 });
}

/// The narrow stage, and the lowest and the highest of wide ones.
fn stages(run: &Run) -> [Scene; 3] {
    [(true, 1.0), (false, 0.0), (false, 1.0)]
        .map(|(narrow, aspect)| build::scene(run, &ViewOptions { narrow, aspect, ..VIEW }))
}

#[test]
fn label_names_the_direction_unless_both_are_alike() {
    let (mut run, picked) = (led(3), Selection::Link(NodeId(1), NodeId(3)));
    for (button, labels) in [
        ("Slow 3→1", &["3→1 +720 ms"][..]),
        ("Slow 1→3", &["1–3 +720 ms"]),
        ("Lossy 1→3", &["1→3 +720 ms ✕ 50 %", "3→1 +720 ms"]),
    ] {
        press(&mut run, picked, button);
        assert_eq!(words(&see(&run, None), "labels"), labels);
    }
}

#[test]
fn any_one_link_has_room_for_both_its_labels() {
    for nodes in 2..=9 {
        let well = led(nodes);
        for (a, b) in see(&well, None).links.iter().map(|link| link.pair) {
            let mut run = well.fork();
            trouble(&mut run, a, b, 720);
            trouble(&mut run, b, a, 180);
            for scene in stages(&run) {
                assert_eq!(pills(&scene, "labels").len(), 2, "{a}–{b} in {:?}", scene.layout);
            }
        }
    }
}

#[test]
fn labels_cover_neither_each_other_nor_a_node() {
    for nodes in 2..=9 {
        let mut run = led(nodes);
        for (a, b) in see(&run, None).links.iter().map(|link| link.pair) {
            trouble(&mut run, a, b, 720);
        }
        for scene in stages(&run) {
            let pills = pills(&scene, "labels");
            assert!(pills.len() as u64 >= (nodes - 1).min(4), "{pills:?} in {:?}", scene.layout);
            // The words alone are about 100 wide and 12 high.
            for (place, ((x, y), words)) in pills.iter().enumerate() {
                for ((other_x, other_y), other) in &pills[..place] {
                    let apart = (x - other_x).abs() > 100.0 || (y - other_y).abs() > 12.0;
                    assert!(apart, "{words} on {other}");
                }
                for node in &scene.nodes {
                    let (x, y) = (((x - node.at.x).abs() - 50.0).max(0.0), y - node.at.y);
                    assert!(x.hypot(y) > scene.layout.radius + 12.0, "{words} on {}", node.id);
                }
            }
        }
    }
}

#[test]
fn names_of_sides_are_on_the_stage() {
    for nodes in 4..=9 {
        for first in 1..=nodes {
            let mut run = led(nodes);
            run.act(Command::Split([NodeId(first), NodeId(first % nodes + 1)].into()));
            for scene in stages(&run) {
                let svg = stage::svg_string(&scene);
                let names: Vec<&str> =
                    svg.split("<text").filter(|text| text.contains("\"side-name\"")).collect();
                assert_eq!(names.len(), 2);
                for name in names {
                    let number = |of: &str| -> f64 {
                        name.split_once(of).unwrap().1.split('"').next().unwrap().parse().unwrap()
                    };
                    let Layout { width, height, .. } = scene.layout;
                    // The words are about 120 wide, and reach from 12 above their line to 4 below.
                    assert!((59.0..width - 59.0).contains(&number(" x=\"")), "{name} in {width}");
                    assert!((12.0..height - 4.0).contains(&number(" y=\"")), "{name} in {height}");
                }
            }
        }
    }
}

#[test]
fn node_shows_two_troubles_and_counts_the_rest() {
    let mut run = led(3);
    let picked = Selection::Node(follower(&run));
    for (button, shown) in [
        ("Slow disk", &["slow disk"][..]),
        ("Full disk", &["slow disk", "full disk"]),
        ("Freeze", &["frozen", "+2 more"]),
    ] {
        press(&mut run, picked, button);
        assert_eq!(words(&see(&run, None), "nodes"), shown);
    }
    assert!(stage::svg_string(&see(&run, None)).contains("frozen, slow disk, full disk</title>"));
}
