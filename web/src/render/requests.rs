//! The list of client requests.

use crate::render::vnode::VNode;
use crate::view::scene::Request;

/// The requests in the given order, each with its response or the reason why it is pending.
pub fn draw(requests: &[Request]) -> Vec<VNode> {
    if requests.is_empty() {
        return Vec::new();
    }
    vec![VNode::of("ol", "request-list").children(requests.iter().map(item))]
}

/// The CSS class and the symbol for a request's state.
pub(super) fn state(request: &Request) -> (&'static str, &'static str) {
    match request.succeeded {
        Some(true) => ("succeeded", "✓"),
        Some(false) => ("rejected", "✕"),
        None if request.stalled => ("stalled", "!"),
        None if request.reason.is_some() => ("pending", "…"),
        None => ("unknown", "?"),
    }
}

fn item(request: &Request) -> VNode {
    let (class, symbol) = state(request);
    VNode::of("li", class)
        .key(request.id)
        .child(VNode::new("b").set("role", "img").set("aria-label", class).text(symbol))
        .child(VNode::new("code").text(&*request.label))
        .child(VNode::new("span").text(request.reason.as_deref().unwrap_or(&request.status)))
}
