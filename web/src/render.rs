//! From a scene to marks. Each channel has one meaning: hue and number are the term, the outline is
//! the role, the shape is the kind of message, the fill of a log cell is commitment. Hue means
//! nothing else.

pub mod checks;
pub mod inspector;
mod labels;
pub mod messages;
pub mod panels;
pub mod shapes;
mod sides;
pub mod stage;
pub mod timeline;
pub mod vnode;

use raft_core::id::Term;

/// The classes that give an element its term's hue. There are seven hues that most people with any
/// colour vision tell apart (Okabe and Ito); every second lap through them is striped.
pub fn term_class(term: Term) -> String {
    match term.0 {
        0 => "term-0".to_owned(),
        term => {
            let lap = if (term - 1) / 7 % 2 == 1 { " lap" } else { "" };
            format!("term-{}{lap}", 1 + (term - 1) % 7)
        }
    }
}

/// Whether a term belongs to a striped lap through the hues.
pub fn is_striped(term: Term) -> bool {
    term.0 > 0 && (term.0 - 1) / 7 % 2 == 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::vnode::VNode;
    use crate::simulation::branches::Branches;
    use crate::simulation::selection::Selection;
    use crate::simulation::session::{Cluster, Session};
    use crate::view::build::{self, ViewOptions};
    use crate::view::scene::timeline::Window;
    use crate::view::scene::{Crowd, Scene};
    use raft_core::time::Instant;
    use std::time::Duration;

    /// Checks that what is only named stood in `before` as it stands in `now`, but for its origin.
    /// Returns how much is only named.
    fn stays(named: &[VNode], before: &[VNode], now: &[VNode]) -> usize {
        assert_eq!(named.len(), now.len());
        let mut count = 0;
        for (VNode(named), now) in named.iter().zip(now) {
            let old = before.iter().find(|old| (old.0.tag, old.0.key) == (named.tag, named.key));
            if !named.stays {
                let children = old.map_or(&[][..], |old| &old.0.children);
                count += stays(&named.children, children, &now.0.children);
                continue;
            }
            let VNode(old) = old.expect("only what was there stays");
            assert!(named.attributes.is_empty(), "nobody would write those of {named:?}");
            assert_eq!(old.attributes, now.0.attributes);
            assert_eq!(named.at.or(old.at), now.0.at);
            let inside = |children: &[VNode]| children.iter().map(VNode::print).collect::<String>();
            assert_eq!((&old.text, inside(&old.children)), (&now.0.text, inside(&now.0.children)));
            count += 1;
        }
        count
    }

    #[test]
    fn what_is_not_drawn_again_looks_as_it_did() {
        let window = Window { from: Instant(0), length: Duration::from_secs(9) };
        let view = ViewOptions::new(window);
        let mut branches = Branches::new(Session::new(1, Cluster::Playground(5)));
        let frame = timeline::Frame { down: false, along: 1_000.0, across: 180.0 };
        let see = |branches: &Branches, step: u64| {
            // Links show their traffic at times, and a message is picked at times.
            let picked =
                branches.run().sim().flights().next().map(|flight| Selection::Message(flight.id));
            let picked = picked.filter(|_| step.is_multiple_of(3));
            let view = ViewOptions { fast: step % 50 > 25, picked, ..view };
            let crowd = [None, Some(Crowd::Moving), Some(Crowd::Still)][step as usize / 7 % 3];
            let scene = Scene { crowd, ..build::scene(branches.run(), &view) };
            (scene, build::timeline::timeline(branches, &view))
        };
        let (mut before, mut on_stage, mut in_time) = (see(&branches, 0), 0, 0);
        for step in 1..400 {
            branches.run_mut().step();
            let now = see(&branches, step);
            let layers = |named: &[VNode], before: Vec<VNode>, now: Vec<VNode>| -> usize {
                let layers = named.iter().zip(before.iter().zip(&now));
                layers.map(|(a, (b, c))| stays(&a.0.children, &b.0.children, &c.0.children)).sum()
            };
            let named = stage::draw(&now.0, Some(&before.0));
            on_stage += layers(&named, stage::draw(&before.0, None), stage::draw(&now.0, None));
            let draw = |timeline, before| timeline::draw(timeline, &frame, before);
            let named = draw(&now.1, Some(&before.1));
            in_time += layers(&named, draw(&before.1, None), draw(&now.1, None));
            before = now;
        }
        assert!(on_stage > 1_000 && in_time > 1_000, "{on_stage} and {in_time} stay");
    }

    #[test]
    fn neighbouring_terms_differ_in_hue_and_the_second_lap_in_stripes() {
        let classes: Vec<String> = (0..=14).map(|term| term_class(Term(term))).collect();
        for (n, class) in classes.iter().enumerate() {
            assert!(!classes[n + 1..].contains(class), "term {n} looks like another");
        }
        assert_eq!(term_class(Term(15)), "term-1");
        assert!(is_striped(Term(8)) && !is_striped(Term(7)) && !is_striped(Term(0)));
    }
}
