//! Tells when keys in a range have changed, from a watch whose rate is limited.
//!
//! A browser reads a WebSocket without backpressure, so a busy cluster would flood the page. A
//! watch that exceeds its budget is therefore canceled, and created again in the next second. No
//! change is missed meanwhile, because each new watch counts as one.

use super::client::Client;
use crate::cluster::keys::client::TICKS_PER_SECOND;
use raft_kv_protocol::api::{KeyRange, Watch, WatchEvent, WatchId, WatchRequest, WatchResponse};

const BUDGET_BYTES_PER_SECOND: usize = 64 << 10;

pub(super) struct Feed {
    client: Client,
    keys: KeyRange,
    watch: Option<WatchId>,
    received_bytes: usize,
    ticks: u32,
}

impl Feed {
    pub(super) fn new(client: &Client, keys: KeyRange) -> Self {
        let client = client.clone();
        let mut feed = Self { client, keys, watch: None, received_bytes: 0, ticks: 0 };
        feed.start();
        feed
    }

    /// Creates the watch, unless it exists or there is no connection.
    pub(super) fn start(&mut self) {
        if self.watch.is_none() && self.client.is_open() {
            let id = *self.watch.insert(self.client.next_id());
            self.client.watch(WatchRequest::Create { id, watch: Watch::new(self.keys.clone()) });
        }
    }

    /// Ends the watch until the next second.
    pub(super) fn interrupt(&mut self) {
        if let Some(id) = self.watch.take() {
            self.client.watch(WatchRequest::Cancel { id });
        }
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
            Created { id } | Changes { id, .. } if self.watch == Some(id) => {}
            Compacted { id, .. } | Rejected { id, .. } | Ended { id, .. }
                if self.watch == Some(id) =>
            {
                self.watch = None;
            }
            _ => return false,
        }
        self.received_bytes += response.size();
        if self.received_bytes > BUDGET_BYTES_PER_SECOND {
            self.interrupt();
        }
        true
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.interrupt();
    }
}
