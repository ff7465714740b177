//! Checks each test in a program's output, and gives the whole a verdict.

mod json;
mod text;

use crate::applied::Applied;
use crate::parse::{ParseError, Reading};
use crate::report::Report;
use crate::trace::{Failure, Trace, Unread};
use crate::{check, places, stall};
use std::cmp::Reverse;
use std::mem;

/// Among the allowed IDs, this one makes unread lines count as other output.
pub(crate) const UNREAD_LINE: &str = "unread-line";

/// The checked output of one or more tests.
#[derive(Debug)]
pub struct Suite {
    /// The tests that have printed a trace, in order. There is at least one.
    pub runs: Vec<Run>,
    /// The failure of a test that has printed no trace.
    pub untraced_failure: Option<Failure>,
}

/// One test's trace, and what the checker has found in it.
#[derive(Debug)]
pub struct Run {
    /// The trace. It has at least one step.
    pub trace: Trace,
    /// The findings.
    pub report: Report,
}

/// The result of a check. A later one is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// No rule is broken, and the output shows no failed test. There may be remarks.
    Ok,
    /// No rule is broken, but a test has failed.
    Failed,
    /// Some events could not be read, and no rule is broken before them.
    Incomplete,
    /// A rule is broken.
    Broken,
}

impl Verdict {
    /// The verdict as the JSON report spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Incomplete => "incomplete",
            Self::Broken => "broken",
        }
    }
}

/// [`Suite::check`] in slices, for a caller that must not block for seconds.
pub struct Checking {
    reading: Reading,
    runs: Vec<Run>,
}

impl Checking {
    /// How many lines one slice reads.
    const SLICE_LINES: usize = 1_000;

    /// Splits the files at their tests.
    ///
    /// # Errors
    /// If there are too many files or tests, or if the files have different tests.
    pub fn new(files: &[(&str, &str)]) -> Result<Self, ParseError> {
        Ok(Self { reading: Reading::new(files)?, runs: Vec::new() })
    }

    /// Reads some more lines, and checks a test if they complete it. Returns the result after the
    /// last line. `files` must be those that [`Self::new`] was given, or this may panic.
    ///
    /// # Errors
    /// As for [`Suite::check`].
    pub fn advance(
        &mut self,
        files: &[(&str, &str)],
        allowed: &[&str],
    ) -> Result<Option<Suite>, ParseError> {
        let trace = self.reading.advance(files, Self::SLICE_LINES)?;
        self.runs.extend(trace.map(|trace| Run::check(trace, allowed)));
        if !self.reading.is_complete() {
            return Ok(None);
        }
        if self.runs.is_empty() {
            return Err(self.reading.no_trace(files));
        }
        let untraced_failure = self.reading.untraced_failure.take();
        Ok(Some(Suite { runs: mem::take(&mut self.runs), untraced_failure }))
    }

    /// How many bytes of the files have not been read yet.
    pub fn remaining_bytes(&self) -> usize {
        self.reading.remaining_bytes()
    }
}

impl Suite {
    /// Reads and checks files, each given as its name and its text. The lines of one node must be
    /// in order, also if they are spread over several files. Violations and remarks whose IDs are
    /// in `allowed` are left out.
    ///
    /// # Errors
    /// If a line of the trace is malformed, if there is no `state` line, or if the trace is over
    /// one of the limits in docs/learn/traces.md.
    pub fn check(files: &[(&str, &str)], allowed: &[&str]) -> Result<Self, ParseError> {
        let mut checking = Checking::new(files)?;
        loop {
            if let Some(suite) = checking.advance(files, allowed)? {
                return Ok(suite);
            }
        }
    }

    /// The worst verdict of any test.
    pub fn verdict(&self) -> Verdict {
        let least = if self.untraced_failure.is_some() { Verdict::Failed } else { Verdict::Ok };
        self.runs.iter().map(Run::verdict).fold(least, Verdict::max)
    }

    /// The position in `runs` of the test to look at first: the first of those with the worst
    /// verdict. Among these, a failure and then a remark take precedence.
    pub fn leading(&self) -> usize {
        let urgency = |position: &usize| {
            let run = &self.runs[*position];
            let has_failed = run.trace.test.failure.is_some();
            (run.verdict(), has_failed, !run.report.remarks.is_empty(), Reverse(*position))
        };
        (0..self.runs.len()).max_by_key(urgency).unwrap_or(0)
    }
}

fn unread_text(trace: &Trace, unread: &Unread) -> String {
    let Unread { file, line, reason, count } = unread;
    let more = (*count > 1).then(|| format!(" In all, {count} lines could not be read."));
    let name = &trace.files[*file];
    format!("{name}:{line} looks like an event, but {reason}.{}", more.unwrap_or_default())
}

impl Run {
    fn check(mut trace: Trace, allowed: &[&str]) -> Self {
        if allowed.contains(&UNREAD_LINE) {
            for unread in mem::take(&mut trace.unread) {
                let note = unread_text(&trace, &unread) + " That is allowed.";
                trace.notes.push(note);
            }
        }
        let applied = Applied::of(&trace);
        let (mut violations, skipped) = check::check(&trace, &applied);
        // Whatever a node seems to omit may be in an unread line, unless that is only its last.
        let is_whole = trace.unread.iter().all(|unread| unread.count == 1)
            && trace.precedes_unread().into_iter().all(|precedes| precedes);
        let (remarks, stall) =
            if is_whole { stall::explain(&trace, &applied, allowed) } else { (Vec::new(), None) };
        let mut notes = trace.notes.clone();
        for silenced in violations.extract_if(.., |found| allowed.contains(&found.rule.id())) {
            let line = trace.line(silenced.step);
            notes.push(format!("{} is broken at {line}, but allowed.", silenced.rule.id()));
        }
        if is_whole && stall.is_none() && !trace.test.has_passed {
            notes.extend(stall::silence_notes(&trace));
        }
        if stall.is_some() && !trace.given.real_order {
            notes.push(
                "Missing heartbeats were not looked for, because the order between the nodes is \
                 unknown. Print to one file, or add `time` to each line."
                    .to_owned(),
            );
        } else if stall.is_some() && !trace.given.time {
            notes.push("With `time` in each line, gaps and delays would show too.".to_owned());
        }
        places::assign(&mut trace, &mut violations, &remarks);
        Self { report: Report { violations, remarks, stall, skipped, notes }, trace }
    }

    /// Sentences about the lines that could not be read, one text for each file that has any.
    pub fn unread(&self) -> Vec<String> {
        Vec::from_iter(self.trace.unread.iter().map(|unread| unread_text(&self.trace, unread)))
    }

    /// The verdict on this test.
    pub fn verdict(&self) -> Verdict {
        if !self.report.violations.is_empty() {
            Verdict::Broken
        } else if !self.trace.unread.is_empty() {
            Verdict::Incomplete
        } else if self.trace.test.failure.is_some() {
            Verdict::Failed
        } else {
            Verdict::Ok
        }
    }
}
