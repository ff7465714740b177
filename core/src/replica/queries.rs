//! Builds the results of reads and of applied transactions.
//!
//! A query takes its turn on the main loop and, if it is too much work for that, among the jobs. A
//! large result is sent only once the driver has reserved its memory. Without room it is dropped,
//! and built again later, so a waiting query holds nothing but its request. A write reaches this
//! point only after it has been applied, so nothing here ever waits for a commit.

use crate::error::Error;
use crate::fair::{Accounts, Demand, FairQueue, Flow, Holder};
use crate::id::{Revision, Ticket};
use crate::replica::Replica;
use crate::replica::jobs::{Built, Job, Query};
use crate::replica::requests::OVERLOADED;
use crate::store::command::Read;
use crate::store::{Budget, ReadError};
use std::collections::{BTreeMap, BTreeSet};

/// Without a reservation, a job keeps this many times
/// [`inline_work_max`](crate::config::Limits::inline_work_max) items. It only measures a longer
/// result.
const UNRESERVED_ITEMS_FACTOR: usize = 4;

/// The queries that could not be answered at once. One that is in no queue waits for memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Queries {
    by_ticket: BTreeMap<Ticket, Deferred>,
    awaiting_loop: FairQueue<Ticket, ()>,
    awaiting_job: FairQueue<Ticket, Flow>,
    /// The running jobs, including those whose client has gone.
    jobs: BTreeMap<Ticket, Flow>,
    /// The large results since the last call to `effects`.
    built: Vec<(Ticket, Built)>,
    /// The oldest revision that the result of each write may need.
    pins: BTreeSet<(Revision, Ticket)>,
    /// The work that the driver has not been told about.
    work: Vec<(Flow, usize)>,
}

#[derive(Clone, Debug)]
struct Deferred {
    query: Query,
    flow: Flow,
    /// The compacted revision when the query was deferred.
    compact_revision: Revision,
    /// How many items the latest reservation covers.
    reserved_items: usize,
}

impl Queries {
    pub(super) fn len(&self) -> usize {
        self.by_ticket.len()
    }

    pub(super) fn contains(&self, ticket: Ticket) -> bool {
        self.by_ticket.contains_key(&ticket)
    }

    pub(super) fn has_jobs(&self) -> bool {
        !self.jobs.is_empty()
    }

    pub(super) fn has_work(&self) -> bool {
        !self.awaiting_loop.is_empty() || !self.built.is_empty()
    }

    /// The oldest revision that the result of a write may need.
    pub(super) fn pinned_revision(&self) -> Option<Revision> {
        self.pins.first().map(|(revision, _)| *revision)
    }

    /// Drops a query, and returns it if there was one. A running job is left to finish.
    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Query> {
        let deferred = self.by_ticket.remove(&ticket)?;
        self.awaiting_loop.remove(ticket);
        self.awaiting_job.remove(ticket);
        self.pins.remove(&(deferred.compact_revision, ticket));
        Some(deferred.query)
    }

    fn insert(&mut self, ticket: Ticket, deferred: Deferred) {
        if deferred.query.is_of_write() {
            self.pins.insert((deferred.compact_revision, ticket));
        }
        self.by_ticket.insert(ticket, deferred);
    }

    fn await_job(&mut self, ticket: Ticket) {
        if let Some(Deferred { query, flow, .. }) = self.by_ticket.get(&ticket) {
            let shape = query.shape();
            self.awaiting_job.push(ticket, *flow, shape.scans + shape.ranges, *flow);
        }
    }

    fn add_work(&mut self, flow: Flow, units: usize) {
        match self.work.last_mut() {
            Some((last, sum)) if *last == flow => *sum += units,
            _ => self.work.push((flow, units)),
        }
    }

    /// The next query for a free slot. The last slot is kept for a tenant without a job.
    fn next_job(&mut self, slots: usize) -> Option<Ticket> {
        let free = slots.checked_sub(self.jobs.len()).filter(|free| *free > 0)?;
        let is_idle = |flow: &Flow| self.jobs.values().all(|it| it.tenant != flow.tenant);
        let (ticket, _) = self.awaiting_job.heads().find(|(_, flow)| free > 1 || is_idle(flow))?;
        self.jobs.insert(ticket, self.awaiting_job.serve(ticket)?);
        Some(ticket)
    }
}

impl Replica {
    /// Responds with the result of `query`, at once or from a later state.
    pub(super) fn run_query(&mut self, ticket: Ticket, flow: Flow, query: Query) {
        if self.is_abandoned(ticket) {
            return self.calls.cancel(ticket, false);
        }
        let compact_revision = self.store.compact_revision();
        let deferred = Deferred { query, flow, compact_revision, reserved_items: 0 };
        let result = match &deferred.query {
            Query::Read(_, read) if !read.is_point_read() => {
                self.queries.insert(ticket, deferred);
                return self.await_loop(ticket);
            }
            // Only a node that is behind may acknowledge a write that it has not applied, so this
            // result must not wait until the node serves again. It reads no keys.
            query @ Query::TxnResult(_, it, _) if it.revision > self.store.revision() => {
                let run = |budget: &mut Budget| query.run(&self.store, &self.config.limits, budget);
                let reply = Budget::unlimited(run).and_then(|it| it.reply.ok_or(OVERLOADED));
                return self.reply(ticket, reply);
            }
            _ => self.run_inline(&deferred),
        };
        match result {
            Ok(Built { reply: Some(reply), bytes, .. })
                if bytes <= self.config.limits.small_reply_bytes_max =>
            {
                self.reply(ticket, Ok(reply));
            }
            result => {
                self.queries.insert(ticket, deferred);
                self.on_result(ticket, result);
            }
        }
    }

