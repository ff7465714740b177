//! Knows who holds a clone of the store.
//!
//! Cloning takes constant time, but a clone keeps alive whatever the store replaces afterwards.
//! That memory has to be counted. It also makes defragmenting useless, which copies old versions in
//! order to free the originals. Every holder therefore registers here, and a node that urgently
//! needs to defragment makes no new clones until it has.

use crate::state::State;
use raft_kv_protocol::id::{EntryId, Ticket};

/// Who holds a clone of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CloneHolder {
    /// A [job](crate::Job), until its result is stepped, or a [view](crate::ReadView).
    Job,
    /// The checkpoint, until it is prepared.
    Checkpoint,
    /// The [transfer](crate::Fetch::Spool) of the snapshot that ends with this entry.
    Transfer(EntryId),
    /// The [backup](crate::Input::Backup) with this ID.
    Backup(Ticket),
}

impl CloneHolder {
    /// Whether a hung or full disk can make it keep its clone for any length of time.
    fn awaits_disk(self) -> bool {
        matches!(self, Self::Checkpoint | Self::Transfer(_) | Self::Backup(_))
    }
}

/// The clones of the store that exist.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clones {
    /// One element for each clone.
    holders: Vec<CloneHolder>,
    /// Set while new clones wait for the store to be defragmented.
    is_barred: bool,
    /// The store's [freed bytes](raft_kv_store::footprint::Footprint::freed_bytes) when it last had
    /// no clone.
    freed_before: i64,
}

impl Clones {
    pub(crate) fn register(&mut self, holder: CloneHolder) {
        self.holders.push(holder);
    }

    /// Forgets one clone of `holder`, if it has any.
    pub(crate) fn release(&mut self, holder: CloneHolder) {
        if let Some(position) = self.holders.iter().position(|known| *known == holder) {
            self.holders.swap_remove(position);
        }
    }

    /// Whether the store has no clone. One that Raft has yet to put into a write counts too.
    pub(crate) fn is_empty(&self, state: &State) -> bool {
        self.holders.is_empty() && !state.raft.inspect().has_snapshot_to_write()
    }

    /// Whether a job or a transfer may make a clone now.
    pub(crate) fn allows_new(&self) -> bool {
        !self.is_barred
    }

    /// Whether the defragmentation is overdue and can run now, so that even a committed entry must
    /// not make a clone first.
    pub(crate) fn yields_to_defragmentation(&self) -> bool {
        self.is_barred && self.holders.is_empty()
    }

    /// Must follow each step of the defragmentation, and each occasion for one.
    pub(crate) fn update(&mut self, state: &State) {
        if self.is_empty(state) {
            self.freed_before = state.store.footprint().freed_bytes();
        }
        // Barring new clones is of no use while one of the present ones may stay indefinitely.
        let awaits_disk = state.raft.inspect().has_snapshot_to_write()
            || self.holders.iter().any(|holder| holder.awaits_disk());
        self.is_barred = !awaits_disk && state.store.must_defragment();
    }

    /// The approximate memory that only the clones keep alive, in bytes.
    pub(crate) fn memory_bytes(&self, state: &State) -> u64 {
        let freed = state.store.footprint().freed_bytes() - self.freed_before;
        let replaced =
            u64::try_from(freed).unwrap_or(0).min(state.store.memory_limit().unwrap_or(0));
        replaced + state.applying.map_or(0, |_| state.store.footprint().job_bytes_max())
    }
}
