//! The health banner, and the icon that repeats it in the browser's tab.

use crate::cluster::model::health::{Health, Level};
use crate::render::vnode::VNode;

/// The banner.
pub fn draw(health: &Health) -> VNode {
    let (name, _, symbol) = style(health.level);
    let icon = VNode::new("svg").set("viewBox", "0 0 32 32").flag("aria-hidden", true);
    VNode::of("div", "health")
        .set("data-level", name)
        .child(icon.child(VNode::new("path").set("d", symbol)))
        .child(VNode::new("h2").text(&health.title))
        .child(VNode::new("p").text(&health.detail))
}

/// The favicon as a data URL.
pub fn favicon(level: Level) -> String {
    let (name, color, symbol) = style(level);
    format!(
        "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' id='{name}' \
         viewBox='0 0 32 32'%3E%3Ccircle cx='16' cy='16' r='16' fill='%23{color}'/%3E%3Cpath \
         d='{symbol}' fill='none' stroke='white' stroke-width='4' stroke-linecap='round'/%3E\
         %3C/svg%3E"
    )
}

/// A level's name, its colour in the favicon, and a symbol that works without colour.
fn style(level: Level) -> (&'static str, &'static str, &'static str) {
    match level {
        Level::Unknown => ("unknown", "777777", "M9 16h0m7 0h0m7 0h0"),
        Level::Good => ("good", "1f8a3f", "M9 17l5 5 9-11"),
        Level::Warning => ("warning", "d98a00", "M16 8v9m0 7h0"),
        Level::Danger => ("danger", "d0212a", "M10 10l12 12m0-12L10 22"),
    }
}
