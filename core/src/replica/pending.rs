//! Requests that wait for their answer.

use crate::collections::queue::Queue;
use crate::error::Error;
use crate::id::{EntryId, Index, NodeId, Term, Ticket};
use crate::kv::command::{Read, Session, Written};
use crate::raft::change::Outlook;
use crate::raft::reads::{ConfirmedRead, ReadToken};
use crate::request::Response;
use crate::time::Instant;
use std::collections::VecDeque;

/// Where an answer goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// To a client of this node.
    Client(Ticket),
    /// To a node that passed a client's request on.
    Peer { node: NodeId, ticket: Ticket },
}

/// A request that was passed on to the leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Forwarded {
    pub(super) ticket: Ticket,
    /// To whom, and in which term.
    pub(super) leader: (NodeId, Term),
    /// This node's own session that it goes in, if the client has none.
    pub(super) lent: Option<Session>,
    /// How long its key and value are.
    pub(super) bytes: usize,
    pub(super) due: Instant,
}

/// A read that waits for the leader's word, or for the state that it covers.
#[derive(Clone, Debug)]
struct Asked {
    origin: Origin,
    read: Read,
    /// Who led, and in which term.
    leader: (NodeId, Term),
    /// When to leave it to the leader.
    due: Instant,
}

/// A write that is applied, and whose copies are being counted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counting {
    pub(super) origin: Origin,
    pub(super) index: Index,
    pub(super) written: Written,
    pub(super) due: Instant,
}

/// A transfer of leadership that is under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Handover {
    pub(super) origin: Origin,
    pub(super) to: NodeId,
    /// When to say that nobody knows who leads.
    pub(super) due: Instant,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Waiting {
    /// Writes in the log of this leader's term, by their place.
    writes: Queue<EntryId, (Origin, bool)>,
    /// Changes of the members in the log of this leader's term, by their place.
    changes: Queue<EntryId, (Origin, Outlook)>,
    transfers: Vec<Handover>,
    /// By their token; older ones first, and so due first.
    reads: Queue<ReadToken, Asked>,
    next_read: ReadToken,
    /// Reads that wait for the state to be applied so far.
    confirmed: Vec<ConfirmedRead>,
    /// Lists that can be answered as the state is.
    lists: VecDeque<(Origin, Read)>,
    counting: Vec<Counting>,
    /// By this node's own ticket; older ones first, and so due first.
    passed_on: Queue<Ticket, Forwarded>,
    /// How long they are together.
    passed_on_bytes: usize,
    next_passed_on: Ticket,
    /// This node's own sessions with no write under way.
    sessions: Vec<Session>,
}

impl Waiting {
    /// Nothing waits. Tickets for what is passed on begin at a random place, so that a late answer to
    /// the process before this one is not taken for an answer to a new request.
    pub(super) fn new(next_passed_on: Ticket) -> Self {
        Self { next_passed_on, ..Self::default() }
    }

    /// How many reads wait.
    pub(super) fn reads(&self) -> usize {
        self.reads.0.len() + self.lists.len()
    }

    /// How many other requests wait. Of a leader that can commit nothing they may wait for long, and keep no read out.
    pub(super) fn others(&self) -> usize {
        let proposed = self.writes.0.len() + self.changes.0.len() + self.transfers.len();
        proposed + self.counting.len() + self.passed_on.0.len()
    }

    /// When the next of them must be looked at.
    pub(super) fn deadline(&self) -> Instant {
        let counting = self.counting.iter().map(|counting| counting.due).min();
        let passed_on = self.passed_on.0.front().map(|(_, passed_on)| passed_on.due);
        let transfers = self.transfers.iter().map(|handover| handover.due).min();
        let reads = self.reads.0.front().map(|(_, read)| read.due);
        let due = counting.into_iter().chain(passed_on).chain(transfers).chain(reads);
        due.min().unwrap_or(Instant::MAX)
    }

    pub(super) fn write(&mut self, id: EntryId, origin: Origin, count_copies: bool) {
        self.writes.push(id, (origin, count_copies));
    }

    pub(super) fn take_write(&mut self, id: EntryId) -> Option<(Origin, bool)> {
        self.writes.take(id)
    }

    pub(super) fn change(&mut self, id: EntryId, origin: Origin, outlook: Outlook) {
        self.changes.push(id, (origin, outlook));
    }

    pub(super) fn take_change(&mut self, id: EntryId) -> Option<(Origin, Outlook)> {
        self.changes.take(id)
    }

    /// Writes and changes whose fate a leader that was can no longer tell.
    pub(super) fn take_proposed(&mut self) -> Vec<Origin> {
        let writes = self.writes.0.drain(..).map(|(_, (origin, _))| origin);
        let changes = self.changes.0.drain(..).map(|(_, (origin, _))| origin);
        writes.chain(changes).collect()
    }

    pub(super) fn transfer(&mut self, handover: Handover) {
        self.transfers.push(handover);
    }

    pub(super) fn take_transfers(&mut self) -> Vec<Handover> {
        std::mem::take(&mut self.transfers)
    }

