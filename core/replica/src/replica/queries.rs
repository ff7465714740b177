//! Builds the results of reads and of applied transactions.
//!
//! A query takes its turn on the main loop and, if it is too much work for that, among the jobs. A
//! large result is sent only once the driver has reserved its memory. Without room it is dropped,
//! and built again later, so a waiting query holds nothing but its request. A write reaches this
//! point only after it has been applied, so nothing here ever waits for a commit.

use crate::replica::admission::OVERLOADED;
use crate::replica::jobs::{Built, Job, JobSource, Query, Reserved, Work};
use crate::replica::log_reads::PageEnds;
use crate::replica::remainders::Remainders;
use crate::replica::state::State;
use crate::replica::state_check::StateChecks;
use raft_kv_protocol::api::{Read, Shape};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Revision, Ticket};
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_store::fair::{Demand, FairQueue, Flow, Holder, Slots};
use raft_kv_store::{Accounts, ReadError, WorkBudget};
use std::collections::{BTreeMap, BTreeSet};

/// A job takes no further small query once they have this many comparisons and operations. A range
/// is small if it returns no more items.
const LOAD_ELEMENTS_MAX: usize = 64;

/// The queries that could not be answered at once. One that is in no queue waits for memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Queries {
    by_ticket: BTreeMap<Ticket, Deferred>,
    awaiting_loop: FairQueue<Ticket, ()>,
    awaiting_job: FairQueue<Ticket, Flow>,
    /// The small queries that need cold values, and the jobs that run such queries. Each job is
    /// known by its first query.
    awaiting_load: FairQueue<Ticket, Flow>,
    loads: Slots<Ticket>,
    /// The running jobs of large queries, including those whose client has gone.
    jobs: Slots<Ticket>,
    /// Those of them that the driver has yet to cancel.
    cancelled: Vec<Ticket>,
    /// The large results since the last call to `effects`.
    built: Vec<(Ticket, Built)>,
    /// The oldest revision that the result of each write may need.
    pins: BTreeSet<(Revision, Ticket)>,
    /// The work that the driver has not been told about.
    work: Vec<(Flow, usize)>,
    remainders: Remainders,
}

/// What queries read.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) state: &'a State,
    pub(super) page_ends: &'a PageEnds,
    pub(super) state_checks: &'a StateChecks,
}

#[derive(Clone, Debug)]
struct Deferred {
    query: Query,
    flow: Flow,
    /// The compacted revision when the query was deferred.
    compact_revision: Revision,
    reserved: Reserved,
    /// The count of a range, if the previous page has told it. The query then skips counting.
    known_count: Option<u64>,
}

impl Queries {
    pub(super) fn len(&self) -> usize {
        self.by_ticket.len()
    }

    pub(super) fn contains(&self, ticket: Ticket) -> bool {
        self.by_ticket.contains_key(&ticket)
    }

    pub(super) fn has_work(&self) -> bool {
        !self.awaiting_loop.is_empty() || !self.built.is_empty()
    }

    /// The oldest revision that the result of a write may need.
    pub(super) fn pinned_revision(&self) -> Option<Revision> {
        self.pins.first().map(|(revision, _)| *revision)
    }

