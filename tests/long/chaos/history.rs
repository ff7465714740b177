//! Records every client operation, per key. A key is retired after a few hundred requests and
//! replaced by a new one, so that its history can be checked for linearizability while the run
//! continues. Our own checker and a [`published`] one each judge every history.

mod published;

use published::Verdict;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use raft_kv_sim::linearizability::{self, Call, Operation, Outcome};
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};

/// Requests after which a key is retired: few enough for a fast search, yet enough to span faults.
const REQUESTS_MAX: u32 = 300;

/// Writes of unknown outcome after which a key is retired. They make the search expensive, because
/// each may have taken effect at any later time, or never.
const UNKNOWN_MAX: u32 = 6;

/// A key's value and the revision that set it, or `None` if the key does not exist.
pub(crate) type KeyState = Option<(Bytes, Revision)>;

#[derive(Default)]
pub(crate) struct History {
    /// Keys in use.
    active: BTreeMap<Bytes, KeyHistory>,
    /// Retired keys whose writes all have known outcomes, with the final state that they must have.
    settled: BTreeMap<Bytes, KeyState>,
    /// Retired keys that have writes of unknown outcome, with their operations.
    unsettled: BTreeMap<Bytes, Vec<Operation>>,
    checker: BackgroundChecker,
    pub(crate) counts: Counts,
}

/// Request counts by outcome.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// Requests that were executed and answered.
    pub(crate) acknowledged: u64,
    /// Those of them that went through gRPC.
    pub(crate) through_grpc: u64,
    /// Acknowledged writes that took effect.
    pub(crate) written: u64,
    /// Requests known to have had no effect.
    pub(crate) rejected: u64,
    /// Writes that may or may not have taken effect.
    pub(crate) unknown: u64,
}

#[derive(Default)]
struct KeyHistory {
    operations: Vec<Operation>,
    started: u32,
    in_flight: u32,
    unknown: u32,
    is_retired: bool,
}

/// How many histories got each verdict of the published checker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Verdicts {
    pub(crate) accepted: usize,
    pub(crate) rejected: usize,
    pub(crate) undecided: usize,
}

/// A history that a checker has rejected, with the verdicts of both.
pub(crate) struct Finding {
    pub(crate) violation: String,
    pub(crate) history: Vec<Operation>,
}

/// The input of the final audit: what each key must hold, and the violations not yet reported.
pub(crate) struct Expectations {
    pub(crate) settled: BTreeMap<Bytes, KeyState>,
    pub(crate) unsettled: BTreeMap<Bytes, Vec<Operation>>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) verdicts: Verdicts,
}

impl History {
    /// Records the start of a request. Returns `false` if the key is retired; do not send it then.
    pub(crate) fn begin(&mut self, key: &Bytes) -> bool {
        let is_closed = self.settled.contains_key(key) || self.unsettled.contains_key(key);
        if is_closed || self.active.get(key).is_some_and(|key_history| key_history.is_retired) {
            return false;
        }
        let key_history = self.active.entry(key.clone()).or_default();
        key_history.started += 1;
        key_history.in_flight += 1;
        true
    }

    /// Records the outcome of a request started with [`Self::begin`].
    pub(crate) fn end(&mut self, operation: Operation) {
        let key = operation.key.clone();
        let key_history = self.active.get_mut(&key).expect("begin was called");
        key_history.in_flight -= 1;
        match (&operation.result, operation.returned) {
            (Some(outcome), _) => {
                self.counts.acknowledged += 1;
                self.counts.written += u64::from(matches!(outcome, Outcome::Written { .. }));
            }
            (None, None) if operation.call != Call::Get => {
                self.counts.unknown += 1;
                key_history.unknown += 1;
            }
            (None, _) => self.counts.rejected += 1,
        }
        key_history.operations.push(operation);
        self.close(&key);
    }

    /// Returns whether the key should be retired.
    pub(crate) fn is_full(&self, key: &Bytes) -> bool {
        let is_full = |key_history: &KeyHistory| {
            key_history.started >= REQUESTS_MAX || key_history.unknown >= UNKNOWN_MAX
        };
        self.active.get(key).is_some_and(is_full)
    }

    /// Retires a key. Its history is checked once its last in-flight request ends.
    pub(crate) fn retire(&mut self, key: &Bytes) {
        if let Some(key_history) = self.active.get_mut(key) {
            key_history.is_retired = true;
        }
        self.close(key);
    }

    /// Retires all keys and waits for their checks. No request may be in flight.
    pub(crate) fn finish(mut self) -> Expectations {
        let keys: Vec<Bytes> = self.active.keys().cloned().collect();
        keys.iter().for_each(|key| self.retire(key));
        assert!(self.active.is_empty(), "a request is still in flight");
        let (settled, unsettled) = (self.settled, self.unsettled);
        let (findings, verdicts) = self.checker.finish();
        Expectations { settled, unsettled, findings, verdicts }
    }

    /// Takes the violations found so far.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        self.checker.findings.try_iter().collect()
    }

    fn close(&mut self, key: &Bytes) {
        let is_done =
            |key_history: &KeyHistory| key_history.is_retired && key_history.in_flight == 0;
        if !self.active.get(key).is_some_and(is_done) {
            return;
        }
        let key_history = self.active.remove(key).unwrap_or_default();
        match key_history.unknown {
            0 => drop(self.settled.insert(key.clone(), last_write(&key_history.operations))),
            _ => drop(self.unsettled.insert(key.clone(), key_history.operations.clone())),
        }
        self.checker.submit(key_history.operations);
    }
}

