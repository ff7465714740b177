//! Repairs a corrupt value file with copies from the other members.
//!
//! A job first *scans* the file for the values that it has lost. The node then *searches* for them
//! in batches, and verifies each copy against its own checksum. A checkpoint finally rewrites the
//! file. The node keeps its log and its vote all the while, and serves every other key.
//!
//! Each batch goes to the member that has helped last. If there is none, or if it lacks a value or
//! is late, the batch goes to all others at once. A member that is down therefore delays nothing
//! that another one has. Each member has one request at a time, and its answer counts however late
//! it is.
//!
//! A committed comparison of a lost value stops the node from applying, until it has a copy. If the
//! others have compacted that value meanwhile, only a *resync* can help: a new start without data.
//! The leader permits that only while a quorum does not need the node.

use crate::state::State;
use crate::storage::repair_message::{BATCH_LEN_MAX, Message, RepairMessage, Request};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::time::Instant;
use raft_kv_store::references::NamedValue;
use raft_kv_store::values::{CorruptFile, Handle};
use std::collections::{BTreeMap, BTreeSet};

/// The pause before a file is searched again doubles with each search in vain, this many times,
/// unless reads keep failing.
const DOUBLINGS_MAX: u32 = 4;

/// The first pause is an election timeout, and this many times what it takes to visit all keys.
const SCAN_PAUSE_FACTOR: u32 = 4;

/// What the replica has to do next for a repair.
pub(crate) enum RepairStep {
    /// List the lost values of this file in a job.
    Scan(u64),
    Send(Vec<(NodeId, RepairMessage)>),
    /// Every lost value of this file has a copy.
    Complete(u64),
}

/// A member's answer; see [`Message::Copies`].
pub(crate) struct Copies {
    pub(crate) number: u64,
    pub(crate) values: Vec<Option<Bytes>>,
    pub(crate) may_resync: bool,
}

/// The repairs of a node's own files. It works on one file at a time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Repairs {
    stage: Stage,
    next_entry: NextEntry,
    /// Set once only a resync can let the node apply its next entry.
    must_resync: Option<CorruptFile>,
    /// The files take turns, so that one which cannot be repaired holds up no other.
    last_file: u64,
    /// The files whose latest search has not found every value.
    pauses: BTreeMap<u64, Pause>,
    /// The request that each member has not answered yet.
    unanswered: BTreeMap<NodeId, Unanswered>,
    /// The number of the latest request.
    last_request: u64,
    /// The member that has last sent a copy.
    helper: Option<NodeId>,
}

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Scanning,
    Searching(Search),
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

/// When a file was last searched, and how many searches in a row have been in vain.
#[derive(Clone, Copy, Debug)]
struct Pause {
    since: Instant,
    doublings: u32,
}

#[derive(Clone, Debug)]
struct Unanswered {
    request: Request,
    /// The file and the handles of the requested values.
    file: u64,
    handles: Vec<Handle>,
    first_sent_at: Instant,
    last_sent_at: Instant,
}

/// The search for the lost values of one file.
#[derive(Clone, Debug, Default)]
struct Search {
    file: u64,
    /// The values for the later batches, from the end.
    wanted: Vec<NamedValue>,
    /// The values of the current batch that have no copy yet, and who has been asked for them.
    batch: Vec<NamedValue>,
    asked: BTreeSet<NodeId>,
    /// Whether an earlier batch has left a value without a copy.
    has_failed: bool,
    /// Whether a member has sent a copy, or has said that it may be able to later.
    has_hope: bool,
    /// Whether the leader has lacked a value and permitted a resync.
    may_resync: bool,
}

impl Search {
    /// Gives up on the current batch, and takes the next. Its keys and values have about
    /// `bytes_max`, so that one message can answer it.
    fn next_batch(&mut self, bytes_max: usize) {
        self.has_failed |= !self.batch.is_empty();
        self.batch.clear();
        self.asked.clear();
        let mut bytes = 0;
        while bytes < bytes_max.max(1)
            && self.batch.len() < BATCH_LEN_MAX
            && let Some(value) = self.wanted.pop()
        {
            bytes += value.name.key.as_bytes().len() + value.handle.len();
            self.batch.push(value);
        }
    }
}

/// The entry that needs a lost value.
impl Repairs {
    /// Whether the next entry cannot be applied before a search has ended.
    pub(crate) fn blocks_apply(&self) -> bool {
        self.blocking_file().is_some()
    }

