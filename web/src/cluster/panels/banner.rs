//! The health banner, and the icon that repeats it in the browser's tab.

use super::runbook;
use crate::render::vnode::VNode;
use raft_kv_admin::health::{Health, Level};

/// The banner.
pub fn draw(health: &Health) -> VNode {
    VNode::of("div", "health")
        .set("data-level", level_name(health.level))
        .child(icon(health.level))
        .child(VNode::new("h2").text(&health.title))
        .child(runbook::advice(&health.detail))
}

/// The name of a level's colour in the style sheets.
pub fn level_name(level: Level) -> &'static str {
    style(level).0
}

/// The symbol of a level.
pub fn icon(level: Level) -> VNode {
    let icon = VNode::new("svg").set("viewBox", "0 0 32 32").flag("aria-hidden", true);
    icon.child(VNode::new("path").set("d", style(level).2))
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
        Level::Advice => ("advice", "777777", "M16 9h0m0 6v9"),
        Level::Ok => ("good", "1f8a3f", "M9 17l5 5 9-11"),
        Level::Warn | Level::Fail => ("warning", "d98a00", "M16 8v9m0 7h0"),
        Level::Critical => ("danger", "d0212a", "M10 10l12 12m0-12L10 22"),
    }
}
