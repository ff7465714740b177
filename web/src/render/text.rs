//! Texts and marks that lessons and challenges share.

use crate::render::vnode::VNode;
use crate::view::narration::bind_numbers;

/// Splits a text at `**` into plain and bold spans.
pub fn markup(text: &str) -> Vec<VNode> {
    let parts = text.split("**").zip(["span", "strong"].into_iter().cycle());
    parts.map(|(part, tag)| VNode::new(tag).text(bind_numbers(part))).collect()
}

/// The mark beside a completed lesson or challenge.
pub fn check_mark() -> VNode {
    VNode::of("span", "completed").set("role", "img").set("aria-label", "completed").text("✓")
}
