//! Finds the keys that other clients have deleted since a plan's preview.
//!
//! A plan creates a key only if that has been absent since the preview. The store can compare that
//! until it compacts the preview's revision. The writer then searches the undo history for the
//! deletes since, skips those keys, and goes on from the revision that the search has reached.

use raft_kv_protocol::api::{ChangePage, ChangeQuery, KeyRange, Moment, Read};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Request, Response};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What the preview of a plan has seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    /// The store's revision when the plan was complete.
    pub revision: Revision,
    /// The ranges that have all its keys, and that its operator may read.
    pub ranges: Vec<KeyRange>,
}

/// The deletes since a baseline, as far as they are known.
#[derive(Clone, Debug)]
pub(super) struct Deletes {
    ranges: Vec<KeyRange>,
    /// Whether to go on if the history since the baseline is no longer complete.
    ignores_gaps: bool,
    /// `keys` has every delete up to this revision.
    known_until: Revision,
    keys: BTreeSet<Bytes>,
    /// The writer's own revisions after `known_until`. They need no search.
    own: BTreeSet<Revision>,
    search: Option<Search>,
}

#[derive(Clone, Debug)]
struct Search {
    /// The index of the range that `query` reads.
    range: usize,
    query: ChangeQuery,
    is_in_flight: bool,
}

impl Deletes {
    pub(super) fn new(Baseline { revision, ranges }: Baseline, ignores_gaps: bool) -> Self {
        let (keys, own) = Default::default();
        Self { ranges, ignores_gaps, known_until: revision, keys, own, search: None }
    }

    pub(super) fn known_until(&self) -> Revision {
        self.known_until
    }

    pub(super) fn contains(&self, key: &Bytes) -> bool {
        self.keys.contains(key)
    }

    /// Takes note of a revision that the writer has made. It has deleted no key that it creates.
    pub(super) fn on_written(&mut self, revision: Revision) {
        self.own.insert(revision);
        self.advance(self.known_until);
    }

    fn advance(&mut self, revision: Revision) {
        self.known_until = self.known_until.max(revision);
        while let Some(&own) = self.own.first().filter(|own| **own <= self.known_until.next()) {
            self.known_until = self.known_until.max(own);
            self.own.remove(&own);
        }
    }

    pub(super) fn is_searching(&self) -> bool {
        self.search.is_some()
    }

    /// Begins a search, unless one is in progress.
    pub(super) fn search(&mut self) {
        self.search = self.search.take().or_else(|| self.search_range(0, None));
    }

    fn search_range(&self, range: usize, until: Option<Revision>) -> Option<Search> {
        let since = until.map_or(self.known_until, |until| until.min(self.known_until));
        let query =
            ChangeQuery::new(self.ranges.get(range)?.clone(), Some(Moment::Revision(since)));
        Some(Search { range, query: ChangeQuery { until, ..query }, is_in_flight: false })
    }

    /// The next request of the search, unless one is in flight.
    pub(super) fn start_request(&mut self) -> Option<Request> {
        let search = self.search.as_mut().filter(|search| !search.is_in_flight)?;
        search.is_in_flight = true;
        Some(Read::Changes(search.query.clone()).into())
    }

    /// Handles the response to that request.
    ///
    /// # Errors
    ///
    /// The request has failed. With [`Error::Compacted`], the history since the baseline is gone.
    pub(super) fn on_response(&mut self, response: Response) -> Result<(), Error> {
        let Some(search) = &mut self.search else { return Ok(()) };
        search.is_in_flight = false;
        let Search { range, query, .. } = search.clone();
        let page: ChangePage = match response {
            Err(Error::Compacted { compact_revision }) if self.ignores_gaps => {
                self.advance(compact_revision);
                self.search = self.search_range(0, None);
                return Ok(());
            }
            response => response?.try_into()?,
        };
        self.search = match query.after(&page) {
            Some(query) => Some(Search { range, query, is_in_flight: false }),
            None => self.search_range(range + 1, Some(page.until)),
        };
        if self.search.is_none() {
            self.advance(page.until);
        }
        let items = page.changes.into_iter().map(|change| change.item);
        self.keys.extend(items.filter(|item| item.is_delete()).map(|item| item.key));
        Ok(())
    }
}
