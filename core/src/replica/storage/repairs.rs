//! Repairs a corrupt value file with copies from the other members.
//!
//! A job first *scans* the file for the values that it has lost. The node then asks one member
//! after another for them, and verifies each copy against its own checksum. A checkpoint finally
//! rewrites the file. The node keeps its log and its vote all the while, and serves every other
//! key.
//!
//! A committed comparison of a lost value stops the node from applying, until it has a copy. If the
//! others have compacted that value meanwhile, only a *resync* can help: a new start without data.
//! The leader permits that only while a quorum does not need the node.

use crate::bytes::Bytes;
use crate::id::{Index, NodeId};
use crate::replica::state::State;
use crate::replica::storage::repair_message::{BATCH_LEN_MAX, Message, RepairMessage, Request};
use crate::store::references::{NamedValue, ValueName};
use crate::time::Instant;
use crate::values::{CorruptFile, Handle};

/// If no member has a lost value, they are asked again after this many election timeouts.
const RETRY_TIMEOUTS: u32 = 16;

/// That pause is longer by this many times what it takes to visit all keys.
const RETRY_FACTOR: u32 = 50;

/// What the replica has to do next for a repair.
pub(in crate::replica) enum RepairStep {
    /// List the lost values of this file in a job.
    Scan(u64),
    Send(NodeId, RepairMessage),
    /// Every lost value of this file has a copy.
    Complete(u64),
}

/// The repairs of a node's own files. It works on one file at a time.
#[derive(Clone, Debug, Default)]
pub(in crate::replica) struct Repairs {
    stage: Stage,
    next_entry: NextEntry,
    /// Set once only a resync can let the node apply its next entry.
    must_resync: Option<CorruptFile>,
    /// The files take turns, so that one which cannot be repaired holds up no other.
    last_file: u64,
    /// The number of the latest request.
    last_request: u64,
}

#[derive(Clone, Debug)]
enum Stage {
    /// The next scan may start at this time, if a file needs one.
    Idle {
        until: Instant,
    },
    Scanning,
    Searching(Search),
}

impl Default for Stage {
    fn default() -> Self {
        Self::Idle { until: Instant::default() }
    }
}

/// How the next entry to apply depends on a lost value.
#[derive(Clone, Copy, Debug, Default)]
enum NextEntry {
    #[default]
    Unaffected,
    /// It compares a value in `file`, and waits until the next search has ended.
    Blocked { file: u64, has_failed_before: bool },
    /// A search has failed to find all values of its file. The entry, which follows `applied`, is
    /// tried again, because it may need none of those that are still lost.
    Retried { applied: Index },
}

/// The search for the lost values of one file.
#[derive(Clone, Debug)]
struct Search {
    file: u64,
    /// The members that are left to ask. The last is the one whose turn it is.
    members: Vec<NodeId>,
    /// What that member has yet to be asked for, from the end.
    wanted: Vec<NamedValue>,
    /// What it does not have.
    missing: Vec<NamedValue>,
    /// When the request that is in flight times out.
    timeout_at: Option<Instant>,
    /// Whether the leader has lacked a value and permitted a resync, or the node is alone.
    may_resync: bool,
}

impl Search {
    fn new(state: &State, file: u64, wanted: Vec<NamedValue>) -> Self {
        let all = state.raft.configuration().members.keys().copied();
        let mut members: Vec<NodeId> = all.filter(|id| *id != state.config.id).collect();
        // The leader goes first, because it is known to be up.
        members.sort_by_key(|id| Some(*id) == state.raft.leader());
        let may_resync = members.is_empty();
        Self { file, members, wanted, missing: Vec::new(), timeout_at: None, may_resync }
    }

    /// Whom to ask next. Returns `None` if all values are found, or all members have been asked.
    fn next_member(&mut self) -> Option<NodeId> {
        // A member that has not answered is not asked for the rest either.
        if self.timeout_at.take().is_some() {
            self.missing.append(&mut self.wanted);
        }
        if self.wanted.is_empty() {
            self.wanted = std::mem::take(&mut self.missing);
            self.members.pop();
        }
        self.members.last().copied().filter(|_| !self.wanted.is_empty())
    }

    /// The next values to ask for. Their keys have about `bytes_max`.
    fn next_names(&self, bytes_max: usize) -> Vec<ValueName> {
        let mut bytes = 0;
        let batch = self.wanted.iter().rev().take(BATCH_LEN_MAX).take_while(|value| {
            let has_room = bytes < bytes_max;
            bytes += value.name.key.as_bytes().len();
            has_room
        });
        batch.map(|value| value.name.clone()).collect()
    }
}

impl Repairs {
    /// Whether the next entry cannot be applied before a search has ended.
    pub(in crate::replica) fn blocks_apply(&self) -> bool {
        self.blocking_file().is_some()
    }

    fn blocking_file(&self) -> Option<u64> {
        if let NextEntry::Blocked { file, .. } = self.next_entry { Some(file) } else { None }
    }

