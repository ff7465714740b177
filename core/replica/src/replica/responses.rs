//! Completes or fails the requests that are pending.

use crate::PeerBody;
use crate::ReadView;
use crate::Replica;
use crate::Written;
use crate::jobs::{JobSource, Query};
use crate::requests::admission::OVERLOADED;
use crate::requests::forwards::{self, Forward};
use crate::requests::log_reads::{self, PageReader};
use crate::requests::records::{ClientRead, ClientWrite, Origin, Record, RequestId, Stage};
use crate::requests::results::Source;
use crate::requests::write_queue::Waiting;
use crate::settings::version::check_write;
use crate::storage::CloneHolder;
use raft_kv_consensus::{Entry, Hint};
use raft_kv_log::wal::LogRange;
use raft_kv_protocol::api::{Command, LeaseInfo, Outcome, Read, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Ticket};
use raft_kv_protocol::request::{Applied, Reply, Response};
use raft_kv_store::{Accounts, Store};

impl Replica {
    /// Serves the reads whose barriers have passed.
    pub(super) fn serve_reads(&mut self) {
        if self.state.store.awaits_first_revision() {
            return;
        }
        while let Some(tickets) = self.barriers.take_passed(self.state.applied.index) {
            for tickets in tickets.chunks(Store::PREFETCH_BATCH) {
                let key = |ticket: &Ticket| match &self.records.get(*ticket)?.stage {
                    Stage::Reading(read) if let ClientRead::Read(_, read) = &**read => read.key(),
                    _ => None,
                };
                self.state
                    .store
                    .prefetch(&self.state.config.limits, tickets.iter().filter_map(key));
                for ticket in tickets {
                    if let Some(Record { origin, stage: Stage::Reading(read) }) =
                        self.records.take(*ticket)
                    {
                        self.serve_read(origin, *read);
                    }
                }
            }
        }
    }

    pub(super) fn serve_read(&mut self, origin: Origin, read: ClientRead) {
        let ticket = origin.id.ticket;
        match read {
            _ if origin.is_barrier => {
                let source = self.storage.clones.allows_new().then(|| {
                    self.storage.clones.register(CloneHolder::Job);
                    Box::new(JobSource::of(&self.state))
                });
                self.effects.views.push((ticket, ReadView(source)));
            }
            ClientRead::Read(caller, Read::Log { after: Some(after) })
                if log_reads::is_on_disk(&self.state, &caller, after) =>
            {
                let reader = PageReader { ticket, caller, after };
                let Some(fetch) = self.page_ends.begin_fetch(&self.state, reader) else {
                    return self.respond(origin, Err(OVERLOADED));
                };
                self.effects.fetches.push(fetch);
                self.records.park(origin, Stage::Fetching);
            }
            ClientRead::Read(caller, read) => self.run_query(origin, Query::Read(caller, read)),
            ClientRead::Permission(write) => self.recheck_write(origin, write),
        }
    }

    /// Continues a read of the log, now that the driver has read its entries from the disk.
    pub(super) fn serve_page(&mut self, range: LogRange, entries: Vec<Entry>) {
        if let Some(PageReader { ticket, caller, after }) =
            self.page_ends.on_fetched(range, entries)
            && let Some(Record { origin, .. }) = self.records.take(ticket)
        {
            self.run_query(origin, Query::Read(caller, Read::Log { after: Some(after) }));
        }
    }

    /// Decides on a write that was not permitted when it arrived. The store now has every change
    /// that was acknowledged by then, so a refusal is linearizable without a log entry.
    fn recheck_write(&mut self, origin: Origin, write: Box<ClientWrite>) {
        let command = &write.command;
        if let Err(error) = check_write(command.write.version(), self.state.cluster_version()) {
            return self.respond(origin, Err(error));
        }
        let Err(reason) = self.state.store.authorize_write(&command.caller, &command.write) else {
            if self.is_full_of_writes() {
                return self.respond(origin, Err(OVERLOADED));
            }
            let waiting = Waiting::new(&self.state, origin.flow, &write);
            self.writes.submit_later(origin.id, origin.flow, waiting);
            return self.records.park(origin, Stage::Queued(write));
        };
        // The caller may have lost the permission after an earlier attempt was executed. Such a
        // retry gets the same response as from `Store::apply`.
        let Command { session, write, caller, .. } = write.command;
        let session = session.filter(|_| self.state.store.auth().require_login(&caller).is_ok());
        match session.and_then(|session| self.state.store.cached_outcome(&session, &caller, &write))
        {
            None => self.respond(origin, Err(reason.into())),
            Some(_) if write.needs_history() => self.respond(origin, Err(Error::OutcomeUnknown)),
            Some((index, outcome)) => {
                self.complete_write(origin, Applied { index, outcome, replicas: None }, write);
            }
        }
    }

