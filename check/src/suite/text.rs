//! The report for a terminal.

use super::{Run, Suite, UNREAD_LINE, Verdict};
use crate::describe::count;
use crate::report::Skipped;
use crate::trace::{Failure, Trace};

impl Suite {
    /// A line for each test, if there are several, and then the findings of each test that has any.
    pub fn text(&self) -> String {
        let leading = &self.runs[self.leading()];
        let mut paragraphs = Vec::new();
        if let Some(failure) = &self.untraced_failure {
            let failure = quote_failure(&leading.trace, failure);
            paragraphs
                .push(format!("FAILED: a test has failed without printing a trace\n{failure}"));
        }
        if self.runs.len() > 1 {
            let list = self.runs.iter().map(|run| format!("{}: {}", run.name(), run.headline()));
            paragraphs.push(Vec::from_iter(list).join("\n"));
        }
        for run in &self.runs {
            if self.runs.len() == 1 {
                run.write(String::new(), &mut paragraphs);
            } else if run.report.lead().is_some() || run.verdict() != Verdict::Ok {
                run.write(format!("=== {}\n", run.name()), &mut paragraphs);
            }
        }
        let report = &leading.report;
        let notes = report.skipped.iter().map(Skipped::text).chain(report.notes.iter().cloned());
        paragraphs.push(Vec::from_iter(notes).join("\n"));
        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs.join("\n\n")
    }
}

impl Run {
    /// The test's name, or else where it begins.
    pub fn name(&self) -> String {
        let unnamed = || format!("The test at {}", self.trace.line(0));
        self.trace.test.name.clone().unwrap_or_else(unnamed)
    }

    fn headline(&self) -> String {
        let violations = self.report.violations.len();
        let mut headline = match self.verdict() {
            Verdict::Ok => "OK: no rule is broken".to_owned(),
            Verdict::Failed => "FAILED: the test has failed, although no rule is broken".to_owned(),
            Verdict::Incomplete => "INCOMPLETE: some events could not be read".to_owned(),
            Verdict::Broken => format!("BROKEN: {}", count(violations, "rule")),
        };
        if !self.report.remarks.is_empty() {
            headline += &format!("; {}", count(self.report.remarks.len(), "remark"));
        }
        let events = self.trace.steps.len();
        headline + &format!(" (events: {events}, nodes: {})", self.trace.nodes.len())
    }

    fn write(&self, heading: String, paragraphs: &mut Vec<String>) {
        let Self { trace, report } = self;
        let mut opening = heading + &self.headline();
        if let Some(failure) = &trace.test.failure {
            opening += &format!("\n{}", quote_failure(trace, failure));
        }
        paragraphs.push(opening);
        if !trace.unread.is_empty() {
            paragraphs.push(format!(
                "{}\nThe check ends there. Print each event with one call. If such lines are your \
                 own output, pass `--allow {UNREAD_LINE}`.",
                self.unread().join("\n")
            ));
        }
        paragraphs.push(self.findings_text());
        let violation = report.violations.first().map(|violation| violation.rule.lesson());
        if let Some(lesson) = violation.or(report.remarks.first().map(|first| first.cause.lesson()))
        {
            paragraphs.push(format!(
                "Drop the trace on the page to replay it. The lesson is #learn/{lesson}."
            ));
        }
    }

    /// The violations, the remarks and how the run ends, as paragraphs for a terminal.
    pub fn findings_text(&self) -> String {
        let Self { trace, report } = self;
        let mut paragraphs = Vec::new();
        for (position, violation) in report.violations.iter().enumerate() {
            if position == 1 {
                paragraphs.push("The following may be consequences of the first mistake.".into());
            }
            let rule = violation.rule;
            let lines = [
                format!("{}: {}: {}", trace.place(violation.step), rule.id(), violation.what),
                quote_steps(trace, violation.cause, violation.step),
                format!("The rule ({}): {}", rule.source(), rule.text()),
            ];
            paragraphs.push(lines.join("\n"));
        }
        for remark in &report.remarks {
            let cause = remark.cause;
            let place = trace.place(remark.step);
            let times = (remark.count > 1).then(|| format!(" (seen {} times)", remark.count));
            let lines = [
                format!(
                    "{place}: remark {}{}: {}",
                    cause.id(),
                    times.unwrap_or_default(),
                    remark.what
                ),
                quote_steps(trace, remark.related, remark.step),
                format!("The rule ({}): {}", cause.source(), cause.text()),
            ];
            paragraphs.push(lines.join("\n"));
        }
        if let Some(stall) = &report.stall {
            let facts = stall.facts.iter().map(|fact| format!("\n  {}", fact.text));
            paragraphs.push(format!("How the run ends:{}", String::from_iter(facts)));
        }
        paragraphs.join("\n\n")
    }
}

fn quote_failure(trace: &Trace, failure: &Failure) -> String {
    format!("  {}:{}  {}", trace.files[failure.file], failure.line, failure.message)
}

fn quote_steps(trace: &Trace, earlier: Option<usize>, step: usize) -> String {
    let quotes = earlier.into_iter().chain([step]).map(|step| {
        let source = trace.source(step).map(|at| format!("  [{at}]")).unwrap_or_default();
        format!("  {}  {}{source}", trace.place(step), trace.describe(step))
    });
    Vec::from_iter(quotes).join("\n")
}
