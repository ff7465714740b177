//! Completes or fails the requests that are pending.

use crate::replica::admission::OVERLOADED;
use crate::replica::jobs::Query;
use crate::replica::log_reads::{self, PageReader};
use crate::replica::pending::{ClientRead, Origin, PendingCount, PendingForward};
use crate::replica::queries::Source;
use crate::replica::writes::Waiting;
use crate::replica::{PeerBody, Replica};
use raft_kv_consensus::{Entry, Hint};
use raft_kv_log::wal::LogRange;
use raft_kv_protocol::api::{Command, LeaseInfo, Outcome, Read, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Ticket};
use raft_kv_protocol::request::{Applied, Reply, Response};
use raft_kv_store::fair::Flow;
use raft_kv_store::{Accounts, Store};

impl Replica {
    /// Serves the confirmed reads whose read index has been applied.
    pub(super) fn serve_reads(&mut self) {
        if self.state.store.awaits_first_revision() {
            return;
        }
        let mut ready = self.pending.take_ready_reads(self.state.applied.index).into_iter();
        for count in 0.. {
            if count % Store::PREFETCH_BATCH == 0 {
                let batch = ready.as_slice().iter().take(Store::PREFETCH_BATCH);
                self.state.store.prefetch(
                    &self.state.config.limits,
                    batch.filter_map(|(_, command)| command.key()),
                );
            }
            let Some((origin, read)) = ready.next() else { break };
            self.serve_read(origin, read);
        }
    }

    pub(super) fn serve_read(&mut self, origin: Origin, read: ClientRead) {
        // Peers forward only writes.
        let Origin::Client(ticket, flow) = origin else { return };
        match read {
            ClientRead::Read(caller, Read::Log { after: Some(after) })
                if log_reads::is_on_disk(&self.state, &caller, after) =>
            {
                let reader = PageReader { ticket, flow, caller, after };
                match self.page_ends.begin_fetch(&self.state, reader) {
                    Some(fetch) => self.effects.fetches.push(fetch),
                    None => self.reply(ticket, Err(OVERLOADED)),
                }
            }
            ClientRead::Read(caller, read) => {
                self.run_query(ticket, flow, Query::Read(caller, read));
            }
            // The call has timed out, and later writes may have begun.
            ClientRead::Permission { .. } if self.calls.is_abandoned(ticket) => {
                self.calls.cancel(ticket, false);
            }
            ClientRead::Permission { command, count_replicas } => {
                self.recheck_write(origin, *command, count_replicas);
            }
        }
    }

    /// Continues a read of the log, now that the driver has read its entries from the disk.
    pub(super) fn serve_page(&mut self, range: LogRange, entries: Vec<Entry>) {
        if let Some(PageReader { ticket, flow, caller, after }) =
            self.page_ends.on_fetched(range, entries)
        {
            self.run_query(ticket, flow, Query::Read(caller, Read::Log { after: Some(after) }));
        }
    }

