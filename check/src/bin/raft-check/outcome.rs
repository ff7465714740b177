//! What one run of a lab has shown.

use crate::gaps::Gap;
use crate::plan::Plan;
use raft_kv_check::{ParseError, Report, Rule, Suite, Verdict};

pub(crate) struct Outcome {
    pub plan: Plan,
    /// All that the run has printed.
    pub trace: String,
    /// A run that fails before its first state has no trace to check.
    pub suite: Result<Suite, ParseError>,
    /// What had to be left out of this run, besides the gaps of all runs.
    pub gap: Option<Gap>,
}

/// What two runs share if they fail in the same way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    Broken(Rule),
    /// The simulator's message, without its numbers.
    Failed(String),
    /// The checker refuses the trace, so the simulator has misread the lab's state.
    Unreadable,
}

impl Outcome {
    pub(crate) fn check(plan: Plan, trace: String, allowed: &[&str]) -> Self {
        let suite = Suite::check(&[(&file_name(plan.seed), &trace)], allowed);
        Self { plan, trace, suite, gap: None }
    }

    pub(crate) fn report(&self) -> Option<&Report> {
        Some(&self.suite.as_ref().ok()?.runs[0].report)
    }

    /// `None` if the run has passed.
    pub(crate) fn symptom(&self) -> Option<Symptom> {
        if let Some(first) = self.report().and_then(|report| report.violations.first()) {
            return Some(Symptom::Broken(first.rule));
        }
        match (self.failure(), &self.suite) {
            (_, Err(error)) if error.place.is_some() => Some(Symptom::Unreadable),
            (Some(message), _) => Some(Symptom::Failed(message.replace(char::is_numeric, ""))),
            (None, Ok(suite)) if suite.verdict() == Verdict::Ok => None,
            (None, _) => Some(Symptom::Unreadable),
        }
    }

    /// Why the simulator has ended the run.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.after("Fatal: ").next()
    }

    /// Whether the checker has found a violation or made a remark.
    pub(crate) fn has_finding(&self) -> bool {
        self.report().is_some_and(|it| !it.violations.is_empty() || !it.remarks.is_empty())
    }

    /// What to do about the failure. The simulator has no advice if a cluster does not recover.
    pub(crate) fn advice(&self) -> Option<&str> {
        self.failure()?;
        let otherwise = match self.has_finding() {
            true => "Begin with the first finding below.",
            false => "Begin with how the run ends, and then read the end of the trace.",
        };
        Some(self.after("hunt advice: ").next().unwrap_or(otherwise))
    }

    /// The rest of each line that begins with `prefix`.
    pub(crate) fn after(&self, prefix: &str) -> impl Iterator<Item = &str> {
        self.trace.lines().filter_map(move |line| line.strip_prefix(prefix))
    }

    /// The line and the time of the first violation.
    pub(crate) fn violation(&self) -> Option<(usize, u64)> {
        let run = &self.suite.as_ref().ok()?.runs[0];
        let step = &run.trace.steps[run.report.violations.first()?.step];
        Some((step.line, step.time_ms? as u64))
    }

    /// The lines up to the first violation, or else all.
    fn leading_lines(&self) -> impl Iterator<Item = &str> {
        self.trace.lines().take(self.violation().map_or(usize::MAX, |(line, _)| line))
    }

    /// The numbers of the steps that have begun before the failure.
    pub(crate) fn steps(&self) -> Vec<u32> {
        let numbers = self.leading_lines().filter_map(|line| line.strip_prefix("hunt begins "));
        numbers.filter_map(|number| number.parse().ok()).collect()
    }

    /// What those steps have done, each with its time.
    pub(crate) fn story(&self) -> Vec<&str> {
        let steps = self.leading_lines().filter_map(|line| line.strip_prefix("hunt step "));
        steps.filter_map(|step| Some(step.split_once(": ")?.1)).collect()
    }
}

pub(crate) fn file_name(seed: u64) -> String {
    format!("hunt-{seed}.log")
}

/// The last line of a run that Go's runtime has ended, for example after a stack overflow.
pub(crate) fn crash_line(errors: &str, status: &str) -> String {
    let is_cause = |line: &&str| line.starts_with("fatal error: ") || line.starts_with("panic: ");
    // The `Fatal` of a logger of the lab's own prints its message, and exits.
    let last_words = errors.lines().last().map(|line| format!(", after it has printed: {line}"));
    let exit = format!("{status}{}", last_words.unwrap_or_default());
    let cause = errors.lines().find(is_cause).unwrap_or(&exit);
    let is_foreign = |path: &str| {
        ["/huntsim", "/src/runtime/", "/src/reflect/", "/src/testing/", "/src/internal/"]
            .iter()
            .any(|part| path.contains(part))
    };
    let frames = errors.lines().filter_map(|line| line.strip_prefix('\t')?.split(" +0x").next());
    let mut own = frames.filter(|path| path.contains(".go:") && !is_foreign(path));
    let place = own.next().and_then(|path| path.rsplit('/').next()).map(|it| format!(", at {it}"));
    format!("Fatal: The program crashes: {cause}{}\n", place.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_is_placed_in_the_first_frame_of_the_lab() {
        let errors = "fatal error: stack overflow\nruntime.throw()\n\t/go/src/runtime/panic.go:1 \
            +0x1\nlab/huntsim.Current()\n\t/lab/huntsim/task.go:2\nlab/raft.last()\n\t\
            /lab/raft/raft.go:42 +0x2 fp=0x1\n";
        let expected = "Fatal: The program crashes: fatal error: stack overflow, at raft.go:42\n";
        assert_eq!(crash_line(errors, "exit status: 2"), expected);
        assert_eq!(crash_line("", "signal: 9"), "Fatal: The program crashes: signal: 9\n");
    }

    #[test]
    fn advice_points_to_a_finding_only_if_there_is_one() {
        let advice = |terms: [u64; 2], own: &str| {
            let state =
                |term| format!(r#"{{"node":0,"event":"state","term":{term},"role":"follower"}}"#);
            let states = terms.map(state).join("\n");
            let trace = format!("{states}\n{own}Fatal: no leader\n--- FAIL: Seed1\n");
            Outcome::check(Plan::default(), trace, &[]).advice().unwrap().to_owned()
        };
        assert!(advice([1, 1], "").contains("how the run ends"));
        assert!(advice([2, 1], "").contains("first finding"));
        assert_eq!(advice([2, 1], "hunt advice: Unlock.\n"), "Unlock.");
    }

    #[test]
    fn exit_is_explained_by_the_last_printed_line() {
        let line = crash_line("voted\ncannot decode\n", "exit status: 1");
        assert!(line.ends_with("exit status: 1, after it has printed: cannot decode\n"), "{line}");
    }
}
