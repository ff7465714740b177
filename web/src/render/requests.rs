//! The list of client requests, and the buttons that send them.

use crate::render::vnode::VNode;
use crate::view::scene::{Request, SideClient, SideClients};

/// The requests in the given order, each with its response or the reason why it is pending.
pub fn draw(requests: &[Request]) -> Vec<VNode> {
    if requests.is_empty() {
        return Vec::new();
    }
    vec![VNode::of("ol", "request-list").children(requests.iter().map(item))]
}

/// The buttons Write and Read, or during a partition a pair of them for each side. The argument of
/// their actions is the side's position.
pub fn buttons(sides: &SideClients) -> Vec<VNode> {
    let pair = |(position, client): (usize, Option<&SideClient>)| {
        let button = |verb: &'static str, label: &'static str| {
            let (action, title) = match client {
                Some(client) => (
                    format!("{verb}:{position}"),
                    format!("{}: send a {verb} once, to the leader of this side", client.name),
                ),
                None => (verb.to_owned(), format!("Send a {verb} from the client")),
            };
            let id = if position == 0 { verb.to_owned() } else { format!("{verb}-{position}") };
            VNode::button(action).set("id", id).set("title", title).text(label)
        };
        let name = client.map(|client| client.name.clone());
        VNode::of("div", "sender")
            .set("role", "group")
            .set("aria-label", name.clone().unwrap_or_else(|| "Client".to_owned()))
            .child(VNode::new("b").text(name.unwrap_or_default()))
            .child(button("write", "Write").class("primary"))
            .child(button("read", "Read"))
    };
    if sides.clients.is_empty() {
        return vec![pair((0, None))];
    }
    sides.clients.iter().map(Some).enumerate().map(pair).collect()
}

/// The advice on what to try during a partition.
pub fn advice(sides: &SideClients) -> Vec<VNode> {
    let rewind = sides.rewind_to.map(|step| {
        VNode::button(format!("play-from:{step}")).class("small").text("Rewind to the partition")
    });
    sides.advice.iter().map(|text| VNode::new("span").text(text.clone())).chain(rewind).collect()
}

/// An option for each side, for the form of the Client panel.
pub fn side_options(sides: &SideClients) -> Vec<VNode> {
    let option = |(position, client): (usize, &SideClient)| {
        VNode::new("option").set("value", position.to_string()).text(client.name.clone())
    };
    sides.clients.iter().enumerate().map(option).collect()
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
    let text = request.reason.as_ref().or(request.aftermath.as_ref()).unwrap_or(&request.status);
    VNode::of("li", class)
        .key(request.id)
        .child(VNode::new("b").set("role", "img").set("aria-label", class).text(symbol))
        .child(VNode::new("code").text(&*request.label))
        .child(VNode::new("span").text(text.clone()))
}
