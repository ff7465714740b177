//! The list of checks, the list of what-if bugs, and the banner for the active bug.

use crate::render::format;
use crate::render::vnode::VNode;
use crate::simulation::bugs::{self, InjectedBug};
use crate::simulation::selection::Selection;
use crate::view::builder::checks::{Banner, Check, Checks, Failure, Group, Status};

/// Draws all checks in collapsible groups, below the first violation if there is one.
pub fn list(checks: &Checks) -> Vec<VNode> {
    let header = match &checks.failure {
        Some(first) => failure(first).key(0),
        None => VNode::of("p", "muted")
            .key(1)
            .text(format!("Checked after each of the {} events so far.", checks.event_count)),
    };
    let groups = (2..).zip(&checks.groups).map(|(key, checks)| group(checks).key(key));
    vec![VNode::of("div", "checks").child(header).children(groups)]
}

fn failure(Failure { violation, step, suspects, is_ahead }: &Failure) -> VNode {
    let button = |action: String, label: String| VNode::button(action).class("small").text(label);
    let suspects = suspects.iter().filter_map(|suspect| match suspect {
        Selection::Node(node) => Some(button(format!("open:{node}"), format!("Node {node}"))),
        Selection::Entry(index) => Some(button(format!("entry:{index}"), format!("Entry {index}"))),
        Selection::Group(_) | Selection::Link(..) | Selection::Message(_) => None,
    });
    let prefix = if *is_ahead { "Later in this run, at" } else { "At" };
    let detail = format!("{prefix} {} s: {}.", format::seconds(violation.at), violation.facts);
    let seek = button(format!("go:{step}"), "Go to that moment".to_owned());
    VNode::of("div", "check-failure")
        .child(VNode::new("b").text(format!("{} violated", violation.property)))
        .child(VNode::new("p").text(detail))
        .child(VNode::of("p", "row").child(seek).children(suspects))
}

fn group(group: &Group) -> VNode {
    let status = group.checks.iter().map(|check| check.status).fold(Status::TestsOnly, Status::max);
    let details = VNode::new("details")
        .child(
            VNode::new("summary").child(VNode::new("span").text(group.name)).child(label(status)),
        )
        .child(VNode::new("ul").children(group.checks.iter().map(check)));
    if status == Status::Violated { details.set("open", "") } else { details }
}

fn check(check: &Check) -> VNode {
    VNode::new("li")
        .child(VNode::new("span").text(check.property.to_string()))
        .child(label(check.status))
        .child(VNode::of("p", "muted").text(check.description))
}

fn label(status: Status) -> VNode {
    let (class, text) = match status {
        Status::Off => ("check-status", "Not in the paper’s Raft"),
        Status::TestsOnly => ("check-status", "In tests only"),
        Status::Stopped => ("check-status", "No longer checked"),
        Status::Holds => ("check-status holds", "Holds"),
        Status::Violated => ("check-status violated", "Violated"),
    };
    VNode::of("span", class).text(text)
}

/// Draws the what-if bugs. The actions are `demo:NAME`, `bug:NAME`, and `bug` to turn `active` off.
pub fn what_ifs(active: Option<&InjectedBug>) -> Vec<VNode> {
    let item = |bug: &InjectedBug| {
        let button = |action: String, label: &str| {
            VNode::button(action).set("aria-label", format!("{label}: {}", bug.title)).text(label)
        };
        let (class, toggle) = if active == Some(bug) {
            ("active", button("bug".to_owned(), "Turn off"))
        } else {
            ("", button(format!("bug:{}", bug.name), "Turn on"))
        };
        VNode::of("li", class)
            .child(
                VNode::new("div")
                    .child(VNode::new("b").text(bug.title))
                    .child(VNode::of("p", "muted").text(bug.rule)),
            )
            .child(button(format!("demo:{}", bug.name), "Show me").class("small"))
            .child(toggle.class("small quiet"))
    };
    vec![VNode::of("ul", "what-ifs").children(bugs::ALL.iter().map(item))]
}

/// Draws the active bug and its effect so far. The action `bug` turns it off.
pub fn banner(banner: Option<&Banner>) -> Vec<VNode> {
    let Some(Banner { bug, scenario, finding }) = banner else { return Vec::new() };
    let line = |class: &'static str, title: &str, detail: &str| {
        VNode::of("p", class)
            .child(VNode::new("b").text(title))
            .child(VNode::new("span").text(format!(" {detail}")))
    };
    let (class, title, detail) = match finding {
        None => ("bug-banner", "", "No check has failed yet."),
        Some(found) if found.is_final => ("bug-banner harmed", &*found.title, &*found.detail),
        Some(found) => ("bug-banner violated", &*found.title, &*found.detail),
    };
    vec![
        VNode::of("div", class)
            .child(line("bug-title", &format!("Bug on: {}.", bug.title), scenario.unwrap_or("")))
            .child(line("bug-finding", title, detail).set("role", "status"))
            .child(VNode::button("bug").class("small").text("Turn bug off")),
    ]
}
