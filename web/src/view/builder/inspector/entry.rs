//! The inspector's contents for a log index, at which nodes may hold different entries.

use crate::simulation::event::{EventKind, RunEvent};
use crate::simulation::record::newest;
use crate::simulation::run::Run;
use crate::view::log::{Log, condition};
use crate::view::query;
use crate::view::scene::inspector::{EVENTS_MAX, Fact, Inspector};
use crate::view::scene::logs::Cell;
use raft_kv_consensus::Event;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_sim::display::DisplayCondition;
use raft_kv_sim::trace::TraceEvent;
use raft_kv_sim::{Node, Sim};
use std::rc::Rc;

type NodeLog<'a> = (NodeId, Log<'a>);

pub(super) fn inspect(run: &Run, index: Index) -> Inspector {
    let (sim, events) = (run.sim(), query::past_events(run));
    let logs: Vec<NodeLog<'_>> =
        sim.nodes().map(Node::id).filter_map(|id| Some((id, Log::of(run, id)?))).collect();
    let first_commit = events
        .iter()
        .find(|event| event.kind == EventKind::Committed && event.committed >= Some(index));
    let mut facts = replicas(&logs, index);
    facts.extend(commitment(sim, &logs, index, first_commit));
    facts.extend(effect(sim, &logs, index));
    let events = newest(events, EVENTS_MAX, &|event| {
        first_commit.is_some_and(|commit| commit.id == event.id) || subject(event) == Some(index)
    });
    Inspector { title: format!("Entry {index}"), facts, events, related: Vec::new() }
}

/// One fact for each distinct entry and storage state, with the nodes that have it.
fn replicas(logs: &[NodeLog<'_>], index: Index) -> Vec<Fact> {
    let mut groups: Vec<(Fact, Vec<NodeId>)> = Vec::new();
    for (id, log) in logs {
        let fact = match log.cell(index) {
            Cell::Entry { term, label, durable, .. } => Fact::new(
                if durable { "On disk" } else { "In memory" },
                format!("{label} from term {term}{}: ", caveat(log, index).unwrap_or_default()),
            ),
            Cell::Compacted(_) => Fact::new("In a snapshot", ""),
            Cell::Empty | Cell::Behind(_) | Cell::Unknown => continue,
        };
        match groups.iter_mut().find(|(other, _)| *other == fact) {
            Some((_, nodes)) => nodes.push(*id),
            None => groups.push((fact, vec![*id])),
        }
    }
    if groups.is_empty() {
        return vec![Fact::new("Stored on", "no node")];
    }
    let groups = groups.into_iter();
    groups.map(|(fact, nodes)| Fact::new(fact.name, fact.value + &node_list(&nodes))).collect()
}

/// Why a write may change nothing, as a trailing clause.
fn caveat(log: &Log<'_>, index: Index) -> Option<String> {
    let [command] = log.commands(index).try_into().ok()?;
    // Only the session distinguishes a retry from a new write with the same content (§8).
    let is_original = |earlier: &u64| log.has_session(Index(*earlier), command.session);
    let mut earlier = log.base().index.0 + 1..index.0;
    if let Some(original) = command.session.and_then(|_| earlier.find(is_original)) {
        return Some(format!(", a retry of entry {original}"));
    }
    Some(format!(", only{}", DisplayCondition(&condition(&command.write)?)))
}

/// Whether the index is committed, and which nodes know that. Followers learn it after the leader.
fn commitment(
    sim: &Sim,
    logs: &[NodeLog<'_>],
    index: Index,
    first_commit: Option<&Rc<RunEvent>>,
) -> Vec<Fact> {
    let cells = || logs.iter().map(|(id, log)| (*id, log.cell(index)));
    let informed: Vec<NodeId> = cells()
        .filter(|(_, cell)| {
            matches!(cell, Cell::Entry { committed: true, .. } | Cell::Compacted(_))
        })
        .map(|(id, _)| id)
        .collect();
    let has_conflict = |winner| {
        cells().any(|(_, cell)| matches!(cell, Cell::Entry { term, .. } if term != winner))
    };
    let value = match sim.committed_term(index) {
        Some(term) if has_conflict(term) => format!("only the entry from term {term}"),
        None if informed.is_empty() && first_commit.is_none() => "not yet".to_owned(),
        _ => "yes".to_owned(),
    };
    let mut facts = vec![Fact::new("Committed", value).caused_by(first_commit)];
    if !informed.is_empty() {
        facts.push(Fact::new("Commit known to", node_list(&informed)));
    }
    facts
}

/// Whether an applied write changed a key, according to the checker's reference model. After a
/// violation, the nodes may differ from that model.
fn effect(sim: &Sim, logs: &[NodeLog<'_>], index: Index) -> Option<Fact> {
    let is_applied_write = logs.iter().any(|(_, log)| {
        matches!(log.cell(index), Cell::Entry { applied: true, .. })
            && !log.commands(index).is_empty()
    });
    (is_applied_write && sim.violation().is_none()).then(|| {
        let took_effect = sim.effects().iter().any(|effect| effect.index == index);
        Fact::new("Took effect", if took_effect { "yes" } else { "no; it changed no key" })
    })
}

/// The single log entry that an event is about, if there is one.
fn subject(event: &RunEvent) -> Option<Index> {
    if let Some(receipt) = event.response().and_then(|it| it.as_ref().ok()?.receipt()) {
        return Some(receipt.index);
    }
    match event.source.as_ref()? {
        TraceEvent::Started { last, .. }
        | TraceEvent::Raft(
            Event::Committed { to: last }
            | Event::SnapshotTaken { last }
            | Event::SnapshotInstalled { last }
            | Event::SnapshotRejected { last },
        ) => Some(last.index),
        TraceEvent::Raft(Event::Truncated { from, last }) if from == last => Some(*from),
        _ => None,
    }
}

fn node_list(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}
