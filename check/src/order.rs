//! Merges the nodes' lines into one order, in which a receive follows its send. This needs no
//! clock, but times are used where they can tell the order of several files.
//!
//! Messages have no IDs, so a receive belongs to any send with the same content. That is enough,
//! because Raft tolerates duplicates: every such order is a run that could have happened.

use crate::trace::{Body, Event, Message, NodeId, Step, Trace};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The sends and receives of one message.
#[derive(Clone, Default)]
struct Traffic {
    /// The number of sends that are not in the order yet.
    unsent: usize,
    /// The file of the last send.
    file: usize,
    latest_send: Option<usize>,
    in_flight: Vec<usize>,
}

/// How well a step fits at the end of the order. Less is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Ready,
    /// It would receive a duplicate, although another file has more sends.
    Duplicate,
    /// It would receive a message that has not been sent. Only a cycle forces that.
    Early,
}

fn fit(step: &Step, traffic: &[Traffic]) -> Fit {
    let Event::Receive { message, .. } = step.event else { return Fit::Ready };
    match &traffic[message] {
        Traffic { unsent: 0, .. } => Fit::Ready,
        Traffic { latest_send: None, .. } => Fit::Early,
        it if it.in_flight.is_empty() && it.file != step.file => Fit::Duplicate,
        _ => Fit::Ready,
    }
}

/// Orders the steps, and links sends and receives. A single file keeps its order if that is causal.
pub(crate) fn sort(trace: &mut Trace) {
    let mut traffic = vec![Traffic::default(); trace.messages.len()];
    let first_file = trace.steps.first().map(|step| step.file);
    let is_one_file = trace.steps.iter().all(|step| Some(step.file) == first_file);
    let is_timed = trace.steps.iter().all(|step| step.time_ms.is_some());
    let rank = |step: &Step| {
        let time_us = step.time_ms.filter(|_| is_timed && !is_one_file).map(|ms| (ms * 1e3) as i64);
        (time_us, step.line)
    };
    let mut queues = Vec::from_iter(trace.nodes.iter().map(|_| VecDeque::new()));
    for step in trace.steps.drain(..) {
        if let Event::Send { message, .. } = step.event {
            traffic[message].unsent += 1;
            traffic[message].file = step.file;
        }
        queues[trace.nodes.partition_point(|node| *node < step.node)].push_back(step);
    }
    loop {
        let heads = queues.iter_mut().filter(|queue| !queue.is_empty());
        let next = heads.min_by_key(|queue| (fit(&queue[0], &traffic), rank(&queue[0])));
        let Some(mut step) = next.and_then(VecDeque::pop_front) else { break };
        let position = trace.steps.len();
        match &mut step.event {
            Event::Send { message, .. } => {
                let traffic = &mut traffic[*message];
                traffic.unsent -= 1;
                traffic.latest_send = Some(position);
                traffic.in_flight.push(position);
            }
            Event::Receive { message, sent } => {
                *sent = traffic[*message].in_flight.pop().or(traffic[*message].latest_send);
                if let Some(Event::Send { received, .. }) =
                    sent.map(|it| &mut trace.steps[it].event)
                {
                    received.get_or_insert(position);
                }
            }
            _ => {}
        }
        trace.steps.push(step);
    }
    // A file that is the concatenation of the nodes' files has to be reordered throughout.
    let moved = trace.steps.windows(2).filter(|pair| rank(&pair[1]) < rank(&pair[0])).count();
    trace.given.real_order = (is_one_file || is_timed) && moved <= trace.steps.len() / 50;
    link_changed_replies(trace, &traffic);
    trace.notes.extend(unmatched_note(trace));
}

/// Links a reply that was never sent as it arrived to the opposite answer, if its sender has given
/// that on the same link and in the same term, and it has not arrived.
fn link_changed_replies(trace: &mut Trace, traffic: &[Traffic]) {
    // Two ends that print different optional fields never match, although nothing has changed.
    let shape = |reply: &Message| {
        let has_index = matches!(reply.body, Body::AppendEntriesReply { match_index: Some(_), .. });
        (reply.request_term.is_some(), has_index)
    };
    let answer = |reply: &Message, agrees: bool| {
        let is_vote = matches!(reply.body, Body::RequestVoteReply { .. });
        (reply.from, reply.to, reply.answered_term(), is_vote, agrees)
    };
    let mut shapes = BTreeMap::new();
    let mut undelivered = BTreeMap::<_, Vec<usize>>::new();
    for position in 0..trace.steps.len() {
        let Some(reply) = trace.message(position) else { continue };
        let Some(agrees) = reply.agrees() else { continue };
        let (same, opposite) = (answer(reply, agrees), answer(reply, !agrees));
        match trace.steps[position].event {
            Event::Send { received, .. } => {
                shapes.insert(same, shape(reply));
                undelivered.entry(same).or_default().extend(received.is_none().then_some(position));
            }
            // In a cycle, a receive can precede its send.
            Event::Receive { message, sent: None }
                if traffic[message].latest_send.is_none()
                    && shapes.get(&same).is_none_or(|sent| *sent == shape(reply)) =>
            {
                let Some(send) = undelivered.get_mut(&opposite).and_then(Vec::pop) else {
                    continue;
                };
                trace.steps[position].event = Event::Receive { message, sent: Some(send) };
                if let Event::Send { received, .. } = &mut trace.steps[send].event {
                    *received = Some(position);
                }
            }
            _ => {}
        }
    }
}

fn unmatched_note(trace: &Trace) -> Option<String> {
    let is_unmatched =
        |step: &usize| matches!(trace.steps[*step].event, Event::Receive { sent: None, .. });
    let mut unmatched = (0..trace.steps.len()).filter(is_unmatched);
    let first = unmatched.next()?;
    let mut note = format!(
        "Messages were received without an earlier send that has the same fields: {}, first at {}.",
        unmatched.count() + 1,
        trace.place(first)
    );
    let printing = BTreeSet::<NodeId>::from_iter(trace.steps.iter().map(|step| step.node));
    if let Some(absent) = trace.nodes.iter().find(|node| !printing.contains(node)) {
        note += &format!(" Node {absent} prints nothing, so a file may be missing.");
    }
    Some(note)
}
