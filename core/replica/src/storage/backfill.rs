//! Gets the undo history that a node lacks from the other members, and serves theirs.
//!
//! A node asks one member at a time for one page at a time, and followers before the leader. Once
//! it has a batch of pages, it has a checkpoint [write them](raft_kv_store::journal). While the
//! cluster is busy, it rests between the pages for several times as long as one takes, so the
//! backfill gets only a small share of the disks, the network and the processors.
//!
//! It goes on until the history spans the retention, no member has more, or the disk has no room.

use crate::state::State;
use raft_kv_protocol::api::UNDO_VERSION;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_store::journal::{Coverage, Page, PageRequest};
use raft_kv_store::{ReadError, Store};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A busy node rests for this many times as long as it has waited for a page.
const REST_FACTOR: u32 = 7;

/// Once no member has sent a page, the next round begins after this many election timeouts.
const ROUND_PAUSE_TIMEOUTS: u32 = 4;

/// The pages in memory may take this fraction of the memory limit.
const BATCH_DIVISOR: u64 = 16;

/// A request for a page of the undo history, or the answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillMessage(Message);

/// Variant order is part of the wire format: only append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Message {
    Request(PageRequest),
    Page(Box<Page>),
    /// The sender may be able to answer this request later.
    Later(PageRequest),
    /// The sender does not have the requested changes.
    Absent(PageRequest),
}

/// What the replica has to do next for a backfill.
pub(crate) enum BackfillStep {
    Send(NodeId, BackfillMessage),
    /// Add this page to the store, and tell [`Backfill::on_page_added`] the result.
    Add(NodeId, Box<Page>),
    /// Take a checkpoint, which writes the pages.
    Flush,
    /// Free the memory of a backfill that cannot go on.
    End,
    /// Answer this request in a job.
    Read(NodeId, PageRequest),
}

/// How many bytes a node's undo history takes, and how many it may.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub(super) used_bytes: u64,
    pub(super) bytes_max: u64,
}

/// A node's own backfill, and its part in those of others.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backfill {
    /// When the next step is due. While a request is unanswered, that is its timeout.
    next_at: Instant,
    unanswered: Option<(NodeId, PageRequest, Instant)>,
    /// Whether the pages wait for a checkpoint.
    is_flushing: bool,
    /// The members that have sent no page in this round, and whether one of them may later.
    passed: BTreeSet<NodeId>,
    has_hope: bool,
    /// Whether the latest round has shown that no member has more.
    is_exhausted: bool,
    /// Whether the history lacks changes for which it has room, or for which it has none.
    is_wanted: bool,
    lacks_room: bool,
    /// The latest request of each member that waits for the job, in order of arrival.
    waiting: Vec<(NodeId, PageRequest)>,
    is_reading: bool,
}

/// The node's own backfill.
impl Backfill {
    /// Whether the node is getting changes from others, or is about to ask them. The last pages
    /// belong to the history only once a checkpoint has written them.
    pub(crate) fn is_active(&self) -> bool {
        self.is_flushing || (self.is_wanted && !self.is_exhausted)
    }

    /// Whether only the lack of room keeps the node from asking for more changes.
    pub(super) fn lacks_room(&self) -> bool {
        self.lacks_room
    }

    /// Whether [`Backfill::poll`] may have a step. Heartbeats wake a node often enough that this
    /// needs no deadline of its own.
    pub(super) fn is_due(&self, state: &State) -> bool {
        state.now >= self.next_at
            && state.cluster_version() >= UNDO_VERSION
            && state.has_complete_state()
    }

    /// The next step, if one [is due](Backfill::is_due).
    pub(super) fn poll(&mut self, state: &State, room: Room) -> Option<BackfillStep> {
        let State { store, config, .. } = state;
        self.passed.extend(self.unanswered.take().map(|(donor, ..)| donor));
        let missing = store.missing_undo(state.cluster_time());
        let page_bytes = store.page_bytes();
        // The two shares differ, so that a history at its limit is not got and dropped in turn.
        let eighths = if self.is_wanted { 7 } else { 4 };
        let has_room = room.used_bytes.saturating_add(page_bytes) < room.bytes_max / 8 * eighths;
        self.is_wanted = missing.is_some() && has_room;
        self.lacks_room = missing.is_some() && !has_room;

        let next = missing.filter(|_| has_room).zip(self.next_donor(state));
        let memory_share = store.memory_limit().map_or(u64::MAX, |bytes| bytes / BATCH_DIVISOR);
        let is_full = page_bytes >= config.limits.values.file_bytes.min(memory_share);
        self.is_flushing =
            (1..=room.bytes_max).contains(&page_bytes) && (is_full || next.is_none());
        if self.is_flushing {
            self.next_at = state.now + config.limits.checkpoint_retry_pause;
            return Some(BackfillStep::Flush);
        }
        if let Some((request, donor)) = next {
            self.unanswered = Some((donor, request, state.now));
            self.next_at = state.now + config.timing.request_timeout;
            return Some(BackfillStep::Send(donor, BackfillMessage(Message::Request(request))));
        }
        self.is_exhausted = self.is_wanted && !std::mem::take(&mut self.has_hope);
        self.passed.clear();
        self.next_at = state.now + config.timing.election_timeout_max * ROUND_PAUSE_TIMEOUTS;
        (!self.is_active()).then_some(BackfillStep::End)
    }