    pub(super) fn read(
        &mut self,
        origin: Origin,
        read: Read,
        leader: (NodeId, Term),
        due: Instant,
    ) -> ReadToken {
        self.next_read += 1;
        self.reads.push(self.next_read, Asked { origin, read, leader, due });
        self.next_read
    }

    pub(super) fn confirm(&mut self, reads: Vec<ConfirmedRead>) {
        self.confirmed.extend(reads);
    }

    /// Confirmed reads that the state, applied up to `applied`, can answer.
    pub(super) fn take_confirmed(&mut self, applied: Index) -> Vec<(Origin, Read)> {
        let ready = self.confirmed.iter().take_while(|read| read.index <= applied).count();
        let ready = self.confirmed.drain(..ready).filter_map(|read| self.reads.take(read.token));
        ready.map(|asked| (asked.origin, asked.read)).collect()
    }

    pub(super) fn list(&mut self, origin: Origin, read: Read) {
        self.lists.push_back((origin, read));
    }

    pub(super) fn has_lists(&self) -> bool {
        !self.lists.is_empty()
    }

    /// The next lists, at most so many.
    pub(super) fn take_lists(&mut self, most: usize) -> Vec<(Origin, Read)> {
        (0..most).map_while(|_| self.lists.pop_front()).collect()
    }

    /// Confirmed reads that need more than the log, which ends at `last`.
    pub(super) fn take_beyond(&mut self, last: Index) -> Vec<Origin> {
        let within = self.confirmed.iter().take_while(|read| read.index <= last).count();
        let beyond = self.confirmed.drain(within..).filter_map(|read| self.reads.take(read.token));
        beyond.map(|asked| asked.origin).collect()
    }

    /// Reads that were asked under another leader, or none: nobody will confirm them; and those that have waited for too
    /// long. Older ones come first, so if the first is neither none is.
    pub(super) fn take_lost_reads(
        &mut self,
        leader: Option<(NodeId, Term)>,
        now: Instant,
    ) -> Vec<Origin> {
        let mut lost = Vec::new();
        let is_lost =
            |(_, read): &mut (ReadToken, Asked)| Some(read.leader) != leader || read.due <= now;
        while let Some((_, asked)) = self.reads.0.pop_front_if(is_lost) {
            lost.push(asked.origin);
        }
        if !lost.is_empty() {
            let oldest = self.reads.0.front().map_or(ReadToken::MAX, |(token, _)| *token);
            self.confirmed.retain(|read| read.token >= oldest);
        }
        lost
    }

    pub(super) fn count(&mut self, counting: Counting) {
        self.counting.push(counting);
    }

    pub(super) fn take_counting(&mut self) -> Vec<Counting> {
        std::mem::take(&mut self.counting)
    }

    pub(super) fn forward(&mut self, passed_on: Forwarded) -> Ticket {
        self.next_passed_on = self.next_passed_on.next();
        self.passed_on_bytes += passed_on.bytes;
        self.passed_on.push(self.next_passed_on, passed_on);
        self.next_passed_on
    }

    pub(super) fn passed_on_bytes(&self) -> usize {
        self.passed_on_bytes
    }

    /// One of this node's own sessions, for one write.
    pub(super) fn lend_session(&mut self) -> Option<Session> {
        self.sessions.pop()
    }

    /// The leader's response to what was passed on, as an answer to the client. Unless the network carries each message once
    /// (`Config::carries_once`), one copy of a write may have been taken in and the other refused.
    pub(super) fn take_answered(
        &mut self,
        ticket: Ticket,
        response: Response,
        carries_once: bool,
    ) -> Option<(Ticket, Response)> {
        let Forwarded { ticket, lent, bytes, .. } = self.passed_on.take(ticket)?;
        self.passed_on_bytes -= bytes;
        let nothing_done = |error: &Error| error.is_retriable() || *error == Error::DiskFull;
        let unknown = matches!(&response, Err(error) if !carries_once && nothing_done(error))
            || (lent.is_some() && response == Err(Error::SessionExpired));
        if unknown {
            return Some((ticket, Err(Error::OutcomeUnknown)));
        }
        // The write is done with, so the session is free for the next.
        let next = |session: Session| Session { sequence: session.sequence.next(), ..session };
        self.sessions.extend(lent.map(next));
        Some((ticket, response))
    }

    /// Requests passed on to a node that leads no more, or too long ago.
    pub(super) fn take_lost(
        &mut self,
        leader: Option<(NodeId, Term)>,
        now: Instant,
    ) -> Vec<Forwarded> {
        let oldest = self.passed_on.0.front();
        if oldest.is_none_or(|(_, oldest)| oldest.due > now && Some(oldest.leader) == leader) {
            return Vec::new();
        }
        let lost = |passed_on: &Forwarded| passed_on.due <= now || Some(passed_on.leader) != leader;
        let all = self.passed_on.0.iter().map(|(_, passed_on)| *passed_on);
        let taken: Vec<Forwarded> = all.filter(|passed_on| lost(passed_on)).collect();
        self.passed_on_bytes -= taken.iter().map(|passed_on| passed_on.bytes).sum::<usize>();
        self.passed_on.0.retain(|(_, passed_on)| !lost(passed_on));
        taken
    }
}
