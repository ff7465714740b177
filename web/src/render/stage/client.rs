//! The client's card, with its latest request and that request's progress or response.

use super::options::StageOptions;
use crate::render::format::{classes, truncate, wrap};
use crate::render::vnode::VNode;
use crate::render::{requests, svg};
use crate::view::geometry::{Point, Rect};
use crate::view::layout::{HALO, LINE_HEIGHT};
use crate::view::scene::{Request, Scene};

pub(super) fn draw(scene: &Scene, options: &StageOptions) -> Vec<VNode> {
    if !options.show_client {
        return Vec::new();
    }
    let card = Rect { center: Point::default(), rounding: 12.0, ..scene.layout.client };
    let is_strip = scene.layout.is_client_on_top();
    let target = scene.preferred_node.filter(|_| options.interactive && !is_strip);
    let name = target.map_or("Client".to_owned(), |node| format!("Client → node {node}"));
    let request = scene.current_request();
    let mut parts = vec![svg::rect("client-card", card)];
    parts.extend(match request {
        Some(request) if is_strip => strip(card, &name, request),
        Some(request) => column(&name, request),
        None => idle(&name, is_strip),
    });
    let state = request.map_or("idle", |request| requests::state(request).0);
    let class = classes(&["client", state], &[("spotlight", options.spotlight_client)]);
    let client = VNode::of("g", class).at(scene.layout.client.center).children(parts);
    let mut elements = vec![options.with_action(client, "panel:client".to_owned())];
    elements.extend(connection(scene));
    elements
}

/// The line to the only node. In a cluster, the client may talk to any node.
fn connection(scene: &Scene) -> Option<VNode> {
    let [node] = &*scene.nodes else { return None };
    let port = scene.layout.client_port();
    let end = node.position.along(node.position.towards(port), scene.layout.radius + HALO);
    Some(svg::line("client-wire", port.along(port.towards(end), HALO), end))
}

fn idle(name: &str, is_strip: bool) -> Vec<VNode> {
    let (icon, text) = if is_strip {
        (Point { x: -26.0, y: 0.0 }, Point { x: 22.0, y: 0.0 })
    } else {
        (Point { x: 0.0, y: -12.0 }, Point { x: 0.0, y: 20.0 })
    };
    let laptop = svg::path("client-icon", "M-14-11h28v18h-28zM-19 11h38M-7-6l4 4-4 4M1 2h6");
    vec![laptop.at(icon), svg::text("client-name", text, name)]
}

fn column(name: &str, request: &Request) -> Vec<VNode> {
    let row = |y| Point { x: 0.0, y };
    let is_short = request.label.chars().count() <= 9;
    let class = if is_short { "client-request large" } else { "client-request" };
    let mut parts = vec![
        svg::text("client-name", row(-38.0), name),
        svg::text(class, row(-12.0), &truncate(&request.label, 17)),
    ];
    let lines = wrap(&status(request), 18, 3);
    let top = 26.0 - LINE_HEIGHT * (lines.len() - 1) as f64 / 2.0;
    for (index, line) in lines.iter().enumerate() {
        parts.push(svg::text("client-status", row(top + LINE_HEIGHT * index as f64), line));
    }
    parts
}

fn strip(card: Rect, name: &str, request: &Request) -> Vec<VNode> {
    let columns = ((card.width - 70.0) / 7.0) as usize;
    let row = |y| Point { x: 26.0, y };
    vec![
        svg::text("client-name", Point { x: card.origin().x + 32.0, y: 0.0 }, name),
        svg::text("client-request", row(-9.0), &truncate(&request.label, 24)),
        svg::text("client-status", row(9.0), &truncate(&status(request), columns)),
    ]
}

fn status(request: &Request) -> String {
    match request.succeeded {
        Some(_) => format!("{} {}", requests::state(request).1, request.status),
        None => request.status.clone(),
    }
}