    /// Drops a query, and returns it if there was one. Cancels its job, unless others share
    /// that.
    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Query> {
        let deferred = self.by_ticket.remove(&ticket)?;
        self.cancelled.extend(self.jobs.contains(ticket).then_some(ticket));
        self.awaiting_loop.remove(ticket);
        self.awaiting_job.remove(ticket);
        self.awaiting_load.remove(ticket);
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

    /// Queues a query that needs a cold value.
    fn await_load(&mut self, ticket: Ticket) {
        let Some(Deferred { query, flow, reserved, .. }) = self.by_ticket.get(&ticket) else {
            return;
        };
        let shape = query.shape();
        // The memory of a reservation is of no use to a job that others share.
        if shape.scans > 0 || reserved.items > 0 {
            self.await_job(ticket);
        } else {
            self.awaiting_load.push(ticket, *flow, load_cost(shape), *flow);
        }
    }

    fn add_work(&mut self, flow: Flow, units: usize) {
        match self.work.last_mut() {
            Some((last, sum)) if *last == flow => *sum += units,
            _ => self.work.push((flow, units)),
        }
    }

    /// The next large query for which one of `slots` is free.
    fn next_job(&mut self, slots: usize) -> Option<Ticket> {
        let has_room = |(_, flow): &(Ticket, &Flow)| self.jobs.has_room(flow.tenant, slots);
        let (ticket, _) = self.awaiting_job.heads().find(has_room)?;
        self.jobs.take(ticket, self.awaiting_job.serve(ticket)?);
        Some(ticket)
    }

    /// Returns the result of `query`, or leaves it to [`Queries::serve`] and a later state.
    pub(super) fn submit(
        &mut self,
        source: Source<'_>,
        work: &mut Work,
        ticket: Ticket,
        flow: Flow,
        mut query: Query,
    ) -> Option<Response> {
        let state = source.state;
        let compact_revision = state.store.compact_revision();
        let mut known_count = None;
        if let Query::Read(_, Read::Range(range)) = &mut query {
            known_count = self.remainders.take(range);
            range.skip_count |= known_count.is_some();
        }
        let reserved = Reserved::default();
        let deferred = Deferred { query, flow, compact_revision, reserved, known_count };
        let result = match &deferred.query {
            Query::Read(_, read) if !read.is_point_read() => {
                self.insert(ticket, deferred);
                self.await_loop(state, ticket);
                return None;
            }
            // Only a node that is behind may acknowledge a write that it has not applied, so this
            // result must not wait until the node serves again. It reads no keys.
            query @ Query::TxnResult(_, it, _) if it.revision > state.store.revision() => {
                let run = |budget: &mut WorkBudget| {
                    query.run(&state.store, state.idle(), &state.config.limits, budget)
                };
                return Some(
                    WorkBudget::unlimited(run).and_then(|step| step.reply.ok_or(OVERLOADED)),
                );
            }
            _ => self.run_inline(source, work, &deferred),
        };
        match result {
            Ok(Built { reply: Some(reply), bytes, .. })
                if bytes <= state.config.limits.small_reply_bytes_max =>
            {
                Some(Ok(reply))
            }
            result => {
                self.insert(ticket, deferred);
                self.on_result(ticket, result)
            }
        }
    }

    /// Queues a query for its turn on the main loop.
    pub(super) fn await_loop(&mut self, state: &State, ticket: Ticket) {
        let Some(Deferred { query, flow, .. }) = self.by_ticket.get(&ticket) else {
            return;
        };
        let shape = query.shape();
        let work_max = state.config.limits.inline_work_max;
        let cost = if shape.scans + shape.ranges > 0 { work_max } else { shape.elements };
        self.awaiting_loop.push(ticket, *flow, cost, ());
    }

    fn run_inline(
        &mut self,
        source: Source<'_>,
        work: &mut Work,
        deferred: &Deferred,
    ) -> Result<Built, ReadError> {
        let Source { state, page_ends, state_checks } = source;
        let before = work.0;
        let limits = &state.config.limits;
        let result = work.run(limits, |budget| match &deferred.query {
            Query::Read(caller, Read::Log { after }) => {
                page_ends.read(state, caller, *after, state_checks.confirmed(), budget)
            }
            query => match query.run(&state.store, state.idle(), limits, budget) {
                Err(ReadError::Cold) if is_large(query, budget) => Err(ReadError::OverBudget),
                result => result,
            },
        });
        self.add_work(deferred.flow, work.0 - before);
        result
    }

    fn on_result(&mut self, ticket: Ticket, result: Result<Built, ReadError>) -> Option<Response> {
        match result {
            Ok(built) => self.built.push((ticket, built)),
            // After corruption, the next job sees the undo history that remains.
            Err(ReadError::OverBudget | ReadError::CorruptJournal(_)) => self.await_job(ticket),
            Err(ReadError::Cold) => self.await_load(ticket),
            Err(ReadError::CorruptValue(_)) => {
                // A write has been executed, and its retry at another node gets the result.
                let error = |query: Query| {
                    if query.is_of_write() { Error::OutcomeUnknown } else { Error::CorruptValue }
                };
                return self.remove(ticket).map(|query| Err(error(query)));
            }
            Err(ReadError::Failed(error)) => return self.remove(ticket).map(|_| Err(error)),
        }
        None
    }

    /// Frees the slot of the job for a large query. Its `work` counts even if the client has gone.
    pub(super) fn end_job(&mut self, ticket: Ticket, work: usize) {
        if let Some(flow) = self.jobs.release(ticket).filter(|_| !self.contains(ticket)) {
            self.add_work(flow, work);
        }
    }

    /// Frees the slot of the job for small queries that begins with this one.
    pub(super) fn end_load(&mut self, first: Ticket) {
        self.loads.release(first);
    }

    /// Moves the large queries whose jobs are no longer needed to `cancelled`.
    pub(super) fn take_cancelled(&mut self, cancelled: &mut Vec<Ticket>) {
        if !self.cancelled.is_empty() {
            cancelled.append(&mut self.cancelled);
        }
    }

    /// Handles the result of a job that has done `work`. Returns the response if it has failed.
    pub(super) fn on_answer(
        &mut self,
        ticket: Ticket,
        result: Result<Built, ReadError>,
        work: usize,
    ) -> Option<Response> {
        self.add_work(self.by_ticket.get(&ticket)?.flow, work);
        self.on_result(ticket, result)
    }

    /// Runs a bounded number of queries. Returns the failures, and the results that have room.
    pub(super) fn serve(
        &mut self,
        source: Source<'_>,
        accounts: &mut dyn Accounts,
    ) -> Vec<(Ticket, Response)> {
        // Applying has had its own budget, so neither starves the other.
        let mut work = Work::default();
        let mut responses = Vec::new();
        while !work.is_exhausted(&source.state.config.limits)
            && let Some((ticket, ())) = self.awaiting_loop.pop()
        {
            let deferred = self.by_ticket.remove(&ticket).expect("a queued query exists");
            let result = self.run_inline(source, &mut work, &deferred);
            self.by_ticket.insert(ticket, deferred);
            responses.extend(self.on_result(ticket, result).map(|failure| (ticket, failure)));
        }
        for (ticket, built) in std::mem::take(&mut self.built) {
            let reply = self.offer(source.state, ticket, built, accounts);
            responses.extend(reply.map(|reply| (ticket, Ok(reply))));
        }
        self.work.drain(..).for_each(|(flow, units)| accounts.add_work(flow, units));
        responses
    }

    /// The job for the next queries, if a slot is free.
    pub(super) fn start_job(&mut self, state: &State) -> Option<Job> {
        let limits = &state.config.limits;
        let source =
            || JobSource { store: state.store.clone(), idle: state.idle(), limits: limits.clone() };
        if let Some(queries) = self.next_load(limits.query_jobs_max + 1) {
            return Some(Job::load(source(), queries));
        }
        let ticket = self.next_job(limits.query_jobs_max)?;
        let Deferred { query, reserved, .. } = self.by_ticket[&ticket].clone();
        Some(Job::query(source(), ticket, query, reserved))
    }

    /// The next small queries for which one of `slots` is free. They are of one tenant, so that
    /// nobody waits for another's reads.
    fn next_load(&mut self, slots: usize) -> Option<Vec<(Ticket, Query)>> {
        let has_room = |(_, flow): &(Ticket, &Flow)| self.loads.has_room(flow.tenant, slots);
        let (first, &flow) = self.awaiting_load.heads().find(has_room)?;
        self.loads.take(first, flow);
        let mut queries = Vec::new();
        let mut elements = 0;
        while elements < LOAD_ELEMENTS_MAX
            && let Some((ticket, _)) = self.awaiting_load.head_of(flow.tenant)
        {
            self.awaiting_load.serve(ticket);
            let query = self.by_ticket[&ticket].query.clone();
            elements += load_cost(query.shape());
            queries.push((ticket, query));
        }
        Some(queries)
    }

    /// Reserves the memory of a result, and then returns it, or builds it if it was only measured.
    fn offer(
        &mut self,
        state: &State,
        ticket: Ticket,
        built: Built,
        accounts: &mut dyn Accounts,
    ) -> Option<Reply> {
        let deferred = self.by_ticket.get_mut(&ticket)?;
        let Built { reply, bytes, items } = built;
        let holder = Holder::Reply(ticket);
        let flow = deferred.flow;
        deferred.reserved = Reserved { items, bytes };
        if bytes > state.config.limits.small_reply_bytes_max
            && !accounts.reserve(Demand { holder, flow, bytes, revision_bytes: 0, may_wait: true })
        {
            return None;
        }
        let known_count = deferred.known_count;
        let Some(mut reply) = reply else {
            self.await_job(ticket);
            return None;
        };
        if let (Some(Query::Read(_, Read::Range(mut range))), Reply::Range(page)) =
            (self.remove(ticket), &mut reply)
        {
            if let Some(count) = known_count {
                (page.count, range.skip_count) = (count, false);
            }
            self.remainders.remember(&range, page);
        }
        Some(reply)
    }

    /// Drops all queries, and returns each with whether it is the result of a write.
    pub(super) fn take_all(&mut self) -> Vec<(Ticket, bool)> {
        let tickets = Vec::from_iter(self.by_ticket.keys().copied());
        self.built.clear();
        let take = |ticket| Some((ticket, self.remove(ticket)?.is_of_write()));
        tickets.into_iter().filter_map(take).collect()
    }

    /// Drops the queries that depend on a job, and returns them as [`Queries::take_all`] does.
    pub(super) fn take_blocked(&mut self) -> Vec<(Ticket, bool)> {
        let is_blocked = |ticket: &Ticket| {
            !self.awaiting_loop.contains(*ticket)
                && self.built.iter().all(|(built, _)| built != ticket)
        };
        let tickets = Vec::from_iter(self.by_ticket.keys().copied().filter(is_blocked));
        let take = |ticket| Some((ticket, self.remove(ticket)?.is_of_write()));
        tickets.into_iter().filter_map(take).collect()
    }
}

/// Whether a `query` that has met a cold value within `budget` may need many of them. A range
/// measures all its items before it reads any, unless it sorts them by their values.
fn is_large(query: &Query, budget: &WorkBudget) -> bool {
    let is_measured = matches!(query, Query::Read(_, Read::Range(_) | Read::Txn(_)))
        && (1..=LOAD_ELEMENTS_MAX).contains(&budget.items());
    query.shape().ranges > 0 && !is_measured
}

/// How many gets a small query counts for in a job that loads cold values.
fn load_cost(shape: Shape) -> usize {
    shape.elements.max(1) + shape.ranges * LOAD_ELEMENTS_MAX / 4
}
