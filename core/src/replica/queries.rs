//! Builds the results of reads and of applied transactions, and bounds their memory.
//!
//! A small result is sent at once. A large one takes its share of the *reply window* until the
//! driver has encoded it, and waits while the window is full. A write reaches this point only after
//! it has been applied, so nothing here ever waits for a commit.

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
    /// The queries whose job is running or whose job's result waits for the window, each with
    /// whether its client still wants it.
    jobs: BTreeMap<Ticket, bool>,
    awaiting_window: BTreeMap<Ticket, Waiting>,
    /// The large replies that the driver has not released.
    window: BTreeMap<Ticket, ReplySize>,
    window_bytes: usize,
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
        self.awaiting_job.len() + self.jobs.len() + self.awaiting_window.len()
    }

    pub(super) fn contains(&self, ticket: Ticket) -> bool {
        self.awaiting_job.contains_key(&ticket)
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
        self.jobs.entry(ticket).and_modify(|is_wanted| *is_wanted = false);
    }
}

impl Replica {
    /// The size of the reply to `ticket`, if it is large. The driver must then step
    /// [`Input::Release`](super::Input::Release) once it has encoded or dropped the reply.
    pub fn large_reply(&self, ticket: Ticket) -> Option<ReplySize> {
        self.queries.window.get(&ticket).copied()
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
        let needs_job = match result {
            Ok((reply, size)) if has_room || !self.is_large(size) => {
                return self.send_result(ticket, reply, size);
            }
            Ok(_) => false,
            Err(ReadError::Failed(error)) => return self.reply(ticket, Err(error)),
            Err(ReadError::OverBudget) => true,
        };
        if deferred.query.is_of_write() {
            deferred.store.get_or_insert_with(|| Box::new(self.store.clone()));
        }
        if needs_job {
            self.queries.awaiting_job.insert(ticket, deferred);
        } else {
            self.queries.awaiting_window.insert(ticket, Waiting::Query(deferred));
        }
    }

    pub(super) fn on_query_done(
        &mut self,
        ticket: Ticket,
        result: Result<(Reply, ReplySize), Error>,
    ) {
        if self.queries.jobs.remove(&ticket) != Some(true) {
            return;
        }
        match result {
            Ok((reply, size)) if self.is_large(size) => {
                // The result keeps its job's slot, which bounds how many exist.
                self.queries.jobs.insert(ticket, true);
                self.queries.awaiting_window.insert(ticket, Waiting::Built(reply, size));
            }
            result => self.reply(ticket, result.map(|(reply, _)| reply)),
        }
    }

    /// Whether a waiting result fits into the window.
    pub(super) fn can_send_result(&self) -> bool {
        !self.queries.awaiting_window.is_empty() && self.has_room_for_reply()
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
        while self.queries.jobs.len() < self.config.limits.query_jobs_max
            && let Some((ticket, Deferred { query, store })) = self.queries.awaiting_job.pop_first()
        {
            let store = store.map_or_else(|| self.store.clone(), |store| *store);
            self.queries.jobs.insert(ticket, true);
            self.effects.jobs.push(Job::query(store, ticket, query, self.config.limits.clone()));
        }
    }

    /// Fails all queries, because the store cannot be trusted. Some are the results of writes.
    pub(super) fn abandon_queries(&mut self) {
        let Queries { awaiting_job, mut jobs, awaiting_window, .. } =
            std::mem::take(&mut self.queries);
        let waiting = awaiting_job.into_keys().chain(awaiting_window.into_keys());
        jobs.extend(waiting.map(|ticket| (ticket, true)));
        for (ticket, _) in jobs.into_iter().filter(|(_, is_wanted)| *is_wanted) {
            self.reply(ticket, Err(Error::OutcomeUnknown));
        }
    }

    fn send_result(&mut self, ticket: Ticket, reply: Reply, size: ReplySize) {
        if self.is_large(size) {
            self.queries.window.insert(ticket, size);
            self.queries.window_bytes += size.memory();
        }
        self.reply(ticket, Ok(reply));
    }

    fn is_large(&self, size: ReplySize) -> bool {
        size.memory() > self.config.limits.small_reply_bytes_max
    }

    fn has_room_for_reply(&self) -> bool {
        self.queries.window_bytes < self.config.limits.reply_window_bytes
    }
}
