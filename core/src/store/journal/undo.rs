//! The undo history: compacted changes that a node can still read.
//!
//! Compaction makes old revisions unreadable for ranges and watches, as in etcd. Reads of a key's
//! versions and of the changes to a range continue into the [journal](super), so a mistake can be
//! found and reverted long after Kubernetes has compacted it.
//!
//! A node has every change after its *oldest* revision. Whatever would leave a hole raises that
//! revision instead, so it says exactly how far back the node reaches.

use crate::id::{Incarnation, Index, Revision};
use crate::store::Store;
use crate::store::journal::format::ChangeFile;
use crate::time::UnixTime;
use std::time::Duration;

/// How a node keeps its undo history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndoSettings {
    /// For how long after it was made a change is kept. A file goes as a whole, so a change can
    /// stay for a sixteenth longer.
    pub retention: Duration,
    /// The most bytes that it may take, if the operator has chosen that.
    pub bytes_max: Option<u64>,
    /// What the entries up to this one have compacted is not kept. It is the end of the log when
    /// the undo history was turned on, so that a restart revives nothing that an operator has
    /// removed.
    pub since: Index,
    /// The node's incarnation. It keeps nothing that was compacted before its admission.
    pub incarnation: Incarnation,
}

/// Why a node gives up a part of its undo history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The changes are older than the retention.
    Expired,
    /// The history exceeds its size limit.
    Size,
    /// The disk is short of space.
    Space,
    /// A file is corrupt or missing.
    Corruption,
    /// The node lacks some of the later changes, for example after a leader's snapshot.
    Gap,
    /// The node must not keep the changes: they have been purged, or were compacted before its
    /// admission or while it kept no undo history.
    Purged,
}

/// The undo history of a store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Undo {
    pub(super) retention: Duration,
    /// The revision after which it has every change, and its time. It is never above the compacted
    /// revision.
    pub(super) oldest: (Revision, UnixTime),
}

impl Store {
    /// Turns the undo history on with this `retention`, or else off. A store that was loaded from a
    /// checkpoint continues the history in that.
    pub fn keep_undo(&mut self, retention: Option<Duration>) {
        let oldest = self.journal.undo.map_or_else(|| self.oldest(), |undo| undo.oldest);
        self.journal.undo = retention.map(|retention| Undo { retention, oldest });
        self.drop_unneeded_files();
    }

    /// The oldest revision after which the node has every change, and its time if that is known.
    pub fn oldest(&self) -> (Revision, UnixTime) {
        let revision = self.oldest_revision();
        (revision, self.journal.undo.map_or_else(|| self.time_of(revision), |undo| undo.oldest.1))
    }

    /// The first of those.
    pub(crate) fn oldest_revision(&self) -> Revision {
        let compacted = self.compact_revision();
        // The first revision has no changes.
        self.journal.undo.map_or(compacted, |undo| undo.oldest.0.max(Revision(1)).min(compacted))
    }

    /// Gives up the undo history up to `revision`, and perhaps up to the end of its file.
    pub fn give_up_undo(&mut self, revision: Revision) {
        if self.raise_oldest(revision) {
            self.drop_unneeded_files();
        }
    }

    /// Does as [`Store::give_up_undo`], but keeps the files. Returns whether anything has changed.
    pub(super) fn raise_oldest(&mut self, revision: Revision) -> bool {
        let revision = revision.min(self.compact_revision());
        if self.journal.undo.is_none_or(|undo| undo.oldest.0 >= revision) {
            return false;
        }
        // Only the times of the revisions in memory and of the ends of files are known.
        let floor = self.mvcc.floor();
        let changes = &self.journal.files.changes;
        let oldest = match changes.get(changes.partition_point(|file| file.last() < revision)) {
            Some(file) if file.last() < floor => (file.last(), file.span.last.time),
            _ => (revision.max(floor), self.time_of(revision.max(floor))),
        };
        self.journal.undo.iter_mut().for_each(|undo| undo.oldest = oldest);
        true
    }

    /// Gives up what the node must not keep after entry `applied`: what has been purged, and what
    /// was compacted while the node kept no undo history.
    ///
    /// Until it has applied its own admission, a new or resynced node replays what the others may
    /// have removed from their files, such as a leaked secret.
    pub(crate) fn restrict_undo(&mut self, since: Index, applied: Index, is_admitted: bool) {
        let is_kept = is_admitted && applied > since;
        let first = self.last_purge.revision.max(self.jumped_to());
        self.give_up_undo(if is_kept { first } else { self.compact_revision() });
    }

    /// Gives up the compacted changes that have outlived the retention at `now`.
    pub(crate) fn expire_undo(&mut self, now: UnixTime) {
        let Some(Undo { retention, oldest: (oldest, oldest_time) }) = self.journal.undo else {
            return;
        };
        let limit = now - retention;
        if oldest_time >= limit || oldest >= self.compact_revision() {
            return;
        }
        let floor = self.mvcc.floor();
        let is_kept = |revision: Revision| self.time_of(revision.next()) >= limit;
        let expired = if self.time_of(floor.next()) < limit && floor < self.compact_revision() {
            self.first_revision(floor, is_kept)
        } else if self.time_of(floor) < limit {
            floor
        } else {
            let changes = &self.journal.files.changes;
            let count = changes.partition_point(|file| file.span.last.time < limit);
            changes[..count].last().map_or(oldest, ChangeFile::last)
        };
        self.give_up_undo(expired);
    }

    /// About how many bytes of the files only the undo history needs. Visits each journal file.
    pub fn undo_bytes(&self) -> u64 {
        self.undo_files().map(|(_, bytes)| bytes).sum()
    }

    /// Gives up the oldest part of the undo history, until the rest takes at most `bytes_max`.
    pub(crate) fn shrink_undo(&mut self, bytes_max: u64) {
        let mut bytes = self.undo_bytes();
        let excess = self.undo_files().take_while(|(_, file_bytes)| {
            let is_excess = bytes > bytes_max;
            bytes -= file_bytes;
            is_excess
        });
        if let Some((last, _)) = excess.last() {
            self.give_up_undo(last);
        }
    }

    /// The last revision of each journal file that has undo history, and about how many bytes that
    /// takes in the file and in the value files.
    fn undo_files(&self) -> impl Iterator<Item = (Revision, u64)> {
        let oldest = self.oldest_revision();
        let compacted = self.compact_revision();
        self.journal.files.changes.iter().filter_map(move |changes| {
            let after = changes.span.after;
            let revisions = changes.last().min(compacted).0.checked_sub(after.max(oldest).0)?;
            let bytes = changes.file.entry.length.saturating_add(changes.span.replaced_bytes);
            let share = u128::from(bytes) * u128::from(revisions)
                / u128::from(changes.last().0.saturating_sub(after.0).max(1));
            (revisions > 0).then_some((changes.last(), share as u64))
        })
    }
}
