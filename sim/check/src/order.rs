//! Merges the nodes' lines into one order without a clock: a receive must follow its send.
//!
//! Messages have no IDs, so a receive belongs to any send with the same content. That is enough,
//! because Raft tolerates duplicates: every such order is a run that could have happened.

use crate::trace::{Event, Step, Trace};
use std::collections::VecDeque;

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
    let mut queues = Vec::from_iter(trace.nodes.iter().map(|_| VecDeque::new()));
    for step in trace.steps.drain(..) {
        if let Event::Send { message, .. } = step.event {
            traffic[message].unsent += 1;
            traffic[message].file = step.file;
        }
        queues[trace.nodes.partition_point(|node| *node < step.node)].push_back(step);
    }
    let (mut unmatched, mut first_unmatched) = (0, None);
    loop {
        let heads = queues.iter_mut().filter(|queue| !queue.is_empty());
        let next = heads.min_by_key(|queue| (fit(&queue[0], &traffic), queue[0].line));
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
                } else {
                    unmatched += 1;
                    first_unmatched.get_or_insert(position);
                }
            }
            _ => {}
        }
        trace.steps.push(step);
    }
    if let Some(first) = first_unmatched {
        trace.notes.push(format!(
            "Messages were received without an earlier send that has the same fields: {unmatched}, \
             first at {}. A file may be missing.",
            trace.place(first)
        ));
    }
}
