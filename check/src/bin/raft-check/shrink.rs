//! Removes steps from a failing run as long as it fails in the same way (delta debugging).

use crate::lab::Lab;
use crate::outcome::Outcome;
use crate::plan::Plan;
use crate::search::{Progress, cores};
use std::thread;

/// Leaving out a step shifts all that follows, so each candidate gets this many timings.
const VARIANTS: u64 = 4;

/// The effort is limited by the size of the traces and not by time, so that a seed always shrinks
/// to the same run. Each run also counts `RUN_BYTES`, for its process.
const TRACE_BYTES_MAX: usize = 150 << 20;
const RUN_BYTES: usize = 300 << 10;

/// A run goes on for this long after its violation, because the checker may need the next steps.
const AFTERMATH_MS: u64 = 300;

/// Returns the smallest run that was found.
pub(crate) fn shrink(lab: &Lab<'_>, mut best: Outcome) -> Result<Outcome, String> {
    let mut shrinker = Shrinker { lab, trace_bytes: 0 };
    let mut progress = Progress::new();
    let mut steps = best.steps();
    let mut size = steps.len();
    let mut has_removed_one = false;
    while size > 0 && shrinker.trace_bytes < TRACE_BYTES_MAX {
        let mut start = 0;
        while start < steps.len() && shrinker.trace_bytes < TRACE_BYTES_MAX {
            let (seed, count) = (best.plan.seed, best.story().len());
            progress.show(&format!("Seed {seed} fails. Shrinking it; steps left: {count}"));
            let mut candidate = steps.clone();
            candidate.drain(start..steps.len().min(start + size));
            match shrinker.reproduce(&best, &candidate)? {
                Some(smaller) => {
                    (steps, best) = (smaller.steps(), smaller);
                    has_removed_one |= size == 1;
                }
                None => start += size,
            }
        }
        size = if size > 1 { size.div_ceil(2) } else { usize::from(has_removed_one) };
        has_removed_one = false;
    }
    let Some((_, time_ms)) = best.violation() else { return Ok(best) };
    let cut = lab.run(Plan { stop_ms: Some(time_ms + AFTERMATH_MS), ..best.plan.clone() })?;
    Ok(if cut.symptom() == best.symptom() { cut } else { best })
}

struct Shrinker<'a> {
    lab: &'a Lab<'a>,
    trace_bytes: usize,
}

impl Shrinker<'_> {
    /// Returns the first variant in which these steps fail as `best` does.
    fn reproduce(&mut self, best: &Outcome, steps: &[u32]) -> Result<Option<Outcome>, String> {
        let (lab, symptom) = (self.lab, best.symptom());
        let plans = Vec::from_iter((0..VARIANTS).map(|offset| Plan {
            variant: best.plan.variant + offset,
            steps: Some(steps.to_vec()),
            ..best.plan.clone()
        }));
        for batch in plans.chunks(cores()) {
            let outcomes = thread::scope(|scope| {
                let runs = batch.iter().map(|plan| scope.spawn(move || lab.run(plan.clone())));
                let runs = Vec::from_iter(runs).into_iter();
                Vec::from_iter(runs.map(|run| run.join().expect("a run does not panic")))
            });
            for outcome in outcomes {
                let outcome = outcome?;
                self.trace_bytes += RUN_BYTES + outcome.trace.len();
                if outcome.symptom() == symptom {
                    return Ok(Some(outcome));
                }
            }
        }
        Ok(None)
    }
}
