//! Collects what the detectors observe, and keeps one remark for each cause that is well founded.

use crate::cause::Cause;
use crate::report::Remark;
use crate::trace::Trace;
use std::collections::BTreeMap;

/// How often something must be observed before it is remarked on.
#[derive(Clone, Copy)]
pub(super) enum Needs {
    /// This often, or once in the stall of a test that has failed.
    Times(usize),
    /// This often even in such a stall, because a race between threads could explain each occasion.
    TimesInAnyCase(usize),
    /// A busy machine or a correct design could explain it, however often it happens. It counts
    /// only if the test has failed.
    FailedTest,
}

/// One occasion on which a node did not do what Figure 2 asks.
#[derive(Clone)]
pub(super) struct Observation {
    pub cause: Cause,
    pub step: usize,
    /// An earlier step that explains it.
    pub related: Option<usize>,
    /// Full sentences.
    pub what: String,
}

pub(super) struct Findings<'a> {
    pub trace: &'a Trace,
    /// The step of the last progress.
    stall_start: usize,
    causes: BTreeMap<Cause, Evidence>,
}

struct Evidence {
    /// The first observation that lasts into the stall, or else the first of all.
    example: Observation,
    is_in_stall: bool,
    count: usize,
    is_enough: bool,
}

impl<'a> Findings<'a> {
    pub(super) fn new(trace: &'a Trace, stall_start: usize) -> Self {
        Self { trace, stall_start, causes: BTreeMap::new() }
    }

    /// Whether a step comes after the last progress of a test that has failed.
    pub(super) fn is_in_stall(&self, step: usize) -> bool {
        self.trace.test.failure.is_some() && step >= self.stall_start
    }

    pub(super) fn add(&mut self, needs: Needs, observation: Observation) {
        self.add_until(observation.step, needs, observation);
    }

    /// Adds an observation that still holds at the step `until`.
    pub(super) fn add_until(&mut self, until: usize, needs: Needs, observation: Observation) {
        let has_failed = self.trace.test.failure.is_some();
        let is_in_stall = self.is_in_stall(until);
        let evidence = self.causes.entry(observation.cause).or_insert_with(|| Evidence {
            example: observation.clone(),
            is_in_stall,
            count: 0,
            is_enough: false,
        });
        if is_in_stall && !evidence.is_in_stall {
            evidence.example = observation;
            evidence.is_in_stall = true;
        }
        evidence.count += 1;
        evidence.is_enough |= match needs {
            Needs::Times(times) => is_in_stall || evidence.count >= times,
            Needs::TimesInAnyCase(times) => evidence.count >= times,
            Needs::FailedTest => has_failed && (is_in_stall || evidence.count >= 2),
        };
    }

    /// The remarks about the stall come first, and otherwise causes come before their effects.
    pub(super) fn into_remarks(self) -> Vec<Remark> {
        let mut founded = Vec::from_iter(self.causes.into_values().filter(|found| found.is_enough));
        founded.sort_by_key(|evidence| !evidence.is_in_stall);
        let remarks = founded.into_iter().map(|Evidence { example, count, .. }| Remark {
            cause: example.cause,
            step: example.step,
            related: example.related.filter(|related| *related < example.step),
            what: example.what,
            count,
        });
        remarks.collect()
    }
}
