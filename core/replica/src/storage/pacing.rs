//! Keeps the log from outrunning those who encode a clone of the store.
//!
//! A clone keeps every version alive that is replaced meanwhile, so its cost grows with what is
//! logged. A checkpoint, a transfer and a backup each give the log a *credit*, which their progress
//! raises. A write that would exceed any credit is held back, so Raft sees a slow disk, and its
//! flow control slows the clients down.

use crate::state::State;
use crate::storage::clones::CloneHolder;
use crate::storage::protocol::StorageTask;
use raft_kv_consensus::LogSize;
use raft_kv_log::wal::DiskWrite;
use std::collections::VecDeque;

/// A credit starts with the unused part of the memory limit, and this fraction of that limit.
const CREDIT_DIVISOR: u64 = 16;

/// It grows by one byte for this many encoded bytes.
const ENCODED_BYTES_PER_CREDIT: u64 = 8;

/// A small put adds this many times more to the store than to the log.
const EXPANSION_MAX: u64 = 16;

/// The credits, and the writes that wait for them.
#[derive(Clone, Debug, Default)]
pub(super) struct Pacing {
    /// The oldest first.
    credits: Vec<Credit>,
    /// A running total of the bytes of Raft's writes. It is kept only while there are credits.
    logged_bytes: u64,
    /// The writes that are held back, each with that total after it. Raft bounds their number.
    held: VecDeque<(DiskWrite, u64)>,
}

#[derive(Clone, Copy, Debug)]
struct Credit {
    holder: CloneHolder,
    /// How far [`Pacing::logged_bytes`] may grow.
    limit: u64,
    /// The total from which the clone may be costly, until its holder has been told so.
    costly_from: Option<u64>,
}

impl Pacing {
    /// Adds the credit for a clone of the present store.
    pub(super) fn add(&mut self, state: &State, holder: CloneHolder) {
        let unused = state.store.footprint().unused_bytes();
        let room =
            state.store.memory_limit().map(|limit| unused.saturating_add(limit / CREDIT_DIVISOR));
        let bytes = room.unwrap_or(u64::MAX).max(state.config.limits.backlog_bytes_min);
        // A checkpoint waits only for the disk anyway.
        let can_hurry = holder != CloneHolder::Checkpoint;
        self.credits.push(Credit {
            holder,
            limit: self.logged_bytes.saturating_add(bytes),
            costly_from: can_hurry.then(|| self.logged_bytes.saturating_add(bytes / EXPANSION_MAX)),
        });
    }

    pub(super) fn remove(&mut self, holder: CloneHolder) {
        if let Some(position) = self.credits.iter().position(|credit| credit.holder == holder) {
            self.credits.remove(position);
        }
    }

    /// Raises the credit of `holder`, which has encoded `bytes` more.
    pub(super) fn on_progress(&mut self, holder: CloneHolder, bytes: u64) {
        if let Some(credit) = self.credits.iter_mut().find(|credit| credit.holder == holder) {
            credit.limit = credit.limit.saturating_add(bytes / ENCODED_BYTES_PER_CREDIT);
        }
    }

    /// Queues the `new` write, and takes the oldest one unless it must wait. One that installs a
    /// leader's snapshot also waits for `may_install`.
    pub(super) fn next_write(
        &mut self,
        new: Option<DiskWrite>,
        may_install: bool,
        tasks: &mut Vec<StorageTask>,
    ) -> Option<DiskWrite> {
        if self.credits.is_empty() && self.held.is_empty() && may_install {
            return new;
        }
        if let Some(write) = new {
            let received: usize = write.received.iter().map(|(_, chunk)| chunk.len()).sum();
            self.logged_bytes += (LogSize::of(&write.entries).memory() + received) as u64;
            self.held.push_back((write, self.logged_bytes));
            for credit in &mut self.credits {
                if credit.costly_from.take_if(|from| self.logged_bytes > *from).is_some() {
                    tasks.push(StorageTask::Hurry(credit.holder));
                }
            }
        }
        if !self.has_ready_write(may_install) {
            return None;
        }
        self.held.pop_front().map(|(write, _)| write)
    }

    pub(super) fn has_ready_write(&self, may_install: bool) -> bool {
        self.held.front().is_some_and(|(write, logged_bytes)| {
            let is_covered = self.credits.iter().all(|credit| *logged_bytes <= credit.limit);
            is_covered && (may_install || write.installed.is_none())
        })
    }

    pub(super) fn holds_writes(&self) -> bool {
        !self.held.is_empty()
    }
}
