//! Routes client requests: serves them locally, proposes them as leader, or forwards them to the
//! leader.

use crate::replica::admission::{self, OVERLOADED};
use crate::replica::calls::{Attempt, Calls};
use crate::replica::pending::{ClientRead, Origin, PendingForward, PendingTransfer};
use crate::replica::state::State;
use crate::replica::writes::{Load, Waiting};
use crate::replica::{Availability, PeerBody, Replica, excerpt};
use raft_kv_consensus as raft;
use raft_kv_protocol::api::{Caller, Command, Read, WatchRequest, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, NodeId, Ticket};
use raft_kv_protocol::request::{Consistency, Reply, Request};
use raft_kv_store::fair::Flow;

impl Replica {
    pub(super) fn attempt(&mut self, Attempt { ticket, flow, caller, request }: Attempt) {
        self.on_request(Origin::Client(ticket, flow), caller, request);
    }

    /// Makes the first attempt of a client's request, which `begin` turns into a call.
    #[inline]
    pub(super) fn accept(
        &mut self,
        mut attempt: Attempt,
        begin: impl FnOnce(&mut Calls, &State, Attempt) -> Attempt,
    ) {
        if let Err(error) = self.authentication.prepare(&self.state, &mut attempt.request) {
            return self.effects.reply.push((attempt.ticket, Err(error)));
        }
        let attempt = begin(&mut self.calls, &self.state, attempt);
        self.attempt(attempt);
    }

    /// Makes the attempts that are due, and ends the calls that have timed out.
    pub(super) fn poll_calls(&mut self) {
        for ticket in self.calls.take_due(&self.state, &self.tracker) {
            if let Some(attempt) = self.calls.retry(&self.state, ticket) {
                self.attempt(attempt);
            }
        }
        for (ticket, response) in self.calls.expire(&self.state, &self.writes, &self.queries) {
            self.release(ticket);
            self.effects.reply.push((ticket, response));
        }
    }

    /// Handles a request from a client, or one forwarded by a peer.
    pub(super) fn on_request(&mut self, origin: Origin, caller: Caller, request: Request) {
        let is_of_client = matches!(origin, Origin::Client(..));
        let request = match request {
            // In the log, its comparisons would hold up the writes of every node.
            Request::Write { write: Write::Txn(txn), .. } if is_of_client && txn.is_read_only() => {
                Read::Txn(txn).into()
            }
            request => request,
        };
        let Self { state, tracker, versions, .. } = self;
        if let Err(error) = admission::check(state, tracker, versions, origin, &caller, &request) {
            return self.respond(origin, Err(error));
        }
        let is_read = matches!(request, Request::Read { .. });
        let caller = if is_read { caller } else { caller.at_version(state.cluster_version()) };
        match request {
            Request::Status => self.respond(origin, Ok(Reply::Status(Box::new(self.status())))),
            Request::LogExcerpt { first } => {
                let shows_keys = self.tracker.check_permissions_age(&self.state, &caller).is_ok();
                let excerpt = excerpt::read(&self.state, shows_keys.then_some(&caller), first);
                self.respond(origin, Ok(Reply::LogExcerpt(Box::new(excerpt))));
            }
            Request::Read { read, consistency: Consistency::Local } if read.is_point_read() => {
                self.serve_read(origin, ClientRead::Read(caller, read));
            }
            Request::Change { change, dry_run: true } => {
                let preview = self.state.raft.preview_change(self.state.now, &change);
                let reply = preview.map(|preview| Reply::changed(preview, None));
                self.respond(origin, reply.map_err(Error::from));
            }
            request => self.route(origin, caller, request),
        }
    }