    /// Responds with the result of `query`, at once or from a later state.
    #[inline]
    fn run_query(&mut self, origin: Origin, query: Query) {
        let Self { state, page_ends, state_checks, queries, records, work, .. } = self;
        let source = Source { state, page_ends, state_checks };
        if let Some((origin, response)) = queries.submit(source, records, work, origin, query) {
            self.respond(origin, response);
        }
    }

    pub(super) fn serve_queries(&mut self, accounts: &mut dyn Accounts) {
        let Self { state, page_ends, state_checks, queries, records, .. } = self;
        let source = Source { state, page_ends, state_checks };
        for (origin, response) in queries.serve(source, records, accounts) {
            self.respond(origin, response);
        }
        while self.storage.clones.allows_new()
            && let Some(job) = self.queries.start_job(&self.state, &self.records)
        {
            self.start_job(job);
        }
    }

    /// Handles the end of a query's wait for memory.
    pub(super) fn on_room_for_reply(&mut self, ticket: Ticket, result: Result<(), Error>) {
        let Err(error) = result else {
            return self.queries.await_loop(&self.state, &self.records, ticket);
        };
        if let Some((mut origin, query)) = self.queries.take(&mut self.records, ticket) {
            // The node must not retry: that would keep the memory which is in the way.
            self.calls.end(&mut origin);
            self.respond(origin, Err(query.omitted(error)));
        }
    }

    /// Responds to a write that has been applied. A client gets the full reply.
    #[inline]
    pub(super) fn complete_write(&mut self, mut origin: Origin, applied: Applied, write: Write) {
        if let RequestId { peer: Some(node), ticket } = origin.id {
            return self.send(node, PeerBody::Forwarded { ticket, response: Ok(applied) });
        }
        if origin.is_abandoned {
            return;
        }
        let response = match (applied.outcome, write) {
            (Outcome::Txn(outcome), Write::Txn(txn)) => {
                let receipt = outcome.receipt(applied.index, applied.replicas);
                if !Written::suits(&txn, &outcome) {
                    return self.run_query(origin, Query::TxnResult(txn, outcome, receipt));
                }
                self.work.0 += 1;
                self.queries.add_work(origin.flow, 1);
                self.calls.end_with_success(&mut origin);
                let written = Written { txn, outcome, receipt };
                return self.effects.written.push((origin.id.ticket, written));
            }
            // The outcome is the cached one of a different kind of write with the same digest.
            (Outcome::Txn(_), _) | (_, Write::Txn(_)) => Err(Error::SequencePassed),
            // A follower that cannot apply the batch does not know which of its leases exist.
            (_, Write::KeepAliveBatch(_)) if applied.index > self.state.applied.index => {
                Err(Error::OutcomeUnknown)
            }
            (_, Write::KeepAliveBatch(batch)) => {
                Ok(Reply::Renewed(self.state.store.renewed(&batch)))
            }
            (Outcome::Lease { revision, id, ttl }, _) => {
                Ok(Reply::Lease(LeaseInfo { revision, id, ttl, remaining: ttl, keys: Vec::new() }))
            }
            (Outcome::Done { revision }, _) => Ok(Reply::Done { revision }),
        };
        self.respond(origin, response);
    }

    /// Responds to the writes whose replicas have been counted, or can no longer be.
    pub(super) fn complete_counts(&mut self) {
        for (id, replicas) in self.replica_counts.finish(&self.state) {
            if let Some(Record { origin, stage: Stage::Counting(counted) }) = self.records.take(id)
            {
                let (applied, txn) = *counted;
                self.complete_write(origin, Applied { replicas, ..applied }, Write::Txn(txn));
            }
        }
    }

    /// Handles the leader's response to the write that was forwarded under `ticket`.
    pub(super) fn on_forward_response(&mut self, ticket: Ticket, response: Result<Applied, Error>) {
        let Some(forward) = self.forwards.take(ticket) else { return };
        let Some(Record { origin, stage: Stage::Forwarded { slot, write, .. } }) =
            self.records.take(forward.client)
        else {
            unreachable!("a forwarded write has a record");
        };
        match response {
            Ok(applied) => {
                self.forwards.confirm(forward, applied.index);
                self.records
                    .park(origin, Stage::Confirmed { slot, write, applied: applied.into() });
            }
            Err(error) => {
                let error = forwards::failure(error, self.state.config.no_duplicates);
                self.respond(origin, Err(error));
            }
        }
    }

    /// Responds to the forwarded writes that this node has now applied itself.
    ///
    /// If it cannot apply them, it does not keep the clients waiting: a write whose response needs
    /// none of the missing history is reported as successful, and any other as unknown.
    pub(super) fn complete_forwards(&mut self) {
        let has_state = !self.state.raft.inspect().is_loading();
        let is_blocked = has_state && self.tracker.is_apply_blocked(&self.state);
        let now = self.state.now;
        while !self.work.is_exhausted(&self.state.config.limits) {
            let is_applied = has_state && self.forwards.has_confirmed(self.state.applied.index);
            let is_due = |forward: &Forward| is_applied || is_blocked || forward.deadline <= now;
            let Some(forward) = self.forwards.take_confirmed(is_due) else { return };
            let Some(Record { origin, stage: Stage::Confirmed { write, applied, .. } }) =
                self.records.take(forward.client)
            else {
                unreachable!("a confirmed write has a record");
            };
            if is_applied || is_blocked {
                let (index, term) = self.state.acknowledged;
                self.state.acknowledged = (index.max(applied.index), term.max(forward.leader.1));
                self.complete_write(origin, *applied, *write);
            } else {
                self.respond(origin, Err(Error::OutcomeUnknown));
            }
        }
    }

