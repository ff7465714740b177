//! What becomes of a request: answered here, led, passed on, or given up.

use crate::error::Error;
use crate::id::{ClientId, NodeId, Sequence, Ticket};
use crate::kv::command::{Command, Read, Session, Write};
use crate::kv::store::Store;
use crate::raft::Role;
use crate::raft::membership::Refusal;
use crate::raft::message::Payload;
use crate::replica::pending::{Counting, Forwarded, Handover, Origin};
use crate::replica::{PeerBody, Replica};
use crate::request::{Consistency, Copies, Reply, Request, Response};
use rand_core::Rng as _;

/// When to ask a node again that is still reading its state, in milliseconds.
const LOADING_RETRY_MS: u64 = 20;

/// The answer of a node that has enough to do.
const OVERLOADED: Error = Error::Overloaded { retry_after_ms: 50 };

/// How many lists are answered between two looks at the inputs: each may take a millisecond, and as long again on its way to
/// the client. Heartbeats would wait for all that clients ask together.
const LISTS_MAX: usize = 8;

/// How many bytes of writes that were passed on may wait for the leader's answer.
const PASSED_ON_BYTES_MAX: usize = 16 << 20;

impl Replica {
    pub(super) fn on_request(&mut self, origin: Origin, request: Request) {
        if let Err(error) = request.check(&self.config.limits) {
            return self.answer(origin, Err(error));
        }
        match &request {
            Request::Status => self.answer(origin, Ok(Reply::Status(Box::new(self.status())))),
            Request::Read { .. } | Request::Write { .. } | Request::Change { .. }
                if self.raft.is_loading() =>
            {
                self.answer(origin, Err(Error::Overloaded { retry_after_ms: LOADING_RETRY_MS }));
            }
            Request::Read { read: read @ Read::Get { .. }, consistency: Consistency::Local } => {
                self.answer_read(origin, read);
            }
            // A leader's snapshot may take long to come, and the leader can answer at once.
            Request::Read { consistency: Consistency::Linearizable, .. }
                if self.raft.is_receiving_snapshot() =>
            {
                self.answer(origin, Err(Error::NotLeader { hint: self.raft.leader() }));
            }
            Request::Change { change, dry_run: true } => {
                let outlook = self.raft.look_at_change(self.now, change);
                self.answer(origin, outlook.map(|outlook| Reply::changed(outlook, None)));
            }
            Request::Read { .. }
            | Request::Write { .. }
            | Request::Change { .. }
            | Request::Transfer { .. } => {
                let waiting = match request {
                    Request::Read { .. } => self.waiting.reads(),
                    _ => self.waiting.others(),
                };
                if waiting >= self.config.limits.requests_max {
                    return self.answer(origin, Err(OVERLOADED));
                }
                let hint = self.raft.leader();
                match (request, hint, origin) {
                    (Request::Read { read, consistency: Consistency::Local }, ..) => {
                        self.waiting.list(origin, read);
                    }
                    (Request::Read { read, .. }, Some(leader), _) => {
                        self.read(leader, origin, read);
                    }
                    (request, Some(leader), _) if leader == self.config.id => {
                        self.lead(origin, request);
                    }
                    (
                        Request::Write { session, write, count_copies },
                        Some(leader),
                        Origin::Client(ticket),
                    ) => self.forward(leader, ticket, session, write, count_copies),
                    // What was passed on once is not passed on again: the first node looks anew. And to
                    // change the members twice is not the same as once.
                    (_, hint, _) => self.answer(origin, Err(Error::NotLeader { hint })),
                }
            }
        }
    }

    /// Waits until the state is known to cover every write acknowledged before (thesis §6.4).
    fn read(&mut self, leader: NodeId, origin: Origin, read: Read) {
        // A leader that is heard may commit nothing for long, while a follower that it needs is sent a snapshot.
        let due = self.now + self.config.timing.request_timeout;
        let token = self.waiting.read(origin, read, (leader, self.raft.term()), due);
        self.raft.read(self.now, token).expect("the leader is known");
    }

    /// The leader's part of a request.
    fn lead(&mut self, origin: Origin, request: Request) {
        match request {
            Request::Write { session, write, count_copies } => {
                let payload = Payload::Command(Command { session, write }.encode());
                match self.raft.propose(self.now, payload) {
                    Ok(id) => self.waiting.write(id, origin, count_copies),
                    Err(error) => self.answer(origin, Err(error)),
                }
            }
            Request::Change { change, .. } => match self.raft.change(self.now, &change) {
                Ok((id, outlook)) => self.waiting.change(id, origin, outlook),
                Err(error) => self.answer(origin, Err(error)),
            },
            Request::Transfer { to } => match self.raft.transfer(self.now, to) {
                Ok(to) => {
                    let due = self.now + self.config.timing.election_timeout_max * 2;
                    self.waiting.transfer(Handover { origin, to, due });
                }
                Err(error) => self.answer(origin, Err(error)),
            },
            Request::Read { .. } | Request::Status => unreachable!("answered before"),
        }
    }

    fn forward(
        &mut self,
        leader: NodeId,
        ticket: Ticket,
        session: Option<Session>,
        write: Write,
        count_copies: bool,
    ) {
        let bytes = write.key().len() + write.value().map_or(0, |value| value.len());
        if self.waiting.passed_on_bytes() > PASSED_ON_BYTES_MAX.saturating_sub(bytes) {
            return self.effects.reply.push((ticket, Err(OVERLOADED)));
        }
        // The network may double what is passed on, so it goes in a session of this node's own.
        let lent = session.is_none().then(|| self.own_session());
        let due = self.now + self.config.timing.request_timeout;
        let passed_on = Forwarded { ticket, leader: (leader, self.raft.term()), lent, bytes, due };
        let ticket = self.waiting.forward(passed_on);
        let request = Request::Write { session: session.or(lent), write, count_copies };
        self.send(leader, PeerBody::Forward { ticket, request: Box::new(request) });
    }