    /// Starts a request that may have to wait.
    fn route(&mut self, origin: Origin, caller: Caller, request: Request) {
        let is_denied = matches!(origin, Origin::Client(..))
            && matches!(&request, Request::Write { write, .. }
                        if self.state.store.authorize_write(&caller, write).is_err());
        let pending_count = match request {
            _ if is_denied => self.pending.read_count(),
            Request::Read { .. } => self.pending.read_count() + self.queries.len(),
            _ => self.pending.non_read_count() + self.writes.len(),
        };
        let is_flood = matches!(origin, Origin::Peer { node, .. }
            if self.writes.is_flooded_by(&self.state, node));
        if pending_count >= self.state.config.limits.requests_max || is_flood {
            return self.respond(origin, Err(OVERLOADED));
        }
        let hint = self.state.raft.leader();
        match (request, hint, origin) {
            (Request::Read { read, consistency: Consistency::Local }, ..) => {
                self.serve_read(origin, ClientRead::Read(caller, read));
            }
            (Request::Read { read, .. }, Some(leader), _) => {
                self.start_read(leader, origin, ClientRead::Read(caller, read));
            }
            // The store would refuse this write only after it had taken space in the log.
            // This node may not know a new permission yet, so it checks as for a read.
            (Request::Write { session, write, count_replicas }, Some(leader), _) if is_denied => {
                let command = Box::new(Command::of(caller, session, write));
                let read = ClientRead::Permission { command, count_replicas };
                self.start_read(leader, origin, read);
            }
            (request, Some(leader), _) if leader == self.state.config.id => {
                self.handle_as_leader(origin, caller, request);
            }
            (Request::Write { session, write, count_replicas }, Some(_), Origin::Client(..)) => {
                let command = Command::of(caller, session, write);
                self.submit_write(origin, command, count_replicas);
            }
            // A write is forwarded at most one hop. Other requests are never forwarded,
            // because most of them are not idempotent.
            (_, hint, _) => self.respond(origin, Err(Error::NotLeader { hint })),
        }
    }

    /// Starts a linearizable read. It stays pending until the applied state is known to include
    /// every previously acknowledged write (ReadIndex, thesis §6.4).
    fn start_read(&mut self, leader: NodeId, origin: Origin, read: ClientRead) {
        // The read needs a deadline even under a live leader: commits can stall for a long time
        // while a follower needed for the quorum receives a snapshot.
        let deadline = self.state.now + self.state.config.timing.request_timeout;
        let token = self.pending.add_read(origin, read, (leader, self.state.raft.term()), deadline);
        self.state.raft.read(self.state.now, token).expect("the leader is known");
    }

    /// Proposes a write, a membership change or a cluster version, or starts a leadership transfer.
    fn handle_as_leader(&mut self, origin: Origin, caller: Caller, request: Request) {
        #[cfg(injected_bugs)]
        if self.state.raft.inspect().has_committed_by_counting()
            && let Request::Write { session: Some(session), write, .. } = &request
            && write.as_key_write().is_some_and(|key_write| key_write.value.is_some())
            && let Some((index, outcome)) = self.state.store.cached_outcome(session, &caller, write)
        {
            let applied = raft_kv_protocol::request::Applied { index, outcome, replicas: None };
            return self.complete_write(origin, applied, write.clone());
        }
        match request {
            Request::Write { session, write, count_replicas } => {
                self.submit_write(origin, Command::of(caller, session, write), count_replicas);
            }
            Request::Change { change, .. } => match self.state.raft.change(self.state.now, &change)
            {
                Ok((id, preview)) => self.pending.add_change(id, origin, preview),
                Err(error) => self.respond(origin, Err(error.into())),
            },
            Request::Transfer { to } => match self.state.raft.transfer(self.state.now, to) {
                Ok(to) => {
                    let deadline =
                        self.state.now + self.state.raft.inspect().transfer_timeout() * 2;
                    self.pending.add_transfer(PendingTransfer { origin, to, deadline });
                }
                Err(error) => self.respond(origin, Err(error.into())),
            },
            Request::Finalize { version } if version <= self.state.cluster_version() => {
                self.respond(origin, Ok(Reply::Done { revision: self.state.store.revision() }));
            }
            Request::Finalize { version } => {
                let upgrade = self.versions.upgrade(&self.state, version);
                match upgrade.and_then(|write| self.propose_own(write)) {
                    Ok(id) => {
                        self.versions.on_proposed(&self.state, id, version);
                        self.pending.add_upgrade(id, origin);
                    }
                    Err(error) => self.respond(origin, Err(error)),
                }
            }
            Request::Read { .. } | Request::Status | Request::LogExcerpt { .. } => {
                unreachable!("handled by on_request")
            }
        }
    }