    fn blocking_file(&self) -> Option<u64> {
        if let NextEntry::Blocked { file, .. } = self.next_entry { Some(file) } else { None }
    }

    pub(crate) fn must_resync(&self) -> Option<CorruptFile> {
        self.must_resync
    }

    /// Stops applying until the next search has ended.
    pub(crate) fn block_apply(&mut self, state: &State, corrupt: CorruptFile) {
        let has_failed_before = matches!(
            self.next_entry,
            NextEntry::Retried { applied } if applied == state.applied.index
        );
        self.next_entry = NextEntry::Blocked { file: corrupt.file, has_failed_before };
    }
}

/// The steps of a repair.
impl Repairs {
    /// Forgets what concerns a store that has been replaced. A running scan still reports.
    pub(super) fn on_store_replaced(&mut self) {
        self.next_entry = NextEntry::Unaffected;
        self.pauses.clear();
        self.unanswered.clear();
        if let Stage::Searching(_) = self.stage {
            self.stage = Stage::Idle;
        }
    }

    /// Makes the next search of a file begin soon, because a read has needed one of its values.
    pub(crate) fn on_failed_read(&mut self, corrupt: CorruptFile) {
        if let Some(pause) = self.pauses.get_mut(&corrupt.file) {
            pause.doublings = 0;
        }
    }

    /// Takes note of a new link to `node`. It may have lost its request, or have just returned with
    /// the values that nobody else has.
    pub(crate) fn on_linked(&mut self, node: NodeId) {
        self.unanswered.remove(&node);
        self.pauses.clear();
        if let Stage::Searching(search) = &mut self.stage {
            search.asked.remove(&node);
            search.has_hope = true;
        }
    }

    /// The next step, if one is due. Heartbeats wake a node often enough that this needs no
    /// deadline of its own.
    pub(crate) fn poll(&mut self, state: &State) -> Option<RepairStep> {
        match self.stage {
            Stage::Idle => self.start_scan(state),
            Stage::Scanning => None,
            Stage::Searching(_) => self.continue_search(state),
        }
    }

    fn start_scan(&mut self, state: &State) -> Option<RepairStep> {
        let values = state.store.values();
        let incomplete = || {
            let files = values.corrupt_files().filter(|(_, is_complete)| !is_complete);
            files.map(|(file, _)| file)
        };
        // A checkpoint may have rewritten a file, or dropped it.
        let needs_repair = |file: u64| incomplete().any(|other| other == file);
        if self.blocking_file().is_some_and(|file| !needs_repair(file)) {
            self.next_entry = NextEntry::Unaffected;
        }
        if incomplete().next().is_none() {
            self.pauses.clear();
            return None;
        }
        let blocking = self.blocking_file();
        let first_pause =
            state.config.timing.election_timeout_max + state.store.hash_time() * SCAN_PAUSE_FACTOR;
        let has_paused =
            |pause: &Pause| state.now - pause.since >= first_pause * (1 << pause.doublings);
        let is_due = |file: &u64| {
            self.pauses.get(file).is_none_or(has_paused)
                && (Some(*file) == blocking || !values.has_many_copies())
        };
        let turn = |file: &u64| (Some(*file) != blocking, *file <= self.last_file, *file);
        self.last_file = incomplete().filter(is_due).min_by_key(turn)?;
        self.stage = Stage::Scanning;
        Some(RepairStep::Scan(self.last_file))
    }

    /// Starts to search for the values that a scan has found `lost`. With `None`, its store is
    /// gone.
    pub(crate) fn on_scanned(&mut self, file: u64, lost: Option<Vec<NamedValue>>) {
        let search = lost.map(|wanted| Search { file, wanted, ..Search::default() });
        self.stage = search.map_or(Stage::Idle, Stage::Searching);
    }

