//! What an episode has counted and found.

use crate::coverage::Coverage;
use crate::faults::Fault;
use crate::history::{Counts, Finding, Verdicts};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// The result of an episode.
#[derive(Default)]
pub(crate) struct Outcome {
    /// The episode's directory, in which failing histories are saved.
    pub(crate) dir: PathBuf,
    pub(crate) counts: Counts,
    pub(crate) verdicts: Verdicts,
    pub(crate) coverage: Coverage,
    /// Per fault: how often it was injected, and the longest unavailability when injected alone.
    pub(crate) faults: BTreeMap<Fault, (u64, Option<Duration>)>,
    /// Number of keys that lost an acknowledged write. `None` if the audit did not get that far.
    pub(crate) lost: Option<u64>,
    /// Descriptions of the violations found.
    pub(crate) violations: Vec<String>,
}

impl Outcome {
    /// Records a linearizability violation and saves its history to a file.
    pub(crate) fn report(&mut self, finding: &Finding) {
        let file = self.dir.join(format!("history-{}.jsonl", self.violations.len() + 1));
        let lines = finding.history.iter().map(|operation| {
            serde_json::to_string(operation).expect("an operation is plain data") + "\n"
        });
        let saved = fs::write(&file, lines.collect::<String>());
        let location =
            saved.map_or_else(|error| error.to_string(), |()| file.display().to_string());
        self.violations.push(format!("{} ({location})", finding.violation));
    }
}
