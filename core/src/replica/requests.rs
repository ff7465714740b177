//! Routes client requests: serves them locally, proposes them as leader, or forwards them to the
//! leader. Also completes or fails the requests that are pending.

use crate::config::REQUEST_BYTES_CEILING;
use crate::error::{ConfChangeError, Error};
use crate::fair::Flow;
use crate::id::{NodeId, Ticket};
use crate::raft::Role;
use crate::replica::jobs::Query;
use crate::replica::pending::{ClientRead, Origin, PendingCount, PendingForward, PendingTransfer};
use crate::replica::{Availability, PeerBody, Replica};
use crate::request::{Consistency, Reply, Request, Response};
use crate::store::auth::Caller;
use crate::store::command::{Command, Read, Write};
use crate::store::txn::ReplicaCount;
use crate::store::watch::WatchRequest;
use crate::store::{Store, write_bytes_max};

/// The backpressure response when too many requests are pending.
pub(super) const OVERLOADED: Error = Error::Overloaded { retry_after_ms: 50 };

impl Replica {
    /// Handles a request from a client, or one forwarded by a peer.
    pub(super) fn on_request(&mut self, origin: Origin, caller: Caller, request: Request) {
        if self.cannot_identify(&caller) {
            return self.respond(origin, Err(Error::Incomplete));
        }
        let is_of_client = matches!(origin, Origin::Client(..));
        let request = match request {
            // In the log, its comparisons would hold up the writes of every node.
            Request::Write { write: Write::Txn(txn), .. } if is_of_client && txn.is_read_only() => {
                Read::Txn(txn).into()
            }
            request => request,
        };
        let valid = self.validate(origin, &request);
        let valid = valid.and_then(|()| self.authorize(&caller, &request));
        if let Err(error) = valid.and_then(|()| self.check_version(origin, &request)) {
            return self.respond(origin, Err(error));
        }
        match &request {
            Request::Status => self.respond(origin, Ok(Reply::Status(Box::new(self.status())))),
            _ if self.is_diverged() && is_of_client => {
                self.respond(origin, Err(Error::Diverged));
            }
            Request::Read { .. }
            | Request::Write { .. }
            | Request::Change { .. }
            | Request::Finalize { .. }
                if self.raft.is_loading() =>
            {
                self.respond(origin, Err(Error::Incomplete));
            }
            // The users are part of the snapshot.
            Request::Transfer { .. } if self.raft.is_loading() && caller != Caller::Node => {
                self.respond(origin, Err(Error::Incomplete));
            }
            Request::Read { consistency: Consistency::Local, .. } if !self.has_complete_state() => {
                self.respond(origin, Err(Error::Incomplete));
            }
            Request::Read { read, consistency: Consistency::Local } if read.is_point_read() => {
                self.serve_read(origin, ClientRead::Read(caller, read.clone()));
            }
            // Catching up can take long, so redirect the read to the leader.
            Request::Read { consistency: Consistency::Linearizable, .. }
                if self.is_apply_blocked() =>
            {
                self.respond(origin, Err(Error::NotLeader { hint: self.raft.leader() }));
            }
            // The same goes for a result that this node would have to derive from its history.
            Request::Write { write, .. } if self.is_apply_blocked() && write.needs_history() => {
                self.respond(origin, Err(Error::NotLeader { hint: self.raft.leader() }));
            }
            Request::Change { change, dry_run: true } => {
                let preview = self.raft.preview_change(self.now, change);
                self.respond(origin, preview.map(|preview| Reply::changed(preview, None)));
            }
            Request::Read { .. }
            | Request::Write { .. }
            | Request::Change { .. }
            | Request::Transfer { .. }
            | Request::Finalize { .. } => {
                let is_denied = is_of_client
                    && matches!(&request, Request::Write { write, .. }
                        if self.store.authorize_write(&caller, write).is_err());
                let pending_count = match request {
                    _ if is_denied => self.pending.read_count(),
                    Request::Read { .. } => self.pending.read_count() + self.queries.len(),
                    _ => self.pending.non_read_count() + self.writes.len(),
                };
                if pending_count >= self.config.limits.requests_max {
                    return self.respond(origin, Err(OVERLOADED));
                }
                let hint = self.raft.leader();
                match (request, hint, origin) {
                    (Request::Read { read, consistency: Consistency::Local }, ..) => {
                        self.serve_read(origin, ClientRead::Read(caller, read));
                    }
                    (Request::Read { read, .. }, Some(leader), _) => {
                        self.start_read(leader, origin, ClientRead::Read(caller, read));
                    }
                    // The store would refuse this write only after it had taken space in the log.
                    // This node may not know a new permission yet, so it checks as for a read.
                    (Request::Write { session, write, count_replicas }, Some(leader), _)
                        if is_denied =>
                    {
                        let command = Box::new(Command::of(caller, session, write));
                        let read = ClientRead::Permission { command, count_replicas };
                        self.start_read(leader, origin, read);
                    }
                    (request, Some(leader), _) if leader == self.config.id => {
                        self.handle_as_leader(origin, caller, request);
                    }
                    (
                        Request::Write { session, write, count_replicas },
                        Some(_),
                        Origin::Client(..),
                    ) => {
                        let command = Command::of(caller, session, write);
                        self.submit_write(origin, command, count_replicas);
                    }
                    // A write is forwarded at most one hop. Other requests are never forwarded,
                    // because most of them are not idempotent.
                    (_, hint, _) => self.respond(origin, Err(Error::NotLeader { hint })),
                }
            }
        }
    }

