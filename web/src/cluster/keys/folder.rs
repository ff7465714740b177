//! Everything that is shown about a prefix, kept current by a watch.

use super::client::{Client, PERMISSION_DENIED};
use super::feed::Feed;
use super::listing::{Listing, Row};
use super::past::{self, Comparison};
use super::query::Query;
use super::recent::{self, Recent, Scope};
use raft_kv_protocol::api::{ChangePage, KeyRange, Moment, PrefixUsage, Read, Usage};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::{UnixTime, micros};
use std::time::Duration;

/// A measurement visits every key and version. These rates limit the load of a page that stays open
/// on a busy cluster.
const MEASURED_VERSIONS_PER_SECOND: u64 = 20_000;
const COMPARED_BYTES_PER_SECOND: usize = 128 << 10;

/// The writes of this much time count as recent.
pub(super) const RECENT: Duration = Duration::from_mins(1);

/// What the parts of a folder can be sorted by.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    Keys,
    Size,
    Writes,
    WrittenBytes,
}

/// The counts and sizes under a prefix, as `raft-cli usage` reports them. Writes count as far back
/// as the history reaches, so the parts include deleted keys and folders.
pub(super) struct Sizes {
    /// `None` if the user may read only a part of the prefix.
    pub usage: Option<Usage>,
    /// The same with only the [`RECENT`] writes.
    pub recent: Option<Usage>,
    /// The listed folders that are not among the parts of `usage`.
    others: Vec<PrefixUsage>,
}

pub(super) struct Folder {
    pub listing: Listing,
    pub feed: Feed,
    /// What `recent` lists.
    pub scope: Scope,
    pub recent: Query<Recent>,
    /// Whether `recent` stays as it is, for the user to read.
    pub is_paused: bool,
    /// Loaded only for the current revision.
    pub sizes: Query<Sizes>,
    /// These two are loaded only for an earlier revision.
    pub moment: Query<ChangePage>,
    pub comparison: Query<Comparison>,
}

impl Folder {
    pub(super) fn new(client: &Client, prefix: Bytes, at: Option<Revision>) -> Self {
        Self {
            feed: Feed::new(client, KeyRange::Prefix(prefix.clone())),
            listing: Listing::new(prefix, at),
            scope: Scope::default(),
            recent: Query::default(),
            is_paused: false,
            sizes: Query::default(),
            moment: Query::default(),
            comparison: Query::default(),
        }
    }

    pub(super) fn show_changes(&mut self, scope: Scope) {
        if self.scope != scope {
            (self.scope, self.recent, self.is_paused) = (scope, Query::default(), false);
        }
    }

    pub(super) fn invalidate(&mut self) {
        self.listing.page.invalidate();
        self.recent.invalidate();
        self.comparison.invalidate();
    }

    pub(super) fn restart(&mut self) {
        self.listing.page.restart();
        self.recent.restart();
        self.sizes.restart();
        self.comparison.restart();
    }

    pub(super) fn tick(&mut self) {
        self.listing.page.tick();
        self.recent.tick();
        self.sizes.tick();
        self.moment.tick();
        self.comparison.tick();
    }

    pub(super) fn poll(&mut self, client: &Client, now: UnixTime) {
        // Recent writes become old without any change.
        let recent = self.sizes.value().and_then(|sizes| sizes.recent.as_ref());
        let is_aging =
            recent.is_some_and(|it| it.total.writes > 0 && now - it.since > RECENT + RECENT / 6);
        if self.listing.poll(client) || is_aging {
            self.sizes.invalidate();
        }
        let Listing { prefix, at, page, .. } = &self.listing;
        if !self.is_paused {
            let known = self.recent.value().cloned().unwrap_or_default();
            self.recent.poll(|| Box::pin(recent::load(client.clone(), self.scope.clone(), known)));
        }
        if let Some(at) = *at {
            let (keys, moment) = (KeyRange::Prefix(prefix.clone()), Moment::Revision(at));
            self.moment.poll(|| Box::pin(past::resolve(client.clone(), prefix.clone(), moment)));
            let compare = || past::compare(client.clone(), keys, at);
            if self.comparison.poll(|| Box::pin(compare())) {
                let bytes = self.comparison.value().map_or(0, |it| it.bytes);
                self.comparison.pause((bytes / COMPARED_BYTES_PER_SECOND) as u64);
            }
        } else if let Some(page) = page.value() {
            let folders = page.rows.iter().filter_map(|row| match row {
                Row::Folder(folder) => Some(folder.clone()),
                Row::Key(_) => None,
            });
            let measure = || measure(client.clone(), prefix.clone(), folders.collect(), now);
            if self.sizes.poll(|| Box::pin(measure())) {
                let versions = self.sizes.value().map_or(0, Sizes::versions);
                self.sizes.pause(versions / MEASURED_VERSIONS_PER_SECOND);
            }
        }
    }
}

impl Column {
    pub(super) fn of(self, part: &PrefixUsage) -> u64 {
        match self {
            Self::Keys => part.keys,
            Self::Size => part.bytes,
            Self::Writes => part.writes,
            Self::WrittenBytes => part.written_bytes,
        }
    }
}

impl Sizes {
    /// What a listed folder or key takes.
    pub(super) fn of(&self, name: &Bytes) -> Option<&PrefixUsage> {
        let parts = self.usage.iter().flat_map(|usage| &usage.parts);
        parts.chain(&self.others).find(|part| part.prefix == *name)
    }

    fn versions(&self) -> u64 {
        let totals =
            self.usage.iter().chain(&self.recent).map(|usage| &usage.total).chain(&self.others);
        totals.map(|total| total.keys + total.writes).sum()
    }
}

async fn measure(
    client: Client,
    prefix: Bytes,
    folders: Vec<Bytes>,
    now: UnixTime,
) -> Result<Sizes, Error> {
    let read = async |prefix, since| match client.read(Read::Usage { prefix, since }).await {
        Err(error) if error == PERMISSION_DENIED => Ok(None),
        response => Usage::try_from(response?).map(Some),
    };
    let usage = read(prefix.clone(), UnixTime(0)).await?;
    let recent = read(prefix, UnixTime(now.0.saturating_sub(micros(RECENT)))).await?;
    let mut sizes = Sizes { usage, recent, others: Vec::new() };
    for folder in folders {
        if sizes.of(&folder).is_none() {
            sizes.others.extend(read(folder, UnixTime(0)).await?.map(|usage| usage.total));
        }
    }
    Ok(sizes)
}
