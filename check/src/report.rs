//! The result of checking one trace.

use crate::cause::Cause;
use crate::rule::Rule;

/// What the checker has found in one trace. Steps are positions in [`Trace::steps`](crate::Trace).
#[derive(Clone, Debug)]
pub struct Report {
    /// The first step that breaks each rule, the earliest first. A later one may be mere
    /// corruption.
    pub violations: Vec<Violation>,
    /// What keeps the cluster from making progress, the most likely cause first.
    pub remarks: Vec<Remark>,
    /// How the run ends, if its test has failed, or if its result is unknown and there are remarks.
    pub stall: Option<Stall>,
    /// The checks for which the trace lacks something.
    pub skipped: Vec<Skipped>,
    /// Sentences about the input: lines that were ignored, and what was not looked for.
    pub notes: Vec<String>,
}

/// A step that breaks a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule.
    pub rule: Rule,
    /// The step.
    pub step: usize,
    /// What the node did, in full sentences.
    pub what: String,
    /// An earlier step that explains it, such as the request that the node was handling.
    pub cause: Option<usize>,
}

/// Something that a node refuses or omits to do. It is safe, but costs progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remark {
    /// The likely mistake.
    pub cause: Cause,
    /// A step that shows it: the first in the stall, or else the first of all.
    pub step: usize,
    /// What happened there, in full sentences.
    pub what: String,
    /// An earlier step that explains it, such as the request that the node has refused.
    pub related: Option<usize>,
    /// How often the cause was observed.
    pub count: usize,
}

/// The part of a run after its last progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    /// The step of the last progress, or the first step if there is none.
    pub step: usize,
    /// The last progress, and then what has happened since. They blame nobody.
    pub facts: Vec<Fact>,
}

/// A statement about a stall.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fact {
    /// The step at which to look, if there is one.
    pub step: Option<usize>,
    /// Full sentences.
    pub text: String,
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
    /// The step at which to begin reading: the first violation, or else the first remark, or else
    /// the last progress before the stall.
    pub fn lead(&self) -> Option<usize> {
        let violation = self.violations.first().map(|violation| violation.step);
        let remark = self.remarks.first().map(|remark| remark.step);
        violation.or(remark).or(self.stall.as_ref().map(|stall| stall.step))
    }
}