    /// Only the node that a client has reached applies its limits. Otherwise the result of a write
    /// would depend on which node is the leader.
    fn validate(&self, origin: Origin, request: &Request) -> Result<(), Error> {
        let limits = &self.config.limits;
        let Request::Write { write, .. } = request else { return request.validate(limits) };
        let (valid, bytes_max) = match origin {
            Origin::Client(..) => (request.validate(limits), write_bytes_max(self.store.quota())),
            Origin::Peer { .. } => (write.validate(), REQUEST_BYTES_CEILING),
        };
        valid.and_then(|()| Error::check_size(bytes_max, write.size()))
    }

    /// Starts a linearizable read. It stays pending until the applied state is known to include
    /// every previously acknowledged write (ReadIndex, thesis §6.4).
    fn start_read(&mut self, leader: NodeId, origin: Origin, read: ClientRead) {
        // The read needs a deadline even under a live leader: commits can stall for a long time
        // while a follower needed for the quorum receives a snapshot.
        let deadline = self.now + self.config.timing.request_timeout;
        let token = self.pending.add_read(origin, read, (leader, self.raft.term()), deadline);
        self.raft.read(self.now, token).expect("the leader is known");
    }

    /// Proposes a write, a membership change or a cluster version, or starts a leadership transfer.
    fn handle_as_leader(&mut self, origin: Origin, caller: Caller, request: Request) {
        #[cfg(injected_bugs)]
        if self.raft.has_committed_by_counting()
            && let Request::Write { session: Some(session), write, .. } = &request
            && let Write::Txn(txn) = write
            && write.as_key_write().is_some_and(|it| it.value.is_some())
            && let Some((index, outcome)) = self.store.cached_outcome(session, &caller, write)
        {
            let applied = crate::request::Applied { index, outcome, replicas: None };
            return self.complete_write(origin, applied, Some(txn.clone()));
        }
        match request {
            Request::Write { session, write, count_replicas } => {
                self.submit_write(origin, Command::of(caller, session, write), count_replicas);
            }
            Request::Change { change, .. } => match self.raft.change(self.now, &change) {
                Ok((id, preview)) => self.pending.add_change(id, origin, Some(preview)),
                Err(error) => self.respond(origin, Err(error)),
            },
            Request::Transfer { to } => match self.raft.transfer(self.now, to) {
                Ok(to) => {
                    let deadline = self.now + self.raft.transfer_timeout() * 2;
                    self.pending.add_transfer(PendingTransfer { origin, to, deadline });
                }
                Err(error) => self.respond(origin, Err(error)),
            },
            Request::Finalize { version } => self.finalize(origin, version),
            Request::Read { .. } | Request::Status => unreachable!("handled by on_request"),
        }
    }

