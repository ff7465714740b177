//! Applies committed entries to the store, and responds to the writes that proposed them.

use crate::PeerBody;
use crate::Replica;
use crate::jobs::{Answer, Done, Executed, Job, JobResult};
use crate::requests::batches::{Proposal, work_of};
use crate::requests::records::{Record, RequestId, Stage};
use crate::storage::CloneHolder;
use raft_kv_consensus::{LogSize, Payload};
use raft_kv_protocol::api::{Batch, Batched, Caller, Command, Packed, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Index};
use raft_kv_protocol::request::{Applied, Reply, Stall};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::blocks::ReadFault;
use raft_kv_store::files::Scrubbed;
use raft_kv_store::{BYTES_PER_UNIT, ReadError, Store, WorkBudget};

impl Replica {
    /// Applies a bounded number of committed entries, so that heartbeats are not delayed. Returns
    /// what holds up the next one, if it has to wait for a job or for the storage.
    pub(super) fn apply(&mut self) -> Option<Stall> {
        for count in 0..self.state.config.limits.apply_entries_max {
            if !self.has_entry_to_apply()
                || self.state.applied.index >= self.state.delivered
                || self.work.is_exhausted(&self.state.config.limits)
            {
                break;
            }
            if let Some(stall) = self.storage.stall_of_apply(&self.state) {
                return Some(stall);
            }
            let index = self.state.applied.index.next();
            if count % Store::PREFETCH_BATCH == 0 {
                self.prefetch_from(index);
            }
            let entry = self.state.raft.log().entry(index);
            let entry = entry.expect("entries are not compacted before they are applied");
            let id = EntryId { term: entry.term, index };
            let time = entry.time;
            let Payload::Command(bytes) = &entry.payload else {
                self.advance_applied(id);
                continue;
            };
            // Decoding and checksums take too little time for a job, but add up over many entries.
            self.work.0 += bytes.len() / BYTES_PER_UNIT;
            let Some(command) = Command::decode(bytes) else {
                self.apply_batch(id, time, &bytes.clone());
                continue;
            };
            let charge =
                |budget: &mut WorkBudget| self.state.store.charge(&command.write, time, budget);
            if self.work.run(&self.state.config.limits, charge).is_ok() {
                let result = self.state.store.apply(index, time, &command);
                self.on_applied(id, command, result);
            } else if self.storage.clones.yields_to_defragmentation() {
                return Some(Stall::Defragmentation);
            } else {
                self.state.applying = Some(id);
                self.start_job(Job::apply(self.state.store.clone(), id, time, command));
            }
        }
        self.state.applying.map(|_| Stall::Job)
    }

    /// Applies all commands of the batch in entry `id`. The leader has bounded their work.
    fn apply_batch(&mut self, id: EntryId, time: ClusterTime, bytes: &Bytes) {
        let Proposal { requests, commands } = self.proposals.take(id);
        // The responses see the entry as applied. Nothing else looks at the store until it is.
        (self.state.applied, self.state.command_applied_at) = (id, self.state.now);
        if commands.is_empty() {
            self.apply_encoded_batch(id, time, bytes);
        }
        self.effects.written.reserve(requests.len());
        let mut commands = commands.into_iter();
        for requests in requests.chunks(Store::PREFETCH_BATCH) {
            self.prefetch(&commands.as_slice()[..requests.len()]);
            for (request, batched) in requests.iter().zip(&mut commands) {
                let executed = self.apply_batched(id, time, &batched);
                // A later command may evict the history that this result needs.
                self.on_executed(*request, id.index, batched.command.write, executed);
            }
        }
        self.advance_applied(id);
    }

