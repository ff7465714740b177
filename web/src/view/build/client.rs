//! What the visitor's client asked for, and how far it has come.

use crate::simulation::run::Run;
use crate::simulation::text;
use crate::view::scene::Request;
use raft_core::raft::message::Payload;
use raft_core::store::command::Command;
use raft_sim::PendingOperation;
use raft_sim::display::Abbreviated;
use raft_sim::linearizability::{Operation, Outcome};

/// The most client requests shown.
const REQUESTS_MAX: usize = 12;

/// How far back in the leader's log a write under way is looked for: others may come before it, not
/// many.
const ENTRIES_MAX: u64 = 64;

/// What it asked for, newest first.
pub(super) fn requests(run: &Run) -> Vec<Request> {
    let sim = run.sim();
    let asking = sim.pending_operation();
    let places = sim.scripted_operations().iter().rev().take(REQUESTS_MAX);
    let asked = places.map(|place| (*place, &sim.history()[*place]));
    let request = |(id, operation): (usize, &Operation)| match &asking {
        Some(asking) if asking.operation == id => Request {
            id: id as u64,
            asks: text::operation(operation),
            done: None,
            answer: under_way(run, asking),
        },
        _ => request(id as u64, operation),
    };
    asked.map(request).collect()
}

/// How far the question has come that the client waits for.
fn under_way(run: &Run, asking: &PendingOperation) -> String {
    let again = match asking.sent {
        0 | 1 => String::new(),
        sent => format!(", asked {sent} times"),
    };
    let more = match asking.queued {
        0 => String::new(),
        queued => format!("; {queued} more to come"),
    };
    let where_it_is = match (in_log(run, asking), asking.node, asking.error) {
        (Some(entry), ..) => entry,
        (None, Some(node), _) => format!("waits for node {node}"),
        (None, None, Some(code)) => format!("“{}”: asks again soon", code.replace('_', " ")),
        (None, None, None) => "looks for a node".to_owned(),
    };
    format!("{where_it_is}{again}{more}")
}

/// A write that has become an entry: how many disks hold it, and whether that is enough.
fn in_log(run: &Run, asking: &PendingOperation) -> Option<String> {
    asking.session?;
    let leader = super::latest_leader(run.sim())?.raft();
    let last = leader.log().last_index();
    let is_it = |payload: &Payload| match payload {
        Payload::Command(bytes) => {
            Command::decode(bytes).is_some_and(|command| command.session == asking.session)
        }
        Payload::Noop | Payload::Configuration(_) => false,
    };
    let mut latest = (last.0.saturating_sub(ENTRIES_MAX)..=last.0).rev().map(raft_core::id::Index);
    let index = latest
        .find(|index| leader.log().entry(*index).is_some_and(|entry| is_it(&entry.payload)))?;
    if index <= leader.commit_index() {
        return Some(format!("entry {index} is committed, the client has not heard"));
    }
    let (disks, all) =
        (super::disks(run, leader, index), leader.configuration().all_voters().count());
    Some(format!("entry {index} is on {disks} of {all} disks"))
}

fn request(id: u64, operation: &Operation) -> Request {
    let asks = text::operation(operation);
    let took_ms = operation.returned.map(|returned| (returned - operation.invoked) / 1_000);
    let took = took_ms.map_or_else(String::new, |ms| format!(", after {ms} ms"));
    let (done, answer) = match (&operation.result, operation.returned) {
        (Some(Outcome::Written { revision, .. }), _) => {
            (Some(true), format!("revision {revision}{took}"))
        }
        (Some(Outcome::Value { value, .. }), _) if value.is_empty() => {
            (Some(true), format!("an empty value{took}"))
        }
        (Some(Outcome::Value { value, .. }), _) => {
            (Some(true), format!("{}{took}", Abbreviated(value)))
        }
        (Some(Outcome::NotFound), _) => (Some(true), format!("no such key{took}")),
        (Some(Outcome::ConditionFailed { .. }), _) => (Some(false), "condition failed".to_owned()),
        (None, Some(_)) => (Some(false), "refused".to_owned()),
        (None, None) => (None, "outcome unknown".to_owned()),
    };
    Request { id, asks, done, answer }
}
