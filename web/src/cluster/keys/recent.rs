//! The latest revisions that have changed keys under a prefix, with their times and users.
//!
//! The store lists changes oldest first. They are therefore read in windows of revisions that move
//! backward, and that grow where changes are rare and shrink where they are dense.

use super::client::Client;
use super::listing::folder_length;
use raft_kv_core::bytes::Bytes;
use raft_kv_core::error::Error;
use raft_kv_core::id::Revision;
use raft_kv_core::request::{Request, Status, StoreStatus};
use raft_kv_core::store::changes::{ChangePage, ChangeQuery, Moment, StampedChange};
use raft_kv_core::store::command::Read;
use raft_kv_core::store::range::KeyRange;
use raft_kv_core::store::stamp::Stamp;

/// How many revisions are kept.
const COMMITS_MAX: usize = 50;

/// By how much a window grows or shrinks.
const WINDOW_FACTOR: u64 = 4;

/// The limits on one load.
const READS_MAX: usize = 32;
const READ_BYTES_MAX: usize = 4 << 20;

/// The changes of one revision.
#[derive(Clone)]
pub(super) struct Commit {
    pub revision: Revision,
    pub stamp: Stamp,
    /// The only key, or else the folder that contains all of them.
    pub name: Bytes,
    pub puts: u64,
    pub deletes: u64,
    /// Whether the revision has more changes than were counted.
    pub is_partial: bool,
}

#[derive(Clone, Default)]
pub(super) struct Recent {
    /// The newest first, without gaps.
    pub commits: Vec<Commit>,
    /// The last revision that was examined.
    until: Revision,
}

/// Reads what has followed the `known` result.
pub(super) async fn load(client: Client, prefix: Bytes, known: Recent) -> Result<Recent, Error> {
    let StoreStatus { revision, oldest_revision, .. } =
        Status::try_from(client.call(Request::Status).await?)?.store;
    let known = if known.until <= revision { known } else { Recent::default() };
    let oldest = known.until.max(oldest_revision).max(Revision(1));
    let (mut commits, mut until, mut window, mut bytes) =
        (Vec::new(), revision, COMMITS_MAX as u64, 0);
    for _ in 0..READS_MAX {
        let since = Revision(until.0.saturating_sub(window)).max(oldest);
        let query =
            ChangeQuery::new(KeyRange::Prefix(prefix.clone()), Some(Moment::Revision(since)));
        let read = Read::Changes(ChangeQuery { until: Some(until), ..query });
        let page = ChangePage::try_from(client.read(read).await?)?;
        if page.next.is_some() && since.next() < until {
            window = ((until.0 - since.0) / WINDOW_FACTOR).max(1);
            continue;
        }
        bytes += page.changes.iter().map(StampedChange::size).sum::<usize>();
        let revisions = page.changes.chunk_by(|a, b| a.item.mod_revision == b.item.mod_revision);
        commits.extend(revisions.rev().map(|changes| Commit::of(changes, page.next.is_some())));
        (until, window) = (since, window.saturating_mul(WINDOW_FACTOR));
        if until <= oldest || commits.len() >= COMMITS_MAX || bytes > READ_BYTES_MAX {
            break;
        }
    }
    if until <= known.until {
        commits.extend(known.commits);
    }
    commits.truncate(COMMITS_MAX);
    // The keys of a revision that was read in part may lie anywhere under the prefix.
    commits.iter_mut().filter(|it| it.is_partial).for_each(|it| it.name = prefix.clone());
    Ok(Recent { commits, until: revision })
}

impl Commit {
    /// `changes` must not be empty.
    fn of(changes: &[StampedChange], is_partial: bool) -> Self {
        let StampedChange { item, stamp, .. } = &changes[0];
        let common = changes[1..].iter().fold(item.key.len(), |length, other| {
            let pairs = item.key[..length].iter().zip(&other.item.key[..]);
            folder_length(&item.key[..pairs.take_while(|(a, b)| a == b).count()])
        });
        let puts = changes.iter().filter(|change| change.item.value.is_some()).count() as u64;
        Self {
            revision: item.mod_revision,
            stamp: stamp.clone(),
            name: item.key.slice(0..common),
            puts,
            deletes: changes.len() as u64 - puts,
            is_partial,
        }
    }

    /// Whether `name` is a key.
    pub(super) fn is_single(&self) -> bool {
        self.puts + self.deletes == 1 && !self.is_partial
    }
}
