//! The verdict on a trace, with links to its lines. A trace's own text only ever becomes a text
//! node.

use super::replay::Replay;
use crate::render::vnode::VNode;
use crate::view::layout::NODES_MAX;
use raft_kv_check::{Failure, Run, Skipped, Stall, Suite, Trace, Verdict};

/// A violation or a remark.
struct Finding<'a> {
    is_violation: bool,
    id: &'a str,
    what: &'a str,
    step: usize,
    earlier: Option<usize>,
    source: &'a str,
    asks: &'a str,
    lesson: &'a str,
}

/// The violations, and then the remarks.
fn findings(run: &Run) -> Vec<Finding<'_>> {
    let violations = run.report.violations.iter().map(|violation| Finding {
        is_violation: true,
        id: violation.rule.id(),
        what: &violation.what,
        step: violation.step,
        earlier: violation.cause,
        source: violation.rule.source(),
        asks: violation.rule.text(),
        lesson: violation.rule.lesson(),
    });
    let remarks = run.report.remarks.iter().map(|remark| Finding {
        is_violation: false,
        id: remark.cause.id(),
        what: &remark.what,
        step: remark.step,
        earlier: remark.related,
        source: remark.cause.source(),
        asks: remark.cause.text(),
        lesson: remark.cause.lesson(),
    });
    violations.chain(remarks).collect()
}

/// An option for each test, with its verdict.
pub fn tests(suite: &Suite) -> Vec<VNode> {
    let options = suite.runs.iter().enumerate().map(|(position, run)| {
        let verdict = match run.verdict() {
            Verdict::Broken => "breaks a rule",
            Verdict::Incomplete => "has unread lines",
            Verdict::Failed => "failed",
            Verdict::Ok if run.report.remarks.is_empty() => "OK",
            Verdict::Ok => "has remarks",
        };
        let label = format!("{}: {verdict}", run.name());
        VNode::new("option").set("value", position.to_string()).text(label)
    });
    options.collect()
}

/// The test's own message, the first finding, and then the rest in sections that fold.
pub fn verdict(replay: &Replay) -> Vec<VNode> {
    let run = replay.run();
    let trace = &run.trace;
    let findings = findings(run);
    let failure = trace.test.failure.as_ref();
    let mut parts = Vec::new();
    if let Some(failure) = failure {
        let name = trace.test.name.as_deref().unwrap_or("The test");
        parts.push(failed_test(&format!("{name} failed"), failure, true));
    } else if let Some(untraced) = &replay.suite().untraced_failure {
        parts.push(failed_test("A test without a trace failed", untraced, false));
    }
    parts.extend(unread(run));
    parts.extend(match findings.first() {
        Some(first) => Some(finding(trace, first, "h2")),
        None if !trace.unread.is_empty() => None,
        None if parts.is_empty() => {
            let title = format!("No rule is broken in {} events.", trace.steps.len());
            Some(plain("trace-verdict passed", title, "This says nothing about other runs."))
        }
        None => {
            let title = "No rule is broken, and no node is clearly at fault.".to_owned();
            let advice = "See how the run ends, and compare that with what the test expects.";
            Some(plain("trace-verdict remark", title, advice))
        }
    });
    if let [_, rest @ ..] = &findings[..]
        && !rest.is_empty()
    {
        let title = format!("More findings, which may be consequences ({})", rest.len());
        let rest = rest.iter().map(|later| finding(trace, later, "h3"));
        parts.push(section("trace-more", title).children(rest));
    }
    if let Some(stall) = &run.report.stall {
        parts.push(self::stall(trace, stall, run.report.violations.is_empty()));
    }
    parts.extend(notes(run));
    parts
}

fn unread(run: &Run) -> Option<VNode> {
    let title = format!("Line {} could not be read.", run.trace.unread.first()?.line);
    let text = run.unread().join(" ") + " The check ends there. Print each event with one call.";
    Some(plain("trace-verdict remark", title, &text))
}

fn failed_test(title: &str, failure: &Failure, has_line: bool) -> VNode {
    let link = has_line.then(|| link("failure".to_owned(), format!("line {}", failure.line)));
    VNode::of("p", "trace-failure")
        .child(VNode::new("b").text(format!("{title}: ")))
        .child(VNode::new("code").text(&*failure.message))
        .children(link)
}

fn plain(class: &'static str, title: String, text: &str) -> VNode {
    VNode::of("div", class).child(VNode::new("h2").text(title)).child(VNode::new("p").text(text))
}

fn link(action: String, text: String) -> VNode {
    VNode::button(action).class("seek").text(text)
}

fn section(id: &'static str, title: String) -> VNode {
    VNode::new("details").set("id", id).child(VNode::new("summary").text(title))
}

fn finding(trace: &Trace, finding: &Finding<'_>, heading: &'static str) -> VNode {
    let go = |label: &str, step: usize| {
        let text = format!("{label}: {}", trace.line(step));
        VNode::button(format!("go:{step}")).class("small").text(text)
    };
    let lesson =
        VNode::new("a").set("href", format!("#learn/{}", finding.lesson)).text("Read the lesson");
    let links = VNode::of("div", "row")
        .child(go(if finding.is_violation { "The mistake" } else { "Show it" }, finding.step))
        .children(finding.earlier.map(|step| go("Leads up to it", step)))
        .child(lesson);
    let labelled = |label: &str, tag, text: &str| {
        let label = VNode::new("b").text(format!("{label}: "));
        VNode::new("p").child(label).child(VNode::new(tag).text(text))
    };
    let (class, prefix) = if finding.is_violation {
        ("trace-verdict broken", "")
    } else {
        ("trace-verdict remark", "Likely cause: ")
    };
    VNode::of("div", class)
        .set("data-rule", finding.id.to_owned())
        .child(VNode::new(heading).text(format!("{prefix}{}", finding.what)))
        .child(labelled(finding.source, "span", finding.asks))
        .children(trace.source(finding.step).map(|at| labelled("In your code", "code", at)))
        .child(links)
}

fn stall(trace: &Trace, stall: &Stall, is_open: bool) -> VNode {
    let facts = stall.facts.iter().map(|fact| {
        let link = fact.step.map(|step| {
            link(format!("go:{step}"), "show".to_owned()).set("title", trace.place(step))
        });
        VNode::new("li").child(VNode::new("span").text(&*fact.text)).children(link)
    });
    let section = section("trace-stall", "How the run ends".to_owned());
    let section = if is_open { section.set("open", "") } else { section };
    section.child(VNode::new("ul").children(facts))
}

/// What was not checked or not shown.
fn notes(run: &Run) -> Option<VNode> {
    let mut notes = Vec::from_iter(run.report.skipped.iter().map(Skipped::text));
    notes.extend_from_slice(&run.report.notes);
    if run.trace.nodes.len() > NODES_MAX {
        notes.push(format!("All nodes are checked, but only {NODES_MAX} are shown."));
    }
    let title = format!("Not checked, and notes ({})", notes.len());
    let items = Vec::from_iter(notes.into_iter().map(|note| VNode::new("li").text(note)));
    (!items.is_empty())
        .then(|| section("trace-notes", title).child(VNode::new("ul").children(items)))
}
