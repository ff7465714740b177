//! The client requests of a run, as far as the timeline has rows for them.

use crate::simulation::record::retention::{ITEMS_MAX, trim_oldest};
use crate::simulation::text;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Sim;

/// The number of concurrent requests that are recorded. The timeline has a row for each.
pub const REQUEST_ROWS: usize = 2;

/// A client operation, from invocation to response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestSpan {
    /// The step of the invocation.
    pub step: u64,
    /// The operation's index in [`Sim::history`].
    pub operation: usize,
    /// The time of the invocation.
    pub from: Instant,
    /// The step and time at which the client received the response or gave up.
    pub until: Option<(u64, Instant)>,
    /// Whether the operation was executed, or `None` while the outcome is unknown.
    pub executed: Option<bool>,
    /// A short label, such as `x = 1`.
    pub text: String,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    /// In order of invocation.
    spans: Vec<RequestSpan>,
    /// The history indexes of the spans that have not ended. At most [`REQUEST_ROWS`].
    pending: Vec<usize>,
    /// The length of the history at the last update.
    history_len: usize,
}

impl Requests {
    /// Ends and starts the spans of the operations that returned or were invoked in this step.
    pub(super) fn update(&mut self, step: u64, sim: &Sim) {
        let history = sim.history();
        self.pending.retain(|index| {
            let operation = &history[*index];
            if sim.is_in_flight(*index) {
                return true;
            }
            if let Some(span) = self.spans.iter_mut().rfind(|span| span.operation == *index) {
                span.until = Some((step, sim.now()));
                span.executed = operation.returned.map(|_| operation.result.is_some());
            }
            false
        });
        for index in (self.history_len..history.len()).take(REQUEST_ROWS - self.pending.len()) {
            self.spans.push(RequestSpan {
                step,
                operation: index,
                from: Instant(history[index].invoked),
                until: None,
                executed: None,
                text: text::operation(&history[index].key, &history[index].call),
            });
            self.pending.push(index);
        }
        self.history_len = history.len();
        trim_oldest(&mut self.spans, ITEMS_MAX);
    }

    /// Reverts to the state after `step`, at which `sim` is.
    pub(super) fn truncate(&mut self, step: u64, sim: &Sim) {
        self.spans.retain(|span| span.step <= step);
        self.pending.clear();
        for span in &mut self.spans {
            if span.until.is_none_or(|(end, _)| end > step) {
                self.pending.push(span.operation);
                (span.until, span.executed) = (None, None);
            }
        }
        self.history_len = sim.history().len();
    }

    pub(super) fn between(
        &self,
        from: Instant,
        until: Instant,
    ) -> impl Iterator<Item = &RequestSpan> {
        let started = &self.spans[..self.spans.partition_point(|span| span.from <= until)];
        started.iter().filter(move |span| span.until.is_none_or(|(_, end)| end >= from))
    }
}
