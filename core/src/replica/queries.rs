//! Builds the results of reads and of applied transactions, and bounds their memory.
//!
//! A small result is sent at once. A large one takes its share of the *reply window* until the
//! driver has encoded it, and waits while the window is full. A write reaches this point only after
//! it has been applied, so nothing here ever waits for a commit.
//!
//! A *huge* result, of more than a quarter of the window, would block all others while the driver
//! waits for memory. Huge results therefore bypass the window, and take turns among themselves.

use crate::error::Error;
use crate::id::Ticket;
use crate::replica::Replica;
use crate::replica::jobs::{Job, Query};
use crate::request::{Reply, ReplySize};
use crate::store::{Budget, ReadError, Store};
use std::collections::BTreeMap;

/// The queries that could not be answered at once. They are served in the order of their tickets.
#[derive(Clone, Debug, Default)]
pub(super) struct Queries {
    /// The queries that are too much work for the main loop.
    awaiting_job: BTreeMap<Ticket, Deferred>,
    /// The queries whose job is running. `None` marks a slot that is taken although the client has
    /// gone, or by a result that waits for the window.
    jobs: BTreeMap<Ticket, Option<Deferred>>,
    awaiting_window: BTreeMap<Ticket, Waiting>,
    /// The large replies that the driver has not released.
    window: BTreeMap<Ticket, ReplySize>,
    window_bytes: usize,
    /// The query that may have a huge result, and the size of that once it is sent.
    turn: Option<(Ticket, Option<ReplySize>)>,
    awaiting_turn: BTreeMap<Ticket, Deferred>,
}

#[derive(Clone, Debug)]
struct Deferred {
    query: Query,
    /// The history from which a transaction's result is derived. A read can use any later state.
    store: Option<Box<Store>>,
}

#[derive(Clone, Debug)]
enum Waiting {
    /// The main loop can build the result again, so it takes no memory meanwhile.
    Query(Deferred),
    Built(Reply, ReplySize),
}

impl Queries {
    pub(super) fn len(&self) -> usize {
        self.awaiting_job.len()
            + self.jobs.len()
            + self.awaiting_window.len()
            + self.awaiting_turn.len()
    }

    pub(super) fn contains(&self, ticket: Ticket) -> bool {
        self.awaiting_job.contains_key(&ticket)
            || self.awaiting_turn.contains_key(&ticket)
            || self.jobs.contains_key(&ticket)
            || self.awaiting_window.contains_key(&ticket)
    }

    /// Frees whatever is held for a request.
    pub(super) fn release(&mut self, ticket: Ticket) {
        self.window_bytes -= self.window.remove(&ticket).map_or(0, ReplySize::memory);
        self.awaiting_job.remove(&ticket);
        if self.awaiting_window.remove(&ticket).is_some() {
            self.jobs.remove(&ticket);
        }
        self.awaiting_turn.remove(&ticket);
        match self.jobs.get_mut(&ticket) {
            Some(running) => *running = None,
            None => self.end_turn(ticket),
        }
    }

    /// Takes the turn if nobody has it or waits for it. Returns whether `ticket` has it.
    fn take_turn(&mut self, ticket: Ticket) -> bool {
        if self.awaiting_turn.is_empty() {
            self.turn.get_or_insert((ticket, None));
        }
        self.turn.is_some_and(|(holder, _)| holder == ticket)
    }

    fn end_turn(&mut self, ticket: Ticket) {
        self.turn.take_if(|(holder, _)| *holder == ticket);
    }
}

impl Replica {
    /// The size of the reply to `ticket`, if it is large. The driver must then step
    /// [`Input::Release`](super::Input::Release) once it has encoded or dropped the reply.
    pub fn large_reply(&self, ticket: Ticket) -> Option<ReplySize> {
        match self.queries.turn {
            Some((holder, size)) if holder == ticket => size,
            _ => self.queries.window.get(&ticket).copied(),
        }
    }

    /// Responds with the result of `query` on the current state, at once or later.
    pub(super) fn run_query(&mut self, ticket: Ticket, query: Query) {
        if self.is_abandoned(ticket) {
            return self.calls.cancel(ticket, false);
        }
        // Only a node that is behind may acknowledge a write that it has not applied, so this
        // result must not wait until the node serves again. It reads no keys.
        if matches!(&query, Query::TxnResult(_, it, _) if it.revision > self.store.revision()) {
            let run = |budget: &mut Budget| query.run(&self.store, &self.config.limits, budget);
            return match Budget::unlimited(run) {
                Ok((reply, size)) => self.send_result(ticket, reply, size),
                Err(error) => self.reply(ticket, Err(error)),
            };
        }
        let has_room = self.has_room_for_reply() && self.queries.awaiting_window.is_empty();
        self.run_inline(ticket, Deferred { query, store: None }, has_room);
    }

