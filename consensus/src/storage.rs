//! What a node writes to its disk, and what it reads back at startup.

use crate::bytes::Bytes;
use crate::id::{EntryId, Index, NodeId, Term, WriteSeq};
use crate::log::{LogSize, Terms};
use crate::message::{Entry, SnapshotMeta};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The persistent state of Figure 2, apart from the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    /// The latest term this node has seen (`currentTerm`).
    pub term: Term,
    /// The candidate that received this node's vote in that term (`votedFor`).
    pub vote: Option<NodeId>,
}

/// The state that a node recovers from disk at startup, except for the snapshot's data. The default
/// is that of a new node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Durable {
    /// The term and vote.
    pub hard_state: HardState,
    /// The metadata of the latest snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// The entries after the snapshot, without a gap.
    pub entries: Vec<Entry>,
    /// The last persisted commit index. Raft does not require it, but with it a restarted node can
    /// apply its log without waiting for a leader.
    pub commit: Index,
    /// Describes the entries that the snapshot covers, but that the caller can still
    /// [read](crate::Output::entries) from its disk. The first ID is the entry after which it can
    /// read. The others are the first entry of each later term, up to the snapshot's last entry.
    ///
    /// For example, if the snapshot ends at entry 9, and entries 4 to 9 have the terms 1, 1, 3, 3,
    /// 3 and 3, this is entry 4 of term 1 and entry 6 of term 3. Entries 5 to 9 can then be sent.
    ///
    /// Empty for a caller that keeps no such entries. [`Durable::apply`] keeps none.
    #[serde(default)]
    pub earlier_terms: Vec<EntryId>,
}

impl Durable {
    /// Applies the next write. This defines what storage must do, so the simplest storage appends
    /// each write to a file, and applies them all at startup.
    ///
    /// # Errors
    ///
    /// If the write does not continue this state, because an earlier one is missing or this one is
    /// out of order. The state is then unchanged. A missing write that had no entries cannot be
    /// detected here.
    pub fn apply(&mut self, write: &WriteBatch) -> Result<(), StorageError> {
        self.check_continuity(write)?;
        self.hard_state = write.hard_state.unwrap_or(self.hard_state);
        self.commit = self.commit.max(write.commit);
        if write.snapshot.is_some() {
            self.earlier_terms.clear();
        }
        if let Some(SnapshotWrite::Received(meta)) = &write.snapshot {
            self.entries.clear();
            self.snapshot = Some(meta.clone());
        }
        let base = self.snapshot.as_ref().map_or(0, |meta| meta.last.index.0);
        let count_up_to = |index: Index| index.0.saturating_sub(base) as usize;
        if !write.entries.is_empty() {
            self.entries.truncate(count_up_to(write.first.prev()));
            self.entries.extend_from_slice(&write.entries);
        }
        if let Some(SnapshotWrite::Taken(meta)) = &write.snapshot {
            self.entries.drain(..count_up_to(meta.last.index).min(self.entries.len()));
            self.snapshot = Some(meta.clone());
        }
        Ok(())
    }

    fn check_continuity(&self, write: &WriteBatch) -> Result<(), StorageError> {
        let base = self.snapshot.as_ref().map_or(Index(0), |meta| meta.last.index);
        let (committed, mut last) = match &write.snapshot {
            Some(SnapshotWrite::Received(meta)) => (meta.last.index, meta.last.index),
            Some(SnapshotWrite::Taken(_)) | None => {
                (self.commit.max(base), Index(base.0.saturating_add(self.entries.len() as u64)))
            }
        };
        if !write.entries.is_empty() {
            if write.first > last.next() {
                return Err(StorageError::MissingEntry(last.next()));
            } else if write.first <= committed {
                return Err(StorageError::ReplacedEntry(write.first));
            }
            last = Index(write.first.prev().0.saturating_add(write.entries.len() as u64));
        }
        let needed = match &write.snapshot {
            Some(SnapshotWrite::Taken(meta)) => write.commit.max(meta.last.index),
            Some(SnapshotWrite::Received(_)) | None => write.commit,
        };
        if needed > last { Err(StorageError::MissingEntry(last.next())) } else { Ok(()) }
    }