    pub(in crate::replica) fn must_resync(&self) -> Option<CorruptFile> {
        self.must_resync
    }

    /// Forgets what concerns a store that has been replaced. A running scan still reports.
    pub(super) fn on_store_replaced(&mut self) {
        self.next_entry = NextEntry::Unaffected;
        if let Stage::Searching(_) = self.stage {
            self.stage = Stage::default();
        }
    }

    /// Stops applying until the next search has ended, and makes that begin soon. Returns whether a
    /// search has failed for this entry before.
    pub(in crate::replica) fn block_apply(&mut self, state: &State, corrupt: CorruptFile) -> bool {
        let has_failed_before = matches!(
            self.next_entry,
            NextEntry::Retried { applied } if applied == state.applied.index
        );
        self.next_entry = NextEntry::Blocked { file: corrupt.file, has_failed_before };
        if let Stage::Idle { until } = &mut self.stage {
            *until = (*until).min(state.now + state.config.timing.election_timeout_max);
        }
        has_failed_before
    }

    /// The next step, if one is due. Heartbeats wake a node often enough that this needs no
    /// deadline of its own.
    pub(in crate::replica) fn poll(&mut self, state: &State) -> Option<RepairStep> {
        let search = match &mut self.stage {
            Stage::Idle { until } if state.now >= *until => return self.start_scan(state),
            Stage::Searching(search) if search.timeout_at.is_none_or(|at| state.now >= at) => {
                search
            }
            _ => return None,
        };
        let Some(member) = search.next_member() else { return self.end_search(state) };
        search.timeout_at = Some(state.now + state.config.timing.request_timeout);
        self.last_request += 1;
        let request = Request {
            number: self.last_request,
            applied: state.applied.index,
            names: search.next_names(state.config.limits.snapshot_chunk_bytes),
        };
        Some(RepairStep::Send(member, RepairMessage(Message::Request(request))))
    }

    fn start_scan(&mut self, state: &State) -> Option<RepairStep> {
        let values = state.store.values();
        let blocking = self.blocking_file();
        let incomplete = values.corrupt_files().filter(|(_, is_complete)| !is_complete);
        let turn = |file: &u64| (Some(*file) != blocking, *file <= self.last_file, *file);
        let Some(file) = incomplete.map(|(file, _)| file).min_by_key(turn) else {
            // A checkpoint has rewritten the file, or dropped it.
            self.next_entry = NextEntry::Unaffected;
            return None;
        };
        if values.has_many_copies() && blocking.is_none() {
            return None;
        }
        self.last_file = file;
        self.stage = Stage::Scanning;
        Some(RepairStep::Scan(file))
    }

    /// Starts to search for the values that a scan has found `lost`. With `None`, its store is
    /// gone.
    pub(in crate::replica) fn on_scanned(
        &mut self,
        state: &State,
        file: u64,
        lost: Option<Vec<NamedValue>>,
    ) {
        self.stage = match lost {
            Some(lost) => Stage::Searching(Search::new(state, file, lost)),
            None => Stage::default(),
        };
    }

    /// Handles the answer to request `number`. Passes each copy to `add`, with its file and its
    /// handle, which returns whether the copy is right.
    pub(in crate::replica) fn on_copies(
        &mut self,
        from: NodeId,
        number: u64,
        values: Vec<Option<Bytes>>,
        may_resync: bool,
        mut add: impl FnMut(u64, Handle, Bytes) -> bool,
    ) {
        let Stage::Searching(search) = &mut self.stage else { return };
        let is_awaited = number == self.last_request
            && search.timeout_at.is_some()
            && search.members.last() == Some(&from);
        if !is_awaited || values.is_empty() {
            return;
        }
        search.timeout_at = None;
        for value in values {
            let Some(wanted) = search.wanted.pop() else { break };
            search.may_resync |= may_resync && value.is_none();
            if !value.is_some_and(|bytes| add(search.file, wanted.handle, bytes)) {
                search.missing.push(wanted);
            }
        }
    }

    fn end_search(&mut self, state: &State) -> Option<RepairStep> {
        let Stage::Searching(search) = std::mem::take(&mut self.stage) else { return None };
        let next_entry = std::mem::take(&mut self.next_entry);
        if search.wanted.is_empty() {
            return Some(RepairStep::Complete(search.file));
        }
        if let NextEntry::Blocked { file, has_failed_before } = next_entry
            && file == search.file
        {
            self.next_entry = NextEntry::Retried { applied: state.applied.index };
            // The entry has been blocked again, so it does need a value that nobody has.
            if has_failed_before && search.may_resync {
                self.must_resync = Some(CorruptFile { file });
            }
        }
        let pause = state.config.timing.election_timeout_max * RETRY_TIMEOUTS
            + state.store.hash_time() * RETRY_FACTOR;
        self.stage = Stage::Idle { until: state.now + pause };
        None
    }
}