    /// Drops whatever has not begun of a request whose client has gone.
    pub(super) fn release(&mut self, ticket: Ticket) {
        let is_dropped = self.queries.remove(ticket).is_some() || self.writes.cancel(ticket);
        self.calls.cancel(ticket, !is_dropped);
        self.pending.release(ticket);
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
        let can_serve = self.has_complete_state()
            && !self.cannot_identify(&caller)
            && self.availability() != Availability::Unavailable;
        let available = if can_serve { Ok(()) } else { Err(self.unavailable_error()) };
        let (limits, out) = (&self.config.limits, &mut self.effects.watch);
        self.watchers.on_request(
            (stream, flow, caller),
            request,
            &self.store,
            available,
            limits,
            out,
        );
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
        let hint = self.raft.leader();
        let is_leader = hint == Some(self.config.id);
        let current_leader = hint.map(|leader| (leader, self.raft.term()));
        if !is_leader {
            for origin in self.pending.take_proposed() {
                self.respond(origin, Err(Error::OutcomeUnknown));
            }
            for PendingCount { origin, applied, txn, .. } in self.pending.take_counts() {
                // The write succeeded, but only a leader can count its replicas.
                self.complete_write(origin, applied, Some(txn));
            }
        }
        let read_leader = current_leader.filter(|_| !self.is_apply_blocked());
        for origin in self.pending.take_expired_reads(read_leader, self.now) {
            let error = if is_leader { Error::NoQuorum } else { Error::NotLeader { hint } };
            self.respond(origin, Err(error));
        }
        for PendingForward { ticket, .. } in
            self.pending.take_expired_forwards(current_leader, self.now)
        {
            self.reply(ticket, Err(Error::OutcomeUnknown));
        }
        self.inquire_if_due();
        self.finish_transfers(hint);
    }

    /// Responds to leadership transfers that have ended: either another node is now the leader, or
    /// this node has abandoned the transfer, or the deadline has passed.
    fn finish_transfers(&mut self, leader: Option<NodeId>) {
        for transfer in self.pending.take_transfers() {
            let PendingTransfer { origin, to, deadline } = transfer;
            let response = match leader {
                Some(leader) if leader != self.config.id => Ok(Reply::Transferred { leader }),
                // Check the deadline too: a leader with a full disk may have started a new attempt.
                Some(_) if self.raft.transfer_target().is_none() || self.now >= deadline => {
                    Err(Error::Refused { reason: ConfChangeError::TransferTimedOut(to) })
                }
                None if self.now >= deadline => Err(Error::OutcomeUnknown),
                _ => {
                    self.pending.add_transfer(transfer);
                    continue;
                }
            };
            self.respond(origin, response);
        }
    }

    /// Serves the confirmed reads whose read index has been applied.
    pub(super) fn serve_reads(&mut self) {
        let mut ready = self.pending.take_ready_reads(self.applied.index).into_iter();
        for count in 0.. {
            if count % Store::PREFETCH_BATCH == 0 {
                let batch = ready.as_slice().iter().take(Store::PREFETCH_BATCH);
                self.store.prefetch(&self.config.limits, batch.filter_map(|(_, it)| it.key()));
            }
            let Some((origin, read)) = ready.next() else { break };
            self.serve_read(origin, read);
        }
    }

    fn serve_read(&mut self, origin: Origin, read: ClientRead) {
        // Peers forward only writes.
        let Origin::Client(ticket, flow) = origin else { return };
        match read {
            ClientRead::Read(caller, read) => {
                self.run_query(ticket, flow, Query::Read(caller, read));
            }
            ClientRead::Permission { command, count_replicas } => {
                self.recheck_write(origin, *command, count_replicas);
            }
        }
    }

    /// Responds to writes with `count_replicas`, once every live voter has the entry on disk or the
    /// deadline has passed.
    pub(super) fn finish_replica_counts(&mut self) {
        for mut count in self.pending.take_counts() {
            let Role::Leader(leader) = self.raft.role() else { return };
            let contact_timeout = self.config.timing.heartbeat_interval * 3;
            let (mut replicas, mut voters, mut missing) = (0, 0, false);
            for voter in self.raft.configuration().all_voters() {
                let progress = leader.followers.get(&voter);
                let on_disk = match progress {
                    Some(progress) => progress.match_index,
                    None => self.raft.log().durable(),
                };
                // A follower that has not responded yet counts as last heard at the election.
                let heard_at = progress.map(|progress| progress.heard_at.unwrap_or(leader.since()));
                let is_up = heard_at.is_none_or(|at| self.now - at <= contact_timeout);
                voters += 1;
                replicas += u32::from(on_disk >= count.index);
                missing |= on_disk < count.index && is_up;
            }
            if missing && self.now < count.deadline {
                self.pending.add_count(count);
                continue;
            }
            count.applied.replicas = Some(ReplicaCount { durable: replicas, voters });
            self.complete_write(count.origin, count.applied, Some(count.txn));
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
}
