//! Continuous backup without I/O: pieces of the log, and their replay up to a moment.
//!
//! An archive holds full backups and the committed log between them. The store is deterministic, so
//! a replay yields the very state that the nodes had, with leases, users and sessions, and the same
//! [hash](raft_kv_store::Store::state_hash). Only the key for tokens is withheld.

mod header;

pub use header::BackupHeader;

use crate::wal::{ReplayError, Snapshot, commands_of};
use raft_kv_consensus::{Entry, Payload};
use raft_kv_protocol::api::{ChangePage, ChangeQuery, Command, Moment, Point, Segment, Write};
use raft_kv_protocol::binary;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, Revision, Term};
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use raft_kv_store::checksum::crc32;
use raft_kv_store::{Store, WorkBudget};

/// The first byte of an encoded [`Segment`].
const SEGMENT_VERSION: u8 = 2;

/// The most entries in an encoded [`Segment`].
const SEGMENT_ENTRIES_MAX: u64 = 1 << 18;

/// The point of a log whose entry at `index` has this `mark`, and has led to `store`.
pub fn point(index: Index, mark: u32, store: &Store) -> Point {
    Point { index, revision: store.revision(), time: store.wall_time(), mark }
}

/// The [`Point::mark`] of an entry with this term and timestamp.
pub fn mark(term: Term, time: ClusterTime) -> u32 {
    crc32(0, [term.0, time.0].map(u64::to_le_bytes).as_flattened())
}

impl Snapshot {
    /// The point of the log that has this state.
    pub fn point(&self) -> Point {
        let Self { meta, store } = self;
        point(meta.last.index, mark(meta.last.term, meta.time), store)
    }
}

/// Whether any entry of `segment` changes what a restore brings back, apart from the keys. Ticks
/// and renewals do not, because a restore renews all leases.
pub fn changes_leases_or_users(segment: &Segment) -> bool {
    let commands = segment.entries.iter().flat_map(|entry| commands_of(entry).unwrap_or_default());
    commands.map(|command| command.write).any(|it| {
        matches!(
            it,
            Write::Grant { .. } | Write::Revoke { .. } | Write::RevokeOwned(_) | Write::Auth(_)
        )
    })
}

/// Encodes `segment` for an archive.
pub fn encode_segment(segment: &Segment) -> Vec<u8> {
    binary::encode(&[SEGMENT_VERSION], segment)
}

/// The inverse of [`encode_segment`], or `None` if `bytes` are malformed, of another version,
/// or have more entries than an archiver puts into one segment.
pub fn decode_segment(bytes: &[u8]) -> Option<Segment> {
    let bytes = bytes.strip_prefix(&[SEGMENT_VERSION])?;
    // An empty entry takes 3 bytes here, and many times more in memory.
    postcard::from_bytes(bytes).ok().filter(|count: &u64| *count <= SEGMENT_ENTRIES_MAX)?;
    match postcard::take_from_bytes(bytes).ok()? {
        (segment, []) => Some(segment),
        _ => None,
    }
}

/// `entry` as an archive has it: with a placeholder for any key that signs tokens.
pub fn without_token_key(entry: Entry) -> Entry {
    if let Payload::Command(bytes) = &entry.payload
        && let Some(command) = Command::decode_auth(bytes)
        && let Write::Auth(change) = &command.write
        && let Some(change) = change.without_token_key()
    {
        let command = Command { write: Write::Auth(change), ..command };
        return Entry { payload: Payload::Command(command.encode()), ..entry };
    }
    entry
}

/// Applies entries to a backup until the state is that of a moment.
///
/// Entries that make no revision, such as renewals or new users, belong to the revision before
/// them. So a revision and its time lead to the same state, unless a user or a role has changed
/// between that time and the next revision.
#[derive(Debug)]
pub struct Replay {
    state: Snapshot,
    revision_max: Revision,
    time_max: UnixTime,
    stop: Option<Stop>,
    /// The revision before the last entry. That entry may have compacted its own changes.
    pinned: Revision,
}

/// The first entry beyond the moment of a [`Replay`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stop {
    /// Its wall-clock time.
    pub time: UnixTime,
    /// Whether it changes users or roles. Otherwise it makes the next revision.
    pub is_auth_change: bool,
}

