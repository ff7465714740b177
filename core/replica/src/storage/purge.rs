//! Removes every byte from before a [purge](raft_kv_protocol::api::Write::Purge) from the node's
//! files.
//!
//! Applying the purge gives up the undo history. The next checkpoint starts a new journal, and
//! checkpoints rewrite the value files. The log takes
//! these steps:
//!
//! 1. It continues in a new segment, and no older one is recycled any more. A recycled segment
//!    keeps its old records until they are overwritten.
//! 2. Checkpoints follow until one has only purged files, and has retired the older segments.
//! 3. Once all files from before are deleted, the driver records that the purge is complete.
//!
//! After a crash, the node applies the purge again, finds no such record, and starts over.

use crate::state::State;
use crate::storage::protocol::StorageTask;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::time::Instant;
use raft_kv_store::journal::StoreFiles;
use std::time::Duration;

/// The pause between two checkpoints doubles up to this many times that after a failed one.
const PAUSE_FACTOR_MAX: u32 = 6;

/// The progress of a node's purges.
#[derive(Clone, Debug, Default)]
pub(super) struct Purge {
    /// The entry of the latest purge that is complete, or 0.
    complete: Index,
    /// The entry of the one in progress, and its step.
    current: Option<(Index, Step)>,
    /// The first segment that has nothing from before any purge of this process, or 0.
    first_clean_segment: u64,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    StartingSegment,
    /// It asks for a checkpoint at `next_at`, and for the one after that `pause` later. A
    /// checkpoint may be of no use for a long time, for example while a corrupt file cannot be
    /// rewritten.
    Rewriting {
        next_at: Instant,
        pause: Duration,
    },
    Deleting,
}

impl Purge {
    /// Whether the files have nothing from before the purge of entry `index`.
    pub(super) fn is_complete(&self, index: Index) -> bool {
        index <= self.complete
    }

    /// No retired segment before this one may be kept.
    pub(super) fn first_clean_segment(&self) -> u64 {
        self.first_clean_segment
    }

    /// Begins the store's latest purge, unless that has happened. Returns whether it needs another
    /// checkpoint now, which is only the case if the checkpoints are `idle`.
    pub(super) fn poll(&mut self, state: &State, idle: bool, tasks: &mut Vec<StorageTask>) -> bool {
        let wanted = state.store.last_purge().index;
        if self.is_complete(wanted) {
            return false;
        }
        match &mut self.current {
            Some((index, step)) if *index == wanted => {
                let Step::Rewriting { next_at, pause } = step else { return false };
                let is_due = idle && state.now >= *next_at;
                if is_due {
                    let pause_max = state.config.limits.checkpoint_retry_pause * PAUSE_FACTOR_MAX;
                    *next_at = state.now + *pause;
                    *pause = pause_max.min(*pause * 2);
                }
                return is_due;
            }
            // The entries before the purge must all be in the older segments. A full disk must keep
            // its spare segments for the writes in flight.
            _ if wanted > state.raft.log().durable() || state.raft.inspect().disk_is_full() => {}
            _ => {
                self.current = Some((wanted, Step::StartingSegment));
                tasks.push(StorageTask::StartSegment { purge: wanted });
            }
        }
        false
    }

    pub(super) fn on_segment_started(&mut self, state: &State, purge: Index, segment: u64) {
        self.first_clean_segment = segment;
        if let Some((index, step)) = &mut self.current
            && *index == purge
        {
            let pause = state.config.timing.election_timeout_min;
            *step = Step::Rewriting { next_at: state.now, pause };
        }
    }

    /// Begins the last step, if a checkpoint that has been committed allows that. It has these
    /// `files`, and has retired the segments before `first_segment`.
    pub(super) fn on_checkpoint(
        &mut self,
        files: &StoreFiles,
        first_segment: u64,
        tasks: &mut Vec<StorageTask>,
    ) {
        if let Some((purge, step @ Step::Rewriting { .. })) = &mut self.current
            && files.purged() == *purge
            && first_segment >= self.first_clean_segment
        {
            *step = Step::Deleting;
            let first_segment = self.first_clean_segment;
            tasks.push(StorageTask::FinishPurge { purge: *purge, first_segment });
        }
    }

    pub(super) fn on_complete(&mut self, index: Index) {
        self.complete = self.complete.max(index);
        self.current.take_if(|(current, _)| *current <= index);
    }
}