    /// Decides on a write that was not permitted when it arrived. The store now has every change
    /// that was acknowledged by then, so a refusal is linearizable without a log entry.
    fn recheck_write(&mut self, origin: Origin, command: Command, count_replicas: bool) {
        let Err(reason) = self.state.store.authorize_write(&command.caller, &command.write) else {
            if self.pending.non_read_count() + self.writes.len()
                >= self.state.config.limits.requests_max
            {
                return self.respond(origin, Err(OVERLOADED));
            }
            let write = Waiting::new(&self.state, origin, command, count_replicas);
            return self.writes.submit_later(write);
        };
        // The caller may have lost the permission after an earlier attempt was executed. Such a
        // retry gets the same response as from `Store::apply`.
        let Command { session, write, caller, .. } = command;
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
    fn run_query(&mut self, ticket: Ticket, flow: Flow, query: Query) {
        if self.calls.is_abandoned(ticket) {
            return self.calls.cancel(ticket, false);
        }
        let Self { state, page_ends, state_checks, queries, work, .. } = self;
        let source = Source { state, page_ends, state_checks };
        if let Some(response) = queries.submit(source, work, ticket, flow, query) {
            self.reply(ticket, response);
        }
    }

    pub(super) fn serve_queries(&mut self, accounts: &mut dyn Accounts) {
        let Self { state, page_ends, state_checks, queries, .. } = self;
        let source = Source { state, page_ends, state_checks };
        for (ticket, response) in queries.serve(source, accounts) {
            self.reply(ticket, response);
        }
        while self.storage.clones.allows_new()
            && let Some(job) = self.queries.start_job(&self.state)
        {
            self.start_job(job);
        }
    }

    /// Handles the end of a query's wait for memory.
    pub(super) fn on_room_for_reply(&mut self, ticket: Ticket, result: Result<(), Error>) {
        let Err(error) = result else { return self.queries.await_loop(&self.state, ticket) };
        if let Some(query) = self.queries.remove(ticket) {
            // The node must not retry: that would keep the memory which is in the way.
            self.calls.cancel(ticket, false);
            self.effects.reply.push((ticket, Err(query.omitted(error))));
        }
    }

    /// Responds to a write that has been applied. A client gets the full reply.
    pub(super) fn complete_write(&mut self, origin: Origin, applied: Applied, write: Write) {
        let ticket = match origin {
            Origin::Client(ticket, _) => ticket,
            Origin::Peer { node, ticket, .. } => {
                return self.send(node, PeerBody::Forwarded { ticket, response: Ok(applied) });
            }
        };
        let response = match (applied.outcome, write) {
            (Outcome::Txn(outcome), Write::Txn(txn)) => {
                let receipt = outcome.receipt(applied.index, applied.replicas);
                return self.run_query(
                    ticket,
                    origin.flow(),
                    Query::TxnResult(txn, outcome, receipt),
                );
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
        self.reply(ticket, response);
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
            let is_applied =
                has_state && self.pending.has_confirmed_forward(self.state.applied.index);
            let is_due =
                |forward: &PendingForward| is_applied || is_blocked || forward.deadline <= now;
            let Some(confirmed) = self.pending.take_confirmed_forward(is_due) else { return };
            let PendingForward { ticket, flow, write, leader, .. } = confirmed.forward;
            if is_applied || is_blocked {
                let (index, term) = self.state.acknowledged;
                self.state.acknowledged = (index.max(confirmed.applied.index), term.max(leader.1));
                self.complete_write(Origin::Client(ticket, flow), confirmed.applied, write);
            } else {
                self.reply(ticket, Err(Error::OutcomeUnknown));
            }
        }
    }

    /// Resolves pending requests that have timed out, or that cannot complete because the leader
    /// has changed.
    pub(super) fn expire_requests(&mut self) {
        for ticket in self.pending.take_released_reads() {
            self.calls.cancel(ticket, false);
        }
        if self.pending.read_count() == 0 && self.pending.non_read_count() == 0 {
            return;
        }
        let hint = self.state.raft.leader();
        let is_leader = hint == Some(self.state.config.id);
        let current_leader = hint.map(|leader| (leader, self.state.raft.term()));
        if !is_leader {
            // A deposed leader cannot know the outcome of what it has not committed.
            let state = &self.state;
            let can_apply = !self.tracker.is_apply_blocked(state) && !self.is_diverged();
            let will_apply =
                |id: EntryId| can_apply && id.index > state.applied.index && state.is_committed(id);
            for origin in self.pending.take_proposed(will_apply) {
                self.respond(origin, Err(Error::OutcomeUnknown));
            }
            for PendingCount { origin, applied, txn, .. } in self.pending.take_counts() {
                // The write succeeded, but only a leader can count its replicas.
                self.complete_write(origin, applied, Write::Txn(txn));
            }
        }
        let read_leader = current_leader.filter(|_| !self.tracker.is_apply_blocked(&self.state));
        for origin in self.pending.take_expired_reads(read_leader, self.state.now) {
            let error = if is_leader { Error::NoQuorum } else { Error::NotLeader { hint } };
            self.respond(origin, Err(error));
        }
        for ticket in self.pending.expired_forwards(current_leader, self.state.now) {
            self.withdraw(ticket);
            self.reply(ticket, Err(Error::OutcomeUnknown));
        }
        if self.state.now >= self.inquiries.deadline(&self.state, &self.pending) {
            if let Some(inquiry) = self.inquiries.inquire(&self.state, &self.pending, false) {
                self.send_to_leader(inquiry);
            }
            // A leader that is working on the writes says nothing, and nor does one that is deaf.
            self.hint(Hint::ProbeLeader);
        }
        for (origin, response) in self.pending.finish_transfers(&self.state) {
            self.respond(origin, response);
        }
    }

    /// Responds to the changes of the membership that have been committed.
    pub(super) fn complete_changes(&mut self) {
        while let Some((origin, reply)) = self.pending.take_committed_change(&self.state) {
            self.respond(origin, Ok(reply));
        }
    }

    /// Fails the queries that wait for a slow disk, because another node would answer sooner.
    pub(super) fn abandon_blocked_queries(&mut self) {
        for (ticket, is_of_write) in self.queries.take_blocked() {
            let error = if is_of_write { Error::OutcomeUnknown } else { Error::Unavailable };
            self.reply(ticket, Err(error));
        }
    }

    /// Fails the requests that wait for the store of a node that has diverged.
    pub(super) fn abandon_requests(&mut self) {
        for (ticket, _) in self.queries.take_all() {
            self.reply(ticket, Err(Error::OutcomeUnknown));
        }
        while let Some(confirmed) = self.pending.take_confirmed_forward(|_| true) {
            self.reply(confirmed.forward.ticket, Err(Error::OutcomeUnknown));
        }
    }

    /// Refuses all waiting writes, because the node has stopped or has no state.
    pub(super) fn abandon_writes(&mut self) {
        while let Some(write) = self.writes.pop() {
            self.respond(write.origin, Err(Error::NotLeader { hint: None }));
        }
    }

    /// Sends `response` to the client or to the forwarding peer.
    pub(super) fn respond(&mut self, origin: Origin, response: Response) {
        match origin {
            Origin::Client(ticket, _) => self.reply(ticket, response),
            Origin::Peer { node, ticket, .. } => {
                // Peers forward only writes, whose success `complete_write` reports.
                let response = response.and(Err(Error::OutcomeUnknown));
                self.send(node, PeerBody::Forwarded { ticket, response });
            }
        }
    }

    /// Sends `response` to a client of this node, unless its call goes on or has ended.
    pub(super) fn reply(&mut self, ticket: Ticket, response: Response) {
        let response = self.calls.on_response(&self.state, &self.tracker, ticket, response);
        self.effects.reply.extend(response.map(|response| (ticket, response)));
    }
}
