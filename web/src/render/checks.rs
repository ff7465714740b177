//! The checks, in HTML: a line for each, in groups, and what to look at when one fails.

use crate::render::format;
use crate::render::vnode::VNode;
use crate::simulation::bugs::{self, InjectedBug};
use crate::simulation::selection::Selection;
use crate::view::build::checks::{Broken, Checks, Group, Line, State};

/// All checks, and above them the one that failed.
pub fn draw(checks: &Checks) -> Vec<VNode> {
    let events = checks.events;
    let mut marks = match &checks.broken {
        Some(broken) => vec![self::broken(broken).key(0)],
        None => vec![
            VNode::of("p", "quiet")
                .key(1)
                .text(format!("Looked at after each of the {events} events so far:")),
        ],
    };
    marks.extend(
        (2..).zip(&checks.groups).map(|(key, group)| self::group(group, key == 2).key(key)),
    );
    marks
}

fn broken(broken: &Broken) -> VNode {
    let when = if broken.is_ahead { "Later in this run, at" } else { "At" };
    let button = |act: String, words: String| VNode::button(act).text(words).class("small");
    let about = broken.about.iter().map(|about| match about {
        Selection::Node(node) => button(format!("select:{node}"), format!("node {node}")),
        Selection::Group(group) => button(format!("group:{group}"), format!("nodes {group}")),
        Selection::Link(a, b) => button(format!("link:{a}-{b}"), format!("link {a}–{b}")),
        Selection::Entry(index) => button(format!("entry:{index}"), format!("entry {index}")),
        Selection::Message(id) => button(format!("message:{id}"), "message".to_owned()),
    });
    VNode::of("div", "broken-check")
        .set("role", "group")
        .set("aria-label", "The check that failed")
        .child(VNode::new("b").text(format!("✕ {} does not hold", broken.name)))
        .child(VNode::new("p").text(format!(
            "{when} {} s: {}.",
            format::seconds(broken.at),
            broken.facts
        )))
        .child(
            VNode::of("p", "row")
                .child(button(format!("go:{}", broken.step), "Go to that moment".to_owned()))
                .children(about),
        )
}

fn group(group: &Group, is_first: bool) -> VNode {
    let is = |state| group.lines.iter().any(|line| line.state == state);
    let live = group.lines.iter().filter(|line| line.state != State::AtTheEnd).count();
    let (glyph, count) = match (is(State::Broken), live) {
        (true, _) => ("✕", "broken".to_owned()),
        (false, 0) => ("·", "in test runs".to_owned()),
        (false, live) => ("✓", format!("{live} hold{}", if live == 1 { "s" } else { "" })),
    };
    let class = if is(State::Broken) { "checked bad" } else { "checked" };
    let mut details = VNode::of("details", class)
        .child(
            VNode::new("summary")
                .child(VNode::of("b", "glyph").set("aria-hidden", "true").text(glyph))
                .child(VNode::new("span").text(group.name))
                .child(VNode::of("span", "quiet").text(count)),
        )
        .child(VNode::new("ul").children(group.lines.iter().map(line)));
    if is_first || is(State::Broken) {
        details = details.set("open", "");
    }
    details
}

fn line(line: &Line) -> VNode {
    let (class, glyph, words) = match line.state {
        State::Holds => ("", "✓", "holds"),
        State::AtTheEnd => ("later", "·", "judged when a test run ends"),
        State::Broken => ("bad", "✕", "does not hold"),
    };
    VNode::of("li", class)
        .child(VNode::of("b", "glyph").set("aria-label", words).set("role", "img").text(glyph))
        .child(
            VNode::new("span")
                .child(VNode::new("b").text(&*line.name))
                .child(VNode::new("span").text(format!(" {}", line.claims))),
        )
}

/// The mistakes that one can switch on.
pub fn mistakes(made: Option<&InjectedBug>) -> Vec<VNode> {
    let switch = |bug: &InjectedBug| {
        let is_on = made == Some(bug);
        let act = if is_on { String::new() } else { bug.name.to_owned() };
        let switch = VNode::button(format!("mistake:{act}"))
            .class("switch-on")
            .flag("aria-pressed", is_on)
            .child(VNode::of("b", "").text(bug.mistake))
            .child(VNode::of("span", "quiet").text(bug.rule));
        let show = VNode::button(format!("show-mistake:{}", bug.name))
            .class("small")
            .set("aria-label", format!("Show me: {}", bug.mistake))
            .text("Show me");
        VNode::new("li").child(switch).child(show)
    };
    bugs::ALL.iter().map(switch).collect()
}

/// Says clearly that the code makes a mistake now.
pub fn mistaken(made: Option<&InjectedBug>) -> Vec<VNode> {
    let Some(bug) = made else { return Vec::new() };
    vec![
        VNode::new("p")
            .child(VNode::new("b").text("This code makes a mistake on purpose: "))
            .child(VNode::new("span").text(bug.mistake)),
        VNode::button("mistake:").class("small").text("Right code again"),
    ]
}
