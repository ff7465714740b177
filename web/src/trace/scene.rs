//! A replay as a scene, for the same widgets that show simulations.

use super::replay::{NodeState, Replay, time_of};
use crate::simulation::event::{EventKind, RunEvent};
use crate::simulation::message::MessageKind;
use crate::simulation::record::Arrow;
use crate::simulation::role::Role;
use crate::simulation::selection::Selection;
use crate::view::layout::Layout;
use crate::view::options::ViewOptions;
use crate::view::scene::logs::{Cell, Logs, Progress, Row};
use crate::view::scene::{Message, Node, Scene};
use raft_kv_check::{self as check, Body, Event, State};
use raft_kv_protocol::id::{EntryId, Index, NodeId, Term};
use std::rc::Rc;

/// A message that is never received travels for this many steps.
const LOST_AFTER_STEPS: usize = 6;

/// How many steps are searched for messages that are still in flight.
const FLIGHT_STEPS_MAX: usize = 400;

fn state(replay: &Replay, node: check::NodeId) -> Option<&State> {
    match &replay.trace().steps[replay.nodes.get(&node)?.state?].event {
        Event::State(state) => Some(state),
        _ => None,
    }
}

/// The cluster at the cursor. The node and the message of the current step are selected.
pub fn scene(replay: &Replay, options: &ViewOptions, is_playing: bool) -> Scene {
    let shown = &replay.shown_nodes;
    let actor = replay.trace().steps[replay.step()].node;
    let ids = Vec::from_iter(shown.iter().map(|node| NodeId((*node).into())));
    let layout = Layout::new(&ids, options.viewport, &|_, _| false);
    let node = |(&node, &id)| {
        let span = replay.span(node, replay.step());
        let (role, term) = span.map_or((Role::Unreachable, Term(0)), |span| (span.role, span.term));
        Node {
            position: layout.slot(id).position,
            vote: state(replay, node).and_then(|state| state.vote).map(|vote| NodeId(vote.into())),
            commit: Index(replay.nodes.get(&node).map_or(0, |node| node.commit)),
            selected: node == actor && !is_playing,
            ..Node::new(id, role, term)
        }
    };
    let removal = replay.removed.map(|range| RunEvent {
        id: 0,
        step: replay.step() as u64,
        at: replay.now(),
        node: Some(NodeId(actor.into())),
        actor: "",
        term: Term(0),
        text: String::new(),
        reason: String::new(),
        source: None,
        kind: EventKind::Detail,
        committed: None,
        truncated: Some(range.map(Index)),
    });
    // The columns would jump back and forth during playback.
    let selection = (!is_playing).then_some(Selection::Entry(Index(replay.focus)));
    Scene {
        now: replay.now(),
        nodes: shown.iter().zip(&ids).map(node).collect(),
        messages: messages(replay, &layout, &ids, is_playing),
        logs: logs(replay, shown, &ViewOptions { selection, ..*options }),
        events: removal.into_iter().map(Rc::new).collect(),
        layout,
        ..Scene::default()
    }
}

fn logs(replay: &Replay, shown: &[check::NodeId], options: &ViewOptions) -> Logs {
    let last = replay.nodes.values().map(|node| node.log.last().index).max().unwrap_or(0);
    let indexes = options.log_indexes(Index(last));
    let states = shown.iter().filter_map(|node| Some((*node, state(replay, *node)?)));
    let leader = states.filter(|(_, it)| it.role == check::Role::Leader).max_by_key(|it| it.1.term);
    let blank = NodeState::default();
    let row = |id: &check::NodeId| {
        let node = replay.nodes.get(id).unwrap_or(&blank);
        let mut cells = Vec::from_iter(indexes.iter().map(|index| cell(node, index.0)));
        if (1..indexes[0].0).contains(&node.log.last().index) {
            cells[0] = Cell::Behind(Index(node.log.last().index));
        }
        let find =
            |list: &[(_, u64)]| Index(list.iter().find(|it| it.0 == *id).map_or(0, |it| it.1));
        let progress = leader.filter(|(leader, _)| leader != id).map(|(_, state)| Progress {
            match_index: find(&state.match_index),
            next_index: find(&state.next_index),
        });
        Row { cells, progress, snapshot: Index(node.log.base().index) }
    };
    Logs { rows: shown.iter().map(row).collect(), indexes, selected: None }
}