    fn await_loop(&mut self, ticket: Ticket) {
        let Some(Deferred { query, flow, .. }) = self.queries.by_ticket.get(&ticket) else {
            return;
        };
        let (shape, work_max) = (query.shape(), self.config.limits.inline_work_max);
        let cost = if shape.scans + shape.ranges > 0 { work_max } else { shape.elements };
        self.queries.awaiting_loop.push(ticket, *flow, cost, ());
    }

    fn run_inline(&mut self, Deferred { query, flow, .. }: &Deferred) -> Result<Built, ReadError> {
        let before = self.work_done;
        let result = self.within_budget(|this, budget| match query {
            Query::Read(caller, Read::Log { after }) => this.read_log(caller, *after, budget),
            query => query.run(&this.store, &this.config.limits, budget),
        });
        self.queries.add_work(*flow, self.work_done - before);
        result
    }

    fn on_result(&mut self, ticket: Ticket, result: Result<Built, ReadError>) {
        match result {
            Ok(built) => self.queries.built.push((ticket, built)),
            Err(ReadError::OverBudget) => self.queries.await_job(ticket),
            Err(ReadError::Failed(error)) => {
                if self.queries.remove(ticket).is_some() {
                    self.reply(ticket, Err(error));
                }
            }
        }
    }

    /// Handles the result of a job that has done `work`.
    pub(super) fn on_query_done(
        &mut self,
        ticket: Ticket,
        result: Result<Built, Error>,
        work: usize,
    ) {
        if let Some(flow) = self.queries.jobs.remove(&ticket) {
            self.queries.add_work(flow, work);
            self.on_result(ticket, result.map_err(ReadError::Failed));
        }
    }

    /// Handles the end of a query's wait for memory.
    pub(super) fn on_room_for_reply(&mut self, ticket: Ticket, result: Result<(), Error>) {
        let Err(error) = result else { return self.await_loop(ticket) };
        if let Some(query) = self.queries.remove(ticket) {
            // The node must not retry: that would keep the memory which is in the way.
            self.calls.cancel(ticket, false);
            self.effects.reply.push((ticket, Err(query.omitted(error))));
        }
    }

    /// Runs a bounded number of queries, sends the results that have room, and starts jobs.
    pub(super) fn serve_queries(&mut self, accounts: &mut dyn Accounts) {
        // Applying has had its own budget, so neither starves the other.
        self.work_done = 0;
        while !self.is_out_of_work()
            && let Some((ticket, ())) = self.queries.awaiting_loop.pop()
        {
            let deferred = self.queries.by_ticket.remove(&ticket).expect("a queued query exists");
            let result = self.run_inline(&deferred);
            self.queries.by_ticket.insert(ticket, deferred);
            self.on_result(ticket, result);
        }
        for (ticket, built) in std::mem::take(&mut self.queries.built) {
            self.offer(ticket, built, accounts);
        }
        let limits = &self.config.limits;
        while !self.garbage.bars_clones
            && let Some(ticket) = self.queries.next_job(limits.query_jobs_max)
        {
            let Deferred { query, reserved_items, .. } = self.queries.by_ticket[&ticket].clone();
            let items_max = reserved_items + limits.inline_work_max * UNRESERVED_ITEMS_FACTOR;
            let job = Job::query(self.store.clone(), ticket, query, limits.clone(), items_max);
            self.effects.jobs.push(job);
        }
        self.queries.work.drain(..).for_each(|(flow, units)| accounts.add_work(flow, units));
    }

    /// Reserves the memory of a result, and then sends it, or builds it if it was only measured.
    fn offer(&mut self, ticket: Ticket, built: Built, accounts: &mut dyn Accounts) {
        let Some(deferred) = self.queries.by_ticket.get_mut(&ticket) else { return };
        let Built { reply, bytes, items } = built;
        let (holder, flow) = (Holder::Reply(ticket), deferred.flow);
        deferred.reserved_items = items;
        if bytes > self.config.limits.small_reply_bytes_max
            && !accounts.reserve(Demand { holder, flow, bytes, revision_bytes: 0, may_wait: true })
        {
            return;
        }
        let Some(reply) = reply else { return self.queries.await_job(ticket) };
        self.queries.remove(ticket);
        self.reply(ticket, Ok(reply));
    }

    /// Fails all queries, because the store cannot be trusted. Some are the results of writes.
    pub(super) fn abandon_queries(&mut self) {
        for ticket in std::mem::take(&mut self.queries).by_ticket.into_keys() {
            self.reply(ticket, Err(Error::OutcomeUnknown));
        }
    }
}
