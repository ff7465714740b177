//! The steps in which a node sheds load, like the actions of Envoy's overload manager.

use raft_kv_system::gauge::MemoryReading;
use std::time::{Duration, Instant};

/// A step ends once it has not been needed for this long.
const CALM_TIME: Duration = Duration::from_millis(200);

/// If refusing work has not helped for this long, connections are closed. Otherwise a client that
/// merely keeps what it has could have all others refused indefinitely.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// What load shedding does about a shortage. Each step includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Release,
    CloseAnonymous,
    RefuseWork,
    CloseLargest,
}

impl Step {
    pub(crate) const ALL: [Self; 4] =
        [Self::Release, Self::CloseAnonymous, Self::RefuseWork, Self::CloseLargest];

    /// The memory from which the step is needed, in bytes.
    pub(crate) fn threshold(self, limit_bytes: u64) -> u64 {
        limit_bytes / 100 * [80, 85, 88, 92][self as usize]
    }

    /// The value of the label `step` in metrics.
    pub(crate) fn label(self) -> &'static str {
        ["release", "close_anonymous", "refuse_work", "close_largest"][self as usize]
    }

    /// What the node does, for the warning.
    pub(crate) fn action(self) -> &'static str {
        match self {
            Self::Release => "empties its cache, and returns free memory to the system",
            Self::CloseAnonymous => "closes connections without a log-in",
            Self::RefuseWork => "refuses new reads, puts and watches",
            Self::CloseLargest => "closes the connections of the largest consumers",
        }
    }

    pub(crate) fn is_due(self, reading: MemoryReading) -> bool {
        reading.held_bytes >= self.threshold(reading.limit_bytes)
    }
}

/// Decides from a series of readings which steps are in effect.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    /// When each step was last needed.
    needed_at: [Option<Instant>; Step::ALL.len()],
    /// Since when every reading has called for refusing work.
    short_since: Option<Instant>,
}

impl Steps {
    /// Returns the highest step that `reading` calls for.
    pub(crate) fn on_reading(&mut self, now: Instant, reading: MemoryReading) -> Option<Step> {
        let mut needed = Step::ALL.into_iter().rfind(|step| step.is_due(reading));
        self.short_since =
            self.short_since.or(Some(now)).filter(|_| needed >= Some(Step::RefuseWork));
        if self.short_since.is_some_and(|since| now - since >= REFUSAL_TIMEOUT) {
            needed = Some(Step::CloseLargest);
        }
        needed.inspect(|step| self.needed_at[..=*step as usize].fill(Some(now)))
    }

    pub(crate) fn is_active(&self, step: Step, now: Instant) -> bool {
        self.needed_at[step as usize].is_some_and(|at| now - at < CALM_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_follow_the_readings_and_a_lasting_refusal_escalates() {
        let (mut steps, start) = (Steps::default(), Instant::now());
        for (ms, held_bytes, needed, active) in [
            (0, 79, None, 0),
            (10, 80, Some(Step::Release), 1),
            (20, 92, Some(Step::CloseLargest), 4),
            (30, 85, Some(Step::CloseAnonymous), 4),
            (220, 88, Some(Step::RefuseWork), 3),
            (1_219, 88, Some(Step::RefuseWork), 3),
            (1_220, 88, Some(Step::CloseLargest), 4),
            (1_420, 79, None, 0),
        ] {
            let now = start + Duration::from_millis(ms);
            let reading = MemoryReading { held_bytes, limit_bytes: 100 };
            assert_eq!(steps.on_reading(now, reading), needed, "at {ms} ms");
            let count = Step::ALL.iter().filter(|step| steps.is_active(**step, now)).count();
            assert_eq!(count, active, "at {ms} ms");
        }
    }
}