    /// Resolves pending requests that have timed out, or that cannot complete because the leader
    /// has changed.
    pub(super) fn expire_requests(&mut self) {
        let (hint, leadership) = (self.state.raft.leader(), self.state.leadership());
        let is_leader = self.state.is_leader();
        let is_blocked = self.tracker.is_apply_blocked(&self.state);
        if !is_leader {
            // A deposed leader cannot know the outcome of what it has not committed.
            let state = &self.state;
            let can_apply = !is_blocked && !self.is_stopped();
            let will_apply =
                |id: EntryId| can_apply && id.index > state.applied.index && state.is_committed(id);
            let writes = self.proposals.take_doubtful(will_apply);
            let others = self.administration.take_proposed(will_apply);
            for id in writes.into_iter().chain(others.into_iter().map(RequestId::from)) {
                self.respond_to(id, Err(Error::OutcomeUnknown));
            }
            self.complete_counts();
        }
        for ticket in self.barriers.take_expired(leadership.filter(|_| !is_blocked), self.state.now)
        {
            let error = if is_leader { Error::NoQuorum } else { Error::NotLeader { hint } };
            self.respond_to(ticket, Err(error));
        }
        for client in self.forwards.expired(leadership, self.state.now) {
            if let Some(Record { origin, stage: Stage::Forwarded { ticket, .. } }) =
                self.records.take(client)
            {
                self.withdraw(ticket);
                self.respond(origin, Err(Error::OutcomeUnknown));
            }
        }
        if self.state.now >= self.inquiries.deadline(&self.state, &self.forwards) {
            if let Some(inquiry) = self.inquiries.inquire(&self.state, &self.forwards, false) {
                self.send_to_leader(inquiry);
            }
            // A leader that is working on the writes says nothing, and nor does one that is deaf.
            self.hint(Hint::ProbeLeader);
        }
        for (ticket, response) in self.administration.finish_transfers(&self.state) {
            self.respond_to(ticket, response);
        }
    }

    /// Responds to the changes of the membership that have been committed.
    pub(super) fn complete_changes(&mut self) {
        while let Some((ticket, reply)) = self.administration.take_committed_change(&self.state) {
            self.respond_to(ticket, Ok(reply));
        }
    }

    /// Fails the queries that wait for a slow disk, because another node would answer sooner.
    pub(super) fn abandon_blocked_queries(&mut self) {
        for (origin, query) in self.queries.take_blocked(&mut self.records) {
            let error =
                if query.is_of_write() { Error::OutcomeUnknown } else { Error::Unavailable };
            self.respond(origin, Err(error));
        }
    }

    /// Fails the requests that wait for the store of a node that has diverged.
    pub(super) fn abandon_requests(&mut self) {
        for (origin, _) in self.queries.take_all(&mut self.records) {
            self.respond(origin, Err(Error::OutcomeUnknown));
        }
        while let Some(forward) = self.forwards.take_confirmed(|_| true) {
            self.respond_to(forward.client, Err(Error::OutcomeUnknown));
        }
    }

    /// Refuses all waiting writes, because the node has stopped or has no state.
    pub(super) fn abandon_writes(&mut self) {
        while let Some(id) = self.writes.pop() {
            self.respond_to(id, Err(Error::NotLeader { hint: None }));
        }
    }

    /// Ends the wait of a request with `response`, unless its client has gone.
    pub(super) fn respond_to(&mut self, id: impl Into<RequestId>, response: Response) {
        if let Some(Record { origin, .. }) = self.records.take(id) {
            self.respond(origin, response);
        }
    }

    /// Sends `response` to the forwarding peer, or to the client unless its call goes on.
    #[inline]
    pub(super) fn respond(&mut self, origin: Origin, response: Response) {
        let RequestId { peer, ticket } = origin.id;
        if let Some(node) = peer {
            // Peers forward only writes, whose success `complete_write` reports.
            let response = response.and(Err(Error::OutcomeUnknown));
            self.send(node, PeerBody::Forwarded { ticket, response });
        } else if origin.call.is_some() {
            let Self { state, tracker, records, calls, .. } = self;
            let response = calls.on_response(state, tracker, records, origin, response);
            self.effects.reply.extend(response.map(|response| (ticket, response)));
        } else if !origin.is_abandoned {
            self.effects.reply.push((ticket, response));
        }
    }
}
