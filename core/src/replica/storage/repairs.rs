//! Repairs a corrupt value file from the other members.
//!
//! A job first lists the values that the file has lost. The node then asks one member after another
//! for them, and verifies each copy against its own checksum. A save finally rewrites the file. The
//! node keeps its log and its vote all the while, and serves every other key.
//!
//! A committed comparison of a lost value stops the node from applying, until it has a copy. If the
//! others have compacted that value meanwhile, only a new start without data can help. The leader
//! permits that only while a quorum does not need the node.

use crate::bytes::Bytes;
use crate::collections::bounded;
use crate::id::{Index, NodeId};
use crate::replica::state::State;
use crate::store::Store;
use crate::store::references::{NamedValue, ValueName};
use crate::time::Instant;
use crate::values::{CorruptFile, ValueReader};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;

/// The most values in one request.
const BATCH_LEN_MAX: usize = 256;

/// If no member has a lost value, they are asked again after this many election timeouts.
const RETRY_TIMEOUTS: u32 = 16;

/// That pause is longer by this many times what it takes to visit all keys.
const RETRY_FACTOR: u32 = 50;

/// A member that has asked for a value within this many election timeouts is not relied on.
const SUSPECT_TIMEOUTS: u32 = 100;

/// A request for the values that a node has lost, or the answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairMessage(pub(super) Message);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Message {
    Request(Request),
    Copies {
        /// That of the request.
        number: u64,
        /// One element for each of its first names.
        #[serde(deserialize_with = "deserialize_batch")]
        values: Vec<Option<Bytes>>,
        /// Whether the sender is a leader that is ahead of the node, and has a quorum without it.
        may_resync: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Request {
    number: u64,
    /// The last entry that the sender has applied.
    applied: Index,
    #[serde(deserialize_with = "deserialize_batch")]
    names: Vec<ValueName>,
}

fn deserialize_batch<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    bounded::list(deserializer, BATCH_LEN_MAX)
}

impl Request {
    /// Reads the values until they have `bytes_max`. Blocks. Also returns any corruption that it
    /// finds.
    pub(super) fn answer(
        &self,
        store: &Store,
        bytes_max: usize,
        may_resync: bool,
    ) -> (RepairMessage, Option<CorruptFile>) {
        let (mut values, mut bytes, mut corruption) = (Vec::new(), 0, None);
        let reader = &mut ValueReader::default();
        for name in &self.names {
            let value =
                store.value_named(name).map(|value| store.values().read(value, reader)).transpose();
            let value = value.inspect_err(|it| corruption = Some(*it));
            values.push(value.ok().flatten().inspect(|value| bytes += value.len()));
            if bytes >= bytes_max {
                break;
            }
        }
        let may_resync = may_resync && corruption.is_none();
        (RepairMessage(Message::Copies { number: self.number, values, may_resync }), corruption)
    }
}

/// What the wiring has to do next.
pub(super) enum Step {
    /// List the lost values of this file in a job.
    Scan(u64),
    Send(NodeId, RepairMessage),
    /// Every lost value of this file has a copy.
    Complete(u64),
}

/// The search for the lost values of one file.
#[derive(Clone, Debug)]
struct Search {
    file: u64,
    /// What the last of `members` has yet to be asked for, from the end.
    wanted: Vec<NamedValue>,
    /// What it does not have.
    missing: Vec<NamedValue>,
    /// The members that are left to ask.
    members: Vec<NodeId>,
    /// When the request that is under way times out.
    timeout_at: Option<Instant>,
    /// Whether the leader has permitted a new start and has lacked a value, or the node is alone.
    may_resync: bool,
}

/// A node's own repairs, and its help for those of others.
#[derive(Clone, Debug, Default)]
pub(super) struct Repairs {
    /// How often a value could not be read since the node started, and the latest such file.
    pub(super) failures: (u64, Option<CorruptFile>),
    /// Set while the next entry cannot be applied.
    pub(super) blocks_apply: Option<CorruptFile>,
    /// Set once only a new start without data can end that.
    pub(super) must_resync: Option<CorruptFile>,
    /// The last applied entry when a search has last failed to end that.
    failed_at: Option<Index>,
    is_scanning: bool,
    search: Option<Search>,
    /// The files take turns, so that one which cannot be repaired holds up no other.
    last_file: u64,
    next_scan_at: Instant,
    last_number: u64,
    /// Whether a job is answering a request.
    pub(super) is_answering: bool,
    /// When each member has last asked for a value.
    asked_at: BTreeMap<NodeId, Instant>,
}

impl Repairs {
    pub(super) fn has_job(&self) -> bool {
        self.is_scanning || self.is_answering
    }

    /// Forgets what concerns a store that has been replaced.
    pub(super) fn on_store_replaced(&mut self) {
        (self.blocks_apply, self.search) = (None, None);
    }

    /// Whether a search has failed since the next entry first could not be applied.
    pub(super) fn has_failed_at(&self, state: &State) -> bool {
        self.failed_at == Some(state.applied.index)
    }

    /// Stops applying until the next search has ended. That begins soon.
    pub(super) fn block_apply(&mut self, state: &State, corruption: CorruptFile) {
        self.blocks_apply = Some(corruption);
        let soon = state.now + state.config.timing.election_timeout_max;
        self.next_scan_at = self.next_scan_at.min(soon);
    }