    fn own_session(&mut self) -> Session {
        // One that began where this node's log ends would be forgotten already, if that is far behind.
        let opened = self.raft.known_commit();
        let new = Session { client: ClientId(self.rng.next_u64()), opened, sequence: Sequence(1) };
        // All its writes so far were answered, so it may as well begin now, and is not too old.
        Session { opened, ..self.waiting.lend_session().unwrap_or(new) }
    }

    /// Requests that can no longer be answered well are answered as they stand.
    pub(super) fn give_up_lost_requests(&mut self) {
        if self.waiting.reads() == 0 && self.waiting.others() == 0 {
            return;
        }
        let hint = self.raft.leader();
        let leads = hint == Some(self.config.id);
        let in_power = hint.map(|leader| (leader, self.raft.term()));
        if !leads {
            for origin in self.waiting.take_proposed() {
                self.answer(origin, Err(Error::OutcomeUnknown));
            }
            for Counting { origin, written, .. } in self.waiting.take_counting() {
                // Committed and applied, only nobody counts any more.
                self.answer(origin, Ok(Reply::written(written, None)));
            }
        }
        let answers = in_power.filter(|_| !self.raft.is_receiving_snapshot());
        for origin in self.waiting.take_lost_reads(answers, self.now) {
            let error = if leads { Error::NoQuorum } else { Error::NotLeader { hint } };
            self.answer(origin, Err(error));
        }
        for Forwarded { ticket, .. } in self.waiting.take_lost(in_power, self.now) {
            self.effects.reply.push((ticket, Err(Error::OutcomeUnknown)));
        }
        self.answer_transfers(hint);
    }

    /// A transfer is over when another leads, or when this node leads on.
    fn answer_transfers(&mut self, leader: Option<NodeId>) {
        for handover in self.waiting.take_transfers() {
            let Handover { origin, to, due } = handover;
            let response = match leader {
                Some(leader) if leader != self.config.id => Ok(Reply::Transferred { leader }),
                // A leader with a full disk may be trying again.
                Some(_) if self.raft.transfer_target().is_none() || self.now >= due => {
                    Err(Error::Refused { why: Refusal::TransferTimedOut(to) })
                }
                None if self.now >= due => Err(Error::OutcomeUnknown),
                _ => {
                    self.waiting.transfer(handover);
                    continue;
                }
            };
            self.answer(origin, response);
        }
    }

    pub(super) fn answer_reads(&mut self) {
        if self.raft.disk_is_full() {
            // What the log lacks is not taken in before there is room.
            let hint = self.raft.leader();
            for origin in self.waiting.take_beyond(self.raft.log().last_index()) {
                self.answer(origin, Err(Error::NotLeader { hint }));
            }
        }
        let confirmed = self.waiting.take_confirmed(self.applied.index);
        for reads in confirmed.chunks(Store::TOGETHER) {
            self.store.look_up(reads.iter().filter_map(|(_, read)| match read {
                Read::Get { key } => Some(&key[..]),
                Read::List { .. } => None,
            }));
            for (origin, read) in reads {
                match read {
                    Read::Get { .. } => self.answer_read(*origin, read),
                    Read::List { .. } => self.waiting.list(*origin, read.clone()),
                }
            }
        }
        for (origin, read) in self.waiting.take_lists(LISTS_MAX) {
            self.answer_read(origin, &read);
        }
    }

    fn answer_read(&mut self, origin: Origin, read: &Read) {
        let found = self.store.read(read, &self.config.limits);
        self.answer(origin, found.map(Reply::from));
    }

    /// Writes whose copies are counted are answered when all nodes that are up have them, or in time.
    pub(super) fn answer_counted(&mut self) {
        for counting in self.waiting.take_counting() {
            let Role::Leader(leader) = self.raft.role() else { return };
            let silence_max = self.config.timing.heartbeat_interval * 3;
            let (mut have, mut of, mut missing) = (0, 0, false);
            for voter in self.raft.configuration().all_voters() {
                let progress = leader.followers.get(&voter);
                let on_disk = match progress {
                    Some(progress) => progress.match_index,
                    None => self.raft.log().durable(),
                };
                // One that was not heard from yet counts as up for as long as one that just fell silent.
                let heard_at = progress.map(|progress| progress.heard_at.unwrap_or(leader.since()));
                let is_up = heard_at.is_none_or(|at| self.now - at <= silence_max);
                of += 1;
                have += u32::from(on_disk >= counting.index);
                missing |= on_disk < counting.index && is_up;
            }
            if missing && self.now < counting.due {
                self.waiting.count(counting);
                continue;
            }
            let reply = Reply::written(counting.written, Some(Copies { have, of }));
            self.answer(counting.origin, Ok(reply));
        }
    }

    pub(super) fn answer(&mut self, origin: Origin, response: Response) {
        match origin {
            Origin::Client(ticket) => self.effects.reply.push((ticket, response)),
            Origin::Peer { node, ticket } => {
                self.send(node, PeerBody::Forwarded { ticket, response });
            }
        }
    }
}
