//! How a cluster that is watched is, in HTML: what an operator looks for first.

use crate::cluster::live::Live;
use crate::render::vnode::VNode;

/// Whether it is live, whether it can be written to, who leads, how often that changed.
pub fn strip(live: &Live) -> Vec<VNode> {
    let (class, word) = match (live.is_recording(), live.follows()) {
        (true, _) => ("recorded", "Recorded"),
        (false, true) => ("on-air", "Live"),
        (false, false) => ("frozen", "Frozen"),
    };
    let mut marks = vec![VNode::of("li", class).key(0).child(VNode::new("b").text(word))];
    let first = if live.has_outage() { "outage" } else { "" };
    marks.extend(live.state().into_iter().zip(1..).map(|(words, key)| {
        VNode::of("li", if key == 1 { first } else { "" }).key(key).text(words)
    }));
    marks
}