    fn next_donor(&self, state: &State) -> Option<NodeId> {
        let members = state.raft.configuration().members.keys().copied();
        let others = members.filter(|node| *node != state.config.id && !self.passed.contains(node));
        others.min_by_key(|node| Some(*node) == state.raft.leader())
    }

    /// Takes note of a page from `donor`, which the store has accepted if it `fits`.
    pub(crate) fn on_page_added(&mut self, state: &State, donor: NodeId, fits: bool) {
        if !fits {
            return;
        }
        let timing = &state.config.timing;
        let waited = self.unanswered.take().map(|(.., sent_at)| state.now - sent_at);
        let waited = waited.filter(|_| state.idle() < timing.election_timeout_min);
        let rest = (waited.unwrap_or_default() * REST_FACTOR).min(timing.request_timeout);
        self.next_at = state.now + rest;
        self.passed.remove(&donor);
        self.is_exhausted = false;
        // A member that has had nothing may have the changes before these.
        self.has_hope |= !self.passed.is_empty();
    }

    /// Goes on at once if a checkpoint has written the pages.
    pub(super) fn on_new_files(&mut self, store: &Store) {
        if self.is_flushing && store.page_bytes() == 0 {
            self.next_at = Instant::default();
        }
    }

    /// Starts over, because the node has lost a part of its history.
    pub(super) fn on_history_lost(&mut self) {
        let Self { waiting, is_reading, .. } = std::mem::take(self);
        *self = Self { waiting, is_reading, ..Self::default() };
    }

    /// Takes note of a new link to `node`. It may have lost its request, or have just returned.
    pub(crate) fn on_linked(&mut self, node: NodeId) {
        let was_asked = self.unanswered.take_if(|(donor, ..)| *donor == node).is_some();
        if was_asked || (self.unanswered.is_none() && self.is_exhausted) {
            self.next_at = Instant::default();
        }
    }

    /// Handles a message from another member.
    pub(crate) fn on_message(
        &mut self,
        from: NodeId,
        BackfillMessage(message): BackfillMessage,
    ) -> Option<BackfillStep> {
        match message {
            Message::Request(request) => {
                self.waiting.retain(|(node, _)| *node != from);
                self.waiting.push((from, request));
            }
            Message::Page(page) => return Some(BackfillStep::Add(from, page)),
            Message::Later(request) | Message::Absent(request) => {
                self.unanswered.take_if(|sent| (sent.0, sent.1) == (from, request))?;
                self.has_hope |= matches!(message, Message::Later(_));
                self.passed.insert(from);
                self.next_at = Instant::default();
            }
        }
        None
    }
}

/// The backfills of others.
impl Backfill {
    pub(super) fn has_requests(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The step that answers the next request, if there is one. A node reads one page at a time,
    /// and none if it `has_hung_read`.
    pub(super) fn serve(&mut self, state: &State, has_hung_read: bool) -> Option<BackfillStep> {
        if self.waiting.is_empty() || (self.is_reading && !has_hung_read) {
            return None;
        }
        let (to, request) = self.waiting.remove(0);
        let refusal = match state.store.coverage(request) {
            _ if state.raft.inspect().is_stopped() => Message::Absent(request),
            _ if !state.has_complete_state() => Message::Later(request),
            Coverage::Absent => Message::Absent(request),
            Coverage::Present if !has_hung_read => {
                self.is_reading = true;
                return Some(BackfillStep::Read(to, request));
            }
            Coverage::Present | Coverage::Later => Message::Later(request),
        };
        Some(BackfillStep::Send(to, BackfillMessage(refusal)))
    }

    pub(crate) fn on_read(&mut self) {
        self.is_reading = false;
    }
}

/// Answers `request` with a page of about `bytes_max`. Blocks. Also returns the number of a journal
/// file that turns out to be corrupt.
pub(crate) fn answer(
    store: &Store,
    request: PageRequest,
    bytes_max: usize,
) -> (BackfillMessage, Option<u64>) {
    let (message, corrupt) = match store.read_page(request, bytes_max) {
        Ok(Some(page)) => (Message::Page(Box::new(page)), None),
        Err(ReadError::CorruptJournal(file)) => (Message::Later(request), Some(file)),
        Ok(None) | Err(_) => (Message::Absent(request), None),
    };
    (BackfillMessage(message), corrupt)
}
