//! Records how a run ends: it passes, violates a property, or in what-if mode comes to harm.

use crate::checker::{Check, CheckFailure, Property, Report, Violation};
use crate::cluster::state::Cluster;
use crate::harm::{Harm, HarmKind};
use crate::trace::TraceEvent;

/// Maximum number of events at one instant. Exceeding it is reported as a livelock.
const EVENTS_PER_INSTANT_MAX: u64 = 100_000;

impl Cluster {
    /// Ends the run without a violation.
    pub(crate) fn pass(&mut self) {
        self.is_over = true;
        self.trace.record(self.now, None, TraceEvent::Passed);
    }

    pub(crate) fn check_report(&mut self, report: Report) -> Check {
        if self.violation.is_some() {
            return Ok(());
        }
        let check = self.checker.on_report(self.now, report, &mut self.coverage.sometimes);
        self.tolerate(check)
    }

    /// Ends the run if `check` failed or the cluster is livelocked.
    pub(crate) fn finish_event(&mut self, check: Check) {
        let check = check.and_then(|()| {
            if self.events_now < EVENTS_PER_INSTANT_MAX {
                Ok(())
            } else {
                Err(CheckFailure {
                    property: Property::Liveness,
                    facts: format!(
                        "livelock: {EVENTS_PER_INSTANT_MAX} events without time advancing"
                    ),
                })
            }
        });
        let Err(failure) = check else { return };
        if self.tolerates_violations {
            let kind = HarmKind::Fatal(failure.property);
            return self.end_with_harm(Harm { kind, facts: failure.facts });
        }
        self.record_violation(failure);
        self.is_over = true;
    }

    /// In what-if mode, records the first failed check and lets the current event continue.
    /// Otherwise returns `check` unchanged.
    pub(crate) fn tolerate(&mut self, check: Check) -> Check {
        match check {
            Err(failure) if self.tolerates_violations => {
                if self.violation.is_none() {
                    self.record_violation(failure);
                }
                Ok(())
            }
            check => check,
        }
    }

    pub(crate) fn end_with_harm(&mut self, harm: Harm) {
        let failure = CheckFailure { property: harm.kind.property(), facts: harm.facts.clone() };
        self.harm = Some(harm);
        self.record_violation(failure);
        self.is_over = true;
    }

    /// Adds a violation to the trace, and keeps it if it is the first.
    fn record_violation(&mut self, CheckFailure { property, facts }: CheckFailure) {
        let (at, event, seed) = (self.now, self.counters.events, self.options.seed);
        let violation = Violation { property, at, event, seed, facts };
        self.trace.record(at, None, TraceEvent::Violation(violation.clone()));
        self.violation.get_or_insert(violation);
    }
}
