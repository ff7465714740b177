//! Follows the changes of the membership, of the cluster version and of the leader to their ends.

use crate::state::State;
use raft_kv_consensus::ChangePreview;
use raft_kv_consensus::internal::Queue;
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{EntryId, NodeId, Ticket};
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_protocol::time::Instant;

/// A leadership transfer in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfer {
    pub(crate) ticket: Ticket,
    pub(crate) to: NodeId,
    /// When to stop waiting for a new leader.
    pub(crate) deadline: Instant,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Administration {
    changes: Queue<EntryId, (Ticket, ChangePreview)>,
    upgrades: Queue<EntryId, Ticket>,
    transfers: Vec<Transfer>,
}

impl Administration {
    pub(crate) fn deadline(&self) -> Instant {
        self.transfers.iter().map(|transfer| transfer.deadline).min().unwrap_or(Instant::MAX)
    }

    pub(crate) fn add_change(&mut self, id: EntryId, ticket: Ticket, preview: ChangePreview) {
        self.changes.push(id, (ticket, preview));
    }

    /// Removes the oldest change of the membership if it is committed, and returns its reply. Such
    /// a change does not concern the store, so it need not wait to be applied.
    pub(crate) fn take_committed_change(&mut self, state: &State) -> Option<(Ticket, Reply)> {
        let id = self.changes.front().map(|(id, _)| *id).filter(|id| state.is_committed(*id))?;
        let (ticket, preview) = self.changes.take(id)?;
        Some((ticket, Reply::changed(preview, Some(id.index))))
    }

    pub(crate) fn add_upgrade(&mut self, id: EntryId, ticket: Ticket) {
        self.upgrades.push(id, ticket);
    }

    pub(crate) fn take_upgrade(&mut self, id: EntryId) -> Option<Ticket> {
        self.upgrades.take(id)
    }

    /// Removes the proposals of a deposed leader, except for the first upgrades that it
    /// `will_apply`.
    pub(crate) fn take_proposed(&mut self, will_apply: impl Fn(EntryId) -> bool) -> Vec<Ticket> {
        let kept = self.upgrades.iter().take_while(|(id, _)| will_apply(*id)).count();
        let changes = self.changes.drain(..).map(|(ticket, _)| ticket);
        changes.chain(self.upgrades.drain(kept..)).collect()
    }

    pub(crate) fn add_transfer(&mut self, transfer: Transfer) {
        self.transfers.push(transfer);
    }

    /// Removes the leadership transfers that have ended: either another node is now the leader, or
    /// this node has abandoned the transfer, or the deadline has passed.
    pub(crate) fn finish_transfers(&mut self, state: &State) -> Vec<(Ticket, Response)> {
        let mut finished = Vec::new();
        self.transfers.retain(|&Transfer { ticket, to, deadline }| {
            let is_late = state.now >= deadline;
            let response = match state.raft.leader() {
                Some(leader) if leader != state.config.id => Ok(Reply::Transferred { leader }),
                // Check the deadline too: a leader with a full disk may have started a new attempt.
                Some(_) if state.raft.inspect().transfer_target().is_none() || is_late => {
                    Err(Error::Refused { reason: ConfChangeError::TransferTimedOut(to) })
                }
                None if is_late => Err(Error::OutcomeUnknown),
                _ => return true,
            };
            finished.push((ticket, response));
            false
        });
        finished
    }
}
