//! Builds the list of the user's requests.

mod diagnosis;

use crate::simulation::run::Run;
use crate::simulation::text;
use crate::view::scene::{Request, Scene};
use diagnosis::Severity;
use raft_kv_sim::PendingOperation;
use raft_kv_sim::display::Abbreviated;
use raft_kv_sim::linearizability::{Operation, Outcome};

/// The maximum number of requests in a scene.
const REQUESTS_MAX: usize = 12;

/// The latest requests, newest first.
pub(super) fn build(run: &Run, scene: &Scene) -> Vec<Request> {
    let sim = run.sim();
    let current = sim.pending_operation();
    let has_wrong_response = sim
        .harm()
        .is_some_and(|harm| harm.kind.property() == raft_kv_sim::Property::Linearizability);
    let request = |&id: &usize| match &current {
        Some(current) if current.operation == id => pending(run, scene, current),
        // A wrong response ends the run, so it belongs to the last operation.
        _ if has_wrong_response && id + 1 == sim.history().len() => {
            Request { succeeded: Some(false), ..ended(id, &sim.history()[id]) }
        }
        _ => ended(id, &sim.history()[id]),
    };
    sim.scripted_operations().iter().rev().take(REQUESTS_MAX).map(request).collect()
}

fn pending(run: &Run, scene: &Scene, pending: &PendingOperation) -> Request {
    let diagnosis = diagnosis::diagnose(run, scene, pending);
    let mut reason = diagnosis.reason;
    if pending.sent > 1 {
        reason += &format!(" Sent {} times so far.", pending.sent);
    }
    if pending.queued > 0 {
        reason += &format!(" {} more queued.", pending.queued);
    }
    Request {
        id: pending.operation as u64,
        label: text::operation(&run.sim().history()[pending.operation]),
        succeeded: None,
        status: diagnosis.status,
        reason: Some(reason),
        stalled: diagnosis.severity != Severity::Normal,
        lost: diagnosis.severity == Severity::Lost,
    }
}

fn ended(id: usize, operation: &Operation) -> Request {
    let latency_ms = operation.returned.map_or(0, |time| (time - operation.invoked) / 1_000);
    let success = |result: &str| (Some(true), format!("{result} ({latency_ms} ms)"));
    let (succeeded, status) = match &operation.result {
        Some(Outcome::Written { revision, .. }) => success(&format!("OK, revision {revision}")),
        Some(Outcome::Value { value, .. }) if value.is_empty() => success("Empty value"),
        Some(Outcome::Value { value, .. }) => success(&format!("Returned {}", Abbreviated(value))),
        Some(Outcome::NotFound) => success("Key not found"),
        Some(Outcome::ConditionFailed { .. }) => (Some(false), "Condition failed".to_owned()),
        None if operation.returned.is_some() => (Some(false), "Rejected".to_owned()),
        None => (None, "Outcome unknown".to_owned()),
    };
    let label = text::operation(operation);
    Request { id: id as u64, label, succeeded, status, reason: None, stalled: false, lost: false }
}
