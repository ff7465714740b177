//! What a local snapshot says about its files. `docs/design/formats.md` specifies the bytes.

use crate::files::FileEntry;
use crate::store::Store;
use crate::store::journal::files::{JournalFiles, Progress};
use crate::store::journal::format::{Lifetime, Span};
use crate::store::journal::span::BackfilledSpan;
use crate::store::version::Position;
use crate::values;
use raft_kv_protocol::api::UNDO_VERSION;
use raft_kv_protocol::binary;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::{ClusterTime, UnixTime, micros};
use serde::{Deserialize, Serialize, Serializer};

/// What a checkpoint says about its files.
#[derive(Clone, Debug)]
pub struct Manifest {
    pub(super) listing: Listing,
    /// Absent below [`UNDO_VERSION`], so that a node can go back to its old build until the upgrade
    /// is finalized.
    supplement: Option<Supplement>,
}

/// The files that a node has written from its own store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Listing {
    pub(super) values: values::Manifest,
    pub(super) base: FileEntry,
    pub(super) changes: Vec<(FileEntry, Span)>,
    pub(super) rows: Vec<FileEntry>,
    pub(super) progress: Progress,
    /// Where the node's own undo history begins, if there is one.
    pub(super) oldest: Option<(Revision, UnixTime)>,
}

/// What only the undo history needs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Supplement {
    /// One for each of [`Listing::changes`].
    pub(super) lifetimes: Vec<Lifetime>,
    /// When the revision of [`Listing::oldest`] was proposed.
    pub(super) oldest_made_at: ClusterTime,
    /// See [`Undo::is_cut`](super::undo::Undo::is_cut).
    pub(super) is_cut: bool,
    pub(super) backfilled: Vec<(FileEntry, BackfilledSpan)>,
}

impl Serialize for Manifest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.supplement {
            Some(supplement) => (&self.listing, supplement).serialize(serializer),
            None => self.listing.serialize(serializer),
        }
    }
}

impl Manifest {
    /// The inverse of its serialization, or `None` if `bytes` are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (listing, rest) = binary::take(bytes)?;
        if rest.is_empty() {
            return Some(Self { listing, supplement: None });
        }
        let (supplement, rest) = binary::take(rest)?;
        rest.is_empty().then_some(Self { listing, supplement: Some(supplement) })
    }

    /// Whether the files have every change that the store at `compacted` and `revision` needs.
    pub(super) fn is_valid(&self, compacted: Revision, revision: Revision) -> bool {
        let Listing { changes, progress, oldest, .. } = &self.listing;
        let Progress { base_revision, replayed_bytes, .. } = *progress;
        let oldest = oldest.map_or(compacted, |(oldest, _)| oldest);
        let mut end = revision;
        let is_unbroken = changes.iter().rev().all(|(_, span)| {
            let last = std::mem::replace(&mut end, span.after);
            span.last.position.revision == last && span.after < last
        });
        is_unbroken
            && end <= base_revision.min(oldest).max(Revision(1))
            && base_revision.max(oldest) <= compacted
            && (progress.compacted, progress.revision) == (compacted, revision)
            && replayed_bytes < u64::MAX / 2
            && self.supplement.as_ref().is_none_or(|supplement| {
                supplement.lifetimes.len() == changes.len() && supplement.reaches(oldest)
            })
    }

    /// The supplement. If there is none, the ages of the changes are estimated from their
    /// wall-clock times and that of `store`.
    pub(super) fn supplement(&self, store: &Store) -> Supplement {
        let made_at = |time: UnixTime| {
            ClusterTime(
                store.last_command_time().0.saturating_sub(micros(store.wall_time() - time)),
            )
        };
        let lifetime =
            |(_, span): &(_, Span)| Lifetime { ended_at: made_at(span.last.time), peak_bytes: 0 };
        self.supplement.clone().unwrap_or_else(|| Supplement {
            lifetimes: self.listing.changes.iter().map(lifetime).collect(),
            oldest_made_at: made_at(self.listing.oldest.unwrap_or_default().1),
            ..Supplement::default()
        })
    }
}

impl Supplement {
    /// Whether the backfilled files are consecutive, and end with `revision`.
    fn reaches(&self, revision: Revision) -> bool {
        let mut end = Position::after(revision);
        self.backfilled.iter().rev().all(|(_, span)| {
            let next = std::mem::replace(&mut end, span.start.position);
            span.end == next
                && span.start.position.revision > Revision(1)
                && (span.start.position..next).contains(&span.last.position)
        })
    }
}

impl Store {
    /// What a local snapshot records about the files.
    ///
    /// # Panics
    ///
    /// If the store has changed since it has [written](Store::write_files) its files.
    pub fn manifest(&self) -> Manifest {
        let JournalFiles { base, changes, rows, progress, .. } = &*self.journal.files;
        let base = base.as_ref().filter(|_| progress.revision == self.revision());
        let undo = self.journal.undo;
        let listing = Listing {
            values: self.values.manifest(),
            base: base.expect("the journal is written before its snapshot").entry,
            changes: changes.iter().map(|changes| (changes.file.entry, changes.span)).collect(),
            rows: rows.iter().map(|file| file.entry).collect(),
            progress: *progress,
            oldest: undo.map(|undo| (undo.oldest.revision, undo.oldest.time)),
        };
        let backfilled = self.journal.backfill.files.iter();
        let supplement = (self.settings.cluster_version >= UNDO_VERSION).then(|| Supplement {
            lifetimes: changes.iter().map(|changes| changes.lifetime).collect(),
            oldest_made_at: undo.map(|undo| undo.oldest.made_at).unwrap_or_default(),
            is_cut: undo.is_some_and(|undo| undo.is_cut),
            backfilled: backfilled.map(|it| (it.file.entry, it.span)).collect(),
        });
        Manifest { listing, supplement }
    }
}
