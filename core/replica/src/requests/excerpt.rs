//! Summarizes a few entries of the log for the page, and decides whose keys the caller may see.
//!
//! The node answers from its own state, so that this works without a quorum. As for a local read,
//! the permissions are those that it has applied. The log reaches further than those, though: a key
//! that follows an unapplied change of permissions stays hidden until that change is applied.

use crate::state::State;
use raft_kv_consensus::{Payload, Progress};
use raft_kv_protocol::api::{Batch, Caller, Command, KeyRange};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::request::{EntryContent, EntrySummary, FollowerProgress, LogExcerpt};

/// How many unapplied entries are searched for a change of permissions. Later keys are hidden.
const UNAPPLIED_MAX: u64 = 256;

/// A larger command is not decoded, because an excerpt is built on the main loop.
const DECODED_BYTES_MAX: usize = 1 << 10;

/// The entries from `first` on, as `caller` may see them.
pub(crate) fn read(state: &State, caller: &Caller, first: Index) -> LogExcerpt {
    let raft = &state.raft;
    let log = state.raft.log();
    let permissions_end = permissions_end(state);
    let summary = |index: Index| {
        let entry = log.entry(index)?;
        let may_read = |key: &Bytes| {
            // An entry from before a purge may name a key that has been deleted.
            (state.store.last_purge().index..=permissions_end).contains(&index)
                && state.store.auth().require_read(caller, &KeyRange::Key(key.clone())).is_ok()
        };
        Some(EntrySummary { index, term: entry.term, content: content(&entry.payload, may_read) })
    };
    let follower = |(node, progress): (&NodeId, &Progress)| FollowerProgress {
        node: *node,
        match_index: progress.match_index,
        next_index: progress.next_index,
    };
    let indexes = first.0..first.0.saturating_add(LogExcerpt::ENTRIES_MAX);
    LogExcerpt {
        entries: indexes.map(Index).filter_map(summary).collect(),
        base: log.base(),
        last_index: log.last_index(),
        durable_index: log.durable(),
        commit_index: raft.commit_index(),
        applied_index: state.applied.index,
        snapshot_index: raft.snapshot_last().index,
        followers: raft.inspect().followers().map(follower).collect(),
    }
}

/// The last index up to which the store's permissions are known to hold.
fn permissions_end(state: &State) -> Index {
    // A node that replays its log may not even know that authentication is on.
    if !state.has_complete_state() {
        return Index(0);
    }
    let applied = state.applied.index.0;
    let keeps_permissions = |index: &Index| match state.raft.log().entry(*index) {
        Some(entry) => match &entry.payload {
            Payload::Command(bytes) => Command::decode_auth(bytes).is_none(),
            Payload::Noop | Payload::Configuration(_) => true,
        },
        None => false,
    };
    let unapplied = (applied + 1..=applied + UNAPPLIED_MAX).map(Index);
    unapplied.take_while(keeps_permissions).last().unwrap_or(state.applied.index)
}

fn content(payload: &Payload, may_read: impl Fn(&Bytes) -> bool) -> EntryContent {
    let name = match payload {
        Payload::Noop => "no-op",
        Payload::Configuration(configuration) if configuration.is_joint() => "joint",
        Payload::Configuration(_) => "config",
        Payload::Command(bytes) if Batch::of(bytes).is_some() => "batch",
        Payload::Command(bytes) => match Command::peek_key(bytes) {
            Some(key) if !may_read(&bytes.slice_ref(key)) => return EntryContent::Hidden,
            Some(key) => {
                // A slice would keep the whole entry in memory.
                let end = &key[key.len().saturating_sub(LogExcerpt::KEY_BYTES_MAX)..];
                let end = Bytes::copy_from_slice(end);
                let is_delete = Command::is_short_delete(bytes);
                return if is_delete { EntryContent::Delete(end) } else { EntryContent::Put(end) };
            }
            None => {
                let small = Some(bytes).filter(|bytes| bytes.len() <= DECODED_BYTES_MAX);
                small.and_then(Command::decode).map_or("command", |command| command.write.name())
            }
        },
    };
    EntryContent::Other(name.to_owned())
}