    fn run_inline(&mut self, ticket: Ticket, mut deferred: Deferred, has_room: bool) {
        let result = self.within_budget(|this, budget| {
            let store = deferred.store.as_deref().unwrap_or(&this.store);
            deferred.query.run(store, &this.config.limits, budget)
        });
        let is_huge = result.as_ref().is_ok_and(|(_, size)| self.is_huge(*size));
        let needs_job = matches!(result, Err(ReadError::OverBudget));
        if !is_huge && !needs_job {
            self.queries.end_turn(ticket);
        }
        let may_send = if is_huge { self.queries.take_turn(ticket) } else { has_room };
        match result {
            Ok((reply, size)) if may_send || !self.is_large(size) => {
                return self.send_result(ticket, reply, size);
            }
            Err(ReadError::Failed(error)) => return self.reply(ticket, Err(error)),
            Ok(_) | Err(ReadError::OverBudget) => {}
        }
        if deferred.query.is_of_write() {
            deferred.store.get_or_insert_with(|| Box::new(self.store.clone()));
        }
        if needs_job {
            self.queries.awaiting_job.insert(ticket, deferred);
        } else if is_huge {
            self.queries.awaiting_turn.insert(ticket, deferred);
        } else {
            self.queries.awaiting_window.insert(ticket, Waiting::Query(deferred));
        }
    }

    /// Handles a job's result, which is `None` if it was huge and the job did not have the turn.
    pub(super) fn on_query_done(
        &mut self,
        ticket: Ticket,
        result: Option<Result<(Reply, ReplySize), Error>>,
    ) {
        match (self.queries.jobs.remove(&ticket).flatten(), result) {
            (None, _) => {}
            (Some(deferred), None) => _ = self.queries.awaiting_turn.insert(ticket, deferred),
            (_, Some(Ok((reply, size)))) if self.is_huge(size) => {
                return self.send_result(ticket, reply, size);
            }
            (_, Some(Ok((reply, size)))) if self.is_large(size) => {
                // The result keeps its job's slot, which bounds how many exist.
                self.queries.jobs.insert(ticket, None);
                self.queries.awaiting_window.insert(ticket, Waiting::Built(reply, size));
            }
            (_, Some(result)) => self.reply(ticket, result.map(|(reply, _)| reply)),
        }
        self.queries.end_turn(ticket);
    }

    /// Whether a waiting result fits into the window, or can have the turn.
    pub(super) fn can_send_result(&self) -> bool {
        (!self.queries.awaiting_window.is_empty() && self.has_room_for_reply())
            || (!self.queries.awaiting_turn.is_empty() && self.queries.turn.is_none())
    }

    /// Sends the results for which the window has room, and starts jobs in the free slots.
    pub(super) fn serve_queries(&mut self) {
        while self.has_room_for_reply()
            && let Some((ticket, waiting)) = self.queries.awaiting_window.pop_first()
        {
            match waiting {
                Waiting::Query(deferred) => self.run_inline(ticket, deferred, true),
                Waiting::Built(reply, size) => {
                    self.queries.jobs.remove(&ticket);
                    self.send_result(ticket, reply, size);
                }
            }
            if self.is_out_of_work() {
                break;
            }
        }
        if self.queries.turn.is_none()
            && let Some((ticket, deferred)) = self.queries.awaiting_turn.pop_first()
        {
            self.queries.turn = Some((ticket, None));
            self.run_inline(ticket, deferred, self.has_room_for_reply());
        }
        while self.queries.jobs.len() < self.config.limits.query_jobs_max
            && let Some((ticket, deferred)) = self.queries.awaiting_job.pop_first()
        {
            let store = deferred.store.as_deref().unwrap_or(&self.store).clone();
            let bytes_max = if self.queries.take_turn(ticket) {
                usize::MAX
            } else {
                self.window_reply_bytes_max()
            };
            let (query, limits) = (deferred.query.clone(), self.config.limits.clone());
            self.queries.jobs.insert(ticket, Some(deferred));
            self.effects.jobs.push(Job::query(store, ticket, query, limits, bytes_max));
        }
    }

    /// Fails all queries, because the store cannot be trusted. Some are the results of writes.
    pub(super) fn abandon_queries(&mut self) {
        let Queries { awaiting_job, mut jobs, awaiting_window, awaiting_turn, .. } =
            std::mem::take(&mut self.queries);
        jobs.retain(|_, running| running.is_some());
        let deferred = awaiting_job.into_keys().chain(awaiting_turn.into_keys());
        for ticket in deferred.chain(jobs.into_keys()).chain(awaiting_window.into_keys()) {
            self.reply(ticket, Err(Error::OutcomeUnknown));
        }
    }

    fn send_result(&mut self, ticket: Ticket, reply: Reply, size: ReplySize) {
        if self.queries.turn == Some((ticket, None)) {
            self.queries.turn = Some((ticket, Some(size)));
        } else if self.is_large(size) {
            self.queries.window.insert(ticket, size);
            self.queries.window_bytes += size.memory();
        }
        self.reply(ticket, Ok(reply));
    }

    fn window_reply_bytes_max(&self) -> usize {
        let limits = &self.config.limits;
        limits.small_reply_bytes_max.max(limits.reply_window_bytes / 4)
    }

    fn is_huge(&self, size: ReplySize) -> bool {
        size.memory() > self.window_reply_bytes_max()
    }

    fn is_large(&self, size: ReplySize) -> bool {
        size.memory() > self.config.limits.small_reply_bytes_max
    }

    fn has_room_for_reply(&self) -> bool {
        self.queries.window_bytes < self.config.limits.reply_window_bytes
    }
}
