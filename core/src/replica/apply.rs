//! Applies committed entries to the store, and responds to the writes that proposed them.

use crate::error::Error;
use crate::id::{EntryId, Index};
use crate::raft::log::LogSize;
use crate::raft::message::Payload;
use crate::replica::jobs::{Done, Job, JobResult, Query};
use crate::replica::pending::{Origin, PendingCount};
use crate::replica::{PeerBody, Replica};
use crate::request::{Applied, Reply};
use crate::store::command::{Command, Outcome, Write};
use crate::store::lease::LeaseInfo;
use crate::store::txn::Txn;
use crate::store::{BYTES_PER_UNIT, Budget, Store};

/// One call to `effects` stops applying and responding after this many times
/// [`inline_work_max`](crate::config::Limits::inline_work_max).
const WORK_FACTOR: usize = 8;

impl Replica {
    /// Applies a bounded number of committed entries, so that heartbeats are not delayed.
    pub(super) fn apply(&mut self) {
        for count in 0..self.config.limits.apply_entries_max {
            if !self.can_apply() || self.is_out_of_work() || self.must_collect() {
                return;
            }
            let index = self.applied.index.next();
            if count % Store::PREFETCH_BATCH == 0 {
                self.prefetch_from(index);
            }
            let entry = self.raft.log().entry(index);
            let entry = entry.expect("entries are not compacted before they are applied");
            let (id, time) = (EntryId { term: entry.term, index }, entry.time);
            let Payload::Command(bytes) = &entry.payload else {
                self.advance_applied(id);
                if let Some((origin, Some(preview))) = self.pending.take_change(id) {
                    self.respond(origin, Ok(Reply::changed(preview, Some(index))));
                }
                continue;
            };
            let command = Command::decode(bytes).expect("cannot decode a committed command");
            // Decoding and checksums take too little time for a job, but add up over many entries.
            self.work_done += bytes.len() / BYTES_PER_UNIT;
            if self
                .within_budget(|this, budget| this.store.charge(&command.write, time, budget))
                .is_ok()
            {
                let result = self.store.apply(index, time, &command);
                self.on_applied(id, command, result);
            } else if self.garbage.bars_clones
                && !self.queries.has_jobs()
                && !self.state_checks.is_hashing()
            {
                // The defragmentation can run now, and goes first.
                return;
            } else {
                self.applying = Some(id);
                self.effects.jobs.push(Job::apply(self.store.clone(), id, time, command));
            }
        }
    }

    /// Prefetches the keys of a batch of committed entries.
    fn prefetch_from(&self, first: Index) {
        let indexes = (first.0..=self.raft.commit_index().0).take(Store::PREFETCH_BATCH);
        let entries = indexes.filter_map(|index| self.raft.log().entry(Index(index)));
        self.store.prefetch(
            &self.config.limits,
            entries.filter_map(|entry| match &entry.payload {
                Payload::Command(bytes) => Command::peek_key(bytes),
                Payload::Noop | Payload::Configuration(_) => None,
            }),
        );
    }

    /// Records that entry `id` has been applied. Its size counts only now, because a snapshot taken
    /// while a job applies the entry does not include it.
    fn advance_applied(&mut self, id: EntryId) {
        self.applied = id;
        let size = LogSize::of(self.raft.log().entry(id.index));
        self.snapshots.on_applied(size);
        self.note_page_end(size);
        self.hash_if_at_target();
    }

    /// Whether there is a committed entry that this node can apply, and no job is applying it.
    pub(super) fn can_apply(&self) -> bool {
        self.applied.index < self.raft.commit_index()
            && self.applying.is_none()
            && !self.is_outdated()
    }

    pub(super) fn is_out_of_work(&self) -> bool {
        self.work_done > self.config.limits.inline_work_max.saturating_mul(WORK_FACTOR)
    }

    /// Runs `work` with the budget of the main loop, and accounts for what it used.
    pub(super) fn within_budget<T>(&mut self, work: impl FnOnce(&Self, &mut Budget) -> T) -> T {
        let mut budget = Budget::new(self.config.limits.inline_work_max);
        let result = work(self, &mut budget);
        self.work_done += budget.spent();
        result
    }

    pub(super) fn on_job_done(&mut self, JobResult(done): JobResult) {
        match *done {
            Done::Applied { id, command, result, mut store } => {
                // A leader's snapshot may have overtaken the job.
                if self.applying.take_if(|applying| *applying == id).is_some() {
                    std::mem::swap(&mut self.store, &mut store);
                    self.on_applied(id, command, result);
                }
                self.drop_store(store);
            }
            Done::Hashed(hash) => self.on_hashed(hash),
            Done::Answered { ticket, result, work } => self.on_query_done(ticket, result, work),
        }
    }

    /// Responds to the write that proposed entry `id`, if it is pending here.
    fn on_applied(
        &mut self,
        id: EntryId,
        command: Command,
        (executed_at, result): (Index, Result<Outcome, Error>),
    ) {
        self.advance_applied(id);
        if result.is_ok() {
            self.note_applied(id, &command);
        }
        let Some((origin, count_replicas)) = self.pending.take_write(id) else { return };
        let applied = match result {
            Ok(outcome) => Applied { index: executed_at, outcome, replicas: None },
            Err(error) => return self.respond(origin, Err(error)),
        };
        match command.write {
            // Any other result could be compacted while the response waits.
            Write::Txn(txn) if count_replicas && !txn.needs_history() => {
                let (index, deadline) =
                    (id.index, self.now + self.config.timing.replica_count_timeout);
                self.pending.add_count(PendingCount { origin, index, applied, txn, deadline });
            }
            Write::Txn(txn) => self.complete_write(origin, applied, Some(txn)),
            _ => self.complete_write(origin, applied, None),
        }
    }

    /// Responds to a write that has been applied. A client gets the full reply.
    pub(super) fn complete_write(&mut self, origin: Origin, applied: Applied, txn: Option<Txn>) {
        let ticket = match origin {
            Origin::Client(ticket, _) => ticket,
            Origin::Peer { node, ticket, .. } => {
                return self.send(node, PeerBody::Forwarded { ticket, response: Ok(applied) });
            }
        };
        let response = match (applied.outcome, txn) {
            (Outcome::Txn(outcome), Some(txn)) => {
                let receipt = outcome.receipt(applied.index, applied.replicas);
                return self.run_query(
                    ticket,
                    origin.flow(),
                    Query::TxnResult(txn, outcome, receipt),
                );
            }
            (Outcome::Lease { revision, id, ttl }, None) => {
                Ok(Reply::Lease(LeaseInfo { revision, id, ttl, remaining: ttl, keys: Vec::new() }))
            }
            (Outcome::Done { revision }, None) => Ok(Reply::Done { revision }),
            // The outcome is the cached one of a different kind of write with the same digest.
            _ => Err(Error::SequencePassed),
        };
        self.reply(ticket, response);
    }
}