fn cell(node: &NodeState, index: u64) -> Cell {
    let base = node.log.base();
    match node.log.entry(index) {
        Some(entry) => Cell::Entry {
            term: Term(entry.term),
            label: entry.command.as_ref().map_or("", |command| &command.label).to_owned(),
            // A trace does not show the disk.
            durable: false,
            committed: index <= node.commit,
            applied: index <= node.applied,
        },
        None if index > base.index => Cell::Empty,
        None => Cell::Compacted(EntryId { term: Term(base.term), index: Index(base.index) }),
    }
}

/// The journey of the message that a step sends, until the step `received` or its first receipt.
fn arrow(replay: &Replay, step: usize, received: Option<usize>) -> Option<Arrow> {
    let Event::Send { received: first, .. } = replay.trace().steps[step].event else { return None };
    let message = replay.trace().message(step).filter(|message| message.from != message.to)?;
    let (kind, reply) = match &message.body {
        Body::RequestVote { .. } => (MessageKind::Vote, None),
        Body::RequestVoteReply { granted } => (MessageKind::Vote, Some(*granted)),
        Body::PreVote => (MessageKind::PreVote, None),
        Body::PreVoteReply { granted } => (MessageKind::PreVote, Some(*granted)),
        Body::AppendEntries { terms, .. } if terms.is_empty() => (MessageKind::Heartbeat, None),
        Body::AppendEntries { terms, .. } => (MessageKind::Append(terms.len()), None),
        Body::AppendEntriesReply { success, .. } => (MessageKind::Append(1), Some(*success)),
        Body::InstallSnapshot { .. } => (MessageKind::Snapshot, None),
        Body::InstallSnapshotReply => (MessageKind::Snapshot, Some(true)),
        Body::Other { .. } => (MessageKind::Forward, None),
    };
    let arrival = received.or(first).unwrap_or(step + LOST_AFTER_STEPS);
    Some(Arrow {
        step: arrival as u64,
        id: step as u64,
        from: NodeId(message.from.into()),
        to: NodeId(message.to.into()),
        sent: time_of(step),
        arrived: time_of(arrival),
        kind,
        reply,
        term: Term(message.term),
        lost: first.is_none(),
    })
}

/// The messages that are in flight at the cursor. One that the current step receives, or that has
/// led to its finding, is included even if it is very late, a duplicate, or already handled.
fn arrows(replay: &Replay) -> impl Iterator<Item = Arrow> {
    let step = replay.step();
    let sent_to = |step: usize| match replay.trace().steps[step].event {
        Event::Receive { sent, .. } => sent,
        _ => None,
    };
    let finding = replay.findings().find(|(found, _)| *found == step);
    let current = sent_to(step).or_else(|| sent_to(finding?.1?));
    let sends = step.saturating_sub(FLIGHT_STEPS_MAX)..=step;
    let others = sends.filter(move |sent| Some(*sent) != current);
    (others.filter_map(move |sent| arrow(replay, sent, None)))
        .chain(current.and_then(|sent| arrow(replay, sent, Some(step))))
        .filter(move |arrow| arrow.step >= step as u64)
}

fn messages(replay: &Replay, layout: &Layout, ids: &[NodeId], is_playing: bool) -> Vec<Message> {
    let step = replay.step();
    let message = |arrow: Arrow| {
        let lane = layout.lane(Some(arrow.from), Some(arrow.to));
        let elapsed = (replay.now().0 - arrow.sent.0) as f64;
        let progress = (elapsed / (arrow.arrived.0 - arrow.sent.0) as f64).min(1.0);
        let has_arrived = arrow.step == step as u64;
        Message {
            id: arrow.id,
            kind: arrow.kind,
            reply: arrow.reply,
            term: arrow.term,
            position: lane.at(0.1 + progress * if arrow.lost { 0.4 } else { 0.8 }),
            heading: lane.heading,
            lost: arrow.lost && has_arrived,
            held: false,
            delayed: false,
            can_duplicate: false,
            selected: !is_playing && (arrow.id == step as u64 || (has_arrived && !arrow.lost)),
        }
    };
    let is_shown = |arrow: &Arrow| ids.contains(&arrow.from) && ids.contains(&arrow.to);
    arrows(replay).filter(is_shown).map(message).collect()
}
