//! Routes client requests: serves them locally, proposes them as leader, or forwards them to the
//! leader.

use crate::Availability;
use crate::PeerBody;
use crate::Replica;
use crate::requests::administration::Transfer;
use crate::requests::admission::{self, OVERLOADED};
use crate::requests::calls::Attempt;
use crate::requests::excerpt;
use crate::requests::forwards::Forward;
use crate::requests::records::{ClientRead, ClientWrite, Origin, Record, Slot, Stage};
use crate::requests::write_queue::{Load, Waiting};
use crate::settings::version::check_write;
use raft_kv_protocol::api::{Caller, Command, Read, Txn, WatchRequest, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{Consistency, Reply, Request};
use raft_kv_store::fair::Flow;

impl Replica {
    /// Makes the first attempt of a client's request. The node retries it if it `is_call`.
    #[inline]
    pub(super) fn accept(&mut self, mut attempt: Attempt, is_call: bool) {
        let Self { state, authentication, calls, .. } = self;
        if let Err(error) = authentication.prepare(state, attempt.checked.request_mut()) {
            return self.respond(attempt.origin, Err(error));
        }
        let attempt =
            if is_call { calls.start(state, attempt) } else { calls.once(state, attempt) };
        self.attempt(attempt);
    }

    /// Starts a barrier, which waits and fails like a linearizable read of nothing.
    pub(super) fn accept_barrier(&mut self, ticket: Ticket, is_call: bool) {
        let origin = Origin { is_barrier: true, ..Origin::new(ticket.into(), Flow::default()) };
        let checked = Request::from(Read::Txn(Txn::default())).into();
        self.accept(Attempt { origin, caller: Caller::Node, checked }, is_call);
    }

    /// Makes the attempts that are due, and ends the calls that have timed out.
    pub(super) fn poll_calls(&mut self) {
        for ticket in self.calls.take_due(&self.state, &self.tracker) {
            if let Some(Record { origin, .. }) = self.records.take(ticket) {
                let attempt = self.calls.attempt(&self.state, origin);
                self.attempt(attempt);
            }
        }
        for ticket in self.calls.expire(&self.state, &self.records) {
            self.release(ticket);
            self.effects.reply.push((ticket, Err(Error::OutcomeUnknown)));
        }
    }

    /// Handles a request from a client, or one forwarded by a peer.
    pub(super) fn attempt(&mut self, Attempt { origin, caller, checked }: Attempt) {
        let (mut request, summary) = *checked.0;
        let is_of_client = origin.is_client();
        // In the log, its comparisons would hold up the writes of every node.
        if let Request::Write { write: Write::Txn(txn), .. } = &mut request
            && is_of_client
            && !summary.can_put
            && txn.is_read_only()
        {
            request = Read::Txn(std::mem::take(txn)).into();
        }
        let Self { state, tracker, versions, .. } = self;
        let checked = (&request, &summary);
        if let Err(error) =
            admission::check(state, tracker, versions, is_of_client, &caller, checked)
        {
            return self.respond(origin, Err(error));
        }
        match request {
            Request::Write { session, write, count_replicas } => {
                // A node that forwards a write may have applied a later version than this one.
                let caller =
                    if is_of_client { caller.at_version(state.cluster_version()) } else { caller };
                let (command, term) = (Command::of(caller, session, write), state.raft.term());
                self.route_write(origin, ClientWrite { command, summary, count_replicas, term });
            }
            Request::Read { read, consistency } => {
                self.route_read(origin, ClientRead::Read(caller, read), consistency);
            }
            Request::Status => self.respond(origin, Ok(Reply::Status(Box::new(self.status())))),
            Request::LogExcerpt { first } => {
                let caller = caller.at_version(state.cluster_version());
                let excerpt = excerpt::read(state, &caller, first);
                self.respond(origin, Ok(Reply::LogExcerpt(Box::new(excerpt))));
            }
            Request::Change { change, dry_run: true } => {
                let preview = state.raft.preview_change(state.now, &change);
                let reply = preview.map(|preview| Reply::changed(preview, None));
                self.respond(origin, reply.map_err(Error::from));
            }
            request => match self.administer(origin.id.ticket, request) {
                Ok(None) => self.records.park(origin, Stage::Administering),
                Ok(Some(reply)) => self.respond(origin, Ok(reply)),
                Err(error) => self.respond(origin, Err(error)),
            },
        }
    }

    /// Serves a local read, or lets a linearizable one wait until the applied state is known to
    /// include every previously acknowledged write.
    fn route_read(&mut self, origin: Origin, read: ClientRead, consistency: Consistency) {
        let is_local = consistency == Consistency::Local;
        let is_instant = is_local && matches!(&read, ClientRead::Read(_, it) if it.is_point_read());
        if !is_instant && self.records.read_count() >= self.state.config.limits.requests_max {
            return self.respond(origin, Err(OVERLOADED));
        }
        match self.state.raft.leader() {
            _ if is_local => self.serve_read(origin, read),
            Some(leader) => {
                self.barriers.add(&self.state, leader, origin.id.ticket);
                self.records.park(origin, Stage::Reading(Box::new(read)));
            }
            None => self.respond(origin, Err(Error::NotLeader { hint: None })),
        }
    }

    /// Whether the node has as many writes and administrative requests as it takes.
    pub(super) fn is_full_of_writes(&self) -> bool {
        self.records.non_read_count() >= self.state.config.limits.requests_max
    }

    /// Proposes or forwards a write, at once or when it is its turn.
    #[inline]
    fn route_write(&mut self, origin: Origin, write: ClientWrite) {
        let command = &write.command;
        // The store would refuse this write only after it had taken space in the log, or a member
        // could not apply it. This node may not know a new permission or cluster version yet, so it
        // checks as for a read.
        if origin.is_client()
            && (self.state.store.authorize_write(&command.caller, &command.write).is_err()
                || check_write(command.write.version(), self.state.cluster_version()).is_err())
        {
            let read = ClientRead::Permission(Box::new(write));
            return self.route_read(origin, read, Consistency::Linearizable);
        }
        let is_flood = |node| self.writes.is_flooded_by(&self.state, node);
        if self.is_full_of_writes() || origin.id.peer.is_some_and(is_flood) {
            return self.respond(origin, Err(OVERLOADED));
        }
        // A write is forwarded at most one hop.
        let hint = self.state.raft.leader();
        if hint.is_none() || !(origin.is_client() || self.state.is_leader()) {
            return self.respond(origin, Err(Error::NotLeader { hint }));
        }
        #[cfg(injected_bugs)]
        if self.state.is_leader()
            && self.state.raft.inspect().has_committed_by_counting()
            && let Command { session: Some(session), write, caller, .. } = command
            && write.as_key_write().is_some_and(|key_write| key_write.value.is_some())
            && let Some((index, outcome)) = self.state.store.cached_outcome(session, caller, write)
        {
            let applied = raft_kv_protocol::request::Applied { index, outcome, replicas: None };
            return self.complete_write(origin, applied, write.clone());
        }
        let waiting = Waiting::new(&self.state, origin.flow, &write);
        let backpressure = self.storage.backpressure(&self.state);
        self.writes.set_backpressure(backpressure);
        let awaits_space = self.quotas.awaits_space(&self.state);
        let load = Load { state: &self.state, records: &self.records, backpressure, awaits_space };
        if self.writes.submit(load, origin.id, origin.flow, &waiting) {
            self.start_write(origin, write, &waiting);
        } else {
            self.records.park(origin, Stage::Queued(Box::new(write)));
        }
    }

    /// Proposes a membership change or a cluster version, or starts a leadership transfer. Returns
    /// the reply if there is nothing to wait for.
    ///
    /// These requests are never forwarded, because most of them are not idempotent.
    fn administer(&mut self, ticket: Ticket, request: Request) -> Result<Option<Reply>, Error> {
        if self.is_full_of_writes() {
            return Err(OVERLOADED);
        }
        if !self.state.is_leader() {
            return Err(Error::NotLeader { hint: self.state.raft.leader() });
        }
        self.propose_batch();
        let now = self.state.now;
        match request {
            Request::Change { change, .. } => {
                let (id, preview) = self.state.raft.change(now, &change)?;
                self.administration.add_change(id, ticket, preview);
            }
            Request::Transfer { to } => {
                let to = self.state.raft.transfer(now, to)?;
                let deadline = now + self.state.raft.inspect().transfer_timeout() * 2;
                self.administration.add_transfer(Transfer { ticket, to, deadline });
            }
            Request::Finalize { version } if version <= self.state.cluster_version() => {
                return Ok(Some(Reply::Done { revision: self.state.store.revision() }));
            }
            Request::Finalize { version } => {
                let id = self.propose_own(self.versions.upgrade(&self.state, version)?)?;
                self.versions.on_proposed(&self.state, id, version);
                self.administration.add_upgrade(id, ticket);
            }
            _ => unreachable!("the request is not administrative"),
        }
        Ok(None)
    }

    /// Starts the writes for which the window has room, and refuses those that have waited too
    /// long.
    pub(super) fn serve_writes(&mut self) {
        let backpressure = self.storage.backpressure(&self.state);
        self.writes.set_backpressure(backpressure);
        let awaits_space = self.quotas.awaits_space(&self.state);
        while let Some((id, waiting)) = self.writes.next(Load {
            state: &self.state,
            records: &self.records,
            backpressure,
            awaits_space,
        }) {
            let Some(Record { origin, stage: Stage::Queued(write) }) = self.records.take(id) else {
                unreachable!("a write in the queue has a record");
            };
            self.start_write(origin, *write, &waiting);
        }
        for (id, error) in self.writes.expire(&self.state) {
            self.respond_to(id, Err(error));
        }
    }

    #[inline]
    fn start_write(&mut self, origin: Origin, write: ClientWrite, waiting: &Waiting) {
        match self.state.raft.leader() {
            hint if !origin.is_client() && write.term != self.state.raft.term() => {
                self.respond(origin, Err(Error::NotLeader { hint }));
            }
            Some(leader) if leader == self.state.config.id => {
                if self.quotas.is_out_of_space() && write.summary.can_put {
                    return self.respond(origin, Err(Error::DiskFull));
                }
                self.writes.pace(&self.state, waiting, &write.command.write);
                self.propose_write(origin, write, waiting.slot);
            }
            Some(leader) if origin.is_client() && write.command.session.is_some() => {
                self.forward(leader, origin, write, waiting.slot);
            }
            // A write is forwarded at most one hop, and only with a session.
            hint => self.respond(origin, Err(Error::NotLeader { hint })),
        }
    }

    fn forward(&mut self, leader: NodeId, origin: Origin, write: ClientWrite, slot: Slot) {
        let ClientWrite { command: Command { session, write, caller, .. }, count_replicas, .. } =
            write;
        let (term, flow) = (self.state.raft.term(), origin.flow);
        let ticket = self.forwards.add(Forward {
            client: origin.id.ticket,
            leader: (leader, term),
            sent_at: self.state.now,
            deadline: self.state.now + self.state.config.timing.request_timeout,
            compact_revision: self.state.store.compact_revision(),
        });
        // This node derives the write's result from its own store.
        self.records.park(origin, Stage::Forwarded { slot, write: write.clone().into(), ticket });
        let request = Box::new(Request::Write { session, write, count_replicas });
        self.send(leader, PeerBody::Forward { ticket, term, caller, request, flow });
    }

    /// Extends the deadlines of a write that is still being sent to the leader under `ticket`.
    pub(super) fn wait_for_transfer(&mut self, ticket: Ticket) {
        let until = self.state.now + self.state.config.timing.request_timeout;
        if let Some(client) = self.forwards.wait_for_transfer(ticket, until)
            && let Some((Origin { call: Some(entry), .. }, _)) = self.records.get_mut(client)
        {
            entry.call.wait_for_transfer(until);
        }
    }

    /// Drops whatever has not begun of a request whose client has gone.
    pub(super) fn release(&mut self, ticket: Ticket) {
        let Some(Record { mut origin, stage }) = self.records.take(ticket) else { return };
        self.calls.end(&mut origin);
        match stage {
            Stage::Paused { until } => self.calls.cancel_retry(ticket, until),
            Stage::Queued(_) => _ = self.writes.cancel(origin.id),
            Stage::Forwarded { ticket, .. } => self.withdraw(ticket),
            Stage::Answering(deferred) => self.queries.forget(ticket, &deferred),
            // Those who list these requests skip the ones that have no record.
            Stage::Reading(_) | Stage::Fetching | Stage::Counting(_) => {}
            // These keep their part of the window, or of the limit on requests, until they end.
            Stage::Proposed { .. } | Stage::Confirmed { .. } | Stage::Administering => {
                self.records.park(Origin { is_abandoned: true, ..origin }, stage);
            }
        }
    }

    /// Tells the leader to drop the write that was forwarded under `ticket`.
    pub(super) fn withdraw(&mut self, ticket: Ticket) {
        // A write of an earlier term comes before all later ones in any log.
        if let Some(Forward { leader: (leader, term), .. }) = self.forwards.take(ticket)
            && term == self.state.raft.term()
        {
            self.send(leader, PeerBody::Withdraw { ticket });
        }
    }

    /// Handles a message on a watch stream.
    pub(super) fn on_watch_request(
        &mut self,
        stream: Ticket,
        flow: Flow,
        caller: Caller,
        request: WatchRequest,
    ) {
        // A report would make a watch look alive although the node may be missing changes.
        if matches!(request, WatchRequest::Progress { .. })
            && self.availability() != Availability::Serving
        {
            return;
        }
        let can_serve = self.state.has_complete_state()
            && !self.tracker.cannot_identify(&self.state, &caller)
            && self.availability() != Availability::Unavailable;
        let available =
            if can_serve { Ok(()) } else { Err(self.tracker.unavailable_error(&self.state)) };
        let limits = &self.state.config.limits;
        let out = &mut self.effects.watch;
        self.watchers.on_request(
            (stream, flow, caller),
            request,
            &self.state.store,
            available,
            limits,
            out,
        );
    }
}