    /// Sends the current batch to more members, or goes on to the next batch once no member is left
    /// that may answer soon.
    fn continue_search(&mut self, state: &State) -> Option<RepairStep> {
        let Self { stage: Stage::Searching(search), unanswered, helper, .. } = self else {
            return None;
        };
        let members = &state.raft.configuration().members;
        unanswered.retain(|node, _| members.contains_key(node));
        let timeout = state.config.timing.election_timeout_max;
        let is_awaited = |node: &NodeId| {
            unanswered.get(node).is_some_and(|sent| state.now - sent.first_sent_at < timeout)
        };
        let recipients = loop {
            if !search.batch.is_empty() {
                if search.asked.iter().any(is_awaited) {
                    return None;
                }
                let is_free = |node: &NodeId| {
                    *node != state.config.id
                        && !search.asked.contains(node)
                        && !unanswered.contains_key(node)
                };
                let mut free = Vec::from_iter(members.keys().copied().filter(is_free));
                if let Some(helper) = helper.filter(|helper| free.contains(helper)) {
                    free = vec![helper];
                }
                if !free.is_empty() {
                    break free;
                }
                // A member may still be working on an earlier batch.
                if members.keys().any(is_awaited) {
                    return None;
                }
            }
            search.next_batch(state.config.limits.snapshot_chunk_bytes);
            if search.batch.is_empty() {
                return self.end_search(state);
            }
        };

        self.last_request += 1;
        let request = Request {
            number: self.last_request,
            applied: state.applied.index,
            names: search.batch.iter().map(|value| value.name.clone()).collect(),
        };
        let sent = Unanswered {
            request,
            file: search.file,
            handles: search.batch.iter().map(|value| value.handle).collect(),
            first_sent_at: state.now,
            last_sent_at: state.now,
        };
        search.asked.extend(&recipients);
        unanswered.extend(recipients.iter().map(|node| (*node, sent.clone())));
        Some(RepairStep::Send(recipients.into_iter().map(|node| (node, sent.message())).collect()))
    }

    /// Handles a member's answer. Passes each copy to `add`, with its file and its handle, which
    /// returns whether the copy is right.
    pub(crate) fn on_copies(
        &mut self,
        from: NodeId,
        Copies { number, values, may_resync }: Copies,
        mut add: impl FnMut(u64, Handle, Bytes) -> bool,
    ) {
        if self.unanswered.get(&from).is_none_or(|sent| sent.request.number != number) {
            return;
        }
        let Some(Unanswered { file, handles, .. }) = self.unanswered.remove(&from) else { return };
        let is_refusal = values.is_empty();
        let lacks_value = values.contains(&None);
        let mut found = BTreeSet::new();
        for (handle, value) in handles.into_iter().zip(values) {
            found.extend(value.is_some_and(|bytes| add(file, handle, bytes)).then_some(handle));
        }
        if !found.is_empty() {
            self.helper = Some(from);
            self.pauses.clear();
        }
        let Stage::Searching(search) = &mut self.stage else { return };
        search.has_hope |= is_refusal || !found.is_empty();
        if search.file == file {
            search.batch.retain(|value| !found.contains(&value.handle));
            search.may_resync |= may_resync && lacks_value;
        }
    }

    fn end_search(&mut self, state: &State) -> Option<RepairStep> {
        let Stage::Searching(search) = std::mem::take(&mut self.stage) else { return None };
        let earlier_pause = self.pauses.remove(&search.file);
        if let NextEntry::Blocked { file, has_failed_before } = self.next_entry
            && file == search.file
        {
            self.next_entry = NextEntry::Unaffected;
            if search.has_failed {
                self.next_entry = NextEntry::Retried { applied: state.applied.index };
                let is_alone = state.raft.configuration().members.len() == 1;
                // The entry has been blocked again, so it does need a value that nobody has.
                if has_failed_before && (search.may_resync || is_alone) {
                    self.must_resync = Some(CorruptFile { file });
                }
            }
        }
        if !search.has_failed {
            return Some(RepairStep::Complete(search.file));
        }
        let in_vain = earlier_pause.filter(|_| !search.has_hope);
        let doublings = in_vain.map_or(0, |pause| DOUBLINGS_MAX.min(pause.doublings + 1));
        self.pauses.insert(search.file, Pause { since: state.now, doublings });
        self.repeat_requests(state)
    }

    /// Sends the requests again that have long had no answer. Either may have been lost.
    fn repeat_requests(&mut self, state: &State) -> Option<RepairStep> {
        let mut messages = Vec::new();
        for (node, sent) in &mut self.unanswered {
            if state.now - sent.last_sent_at >= state.config.timing.election_timeout_max {
                sent.last_sent_at = state.now;
                messages.push((*node, sent.message()));
            }
        }
        (!messages.is_empty()).then_some(RepairStep::Send(messages))
    }
}

impl Unanswered {
    fn message(&self) -> RepairMessage {
        RepairMessage(Message::Request(self.request.clone()))
    }
}
