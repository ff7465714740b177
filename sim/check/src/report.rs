//! The result of a check, and its forms for people and for scripts.

use crate::parse::ParseError;
use crate::rule::Rule;
use crate::trace::Trace;
use serde_json::{Value, json};

/// The result of [`check`](crate::check).
#[derive(Clone, Debug)]
pub struct Report {
    /// The earliest step that breaks a rule. What follows it may be mere damage, and is not listed.
    pub violation: Option<Violation>,
    /// The checks for which the trace lacks something.
    pub skipped: Vec<Skipped>,
}

/// A step that breaks a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule.
    pub rule: Rule,
    /// The position in [`Trace::steps`].
    pub step: usize,
    /// What the node did, in full sentences.
    pub what: String,
    /// An earlier step that explains it, such as the request that the node was handling.
    pub cause: Option<usize>,
}

/// Rules that were not checked, or only in part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// The rules.
    pub rules: &'static [Rule],
    /// Why, as a clause: "no state has `log`".
    pub reason: &'static str,
}

impl Skipped {
    /// A sentence with the reason and the rules' IDs.
    pub fn text(&self) -> String {
        let ids = Vec::from_iter(self.rules.iter().map(|rule| rule.id()));
        format!("Not fully checked, because {}: {}.", self.reason, ids.join(", "))
    }
}

impl Report {
    /// The report for a terminal. `trace` must be the one that was checked.
    pub fn text(&self, trace: &Trace) -> String {
        let mut lines = match &self.violation {
            None => {
                let (steps, nodes) = (trace.steps.len(), trace.nodes.len());
                vec![format!("OK: no rule is broken (events: {steps}, nodes: {nodes})")]
            }
            Some(Violation { rule, step, what, cause }) => {
                let mut lines = vec![format!("{}: {}: {what}", trace.place(*step), rule.id())];
                lines.push(format!("\nThe rule ({}): {}\n", rule.source(), rule.text()));
                let quote =
                    |step: usize| format!("  {}  {}", trace.place(step), trace.describe(step));
                lines.extend(cause.iter().copied().chain([*step]).map(quote));
                lines.push(format!(
                    "\nDrop the trace on the page to replay it. The lesson is #learn/{}.",
                    rule.lesson()
                ));
                lines
            }
        };
        lines.extend(self.skipped.iter().map(Skipped::text).chain(trace.notes.iter().cloned()));
        lines.join("\n")
    }

    /// The report as the JSON object that docs/traces.md describes.
    pub fn json(&self, trace: &Trace) -> Value {
        let step = |position: usize| {
            let step = &trace.steps[position];
            let (file, text) = (&trace.files[step.file], trace.describe(position));
            json!({ "file": file, "line": step.line, "node": step.node, "text": text })
        };
        let violation = self.violation.as_ref().map(|it| {
            json!({
                "rule": it.rule.id(),
                "what": it.what,
                "asks": it.rule.text(),
                "source": it.rule.source(),
                "lesson": it.rule.lesson(),
                "step": step(it.step),
                "cause": it.cause.map(step),
            })
        });
        let skipped = self.skipped.iter().map(|it| {
            let rules = Vec::from_iter(it.rules.iter().map(|rule| rule.id()));
            json!({ "rules": rules, "reason": it.reason })
        });
        json!({
            "verdict": if violation.is_some() { "broken" } else { "ok" },
            "events": trace.steps.len(),
            "nodes": trace.nodes,
            "violation": violation,
            "skipped": Vec::from_iter(skipped),
            "notes": trace.notes,
        })
    }
}

impl ParseError {
    /// The error as the JSON object that docs/traces.md describes.
    pub fn json(&self) -> Value {
        let (file, line) = self.place.clone().unzip();
        json!({ "verdict": "malformed", "file": file, "line": line, "message": self.message })
    }
}
