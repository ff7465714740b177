//! Builds the list of the user's requests.

mod diagnosis;

use crate::simulation::run::Run;
use crate::simulation::text;
use crate::view::scene::{Request, Scene};
use diagnosis::Severity;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::display::Abbreviated;
use raft_kv_sim::linearizability::{Operation, Outcome};
use raft_kv_sim::{AppendedEntry, Fate, PendingOperation, Property, ScriptedRequest, Sim};
use std::time::Duration;

/// The maximum number of requests in a scene, apart from older ones that have not ended.
const REQUESTS_MAX: usize = 12;

/// How far back such an older request can be: the simulator lets 64 of either kind wait.
const WAITING_MAX: usize = 2 * 64 + REQUESTS_MAX;

/// The latest requests, newest first.
pub(super) fn build(run: &Run, scene: &Scene) -> Vec<Request> {
    let sim = run.sim();
    let pending: Vec<PendingOperation> = sim.pending_operations().collect();
    let describe = |(id, scripted): (usize, &ScriptedRequest)| {
        let request = Request {
            id: id as u64,
            label: text::operation(&scripted.key, &scripted.call),
            succeeded: None,
            status: String::new(),
            reason: None,
            aftermath: None,
            changed_at: None,
            stalled: false,
            lost: false,
        };
        let in_flight = pending.iter().find(|it| Some(it.operation) == scripted.operation);
        let request = match (scripted.ended_at.zip(scripted.operation), in_flight) {
            (Some((at, operation)), _) => return ended(sim, request, scripted, at, operation),
            (None, Some(pending)) => sent(run, scene, request, pending),
            (None, None) => unsent(request, scripted),
        };
        let waited = duration(scene.now - scripted.issued_at);
        Request { reason: request.reason.map(|it| format!("{it} ({waited} so far)")), ..request }
    };
    let count = sim.scripted_requests().len();
    (sim.scripted_requests().iter().enumerate().rev().take(WAITING_MAX))
        .filter(|(id, request)| id + REQUESTS_MAX >= count || request.ended_at.is_none())
        .map(describe)
        .collect()
}

fn unsent(request: Request, scripted: &ScriptedRequest) -> Request {
    let Some(place) = scripted.place else {
        let reason = "Queued, because the client sends one request at a time.".to_owned();
        return Request { status: "Queued".to_owned(), reason: Some(reason), ..request };
    };
    Request {
        status: format!("Node {place}’s side has no leader"),
        reason: Some(format!("The client waits until the side of node {place} has a leader.")),
        changed_at: Some(scripted.issued_at),
        stalled: true,
        ..request
    }
}

fn sent(run: &Run, scene: &Scene, request: Request, pending: &PendingOperation) -> Request {
    let diagnosis = diagnosis::diagnose(run, scene, pending);
    let mut reason = diagnosis.reason;
    if pending.sent > 1 {
        reason += &format!(" Sent {} times.", pending.sent);
    }
    Request {
        status: diagnosis.status,
        reason: Some(reason),
        changed_at: Some(Instant(run.sim().history()[pending.operation].invoked)),
        stalled: diagnosis.severity != Severity::Normal,
        lost: diagnosis.severity == Severity::Lost && pending.will_retry,
        ..request
    }
}

/// Describes a request that ended at `at`, with the operation at `position` in the history.
fn ended(
    sim: &Sim,
    request: Request,
    scripted: &ScriptedRequest,
    at: Instant,
    position: usize,
) -> Request {
    let Operation { result, returned, .. } = &sim.history()[position];
    let request = Request { changed_at: Some(at), ..request };
    let took = duration(at - scripted.issued_at);
    let (succeeded, status) = match result {
        Some(Outcome::Written { revision, .. }) => (true, format!("OK, revision {revision}")),
        Some(Outcome::Value { value, .. }) if value.is_empty() => (true, "Empty value".to_owned()),
        Some(Outcome::Value { value, .. }) => (true, format!("Returned {}", Abbreviated(value))),
        Some(Outcome::NotFound) => (true, "Key not found".to_owned()),
        Some(Outcome::ConditionFailed { .. }) => (false, "Condition failed".to_owned()),
        None if returned.is_some() && scripted.entry.is_none() => {
            (false, diagnosis::explain_error(scripted.error).0.to_owned())
        }
        None => return unconfirmed(request, scripted.entry, &took),
    };
    // A wrong response ends the run, so it is the one that has just arrived.
    let is_wrong = at == sim.now()
        && sim.harm().is_some_and(|harm| harm.kind.property() == Property::Linearizability);
    let succeeded = Some(succeeded && !is_wrong);
    Request { succeeded, status: format!("{status} ({took})"), ..request }
}

/// Describes a write whose client has given up. The logs show what the client cannot know.
fn unconfirmed(request: Request, entry: Option<AppendedEntry>, took: &str) -> Request {
    let fact = format!("The client gave up after {took}, without a confirmation.");
    let Some(AppendedEntry { node, id, fate }) = entry else {
        return Request { status: "Outcome unknown".to_owned(), aftermath: Some(fact), ..request };
    };
    let index = id.index;
    let (succeeded, status, aftermath) = match fate {
        None => (
            None,
            format!("Entry {index} is uncommitted"),
            format!("{fact} Node {node} has the write as entry {index}, uncommitted."),
        ),
        Some((Fate::Committed, _)) => (
            None,
            "Committed, but not confirmed".to_owned(),
            format!("{fact} The write was committed as entry {index} all the same."),
        ),
        Some((Fate::Replaced, _)) => (
            Some(false),
            format!("Entry {index} was replaced"),
            format!(
                "Entry {index} on node {node} was replaced by a later leader's (§5.3), so the \
                 write never took effect. {fact}"
            ),
        ),
    };
    let changed_at = request.changed_at.max(fate.map(|(_, at)| at));
    Request { succeeded, status, aftermath: Some(aftermath), changed_at, ..request }
}

fn duration(time: Duration) -> String {
    match time.as_millis() {
        ms @ ..1_000 => format!("{ms} ms"),
        ms => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
    }
}
