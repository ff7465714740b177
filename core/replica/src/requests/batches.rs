//! Gathers the writes that a leader starts into entries, and knows which requests wait for each.
//!
//! The writes that start between two outputs of Raft form a *batch*, which becomes one entry. Raft
//! would have given them one disk write and one message anyway, so no write waits for its batch.
//! Only [renewals](crate::requests::renewal_rounds) keep a batch open for longer.
//!
//! A batch is applied in one go on the main loop. It therefore takes only writes that
//! [may share](raft_kv_protocol::api::Write::may_share) an entry, and only a bounded number.

use crate::requests::checked::Summary;
use crate::requests::records::RequestId;
use crate::state::State;
use raft_kv_consensus::internal::Queue;
use raft_kv_protocol::api::{Batched, Command, Write};
use raft_kv_protocol::id::{EntryId, Term};
use raft_kv_protocol::time::Instant;

/// The most bytes of a batch, unless a message to a follower must be smaller.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// About what a write, and each of its comparisons and operations, adds to its keys and values.
const ELEMENT_BYTES: usize = 24;

/// The writes of one entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct Proposal {
    pub(crate) requests: Vec<RequestId>,
    /// Their commands. Those of a batch are kept, so that the leader need not decode its own entry.
    pub(crate) commands: Vec<Batched>,
}

/// The batch that has not been proposed yet.
#[derive(Clone, Debug)]
pub(crate) struct OpenBatch {
    pub(crate) proposal: Proposal,
    /// The term in which its writes have started.
    pub(crate) term: Term,
    pub(crate) has_renewals: bool,
    due_at: Instant,
    bytes: usize,
    work: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Proposals {
    open: Option<OpenBatch>,
    /// The entries that have not been applied. Those of an earlier term are committed.
    logged: Queue<EntryId, Proposal>,
    /// The length of the last batch, for which the next one has room from the start.
    last_len: usize,
    /// The memory in which batches are encoded.
    pub(crate) buffer: Vec<u8>,
}

/// The [work](raft_kv_store::WorkBudget) of applying a write that may share an entry.
#[inline]
pub(crate) fn work_of(write: &Write) -> usize {
    match write {
        Write::KeepAliveBatch(batch) => batch.ids().len(),
        Write::Txn(txn) => txn.elements().max(1),
        _ => 1,
    }
}

fn bytes_of(summary: &Summary) -> usize {
    summary.size + (1 + summary.shape.elements) * ELEMENT_BYTES
}

impl Proposals {
    /// When the open batch must be proposed.
    pub(crate) fn deadline(&self) -> Instant {
        self.open.as_ref().map_or(Instant::MAX, |open| open.due_at)
    }

    /// Whether it must be proposed with Raft's next output, or refused.
    pub(crate) fn is_due(&self, state: &State) -> bool {
        let is_outdated = |open: &OpenBatch| open.term != state.raft.term() || !state.is_leader();
        self.open.as_ref().is_some_and(|open| open.due_at <= state.now || is_outdated(open))
    }

    /// Whether a write can join the open batch, or there is none.
    #[inline]
    pub(crate) fn has_room(&self, state: &State, write: &Write, summary: &Summary) -> bool {
        let limits = &state.config.limits;
        self.open.as_ref().is_none_or(|open| {
            summary.digest.is_some()
                && open.term == state.raft.term()
                && open.bytes + bytes_of(summary) <= BATCH_BYTES_MAX.min(limits.append_bytes_max)
                && open.work + work_of(write) <= limits.inline_work_max
        })
    }

    /// Adds a write for which the batch [has room](Self::has_room), and that may wait until
    /// `due_at`.
    #[inline]
    pub(crate) fn push(
        &mut self,
        state: &State,
        id: RequestId,
        (command, summary): (Command, &Summary),
        due_at: Instant,
    ) {
        let open = self.open.get_or_insert_with(|| OpenBatch {
            proposal: Proposal {
                requests: Vec::with_capacity(self.last_len),
                commands: Vec::with_capacity(self.last_len),
            },
            term: state.raft.term(),
            has_renewals: false,
            due_at,
            bytes: 0,
            work: 0,
        });
        open.has_renewals |= command.write.is_renewal();
        open.due_at = open.due_at.min(due_at);
        open.bytes += bytes_of(summary);
        open.work += work_of(&command.write);
        open.proposal.requests.push(id);
        open.proposal.commands.push(Batched { command, digest: summary.digest.unwrap_or(0) });
    }

    /// Takes the open batch, to propose it.
    pub(crate) fn close(&mut self) -> Option<OpenBatch> {
        self.open.take().inspect(|open| self.last_len = open.proposal.requests.len())
    }

    /// Records that `proposal` is in the log as entry `id`.
    pub(crate) fn add(&mut self, id: EntryId, mut proposal: Proposal) {
        // A few writes after a large batch must not keep its room while they are in flight.
        if proposal.requests.len() < proposal.requests.capacity() / 2 {
            proposal.requests.shrink_to_fit();
            proposal.commands.shrink_to_fit();
        }
        self.logged.push(id, proposal);
    }

    /// Removes the writes of entry `id`. There are none unless this node has proposed it.
    pub(crate) fn take(&mut self, id: EntryId) -> Proposal {
        self.logged.take(id).unwrap_or_default()
    }

    /// Removes the entries of a deposed leader, except for the first ones that it `will_apply`.
    pub(crate) fn take_doubtful(&mut self, will_apply: impl Fn(EntryId) -> bool) -> Vec<RequestId> {
        let kept = self.logged.iter().take_while(|(id, _)| will_apply(*id)).count();
        self.logged.drain(kept..).flat_map(|proposal| proposal.requests).collect()
    }
}
