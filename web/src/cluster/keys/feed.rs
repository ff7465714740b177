//! The latest changes in a key range, from a watch whose rate is limited.
//!
//! A browser reads a WebSocket without backpressure, so a busy cluster would flood the page. A
//! watch that exceeds its budget is therefore canceled, and created again in the next second.
//! After any other interruption it resumes where it was.

use super::client::Client;
use super::query::TICKS_PER_SECOND;
use raft_core::client::WatchCursor;
use raft_core::error::Error;
use raft_core::store::range::{Item, KeyRange};
use raft_core::store::watch::{KeyChange, Watch, WatchEvent, WatchId, WatchRequest, WatchResponse};
use std::sync::Arc;

/// How many changes are kept.
const CHANGES_MAX: usize = 50;

const BUDGET_BYTES_PER_SECOND: usize = 64 << 10;

pub(super) struct Feed {
    /// The newest first, without their values. A delete has version 0.
    pub changes: Vec<Item>,
    /// Whether `changes` stays as it is, for the user to read.
    pub is_paused: bool,
    /// Why the node refuses the watch.
    pub error: Option<Error>,
    client: Client,
    cursor: WatchCursor,
    watch: Option<WatchId>,
    /// How many changes were recorded since the last gap, if there was one.
    changes_since_gap: Option<usize>,
    received_bytes: usize,
    ticks: u32,
}

impl Feed {
    pub(super) fn new(client: &Client, keys: KeyRange) -> Self {
        let mut feed = Self {
            changes: Vec::new(),
            is_paused: false,
            error: None,
            client: client.clone(),
            cursor: WatchCursor::new(Watch::new(keys)),
            watch: None,
            changes_since_gap: None,
            received_bytes: 0,
            ticks: 0,
        };
        feed.start();
        feed
    }

    /// Whether changes may be missing between or after those that are kept.
    pub(super) fn has_gap(&self) -> bool {
        self.changes_since_gap.is_some_and(|count| count < self.changes.len())
    }

    /// Creates the watch, unless it exists or there is no connection.
    pub(super) fn start(&mut self) {
        if self.watch.is_none() && self.client.is_open() {
            let id = *self.watch.insert(self.client.next_id());
            self.client.watch(WatchRequest::Create { id, watch: self.cursor.resume() });
        }
    }

    /// Ends the watch until the next second.
    pub(super) fn interrupt(&mut self) {
        if let Some(id) = self.watch.take() {
            self.client.watch(WatchRequest::Cancel { id });
        }
    }

    /// Ends the watch until the next second, and gives up the changes until then.
    fn skip(&mut self) {
        self.interrupt();
        self.cursor = WatchCursor::new(Watch { from_revision: None, ..self.cursor.resume() });
        self.changes_since_gap = Some(0);
    }

    pub(super) fn tick(&mut self) {
        self.ticks = (self.ticks + 1) % TICKS_PER_SECOND;
        if self.ticks == 0 {
            self.received_bytes = 0;
            self.start();
        }
    }

    /// Returns whether keys in the range may have changed. That includes each attempt to create
    /// the watch, which turns into polling if the user may not watch the whole range.
    pub(super) fn on_response(&mut self, response: &WatchResponse) -> bool {
        use WatchEvent::{Changes, Compacted, Created, Ended, Rejected};
        match response.event {
            Created { id }
            | Changes { id, .. }
            | Compacted { id, .. }
            | Rejected { id, .. }
            | Ended { id, .. }
                if self.watch == Some(id) =>
            {
                self.error = None;
            }
            _ => return false,
        }
        match self.cursor.accept(response.clone()) {
            Ok(changes) if changes.is_empty() => {}
            Ok(changes) => self.record(&changes),
            Err(Error::Compacted { .. }) => self.skip(),
            Err(error) => {
                if !error.is_retriable() {
                    self.changes.clear();
                }
                (self.watch, self.error) = (None, Some(error));
            }
        }
        self.received_bytes += response.size();
        if self.received_bytes > BUDGET_BYTES_PER_SECOND {
            self.skip();
        }
        true
    }

    fn record(&mut self, changes: &[Arc<KeyChange>]) {
        if self.is_paused {
            self.changes_since_gap = Some(0);
        } else {
            for change in &changes[changes.len().saturating_sub(CHANGES_MAX)..] {
                self.changes.insert(0, Item { value: None, ..change.item.clone() });
            }
            self.changes.truncate(CHANGES_MAX);
            self.changes_since_gap =
                self.changes_since_gap.map(|count| count.saturating_add(changes.len()));
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.interrupt();
    }
}
