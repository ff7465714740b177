//! Replicates entries that have left the leader's memory, but are still on its disk.
//!
//! A lagging follower then costs the leader disk space instead of memory. Raft never waits for the
//! disk: it requests entries in its output, and sends them when the answer arrives. Only entries
//! that are committed and durable are requested. They never change, so a late answer is still
//! right.

use crate::config::Limits;
use crate::id::{EntryId, Index, NodeId, StreamId, Term};
use crate::log::Log;
use crate::message::{Body, Entry};
use crate::progress::{Mode, Progress};
use crate::raft::{Raft, Role};

/// A request to the caller for entries from its disk; see
/// [`Input::Entries`](crate::Input::Entries).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntriesRequest {
    /// The follower that needs the entries.
    pub to: NodeId,
    /// The first entry to read.
    pub first: Index,
    /// The last entry that may be read. Later ones on the disk may not be final.
    pub last: Index,
    /// Reading can stop once the entries have this [size](Entry::size) in bytes. It is above 0.
    pub bytes_max: usize,
    /// The term and the stream identify a stale answer.
    term: Term,
    stream: StreamId,
}

impl EntriesRequest {
    /// Begins the next read for a follower, unless one is pending or its window is too full.
    pub(super) fn begin(
        (to, progress): (NodeId, &mut Progress),
        term: Term,
        log: &Log,
        limits: &Limits,
    ) -> Option<Self> {
        let (messages, bytes_max) = progress.room_for_read(limits)?;
        let count = messages.saturating_mul(limits.append_entries_max) as u64;
        let (first, stream) = (progress.next_index, progress.stream);
        let last = Index(first.prev().0.saturating_add(count));
        let last = last.min(log.base().index).min(log.durable());
        progress.is_reading = first <= last;
        progress.is_reading.then_some(Self { to, first, last, bytes_max, term, stream })
    }
}

impl Raft {
    /// Members may still need the entries after this index, so they are worth keeping on disk if
    /// there is space. A follower repeats what its leader has told it, because it may be the next
    /// leader. The index falls to 0 while a node knows too little, as after a start or an election.
    pub fn needed_after(&self) -> Index {
        let Role::Leader(leader) = &self.role else { return self.needed_after };
        let needed = |progress: &Progress| match progress.mode {
            Mode::Probe { .. } | Mode::Replicate => Some(progress.match_index),
            Mode::Snapshot { last, .. } => {
                let can_continue = last.index >= self.log.start().index;
                (can_continue && self.is_receiving(progress)).then_some(last.index)
            }
        };
        leader.followers.values().filter_map(needed).fold(self.commit, Index::min)
    }

    /// Sends as many of the entries that the caller has read as flow control allows.
    pub(super) fn send_read_entries(&mut self, request: EntriesRequest, mut entries: Vec<Entry>) {
        let EntriesRequest { to, first, last, term, stream, .. } = request;
        let (is_current_term, commit, needed_after) =
            (term == self.term(), self.commit, self.needed_after());
        let Role::Leader(leader) = &mut self.role else { return };
        let is_waiting =
            |it: &&mut Progress| is_current_term && it.stream == stream && it.is_reading;
        let Some(progress) = leader.followers.get_mut(&to).filter(is_waiting) else { return };
        progress.is_reading = false;
        let (log, limits) = (&mut self.log, &self.config.limits);
        let Some(prev_term) = log.known_term_at(first.prev()) else { return };

        // An entry of another term was replaced by a later write, which the caller has overlooked.
        let has_right_term =
            |&(index, entry): &(u64, &Entry)| log.known_term_at(Index(index)) == Some(entry.term);
        let count = (first.0..=last.0).zip(&entries).take_while(has_right_term).count();
        entries.truncate(count);
        if entries.is_empty() {
            return log.forget(first);
        }

        let (round, mut bodies) = (leader.reads.round(), Vec::new());
        let mut prev = EntryId { term: prev_term, index: first.prev() };
        let read = Log::restore(prev, entries);
        while progress.next_index == prev.index.next() && progress.can_send(limits) {
            let entries =
                read.slice(progress.next_index, limits.append_entries_max, limits.append_bytes_max);
            let Some(term) = entries.last().map(|entry| entry.term) else { break };
            let index = Index(prev.index.0 + entries.len() as u64);
            progress.on_sent(index, entries.iter().map(Entry::size).sum());
            bodies.push(Body::AppendEntries { stream, round, prev, commit, needed_after, entries });
            prev = EntryId { term, index };
        }
        bodies.into_iter().for_each(|body| self.send(to, body));
    }
}
