//! The undo history: compacted changes that a node can still read.
//!
//! Compaction makes old revisions unreadable for ranges and watches, as in etcd. Reads of a key's
//! versions and of the changes to a range continue into the [journal](super), so a mistake can be
//! found and reverted long after Kubernetes has compacted it.
//!
//! A node has every change after its *oldest* revision. Whatever would leave a hole raises that
//! revision instead, so it says exactly how far back the node reaches. Only a
//! backfill lowers it again.
//!
//! The age of a change is measured in [cluster time](ClusterTime), which comes from monotonic
//! clocks. No wall clock can therefore make a change expire.

use crate::store::Store;
use crate::store::journal::backfill::Backfill;
use crate::store::journal::format::ChangeFile;
use crate::store::journal::span::Reach;
use crate::store::version::Position;
use raft_kv_protocol::id::{Incarnation, Index, Revision};
use raft_kv_protocol::time::{ClusterTime, UnixTime, micros};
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
    /// The node's incarnation. It keeps nothing from its log that was compacted before its
    /// admission.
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
    /// See [`UndoSettings::bytes_max`].
    pub(super) bytes_max: Option<u64>,
    /// The reach of the node's own journal. It is never above the compacted revision.
    pub(super) oldest: Reach,
    /// Whether changes were given up for their size since any has last expired.
    pub(super) is_cut: bool,
}

/// How far back the history reaches.
impl Store {
    /// Turns the undo history on with this `retention`, or else off. A store that was loaded from a
    /// checkpoint continues the history in that.
    pub fn keep_undo(&mut self, retention: Option<Duration>) {
        let oldest = self.own_reach();
        let new = Undo { retention: Duration::MAX, bytes_max: None, oldest, is_cut: false };
        let undo = self.journal.undo.unwrap_or(new);
        self.journal.undo = retention.map(|retention| Undo { retention, ..undo });
        if retention.is_none() {
            self.journal.backfill = Backfill::default();
        }
        self.drop_unneeded_files();
    }

    /// Has new files sized for an undo history of at most `bytes_max`.
    pub fn plan_undo_size(&mut self, bytes_max: Option<u64>) {
        self.journal.undo.iter_mut().for_each(|undo| undo.bytes_max = bytes_max);
    }

    /// The oldest revision after which the node has every change, and its time if that is known.
    pub fn oldest(&self) -> (Revision, UnixTime) {
        let Reach { revision, time, .. } = self.reach();
        (revision, time)
    }

    /// The same revision without the backfill.
    #[doc(hidden)]
    pub fn own_oldest_revision(&self) -> Revision {
        let compacted = self.compact_revision();
        // The first revision has no changes.
        let kept = |undo: Undo| undo.oldest.revision.max(Revision(1)).min(compacted);
        self.journal.undo.map_or(compacted, kept)
    }

    pub(super) fn reach(&self) -> Reach {
        self.journal.backfill.reach().unwrap_or_else(|| self.own_reach())
    }

    pub(super) fn own_reach(&self) -> Reach {
        let revision = self.own_oldest_revision();
        let kept = self.journal.undo.map(|undo| Reach { revision, ..undo.oldest });
        kept.unwrap_or_else(|| self.reach_at(revision))
    }

    /// The reach of a history that begins after `revision`, which is in memory.
    fn reach_at(&self, revision: Revision) -> Reach {
        // A purge or a restore can make a revision without any change.
        let unwritten = || (revision > Revision(1)).then(|| self.last_command_time());
        let made_at = self.made_at(revision).or_else(unwritten).unwrap_or_default();
        Reach { revision, time: self.time_of(revision), made_at }
    }

    /// When a revision in memory was proposed, if it has a change.
    fn made_at(&self, revision: Revision) -> Option<ClusterTime> {
        self.mvcc.history().get(Position::start_of(revision)).map(|change| change.time)
    }

    /// The revision up to which no member has any change, or may have it.
    pub(super) fn erased_revision(&self) -> Revision {
        self.last_purge.revision.max(self.jumped_to()).max(Revision(1))
    }

    /// For how long before `now` the node has every change.
    pub fn undo_duration(&self, now: ClusterTime) -> Duration {
        Duration::from_micros(now.0.saturating_sub(self.reach().made_at.0))
    }

    /// Whether changes that are still within the retention at `now` were given up for their size.
    pub fn is_undo_cut(&self, now: ClusterTime) -> bool {
        self.journal.undo.is_some_and(|undo| undo.is_cut) && self.missing_undo(now).is_some()
    }
}

/// Giving history up.
impl Store {
    /// Gives up the undo history up to `revision`, and perhaps up to the end of its file.
    pub fn give_up_undo(&mut self, revision: Revision) {
        self.journal.backfill.drop_until(revision);
        if self.raise_oldest(revision) {
            self.drop_unneeded_files();
        }
    }