    /// Applies a batch that this node has not proposed. Only one command is unpacked at a time, so
    /// each reuses the memory of the previous one.
    fn apply_encoded_batch(&mut self, id: EntryId, time: ClusterTime, bytes: &Bytes) {
        const MALFORMED: &str = "cannot decode a committed command";
        let mut batch = Batch::of(bytes).expect(MALFORMED);
        let mut group = Vec::with_capacity(Store::PREFETCH_BATCH);
        loop {
            group.extend(batch.by_ref().take(Store::PREFETCH_BATCH).map(|it| it.expect(MALFORMED)));
            if group.is_empty() {
                return;
            }
            let keys = group.iter().filter_map(Packed::first_key);
            self.state.store.prefetch_for_writes(&self.state.config.limits, keys);
            for packed in group.drain(..) {
                _ = self.apply_batched(id, time, &batch.unpack(packed));
            }
        }
    }

    #[inline]
    fn apply_batched(&mut self, id: EntryId, time: ClusterTime, batched: &Batched) -> Executed {
        self.work.0 += work_of(&batched.command.write);
        self.state.store.apply_batched(id.index, time, batched)
    }

    fn prefetch(&mut self, commands: &[Batched]) {
        let keys = commands.iter().filter_map(|batched| batched.command.write.first_key());
        self.state.store.prefetch_for_writes(&self.state.config.limits, keys);
    }

    /// Prefetches the keys of the next committed entries that have a single command.
    fn prefetch_from(&mut self, first: Index) {
        let indexes = (first.0..=self.state.raft.commit_index().0).take(Store::PREFETCH_BATCH);
        let entries = indexes.filter_map(|index| self.state.raft.log().entry(Index(index)));
        self.state.store.prefetch_for_writes(
            &self.state.config.limits,
            entries.filter_map(|entry| match &entry.payload {
                Payload::Command(bytes) => Command::peek_key(bytes),
                Payload::Noop | Payload::Configuration(_) => None,
            }),
        );
    }

    /// Records that entry `id` has been applied. Its size counts only now, because a snapshot taken
    /// while a job applies the entry does not include it.
    fn advance_applied(&mut self, id: EntryId) {
        self.state.applied = id;
        let size = LogSize::of(self.state.raft.log().entry(id.index));
        self.snapshots.on_applied(size);
        self.storage.checkpoints.on_applied(size);
        self.restrict_undo();
        self.page_ends.on_applied(&self.state, size);
        self.hash_if_at_target();
    }

    /// Starts to hash the store, if a state check is waiting for the entry that was applied last.
    pub(super) fn hash_if_at_target(&mut self) {
        if let Some(job) = self.state_checks.hash_if_at_target(&self.state) {
            self.start_job(job);
        }
    }

    /// Whether there is a committed entry that this node knows how to apply, and no job is applying
    /// it.
    fn has_entry_to_apply(&self) -> bool {
        self.state.applied.index < self.state.raft.commit_index()
            && self.state.applying.is_none()
            && !self.versions.is_outdated(&self.state)
    }

    /// Whether the node can apply an entry without any further input. It collects garbage by
    /// itself.
    pub(super) fn can_apply(&self) -> bool {
        self.has_entry_to_apply()
            && self.storage.stall_of_apply(&self.state).is_none_or(|stall| stall == Stall::Garbage)
    }

