//! The report for scripts, as docs/learn/traces.md describes it.

use super::{Run, Suite};
use crate::parse::ParseError;
use crate::trace::{Failure, Trace};
use serde_json::{Value, json};

impl Suite {
    /// The report on the [leading](Self::leading) test, with the verdict on the whole output, and
    /// the reports on all tests in `tests`.
    pub fn json(&self) -> Value {
        let leading = &self.runs[self.leading()];
        let mut report = leading.json();
        report["verdict"] = self.verdict().name().into();
        if let (None, Some(untraced)) = (&leading.trace.test.failure, &self.untraced_failure) {
            report["failure"] = failure(&leading.trace, untraced);
        }
        report["tests"] = self.runs.iter().map(Run::json).collect();
        report
    }
}

impl Run {
    fn json(&self) -> Value {
        let Self { trace, report } = self;
        let step = |position| step(trace, position);
        let violations = Vec::from_iter(report.violations.iter().map(|violation| {
            json!({
                "rule": violation.rule.id(),
                "what": violation.what,
                "asks": violation.rule.text(),
                "source": violation.rule.source(),
                "lesson": violation.rule.lesson(),
                "step": step(violation.step),
                "cause": violation.cause.map(step),
            })
        }));
        let remarks = report.remarks.iter().map(|remark| {
            json!({
                "rule": remark.cause.id(),
                "what": remark.what,
                "asks": remark.cause.text(),
                "source": remark.cause.source(),
                "lesson": remark.cause.lesson(),
                "step": step(remark.step),
                "cause": remark.related.map(step),
                "count": remark.count,
            })
        });
        let stall = report.stall.as_ref().map(|stall| {
            let facts = stall.facts.iter();
            Value::from_iter(
                facts.map(|fact| json!({ "what": fact.text, "step": fact.step.map(step) })),
            )
        });
        let skipped = report.skipped.iter().map(|skipped| {
            let rules = Vec::from_iter(skipped.rules.iter().map(|rule| rule.id()));
            json!({ "rules": rules, "reason": skipped.reason })
        });
        let unread = trace.unread.iter().zip(self.unread()).map(|(unread, what)| {
            let file = &trace.files[unread.file];
            json!({ "file": file, "line": unread.line, "count": unread.count, "what": what })
        });
        json!({
            "verdict": self.verdict().name(),
            "test": trace.test.name,
            "failure": trace.test.failure.as_ref().map(|failed| failure(trace, failed)),
            "events": trace.steps.len(),
            "nodes": trace.nodes,
            "violation": violations.first(),
            "violations": violations,
            "remarks": Vec::from_iter(remarks),
            "stall": stall,
            "unread": Vec::from_iter(unread),
            "skipped": Vec::from_iter(skipped),
            "notes": report.notes,
        })
    }
}

fn step(trace: &Trace, position: usize) -> Value {
    let step = &trace.steps[position];
    json!({
        "file": trace.files[step.file],
        "line": step.line,
        "node": step.node,
        "text": trace.describe(position),
        "at": trace.source(position),
    })
}

fn failure(trace: &Trace, failure: &Failure) -> Value {
    json!({ "file": trace.files[failure.file], "line": failure.line, "message": failure.message })
}

impl ParseError {
    /// The error as the JSON object that docs/learn/traces.md describes.
    pub fn json(&self) -> Value {
        let (file, line) = self.place.clone().unzip();
        json!({ "verdict": "malformed", "file": file, "line": line, "message": self.message })
    }
}
