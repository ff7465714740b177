//! Builds the results of reads and of applied transactions.
//!
//! A query takes its turn on the main loop and, if it is too much work for that, among the jobs. A
//! large result is sent only once the driver has reserved its memory. Without room it is dropped,
//! and built again later, so a waiting query holds nothing but its request. A write reaches this
//! point only after it has been applied, so nothing here ever waits for a commit.

use crate::health::state_check::StateChecks;
use crate::jobs::{Built, Job, JobSource, Query, Reserved, Work};
use crate::requests::admission::OVERLOADED;
use crate::requests::log_reads::PageEnds;
use crate::requests::page_counts::Remainders;
use crate::requests::records::{Deferred, Origin, Record, Records, Stage};
use crate::state::State;
use raft_kv_protocol::api::{Read, Shape};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Revision, Ticket};
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_store::fair::{Demand, FairQueue, Flow, Holder, Slots};
use raft_kv_store::{Accounts, ReadError, WorkBudget};
use std::collections::BTreeSet;

/// A job takes no further small query once they have this many comparisons and operations. A range
/// is small if it returns no more items.
const LOAD_ELEMENTS_MAX: usize = 64;

/// The turns of the queries that could not be answered at once. One that is in no queue waits for
/// memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queries {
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
pub(crate) struct Source<'a> {
    pub(crate) state: &'a State,
    pub(crate) page_ends: &'a PageEnds,
    pub(crate) state_checks: &'a StateChecks,
}

/// The query of a request that waits for its result, and its flow.
fn deferred(records: &Records, ticket: Ticket) -> Option<(&Deferred, Flow)> {
    let Record { origin, stage: Stage::Answering(deferred) } = records.get(ticket)? else {
        return None;
    };
    Some((deferred, origin.flow))
}

/// Whether a request waits for its result.
pub(crate) fn is_deferred(records: &Records, ticket: Ticket) -> bool {
    deferred(records, ticket).is_some()
}

impl Queries {
    pub(crate) fn has_work(&self) -> bool {
        !self.awaiting_loop.is_empty() || !self.built.is_empty()
    }

    /// The oldest revision that the result of a write may need.
    pub(crate) fn pinned_revision(&self) -> Option<Revision> {
        self.pins.first().map(|(revision, _)| *revision)
    }

    /// Ends the wait of a query, and returns it if there was one.
    pub(crate) fn take(
        &mut self,
        records: &mut Records,
        ticket: Ticket,
    ) -> Option<(Origin, Query)> {
        let record = records.take_if(ticket, |stage| matches!(stage, Stage::Answering(_)))?;
        let Record { origin, stage: Stage::Answering(deferred) } = record else { return None };
        self.forget(ticket, &deferred);
        Some((origin, deferred.query))
    }

    /// Drops the turns of a query that has lost its record. Cancels its job, unless others share
    /// that.
    pub(crate) fn forget(&mut self, ticket: Ticket, deferred: &Deferred) {
        self.cancelled.extend(self.jobs.contains(ticket).then_some(ticket));
        self.awaiting_loop.remove(ticket);
        self.awaiting_job.remove(ticket);
        self.awaiting_load.remove(ticket);
        self.pins.remove(&(deferred.compact_revision, ticket));
    }

    fn defer(
        &mut self,
        state: &State,
        records: &mut Records,
        origin: Origin,
        query: Query,
        known_count: Option<u64>,
    ) {
        let compact_revision = state.store.compact_revision();
        if query.is_of_write() {
            self.pins.insert((compact_revision, origin.id.ticket));
        }
        let deferred =
            Deferred { query, compact_revision, reserved: Reserved::default(), known_count };
        records.park(origin, Stage::Answering(Box::new(deferred)));
    }

    fn await_job(&mut self, records: &Records, ticket: Ticket) {
        if let Some((Deferred { query, .. }, flow)) = deferred(records, ticket) {
            let shape = query.shape();
            self.awaiting_job.push(ticket, flow, shape.scans + shape.ranges, flow);
        }
    }

    /// Queues a query that needs a cold value.
    fn await_load(&mut self, records: &Records, ticket: Ticket) {
        let Some((Deferred { query, reserved, .. }, flow)) = deferred(records, ticket) else {
            return;
        };
        let shape = query.shape();
        // The memory of a reservation is of no use to a job that others share.
        if shape.scans > 0 || reserved.items > 0 {
            self.await_job(records, ticket);
        } else {
            self.awaiting_load.push(ticket, flow, load_cost(shape), flow);
        }
    }