    /// Drops the committed entries, except for those within the last `keep_bytes` of the log, and
    /// advances the snapshot's metadata past them. Returns their size. The caller must then compute
    /// that snapshot's state from the disk. If there are [earlier terms](Durable::earlier_terms),
    /// the dropped entries are added to them.
    pub fn skip_committed(&mut self, keep_bytes: usize) -> LogSize {
        let (mut meta, mut skipped) =
            (self.snapshot.clone().unwrap_or_default(), LogSize::default());
        let excess = LogSize::of(&self.entries).memory().saturating_sub(keep_bytes);
        let mut terms = Terms(self.earlier_terms.clone());
        while skipped.memory() < excess && meta.last.index < self.commit {
            let Some(entry) = self.entries.get(skipped.entries as usize) else { break };
            meta.advance(entry);
            terms.push(meta.last);
            skipped = skipped + LogSize::of([entry]);
        }
        // A snapshot must name the members.
        if meta.configuration.members.is_empty() {
            return LogSize::default();
        }
        if !self.earlier_terms.is_empty() {
            self.earlier_terms = terms.0;
        }
        self.entries.drain(..skipped.entries as usize);
        self.snapshot = Some(meta);
        skipped
    }
}

/// One disk write: the changes since the previous one. [`Durable::apply`] gives its meaning.
///
/// Writes are atomic and ordered: after a crash, the disk must hold all writes up to some point,
/// including every one that was reported as persisted, and nothing of the later ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteBatch {
    /// The number for [`Input::Persisted`](crate::Input::Persisted), once the write is durable.
    pub seq: WriteSeq,
    /// The term and vote, if they changed.
    pub hard_state: Option<HardState>,
    /// Chunks of a leader's snapshot, each with its byte offset. For each, truncate a temporary
    /// buffer or file to that offset, and append the chunk. It need not survive a crash.
    pub received: Vec<(u64, Bytes)>,
    /// A snapshot that replaces the stored one. Its data must be durable with this write.
    pub snapshot: Option<SnapshotWrite>,
    /// The index of the first of `entries`.
    pub first: Index,
    /// Entries that replace whatever the log has from `first` on. If empty, the log is unchanged.
    pub entries: Vec<Entry>,
    /// The entries up to this index are committed, and were made durable by earlier writes.
    pub commit: Index,
}

/// The snapshot in a [`WriteBatch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotWrite {
    /// The data is the state that the caller captured when [`Raft::compact`](crate::Raft::compact)
    /// returned this metadata. If the write is queued, queue that data with it: a later snapshot
    /// must not take its place. The entries that it covers are obsolete.
    Taken(SnapshotMeta),
    /// The data is the [received](WriteBatch::received) chunks, including those of this write. All
    /// entries of earlier writes are obsolete.
    Received(SnapshotMeta),
}

/// How stored state is corrupt. The node must not run on it; start it with empty storage and a new
/// [incarnation](crate::Config::incarnation) instead, and it catches up from the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StorageError {
    /// An entry is missing, although a later one is stored or the commit index covers it.
    MissingEntry(Index),
    /// A write replaces an entry that is committed.
    ReplacedEntry(Index),
    /// This entry has a lower term than the one before it.
    TermDecreases(EntryId),
    /// The stored term is lower than that of this entry, so a term and a vote were lost.
    TermLost(EntryId),
    /// The [earlier terms](Durable::earlier_terms) do not ascend to the snapshot's last entry.
    EarlierTerms,
    /// A term or an index is higher than any cluster can reach.
    OutOfRange,
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MissingEntry(index) => write!(f, "entry {index} is missing"),
            Self::ReplacedEntry(index) => write!(f, "the committed entry {index} is replaced"),
            Self::TermDecreases(id) => write!(f, "entry {id} follows an entry of a higher term"),
            Self::TermLost(id) => write!(f, "the node's term is lower than that of entry {id}"),
            Self::EarlierTerms => write!(f, "the earlier terms do not lead to the snapshot"),
            Self::OutOfRange => write!(f, "a term or an index is impossibly high"),
        }
    }
}

impl std::error::Error for StorageError {}