    pub(super) fn on_job_done(&mut self, JobResult { kind, done }: JobResult) {
        if kind.holds_clone() {
            self.storage.clones.release(CloneHolder::Job);
        }
        match *done {
            Done::Applied { id, command, result, mut store } => {
                // A leader's snapshot may have overtaken the job.
                if self.state.applying.take_if(|applying| *applying == id).is_some() {
                    match result {
                        Ok(result) => {
                            store.follow_files(&self.state.store);
                            std::mem::swap(&mut self.state.store, &mut store);
                            self.on_applied(id, command, result);
                        }
                        Err(corruption) => self.on_corruption_in_entry(corruption),
                    }
                }
                self.drop_store(store);
            }
            Done::Hashed(hash) => {
                self.check_state(|checks, state, actions| checks.on_hashed(state, hash, actions));
            }
            Done::Answered(answer) => {
                self.queries.end_job(&self.records, answer.ticket, answer.work);
                self.on_answer(answer);
            }
            Done::Loaded { answers, origin, values } => {
                self.queries.end_load(answers[0].ticket);
                self.state.store.values_mut().insert_cached(origin, values);
                answers.into_iter().for_each(|answer| self.on_answer(answer));
            }
            Done::WatchValuesLoaded { load, misses, corruption } => {
                self.storage.count_misses(misses);
                self.watchers.on_loaded(load, &self.state.store, &mut self.effects.watch);
                corruption.into_iter().for_each(|corruption| self.on_corruption(corruption));
            }
            Done::Scrubbed(Scrubbed { next, fault }) => {
                self.storage.scrubber.on_done(&self.state, next);
                if let Some((file, ReadFault::Corrupt)) = fault {
                    self.on_corrupt_file(file);
                }
            }
            Done::Probed { is_readable } => self.on_probed(is_readable),
            Done::Scanned { origin, file, lost } => self.on_scanned(origin, file, lost),
            Done::PageRead { to, message, corrupt_journal } => {
                self.storage.backfill.on_read();
                self.send(to, PeerBody::Backfill(message));
                corrupt_journal.into_iter().for_each(|file| self.on_corrupt_journal(file));
            }
            Done::Copied { to, message, corruption } => {
                self.storage.donor.on_answered();
                self.send(to, PeerBody::Repair(message));
                corruption.into_iter().for_each(|corruption| self.on_corruption(corruption));
            }
        }
    }

    fn on_answer(&mut self, Answer { ticket, result, work, misses }: Answer) {
        self.storage.count_misses(misses);
        match result {
            Err(ReadError::CorruptJournal(file)) => self.on_corrupt_journal(file),
            Err(ReadError::CorruptValue(corruption)) => self.on_corruption(corruption),
            _ => {}
        }
        let is_corrupt = matches!(
            result,
            Err(ReadError::CorruptValue(_) | ReadError::Failed(Error::LostChange { .. }))
        );
        if let Some((mut origin, response)) =
            self.queries.on_answer(&mut self.records, ticket, result, work)
        {
            // Another node can answer at once, so this one does not retry.
            if is_corrupt {
                self.calls.end(&mut origin);
            }
            self.respond(origin, response);
        }
    }

    /// Takes note of a command that has been applied successfully.
    fn note_applied(&mut self, id: EntryId, command: &Command) {
        match command.write {
            Write::Tick | Write::RenewAll => self.ticks.on_applied(id, self.state.raft.term()),
            Write::Configure(_) => {
                if let Some(ticket) = self.administration.take_upgrade(id) {
                    let revision = self.state.store.revision();
                    self.respond_to(ticket, Ok(Reply::Done { revision }));
                }
            }
            Write::RecordBackup(record) => self.state_checks.on_backup(record),
            // A client that compacts wants the memory back, whatever that means for watches.
            Write::Compact { revision }
                if command.session.is_some() || command.caller != Caller::Node =>
            {
                self.garbage.release(revision);
            }
            _ => {}
        }
    }

    /// Finishes entry `id`, which has a single command.
    fn on_applied(&mut self, id: EntryId, command: Command, executed: Executed) {
        self.advance_applied(id);
        self.state.command_applied_at = self.state.now;
        if executed.1.is_ok() {
            self.note_applied(id, &command);
        }
        if let Some(request) = self.proposals.take(id).requests.pop() {
            self.on_executed(request, id.index, command.write, executed);
        }
    }

    /// Responds to a write that this node has proposed in the entry at `index`.
    #[inline]
    fn on_executed(&mut self, id: RequestId, index: Index, write: Write, executed: Executed) {
        let Some(Record { origin, stage: Stage::Proposed { count_replicas, .. } }) =
            self.records.take(id)
        else {
            unreachable!("a proposed write has a record");
        };
        let applied = match executed {
            (index, Ok(outcome)) => Applied { index, outcome, replicas: None },
            (_, Err(error)) => return self.respond(origin, Err(error)),
        };
        match write {
            // Any other result could be compacted while the response waits.
            Write::Txn(txn) if count_replicas && !txn.needs_history() => {
                self.replica_counts.add(&self.state, id, index);
                self.records.park(origin, Stage::Counting(Box::new((applied, txn))));
            }
            write => self.complete_write(origin, applied, write),
        }
    }
}