    pub(crate) fn add_work(&mut self, flow: Flow, units: usize) {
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
    #[inline]
    pub(crate) fn submit(
        &mut self,
        source: Source<'_>,
        records: &mut Records,
        work: &mut Work,
        origin: Origin,
        mut query: Query,
    ) -> Option<(Origin, Response)> {
        let (state, ticket) = (source.state, origin.id.ticket);
        let result = match &mut query {
            Query::Read(_, read) if !read.is_point_read() => {
                let mut known_count = None;
                if let Read::Range(range) = read {
                    known_count = self.remainders.take(range);
                    range.skip_count |= known_count.is_some();
                }
                self.defer(state, records, origin, query, known_count);
                self.await_loop(state, records, ticket);
                return None;
            }
            // Only a node that is behind may acknowledge a write that it has not applied, so this
            // result must not wait until the node serves again. It reads no keys.
            Query::TxnResult(_, outcome, _) if outcome.revision > state.store.revision() => {
                let run = |budget: &mut WorkBudget| {
                    query.run(&state.store, state.idle(), &state.config.limits, budget)
                };
                let reply =
                    WorkBudget::unlimited(run).and_then(|step| step.reply.ok_or(OVERLOADED));
                return Some((origin, reply));
            }
            _ => self.run_inline(source, work, &query, origin.flow),
        };
        match result {
            Ok(Built { reply: Some(reply), bytes, .. })
                if bytes <= state.config.limits.small_reply_bytes_max =>
            {
                Some((origin, Ok(reply)))
            }
            result => {
                self.defer(state, records, origin, query, None);
                self.on_result(records, ticket, result)
            }
        }
    }

    /// Queues a query for its turn on the main loop.
    pub(crate) fn await_loop(&mut self, state: &State, records: &Records, ticket: Ticket) {
        let Some((Deferred { query, .. }, flow)) = deferred(records, ticket) else { return };
        let shape = query.shape();
        let work_max = state.config.limits.inline_work_max;
        let cost = if shape.scans + shape.ranges > 0 { work_max } else { shape.elements };
        self.awaiting_loop.push(ticket, flow, cost, ());
    }

    #[inline]
    fn run_inline(
        &mut self,
        source: Source<'_>,
        work: &mut Work,
        query: &Query,
        flow: Flow,
    ) -> Result<Built, ReadError> {
        let Source { state, page_ends, state_checks } = source;
        let before = work.0;
        let limits = &state.config.limits;
        let result = work.run(limits, |budget| match query {
            Query::Read(caller, Read::Log { after }) => {
                page_ends.read(state, caller, *after, state_checks.confirmed(), budget)
            }
            query => match query.run(&state.store, state.idle(), limits, budget) {
                Err(ReadError::Cold) if is_large(query, budget) => Err(ReadError::OverBudget),
                result => result,
            },
        });
        self.add_work(flow, work.0 - before);
        result
    }

    fn on_result(
        &mut self,
        records: &mut Records,
        ticket: Ticket,
        result: Result<Built, ReadError>,
    ) -> Option<(Origin, Response)> {
        match result {
            Ok(built) => self.built.push((ticket, built)),
            // After corruption, the next job sees the undo history that remains.
            Err(ReadError::OverBudget | ReadError::CorruptJournal(_)) => {
                self.await_job(records, ticket);
            }
            Err(ReadError::Cold) => self.await_load(records, ticket),
            Err(ReadError::CorruptValue(_)) => {
                let (origin, query) = self.take(records, ticket)?;
                // A write has been executed, and its retry at another node gets the result.
                let error =
                    if query.is_of_write() { Error::OutcomeUnknown } else { Error::CorruptValue };
                return Some((origin, Err(error)));
            }
            Err(ReadError::Failed(error)) => {
                return self.take(records, ticket).map(|(origin, _)| (origin, Err(error)));
            }
        }
        None
    }

    /// Frees the slot of the job for a large query. Its `work` counts even if the client has gone.
    pub(crate) fn end_job(&mut self, records: &Records, ticket: Ticket, work: usize) {
        if let Some(flow) = self.jobs.release(ticket).filter(|_| !is_deferred(records, ticket)) {
            self.add_work(flow, work);
        }
    }

    /// Frees the slot of the job for small queries that begins with this one.
    pub(crate) fn end_load(&mut self, first: Ticket) {
        self.loads.release(first);
    }

    /// Moves the large queries whose jobs are no longer needed to `cancelled`.
    pub(crate) fn take_cancelled(&mut self, cancelled: &mut Vec<Ticket>) {
        if !self.cancelled.is_empty() {
            cancelled.append(&mut self.cancelled);
        }
    }

    /// Handles the result of a job that has done `work`. Returns the response if it has failed.
    pub(crate) fn on_answer(
        &mut self,
        records: &mut Records,
        ticket: Ticket,
        result: Result<Built, ReadError>,
        work: usize,
    ) -> Option<(Origin, Response)> {
        self.add_work(deferred(records, ticket)?.1, work);
        self.on_result(records, ticket, result)
    }

    /// Runs a bounded number of queries. Returns the failures, and the results that have room.
    pub(crate) fn serve(
        &mut self,
        source: Source<'_>,
        records: &mut Records,
        accounts: &mut dyn Accounts,
    ) -> Vec<(Origin, Response)> {
        // Applying has had its own budget, so neither starves the other.
        let mut work = Work::default();
        let mut responses = Vec::new();
        while !work.is_exhausted(&source.state.config.limits)
            && let Some((ticket, ())) = self.awaiting_loop.pop()
        {
            let (deferred, flow) = deferred(records, ticket).expect("a queued query exists");
            let result = self.run_inline(source, &mut work, &deferred.query, flow);
            responses.extend(self.on_result(records, ticket, result));
        }
        for (ticket, built) in std::mem::take(&mut self.built) {
            let offered = self.offer(source.state, records, (ticket, built), accounts);
            responses.extend(offered.map(|(origin, reply)| (origin, Ok(reply))));
        }
        self.work.drain(..).for_each(|(flow, units)| accounts.add_work(flow, units));
        responses
    }

    /// The job for the next queries, if a slot is free.
    pub(crate) fn start_job(&mut self, state: &State, records: &Records) -> Option<Job> {
        let slots = state.config.limits.query_jobs_max;
        if let Some(queries) = self.next_load(records, slots + 1) {
            return Some(Job::load(JobSource::of(state), queries));
        }
        let ticket = self.next_job(slots)?;
        let (Deferred { query, reserved, .. }, _) = deferred(records, ticket)?;
        Some(Job::query(JobSource::of(state), ticket, query.clone(), *reserved))
    }

    /// The next small queries for which one of `slots` is free. They are of one tenant, so that
    /// nobody waits for another's reads.
    fn next_load(&mut self, records: &Records, slots: usize) -> Option<Vec<(Ticket, Query)>> {
        let has_room = |(_, flow): &(Ticket, &Flow)| self.loads.has_room(flow.tenant, slots);
        let (first, &flow) = self.awaiting_load.heads().find(has_room)?;
        self.loads.take(first, flow);
        let mut queries = Vec::new();
        let mut elements = 0;
        while elements < LOAD_ELEMENTS_MAX
            && let Some((ticket, _)) = self.awaiting_load.head_of(flow.tenant)
        {
            self.awaiting_load.serve(ticket);
            let query = deferred(records, ticket).expect("a queued query exists").0.query.clone();
            elements += load_cost(query.shape());
            queries.push((ticket, query));
        }
        Some(queries)
    }

    /// Reserves the memory of a result, and then returns it, or builds it if it was only measured.
    fn offer(
        &mut self,
        state: &State,
        records: &mut Records,
        (ticket, Built { reply, bytes, items }): (Ticket, Built),
        accounts: &mut dyn Accounts,
    ) -> Option<(Origin, Reply)> {
        let (&mut Origin { flow, .. }, deferred) = records.get_mut(ticket)?;
        let (holder, deferred) = (Holder::Reply(ticket), deferred?);
        deferred.reserved = Reserved { items, bytes };
        if bytes > state.config.limits.small_reply_bytes_max
            && !accounts.reserve(Demand { holder, flow, bytes, revision_bytes: 0, may_wait: true })
        {
            return None;
        }
        let known_count = deferred.known_count;
        let Some(mut reply) = reply else {
            self.await_job(records, ticket);
            return None;
        };
        let (origin, query) = self.take(records, ticket)?;
        if let (Query::Read(_, Read::Range(mut range)), Reply::Range(page)) = (query, &mut reply) {
            if let Some(count) = known_count {
                (page.count, range.skip_count) = (count, false);
            }
            self.remainders.remember(&range, page);
        }
        Some((origin, reply))
    }

    /// Ends the waits of all queries.
    pub(crate) fn take_all(&mut self, records: &mut Records) -> Vec<(Origin, Query)> {
        self.built.clear();
        let tickets = records.select(|record| matches!(record.stage, Stage::Answering(_)));
        tickets.into_iter().filter_map(|ticket| self.take(records, ticket)).collect()
    }

    /// Ends the waits of the queries that depend on a job.
    pub(crate) fn take_blocked(&mut self, records: &mut Records) -> Vec<(Origin, Query)> {
        let tickets = records.select(|Record { origin, stage }| {
            let ticket = origin.id.ticket;
            matches!(stage, Stage::Answering(_))
                && !self.awaiting_loop.contains(ticket)
                && self.built.iter().all(|(built, _)| *built != ticket)
        });
        tickets.into_iter().filter_map(|ticket| self.take(records, ticket)).collect()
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
