//! Runs seeds on all cores until one fails.

use crate::gaps::Gap;
use crate::lab::Lab;
use crate::outcome::Outcome;
use crate::plan::Plan;
use raft_kv_check::Cause;
use std::io::{self, IsTerminal as _};
use std::num::NonZero;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

pub(crate) fn cores() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

#[derive(Default)]
pub(crate) struct Search {
    pub seeds: u64,
    /// The lowest seed that has failed.
    pub failure: Option<Outcome>,
    /// How many seeds have passed with a remark, and the lowest of those with the likeliest cause.
    pub remarked_seeds: u64,
    pub remarked: Option<Outcome>,
    /// The first thing that had to be left out of a single run.
    pub gap: Option<Gap>,
}

impl Search {
    /// Tries the seeds from 1 on. Those that have begun are finished, so the failing seed does not
    /// depend on the number of cores.
    pub(crate) fn run(lab: &Lab<'_>, duration: Duration) -> Result<Self, String> {
        let (next_seed, has_ended) = (AtomicU64::new(1), AtomicBool::new(false));
        let began = Instant::now();
        let (sender, outcomes) = mpsc::sync_channel(0);
        thread::scope(|scope| {
            for sender in vec![sender; cores()] {
                let (next_seed, has_ended) = (&next_seed, &has_ended);
                scope.spawn(move || {
                    loop {
                        let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                        if sender.send(lab.run(Plan { seed, ..Plan::default() })).is_err()
                            || has_ended.load(Ordering::Relaxed)
                            || began.elapsed() >= duration
                        {
                            break;
                        }
                    }
                });
            }
            let (mut search, mut progress) = (Self::default(), Progress::new());
            for outcome in outcomes {
                search.add(outcome?);
                has_ended.store(search.failure.is_some(), Ordering::Relaxed);
                progress.show(&status(began.elapsed(), duration, search.seeds));
            }
            Ok(search)
        })
    }

    fn add(&mut self, outcome: Outcome) {
        self.seeds += 1;
        self.gap = self.gap.take().or_else(|| outcome.gap.clone());
        // Among thousands of runs with delays, some have a streak of split votes by bad luck.
        let cause = |of: &Outcome| {
            let causes = of.report()?.remarks.iter().map(|remark| remark.cause);
            causes.filter(|cause| *cause != Cause::SplitVotes).min()
        };
        if outcome.symptom().is_some() {
            if self.failure.as_ref().is_none_or(|known| outcome.plan.seed < known.plan.seed) {
                self.failure = Some(outcome);
            }
        } else if cause(&outcome).is_some() {
            self.remarked_seeds += 1;
            let rank = |of: &Outcome| (cause(of), of.plan.seed);
            if self.remarked.as_ref().is_none_or(|known| rank(&outcome) < rank(known)) {
                self.remarked = Some(outcome);
            }
        }
    }
}

fn status(elapsed: Duration, duration: Duration, seeds: u64) -> String {
    if elapsed > duration {
        return format!("Finishing the last runs; seeds: {seeds}");
    }
    format!("{} of {} s; seeds: {seeds}", elapsed.as_secs(), duration.as_secs())
}

/// One line that changes on a terminal, and otherwise a line every ten seconds.
pub(crate) struct Progress {
    is_terminal: bool,
    shown: Instant,
}

impl Progress {
    const CLEAR_LINE: &str = "\r\x1b[K";

    pub(crate) fn new() -> Self {
        Self { is_terminal: io::stderr().is_terminal(), shown: Instant::now() }
    }

    pub(crate) fn show(&mut self, text: &str) {
        let interval = Duration::from_millis(if self.is_terminal { 100 } else { 10_000 });
        if self.shown.elapsed() < interval {
            return;
        }
        self.shown = Instant::now();
        if self.is_terminal {
            eprint!("{}{text}", Self::CLEAR_LINE);
        } else {
            eprintln!("{text}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal {
            eprint!("{}", Self::CLEAR_LINE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_never_shows_more_than_the_whole_time() {
        let at = |seconds| status(Duration::from_secs(seconds), Duration::from_secs(5), 9);
        assert_eq!(at(3), "3 of 5 s; seeds: 9");
        assert_eq!(at(17), "Finishing the last runs; seeds: 9");
    }
}