impl Replay {
    /// Starts at `state`, which must not be later than `until`. Without a moment it never stops.
    pub fn new(state: Snapshot, until: Option<Moment>) -> Self {
        let (revision_max, time_max) = match until {
            None => (Revision(u64::MAX), UnixTime(u64::MAX)),
            Some(Moment::Revision(revision)) => (revision, UnixTime(u64::MAX)),
            Some(Moment::Time(time)) => (Revision(u64::MAX), time),
        };
        Self { state, revision_max, time_max, stop: None, pinned: Revision(u64::MAX) }
    }

    /// Applies the entry after the current state, unless the replay has [stopped](Replay::stop) or
    /// stops there.
    ///
    /// # Errors
    ///
    /// Those of [`Snapshot::apply`].
    pub fn apply(&mut self, entry: &Entry) -> Result<(), ReplayError> {
        if self.stop.is_some() {
            return Ok(());
        }
        let commands = commands_of(entry)?;
        self.stop = self.stop_at(entry.time, &commands);
        if self.stop.is_none() {
            self.pinned = self.state.store.revision();
            self.state.advance(entry, &commands).map_err(ReplayError::Value)?;
            self.state.collect_garbage(self.pinned);
        }
        Ok(())
    }

    fn stop_at(&mut self, cluster_time: ClusterTime, commands: &[Command]) -> Option<Stop> {
        let command = commands.first()?;
        let Snapshot { meta, store } = &mut self.state;
        let time = store.wall_time_after(command);
        if time > self.time_max {
            self.revision_max = store.revision();
        }
        let is_beyond = match command.write {
            Write::Auth(_) => time > self.time_max,
            Write::Tick => store.cut_tick(cluster_time, command, self.revision_max),
            _ => {
                commands.iter().any(|command| may_add_revision(&command.write))
                    && cut(store, meta.last.index.next(), cluster_time, commands, self.revision_max)
            }
        };
        is_beyond.then_some(Stop { time, is_auth_change: matches!(command.write, Write::Auth(_)) })
    }

    /// The oldest revision after which [`Replay::changes`] has every change. It precedes those of
    /// the last entry.
    pub fn oldest(&self) -> Revision {
        self.state.store.compact_revision().min(self.pinned)
    }

    /// Reads a page of the changes so far.
    ///
    /// # Errors
    ///
    /// Those of [`Store::changes`].
    pub fn changes(&self, query: &ChangeQuery) -> Result<ChangePage, Error> {
        WorkBudget::unlimited(|budget| {
            self.state.store.pinned_changes(self.oldest(), query, budget)
        })
    }

    /// Keeps the store's memory dense. Call it after every few megabytes of entries.
    pub fn defragment(&mut self) {
        while self.state.store.defragment(&Limits::default()) {}
    }

    /// The entry at which the replay has stopped, if it has reached that.
    pub fn stop(&self) -> Option<Stop> {
        self.stop
    }

    /// The state so far.
    pub fn state(&self) -> &Snapshot {
        &self.state
    }

    /// The store so far, for [`Values::spill`](raft_kv_store::values::Values::spill).
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.state.store
    }

    /// Returns the state.
    pub fn finish(mut self) -> Snapshot {
        self.state.collect_garbage(Revision(u64::MAX));
        self.state
    }
}

fn may_add_revision(write: &Write) -> bool {
    matches!(write, Write::Txn(_) | Write::Revoke { .. } | Write::RevokeOwned(_) | Write::Purge)
}

/// Whether the `commands` of the entry at `index` take `store` beyond `revision_max`. If so, this
/// applies those that lead up to that revision.
fn cut(
    store: &mut Store,
    index: Index,
    time: ClusterTime,
    commands: &[Command],
    revision_max: Revision,
) -> bool {
    if store.revision().0.saturating_add(commands.len() as u64) <= revision_max.0 {
        return false;
    }
    let mut trial = store.clone();
    let mut reached = None;
    for command in commands {
        let before = trial.revision();
        // Corruption leaves the revision as it is, and fails the entry itself.
        let _ = trial.try_apply(index, time, command);
        if trial.revision() > revision_max {
            reached.into_iter().for_each(|reached| *store = reached);
            return true;
        }
        if before < revision_max && trial.revision() == revision_max {
            reached = Some(trial.clone());
        }
    }
    false
}

#[cfg(test)]
mod tests;
