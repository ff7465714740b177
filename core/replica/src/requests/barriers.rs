//! Lets linearizable reads wait until the store has every write that was acknowledged before them.
//!
//! The reads that arrive between two outputs of Raft share one *barrier*, for which Raft confirms
//! one read index (thesis §6.4). A barrier is closed before it asks for that, so the index is never
//! older than any of its reads.

use crate::state::State;
use raft_kv_consensus::{ConfirmedRead, ReadToken};
use raft_kv_protocol::id::{Index, NodeId, Term, Ticket};
use raft_kv_protocol::time::Instant;
use std::collections::VecDeque;

/// The barriers of a node in the order of their creation, which is also that of their deadlines.
#[derive(Clone, Debug, Default)]
pub(crate) struct Barriers {
    barriers: VecDeque<Barrier>,
    last_token: ReadToken,
    /// Whether the newest barrier takes further reads.
    is_open: bool,
}

#[derive(Clone, Debug)]
struct Barrier {
    token: ReadToken,
    /// The leader and the term when its reads have started.
    leader: (NodeId, Term),
    deadline: Instant,
    /// The read index, once it is confirmed.
    index: Option<Index>,
    /// The reads, including those whose clients have gone.
    tickets: Vec<Ticket>,
}

impl Barriers {
    pub(crate) fn deadline(&self) -> Instant {
        self.barriers.front().map_or(Instant::MAX, |barrier| barrier.deadline)
    }

    /// Adds a read that starts now, while this node knows `leader`.
    pub(crate) fn add(&mut self, state: &State, leader: NodeId, ticket: Ticket) {
        let leader = (leader, state.raft.term());
        let is_usable = |barrier: &&mut Barrier| self.is_open && barrier.leader == leader;
        if let Some(barrier) = self.barriers.back_mut().filter(is_usable) {
            return barrier.tickets.push(ticket);
        }
        // The read needs a deadline even under a live leader: commits can stall for a long time
        // while a follower needed for the quorum receives a snapshot.
        let deadline = state.now + state.config.timing.request_timeout;
        (self.last_token, self.is_open) = (self.last_token + 1, true);
        let (token, tickets) = (self.last_token, vec![ticket]);
        self.barriers.push_back(Barrier { token, leader, deadline, index: None, tickets });
    }

    /// Closes the open barrier, and returns the token for which Raft must confirm a read.
    pub(crate) fn close(&mut self, state: &State) -> Option<ReadToken> {
        let barrier = self.barriers.back().filter(|_| std::mem::take(&mut self.is_open))?;
        (Some(barrier.leader) == state.leadership()).then_some(barrier.token)
    }

    pub(crate) fn confirm(&mut self, reads: Vec<ConfirmedRead>) {
        for ConfirmedRead { token, index } in reads {
            if let Ok(at) = self.barriers.binary_search_by_key(&token, |barrier| barrier.token) {
                self.barriers[at].index = Some(index);
            }
        }
    }

    /// Removes the oldest barrier whose read index is at most `applied`, and returns its reads.
    pub(crate) fn take_passed(&mut self, applied: Index) -> Option<Vec<Ticket>> {
        // Raft may have dropped an older one, which then waits for its deadline.
        let at = self.barriers.iter().position(|barrier| barrier.index.is_some())?;
        let has_passed = self.barriers[at].index <= Some(applied);
        has_passed.then(|| self.barriers.remove(at)).flatten().map(|barrier| barrier.tickets)
    }

    /// Removes the barriers that have timed out or were started under another leader or term, and
    /// returns their reads.
    pub(crate) fn take_expired(
        &mut self,
        leader: Option<(NodeId, Term)>,
        now: Instant,
    ) -> Vec<Ticket> {
        let mut expired = Vec::new();
        let is_expired = |it: &mut Barrier| Some(it.leader) != leader || it.deadline <= now;
        while let Some(barrier) = self.barriers.pop_front_if(is_expired) {
            expired.extend(barrier.tickets);
        }
        self.is_open &= !self.barriers.is_empty();
        expired
    }
}