    /// Gives up the node's own history up to `revision`, but keeps its files. Returns whether
    /// anything has changed.
    pub(super) fn raise_oldest(&mut self, revision: Revision) -> bool {
        let revision = revision.min(self.compact_revision());
        if self.journal.undo.is_none_or(|undo| undo.oldest.revision >= revision) {
            return false;
        }
        // Only the times of the revisions in memory and of the ends of files are known.
        let floor = self.mvcc.floor();
        let changes = &self.journal.files.changes;
        let oldest = match changes.get(changes.partition_point(|file| file.last() < revision)) {
            Some(file) if file.last() < floor => {
                let (time, made_at) = (file.span.last.time, file.lifetime.ended_at);
                Reach { revision: file.last(), time, made_at }
            }
            _ => self.reach_at(revision.max(floor)),
        };
        self.journal.undo.iter_mut().for_each(|undo| undo.oldest = oldest);
        self.journal.backfill = Backfill::default();
        true
    }

    /// Gives up what the node must not keep after entry `applied`: what has been purged, and what
    /// was compacted while the node kept no undo history.
    ///
    /// Until it has applied its own admission, a new or resynced node replays what the others may
    /// have removed from their files, such as a leaked secret.
    pub fn restrict_undo(&mut self, since: Index, applied: Index, is_admitted: bool) {
        let is_kept = is_admitted && applied > since;
        let first = self.last_purge.revision.max(self.jumped_to());
        self.give_up_undo(if is_kept { first } else { self.compact_revision() });
    }

    /// Gives up the compacted changes that have outlived the retention at `now`.
    pub fn expire_undo(&mut self, now: ClusterTime) {
        let Some(Undo { retention, oldest, .. }) = self.journal.undo else { return };
        let limit = ClusterTime(now.0.saturating_sub(micros(retention)));
        if self.reach().made_at >= limit {
            return;
        }
        self.journal.undo.iter_mut().for_each(|undo| undo.is_cut = false);
        let backfill = &mut self.journal.backfill;
        backfill.drop_oldest(backfill.files.partition_point(|file| file.span.ended_at < limit));
        if oldest.made_at >= limit || oldest.revision >= self.compact_revision() {
            return;
        }
        let floor = self.mvcc.floor();
        let is_expired = |revision| self.made_at(revision).unwrap_or_default() < limit;
        let expired = if is_expired(floor.next()) && floor < self.compact_revision() {
            self.first_revision(floor, |revision| !is_expired(revision.next()))
        } else if is_expired(floor) {
            floor
        } else {
            let changes = &self.journal.files.changes;
            let count = changes.partition_point(|file| file.lifetime.ended_at < limit);
            changes[..count].last().map_or(oldest.revision, ChangeFile::last)
        };
        self.give_up_undo(expired);
    }

    /// Gives up the oldest part of the undo history, until the rest takes at most `bytes_max`.
    pub fn shrink_undo(&mut self, bytes_max: u64) {
        let mut bytes = self.undo_bytes();
        let mut is_excess = |file_bytes: u64| {
            let is_excess = bytes > bytes_max;
            bytes -= if is_excess { file_bytes } else { 0 };
            is_excess
        };
        let backfilled = self.journal.backfill.files.iter();
        let count = backfilled.take_while(|it| is_excess(it.file.entry.length)).count();
        let last = self.undo_files().take_while(|(_, file_bytes)| is_excess(*file_bytes)).last();
        self.journal.undo.iter_mut().for_each(|undo| undo.is_cut |= count > 0 || last.is_some());
        self.journal.backfill.drop_oldest(count);
        if let Some((last, _)) = last {
            self.give_up_undo(last);
        }
    }
}

/// The size of the history.
impl Store {
    /// About how many bytes of the files only the undo history needs. Visits each journal file.
    pub fn undo_bytes(&self) -> u64 {
        self.journal.backfill.file_bytes() + self.undo_files().map(|(_, bytes)| bytes).sum::<u64>()
    }

    /// About the most bytes of files that the keys have taken during the node's own history. Visits
    /// each journal file.
    pub fn peak_bytes(&self) -> u64 {
        let oldest = self.own_oldest_revision();
        let kept = self.journal.files.changes.iter().filter(|file| file.last() > oldest);
        kept.map(|file| file.lifetime.peak_bytes).max().unwrap_or(0)
    }

    /// The last revision of each of the node's own journal files that has undo history, and about
    /// how many bytes that takes in the file and in the value files.
    fn undo_files(&self) -> impl Iterator<Item = (Revision, u64)> {
        let oldest = self.own_oldest_revision();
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
