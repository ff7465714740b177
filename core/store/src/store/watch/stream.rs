//! The state of one watch stream, and of each watch on it.

use crate::fair::{FairQueue, Flow};
use crate::store::Store;
use crate::store::version::{Change, Position};
use crate::store::watch::draft::{Draft, Held};
use raft_kv_protocol::api::{Caller, Watch, WatchId};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{Revision, Ticket};
use std::collections::{BTreeMap, BTreeSet};

/// A revision that does not fit into one response.
#[derive(Clone, Copy, Debug)]
pub(super) enum LargeRevision {
    /// The watch's changes before `next` have this size.
    Measuring {
        next: Position,
        bytes: usize,
    },
    /// All of them have this size, and none has been sent.
    Measured {
        bytes: usize,
    },
    Sending,
}

/// What a watch has learned about the two ways.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Search {
    /// The work on the changes of other keys since the last lookup.
    pub(super) wasted: usize,
    /// The work that a lookup is known to exceed.
    pub(super) exceeded: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Stream {
    pub(super) watchers: BTreeMap<WatchId, Watcher>,
    pub(super) flow: Flow,
    pub(super) lagging: BTreeSet<WatchId>,
    /// The lagging watch from this ID on is served next.
    pub(super) turn: WatchId,
    /// The work of the last turn, as an estimate for the next.
    pub(super) turn_work: usize,
    /// Set while the watch whose turn it is measures a revision, or sends it in pieces.
    pub(super) large: Option<LargeRevision>,
    /// After a lack of memory, a response ends with the revision that reaches this many bytes.
    pub(super) response_bytes_max: Option<usize>,
    pub(super) awaits_memory: bool,
    pub(super) unacknowledged_bytes: usize,
    /// The watches by their [`Watcher::known_revision`].
    pub(super) starts: BTreeSet<(Revision, WatchId)>,
    /// The store's revision when a progress report was last requested.
    pub(super) progress_target: Revision,
    /// The responses from the first that has a cold value on.
    pub(super) held: Vec<Held>,
    /// The number of the job that is reading the values of the first ones, if there is one.
    pub(super) load: Option<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct Watcher {
    pub(super) watch: Watch,
    pub(super) caller: Caller,
    /// The first revision to deliver.
    pub(super) first: Revision,
    /// No change before this position is due. For a lagging watch, this is its cursor.
    pub(super) next: Position,
    pub(super) is_lagging: bool,
    pub(super) search: Search,
    /// The compacted revision when the watch was created. Changes up to it have no previous item.
    pub(super) compacted_at_start: Revision,
    /// The revision of a purge that has erased one of the next changes.
    pub(super) erased_at: Option<Revision>,
    /// The changes of the next response. It is empty between dispatches.
    pub(super) batch: Vec<Draft>,
}

impl Watcher {
    pub(super) fn wants(&self, position: Position, change: Change<'_>) -> bool {
        let is_filtered =
            if change.new.is_live() { self.watch.no_puts } else { self.watch.no_deletes };
        position >= self.next && !is_filtered
    }

    pub(super) fn wants_previous(&self, revision: Revision) -> bool {
        self.watch.previous && revision > self.compacted_at_start
    }

    /// Whether the history that this watch needs next has been freed or erased.
    pub(super) fn is_compacted(&self, store: &Store) -> bool {
        let revision = self.next.revision;
        let floor = store.mvcc.floor();
        revision < floor
            || (revision == floor && self.wants_previous(revision))
            || self.erased_at.is_some()
    }

    /// The lowest revision that a progress report may have. A watch without a start revision has
    /// been told the one before its first.
    pub(super) fn known_revision(&self) -> Revision {
        self.watch.from_revision.unwrap_or(self.first.prev())
    }
}

impl Stream {
    pub(super) fn can_send(&self, limits: &Limits) -> bool {
        !self.awaits_memory && self.unacknowledged_bytes < limits.watch_window_bytes
    }

    /// Queues the stream for catching up, if it has lagging watches and can send.
    pub(super) fn schedule(
        &self,
        stream: Ticket,
        limits: &Limits,
        runnable: &mut FairQueue<Ticket, ()>,
    ) {
        if self.can_send(limits) && !self.lagging.is_empty() {
            runnable.push(stream, self.flow, self.turn_work, ());
        }
    }
}
