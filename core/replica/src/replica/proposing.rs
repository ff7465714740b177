//! Appends a leader's commands to the log, in the order in which it has started them.

use crate::Replica;
use crate::requests::batches::{OpenBatch, Proposal};
use crate::requests::records::{ClientWrite, Origin, RequestId, Slot, Stage};
use raft_kv_consensus as raft;
use raft_kv_protocol::api::{BATCH_VERSION, Batch, Batched, Caller, Command, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::EntryId;

impl Replica {
    /// Adds a client's write to the open batch.
    #[inline]
    pub(super) fn propose_write(&mut self, origin: Origin, write: ClientWrite, slot: Slot) {
        let ClientWrite { command, summary, count_replicas, .. } = write;
        if !self.proposals.has_room(&self.state, &command.write, &summary) {
            self.propose_batch();
        }
        let due_at = if command.write.is_renewal() {
            self.renewal_rounds.on_arrival(&self.state, &command.write)
        } else {
            self.state.now
        };
        self.proposals.push(&self.state, origin.id, (command, &summary), due_at);
        self.records.park(origin, Stage::Proposed { slot, count_replicas });
        if summary.digest.is_none() {
            self.propose_batch();
        }
    }

    /// Appends the open batch to the log, or refuses its writes.
    pub(super) fn propose_batch(&mut self) {
        let Some(OpenBatch { mut proposal, term, has_renewals, .. }) = self.proposals.close()
        else {
            return;
        };
        if term != self.state.raft.term() || !self.state.is_leader() {
            let error = Error::NotLeader { hint: self.state.raft.leader() };
            return self.refuse(&proposal.requests, &error);
        }
        if has_renewals {
            self.renewal_rounds.on_round(&self.state);
        }
        let time = self.clocks.time_for_command(&self.state);
        proposal.commands.iter_mut().for_each(|batched| batched.command.time = time);
        if proposal.commands.len() > 1 && self.state.cluster_version() >= BATCH_VERSION {
            let bytes = Batch::encode(&proposal.commands, &mut self.proposals.buffer);
            return self.propose_entry(bytes, proposal);
        }
        for (id, Batched { command, .. }) in proposal.requests.into_iter().zip(proposal.commands) {
            let single = Proposal { requests: vec![id], commands: Vec::new() };
            self.propose_entry(command.encode(), single);
        }
    }

    fn propose_entry(&mut self, bytes: Bytes, proposal: Proposal) {
        match self.append(bytes) {
            Ok(id) => self.proposals.add(id, proposal),
            Err(error) => self.refuse(&proposal.requests, &error),
        }
    }

    fn refuse(&mut self, requests: &[RequestId], error: &Error) {
        requests.iter().for_each(|id| self.respond_to(*id, Err(error.clone())));
    }

    /// Proposes a command of the leader itself, which bypasses the window.
    pub(super) fn propose_own(&mut self, write: Write) -> Result<EntryId, Error> {
        self.propose_batch();
        let time = self.clocks.time_for_command(&self.state);
        self.append(Command { time, ..Command::of(Caller::Node, None, write) }.encode())
    }

    fn append(&mut self, bytes: Bytes) -> Result<EntryId, Error> {
        self.state.raft.propose(self.state.now, bytes).map_err(|error| match error {
            raft::Error::TransferInProgress => Error::Overloaded { retry_after_ms: 100 },
            error => error.into(),
        })
    }
}