/// Returns the key's state after the write with the highest revision. All outcomes must be known.
fn last_write(operations: &[Operation]) -> KeyState {
    let writes = operations.iter().filter_map(|operation| match &operation.result {
        // A delete of a missing key changes nothing, and reports the revision of another write.
        Some(Outcome::Written { existed: false, .. })
            if matches!(operation.call, Call::Delete { .. }) =>
        {
            None
        }
        Some(Outcome::Written { revision, .. }) => Some((*revision, &operation.call)),
        _ => None,
    });
    match writes.max_by_key(|(revision, _)| *revision)? {
        (revision, Call::Set { value, .. }) => Some((value.clone(), revision)),
        _ => None,
    }
}

/// Checks histories on a background thread, so that clients are not delayed.
struct BackgroundChecker {
    histories: Sender<Vec<Operation>>,
    findings: Receiver<Finding>,
    thread: JoinHandle<Verdicts>,
}

impl BackgroundChecker {
    fn submit(&self, history: Vec<Operation>) {
        self.histories.send(history).expect("the checker thread is running");
    }

    fn finish(self) -> (Vec<Finding>, Verdicts) {
        drop(self.histories);
        let verdicts = self.thread.join().expect("the checker thread does not panic");
        (self.findings.iter().collect(), verdicts)
    }
}

impl Default for BackgroundChecker {
    fn default() -> Self {
        let (histories, submitted) = channel::<Vec<Operation>>();
        let (finding, findings) = channel();
        let thread = thread::spawn(move || {
            let mut verdicts = Verdicts::default();
            for history in submitted {
                if let Some(found) = check_history(history, &mut verdicts) {
                    let _ = finding.send(found);
                }
            }
            verdicts
        });
        Self { histories, findings, thread }
    }
}

/// Checks one key's history for linearizability. An inconclusive search of our checker is a finding
/// too. One of the published checker, which prunes less, is printed and counted in `verdicts`.
pub(crate) fn check_history(
    mut history: Vec<Operation>,
    verdicts: &mut Verdicts,
) -> Option<Finding> {
    let (ours, theirs) = (linearizability::check(&history), published::check(&history));
    let key = String::from_utf8_lossy(&history.first()?.key).into_owned();
    match theirs {
        Verdict::Accepted => verdicts.accepted += 1,
        Verdict::Rejected => verdicts.rejected += 1,
        Verdict::Undecided => {
            verdicts.undecided += 1;
            println!("  the published checker gave up on the history of {key}");
        }
    }
    let ours = match ours {
        Ok(()) if theirs != Verdict::Rejected => return None,
        Ok(()) => "Accepted".to_owned(),
        Err(violation) => violation.to_string(),
    };
    history.sort_by_key(|operation| operation.invoked);
    let violation = format!("history of {key}: the published checker: {theirs:?}; ours: {ours}");
    Some(Finding { violation, history })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use raft_kv_protocol::api::Condition;

    fn operation(time: u64, call: Call, result: Option<Outcome>) -> Operation {
        let returned = result.is_some().then_some(time + 1);
        Operation { client: 1, key: "key".into(), call, invoked: time, returned, result }
    }

    pub(crate) fn set(time: u64, value: &'static str, revision: Option<u64>) -> Operation {
        let call = Call::Set { value: value.into(), condition: Condition::Any };
        let written =
            |revision| Outcome::Written { revision: Revision(revision), existed: time > 0 };
        operation(time, call, revision.map(written))
    }

    pub(crate) fn get(time: u64, value: &'static str, revision: u64) -> Operation {
        let outcome = Outcome::Value { value: value.into(), revision: Revision(revision) };
        operation(time, Call::Get, Some(outcome))
    }

    fn expectations(operations: Vec<Operation>) -> Expectations {
        let mut history = History::default();
        assert!(operations.iter().all(|operation| history.begin(&operation.key)));
        operations.into_iter().for_each(|operation| history.end(operation));
        history.finish()
    }

    #[test]
    fn key_with_only_known_outcomes_must_hold_the_last_write() {
        let expectations =
            expectations(vec![set(4, "b", Some(7)), set(0, "a", Some(3)), get(8, "b", 7)]);
        assert!(expectations.findings.is_empty());
        assert_eq!(expectations.settled[&"key".into()], Some(("b".into(), Revision(7))));
    }

    #[test]
    fn key_with_an_unknown_outcome_is_left_to_the_search() {
        let expectations = expectations(vec![set(0, "a", Some(3)), set(4, "b", None)]);
        assert!(expectations.findings.is_empty() && expectations.settled.is_empty());
        assert_eq!(expectations.unsettled[&"key".into()].len(), 2);
    }

    #[test]
    fn stale_read_is_detected_by_both_checkers() {
        let history = vec![set(0, "a", Some(3)), set(2, "b", Some(4)), get(4, "a", 3)];
        let Expectations { findings, verdicts, .. } = expectations(history);
        assert!(findings[0].violation.contains("are not linearizable"));
        assert_eq!((verdicts.accepted, verdicts.rejected), (0, 1));
    }

    #[test]
    fn retired_key_is_checked_after_its_last_request_ends() {
        let mut history = History::default();
        let key = Bytes::from("key");
        assert!(history.begin(&key) && history.begin(&key));
        history.end(set(0, "a", Some(3)));
        history.retire(&key);
        assert!(history.settled.is_empty());
        assert!(!history.begin(&key), "the key is retired");
        history.end(set(2, "b", Some(4)));
        assert_eq!(history.settled[&key], Some(("b".into(), Revision(4))));
        assert!(!history.begin(&key), "the key has been checked");
    }
}