    /// Proposes or forwards a write, at once or when it is its turn.
    fn submit_write(&mut self, origin: Origin, command: Command, count_replicas: bool) {
        let write = Waiting::new(&self.state, origin, command, count_replicas);
        let backpressure = self.storage.backpressure(&self.state);
        self.writes.set_backpressure(backpressure);
        let awaits_space = self.quotas.awaits_space(&self.state);
        let load = Load { state: &self.state, pending: &self.pending, backpressure, awaits_space };
        if let Some(write) = self.writes.submit(load, write) {
            self.start_write(write);
        }
    }

    /// Starts the writes for which the window has room, and refuses those that have waited too
    /// long.
    pub(super) fn serve_writes(&mut self) {
        let backpressure = self.storage.backpressure(&self.state);
        self.writes.set_backpressure(backpressure);
        let awaits_space = self.quotas.awaits_space(&self.state);
        while let Some(write) = self.writes.next(Load {
            state: &self.state,
            pending: &self.pending,
            backpressure,
            awaits_space,
        }) {
            self.start_write(write);
        }
        for (origin, error) in self.writes.expire(&self.state) {
            self.respond(origin, Err(error));
        }
    }

    fn start_write(&mut self, write: Waiting) {
        let Waiting { origin, command, count_replicas, slot, term: arrived_in, .. } = write;
        let term = self.state.raft.term();
        match (self.state.raft.leader(), origin) {
            (hint, Origin::Peer { .. }) if arrived_in != term => {
                self.respond(origin, Err(Error::NotLeader { hint }));
            }
            (Some(leader), _) if leader == self.state.config.id => {
                if self.quotas.is_out_of_space() && command.write.can_put() {
                    return self.respond(origin, Err(Error::DiskFull));
                }
                self.writes.pace(&self.state, slot.lane, &command.write);
                match self.propose(command) {
                    Ok(id) => self.pending.add_write(id, origin, count_replicas, slot),
                    Err(error) => self.respond(origin, Err(error)),
                }
            }
            (Some(leader), Origin::Client(ticket, flow)) if command.session.is_some() => {
                let Command { session, write, caller, .. } = command;
                let ticket = self.pending.add_forward(PendingForward {
                    ticket,
                    flow,
                    leader: (leader, term),
                    slot,
                    sent_at: self.state.now,
                    deadline: self.state.now + self.state.config.timing.request_timeout,
                    write: write.clone(),
                    compact_revision: self.state.store.compact_revision(),
                });
                let request = Box::new(Request::Write { session, write, count_replicas });
                self.send(leader, PeerBody::Forward { ticket, term, caller, request, flow });
            }
            // A write is forwarded at most one hop, and only with a session.
            (hint, _) => self.respond(origin, Err(Error::NotLeader { hint })),
        }
    }

    /// As leader, appends `command` to the log with the current time.
    fn propose(&mut self, command: Command) -> Result<EntryId, Error> {
        let time = self.clocks.time_for_command(&self.state, &self.versions);
        let command = Command { time, ..command };
        self.state.raft.propose(self.state.now, command.encode()).map_err(|error| match error {
            raft::Error::TransferInProgress => Error::Overloaded { retry_after_ms: 100 },
            error => error.into(),
        })
    }

    /// Proposes a command of the leader itself, which bypasses the window.
    pub(super) fn propose_own(&mut self, write: Write) -> Result<EntryId, Error> {
        self.propose(Command::of(Caller::Node, None, write))
    }

    /// Drops whatever has not begun of a request whose client has gone.
    pub(super) fn release(&mut self, ticket: Ticket) {
        let is_dropped = self.queries.remove(ticket).is_some()
            || self.writes.cancel(ticket)
            || self.withdraw(ticket);
        self.calls.cancel(ticket, !is_dropped);
        self.pending.release(ticket);
    }

    /// Ends a client's attempt if it has been forwarded and has had no response, and tells the
    /// leader to drop the write. Returns whether there was such an attempt.
    pub(super) fn withdraw(&mut self, client: Ticket) -> bool {
        let Some((ticket, forward)) = self.pending.take_forward(client) else { return false };
        let (leader, term) = forward.leader;
        // A write of an earlier term comes before all later ones in any log.
        if term == self.state.raft.term() {
            self.send(leader, PeerBody::Withdraw { ticket });
        }
        true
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
        let available = if can_serve {
            self.tracker.check_permissions_age(&self.state, &caller)
        } else {
            Err(self.tracker.unavailable_error(&self.state))
        };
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