    /// Heartbeats wake a node often enough that this needs no deadline of its own.
    pub(super) fn poll(&mut self, state: &State) -> Option<Step> {
        let Some(search) = &mut self.search else { return self.next_scan(state) };
        match search.timeout_at {
            Some(at) if state.now < at => return None,
            Some(_) => search.missing.append(&mut search.wanted),
            None => {}
        }
        if search.wanted.is_empty() {
            std::mem::swap(&mut search.wanted, &mut search.missing);
            search.members.pop();
        }
        let Some(member) = search.members.last().filter(|_| !search.wanted.is_empty()) else {
            return self.end_search(state);
        };
        let mut bytes = 0;
        let batch = search.wanted.iter().rev().take(BATCH_LEN_MAX).take_while(|it| {
            let has_room = bytes < state.config.limits.snapshot_chunk_bytes;
            bytes += it.name.key.as_bytes().len();
            has_room
        });
        let names = batch.map(|it| it.name.clone()).collect();
        self.last_number += 1;
        search.timeout_at = Some(state.now + state.config.timing.request_timeout);
        let request = Request { number: self.last_number, applied: state.applied.index, names };
        Some(Step::Send(*member, RepairMessage(Message::Request(request))))
    }

    fn next_scan(&mut self, state: &State) -> Option<Step> {
        if self.is_scanning || state.now < self.next_scan_at {
            return None;
        }
        let lossy = state.store.values().corrupt_files().filter(|(_, is_complete)| !is_complete);
        let blocking = self.blocks_apply.map(|it| it.file);
        let turn = |file: &u64| (Some(*file) != blocking, *file <= self.last_file, *file);
        let Some(file) = lossy.map(|(file, _)| file).min_by_key(turn) else {
            // A save has rewritten the file, or dropped it.
            self.blocks_apply = None;
            return None;
        };
        if state.store.values().has_many_copies() && blocking.is_none() {
            return None;
        }
        (self.last_file, self.is_scanning) = (file, true);
        Some(Step::Scan(file))
    }

    fn end_search(&mut self, state: &State) -> Option<Step> {
        let Search { file, wanted, may_resync, .. } = self.search.take()?;
        // The entry is tried again, since it may need none of the values that are still lost. If it
        // is still the next one when another search has ended, it does need one.
        let was_blocked = self.blocks_apply.take().is_some_and(|it| it.file == file);
        if wanted.is_empty() {
            return Some(Step::Complete(file));
        }
        if was_blocked && may_resync && self.has_failed_at(state) {
            self.must_resync = Some(CorruptFile { file });
        }
        self.failed_at = was_blocked.then_some(state.applied.index);
        let pause = state.config.timing.election_timeout_max * RETRY_TIMEOUTS;
        self.next_scan_at = state.now + pause + state.store.hash_time() * RETRY_FACTOR;
        None
    }

    /// Starts to search for the values that a job has found lost. With `None`, its store is gone.
    pub(super) fn on_scanned(&mut self, state: &State, file: u64, wanted: Option<Vec<NamedValue>>) {
        self.is_scanning = false;
        let others = state.raft.configuration().members.keys().copied();
        let mut members = Vec::from_iter(others.filter(|id| *id != state.config.id));
        // The leader goes first, because it is known to be up.
        members.sort_by_key(|id| Some(*id) == state.raft.leader());
        let (missing, timeout_at, may_resync) = (Vec::new(), None, members.is_empty());
        self.search =
            wanted.map(|wanted| Search { file, wanted, missing, members, timeout_at, may_resync });
    }

    /// Passes each copy in an answer to `add`, with its file. That returns whether it is right.
    pub(super) fn on_copies(
        &mut self,
        (from, number): (NodeId, u64),
        values: Vec<Option<Bytes>>,
        may_resync: bool,
        mut add: impl FnMut(u64, &NamedValue, Bytes) -> bool,
    ) {
        let is_expected = |it: &&mut Search| {
            number == self.last_number
                && it.timeout_at.is_some()
                && it.members.last() == Some(&from)
        };
        let Some(search) = self.search.as_mut().filter(is_expected) else { return };
        search.timeout_at.take_if(|_| !values.is_empty());
        for value in values {
            let Some(wanted) = search.wanted.pop() else { break };
            search.may_resync |= may_resync && value.is_none();
            if !value.is_some_and(|bytes| add(search.file, &wanted, bytes)) {
                search.missing.push(wanted);
            }
        }
    }

    /// Accepts a request, unless another is being answered. Returns whether its sender may resync.
    pub(super) fn on_request(
        &mut self,
        state: &State,
        from: NodeId,
        request: &Request,
    ) -> Option<bool> {
        let (raft, timeout) = (&state.raft, state.config.timing.election_timeout_max);
        self.asked_at.retain(|_, at| state.now - *at < timeout * SUSPECT_TIMEOUTS);
        self.asked_at.insert(from, state.now);
        if std::mem::replace(&mut self.is_answering, true) {
            return None;
        }
        let is_sound = |node: NodeId| {
            let progress = raft.inspect().followers().find(|(id, _)| **id == node);
            let has_log = progress.is_none_or(|(_, it)| it.match_index >= state.applied.index);
            raft.inspect().is_up(node) && has_log && !self.asked_at.contains_key(&node)
        };
        let is_ahead = state.is_current_leader() && state.applied.index > request.applied;
        Some(is_ahead && self.blocks_apply.is_none() && raft.configuration().has_quorum(is_sound))
    }
}
