//! Renders the lesson menu and the progress bar.

use super::catalog::{SECTIONS, Section};
use super::lesson::Lesson;
use crate::render::text::check_mark;
use crate::render::vnode::VNode;

/// The core course, then the further topics. `completed` holds the names of finished lessons.
pub(super) fn render(current: &Lesson, completed: &[&str]) -> Vec<VNode> {
    let section = |section: &Section, heading| {
        let items = section.lessons.iter().map(|lesson| {
            item(lesson, lesson.name == current.name, completed.contains(&lesson.name))
        });
        VNode::new("section")
            .child(VNode::new(heading).text(section.title))
            .child(VNode::new("ol").children(items))
    };
    let topics = SECTIONS[1..].iter().map(|topic| section(topic, "h3"));
    let challenges = VNode::of("a", "practice")
        .set("href", "#sandbox/challenges")
        .child(VNode::new("span").text("Challenges"))
        .child(VNode::of("p", "muted").text("Practise in the Sandbox, which judges the result."));
    vec![
        section(&SECTIONS[0], "h2").class("core-course").child(challenges),
        VNode::new("section")
            .child(VNode::new("h2").text("Further topics"))
            .child(VNode::of("div", "topics").children(topics)),
    ]
}

fn item(lesson: &Lesson, is_current: bool, is_completed: bool) -> VNode {
    let link = VNode::new("a")
        .set("href", format!("#learn/{}", lesson.name))
        .set("title", lesson.summary)
        .flag("aria-current", is_current)
        .child(VNode::new("span").text(lesson.title))
        .children(is_completed.then(check_mark))
        .child(VNode::of("p", "muted").text(lesson.summary));
    VNode::new("li").child(link)
}

/// One segment for each step of the lesson, filled up to the step at `index`.
pub(super) fn progress(lesson: &Lesson, index: usize) -> Vec<VNode> {
    let count = lesson.steps.len();
    let segments =
        (0..count).map(|step| VNode::of("i", if step <= index { "reached" } else { "" }));
    let bar = VNode::of("div", "step-progress")
        .set("role", "img")
        .set("aria-label", format!("Step {} of {count}", index + 1));
    vec![bar.children(segments)]
}
