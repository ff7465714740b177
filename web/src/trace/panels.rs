//! The texts beside a replay. A trace's own text only ever becomes a text node.

use super::replay::Replay;
use super::samples::SAMPLES;
use crate::render::vnode::VNode;
use crate::view::layout::NODES_MAX;
use raft_kv_check::Skipped;

/// The number of steps that the list shows before the current one, and after it.
const STEPS_BEFORE: usize = 5;
const STEPS_AFTER: usize = 2;

/// A link to each sample.
pub fn samples() -> Vec<VNode> {
    let links = SAMPLES.iter().map(|sample| {
        VNode::of("a", "button").set("href", format!("#trace/{}", sample.name)).text(sample.title)
    });
    links.collect()
}

/// What the node did and what the rule asks, or that no rule is broken.
pub fn verdict(replay: &Replay) -> Vec<VNode> {
    let trace = &replay.trace;
    let Some(violation) = &replay.report.violation else {
        let text = format!("No rule is broken in {} steps.", trace.steps.len());
        let caveat =
            "This says nothing about other runs, or about whether the cluster makes progress.";
        let parts = [VNode::new("h2").text(text), VNode::new("p").text(caveat)];
        return vec![VNode::of("div", "trace-verdict passed").children(parts)];
    };
    let rule = violation.rule;
    let go = |label: &str, step: usize| {
        let text = format!("{label}: line {}", trace.steps[step].line);
        VNode::button(format!("go:{step}"))
            .class("small")
            .set("title", trace.place(step))
            .text(text)
    };
    let lesson =
        VNode::new("a").set("href", format!("#learn/{}", rule.lesson())).text("Read the lesson");
    let links = VNode::of("div", "row")
        .child(go("The mistake", violation.step))
        .children(violation.cause.map(|step| go("Leads up to it", step)))
        .child(lesson);
    let asks = VNode::new("p")
        .child(VNode::new("b").text(format!("{}: ", rule.source())))
        .child(VNode::new("span").text(rule.text()));
    let parts = [VNode::new("h2").text(&*violation.what), asks, links];
    vec![VNode::of("div", "trace-verdict").set("data-rule", rule.id()).children(parts)]
}

/// The steps around the current one, each with its line number.
pub fn steps(replay: &Replay) -> Vec<VNode> {
    let (trace, current) = (&replay.trace, replay.step());
    let broken = replay.report.violation.as_ref().map(|violation| violation.step);
    let item = |step: usize| {
        let line = VNode::button(format!("go:{step}"))
            .class("seek")
            .set("title", trace.place(step))
            .text(trace.steps[step].line.to_string());
        VNode::of("li", if Some(step) == broken { "broken" } else { "" })
            .key(step as u64)
            .flag("aria-current", step == current)
            .child(line)
            .child(VNode::new("span").text(trace.describe(step)))
    };
    let last = (current + STEPS_AFTER).min(trace.steps.len() - 1);
    (current.saturating_sub(STEPS_BEFORE)..=last).map(item).collect()
}

/// What was not checked or not shown.
pub fn notes(replay: &Replay) -> Vec<String> {
    let mut notes = Vec::from_iter(replay.report.skipped.iter().map(Skipped::text));
    notes.extend_from_slice(&replay.trace.notes);
    if replay.trace.nodes.len() > NODES_MAX {
        notes.push(format!("All nodes are checked, but only {NODES_MAX} are shown."));
    }
    notes
}
