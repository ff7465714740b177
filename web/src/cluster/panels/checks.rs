//! The checks behind the banner's verdict, which are those of `raft-cli doctor`.

use super::{banner, runbook};
use crate::render::vnode::VNode;
use raft_kv_admin::health::{Health, Level, capitalize};
use raft_kv_protocol::order::Order as _;
use std::cmp::Reverse;

/// One list item per check, the most urgent first.
pub fn draw(health: &Health) -> Vec<VNode> {
    let mut checks: Vec<_> = health.checks.iter().collect();
    checks.order_by(|(_, finding)| Reverse(finding.level));
    let items = checks.into_iter().map(|(name, finding)| {
        let result = match finding.level {
            Level::Ok => "OK",
            Level::Advice => "Advice",
            Level::Unknown => "Unknown",
            Level::Warn => "Warning",
            Level::Fail | Level::Critical => "Failed",
        };
        VNode::new("li")
            .set("data-level", banner::level_name(finding.level))
            .set("data-check", *name)
            .child(banner::icon(finding.level))
            .child(VNode::new("b").text(capitalize(name)))
            .child(VNode::of("span", "result").text(result))
            .child(runbook::advice(&finding.sentence()))
    });
    items.collect()
}
