//! Checks that the connected node is responsive and up to date.
//!
//! All other reads are local, so a node that is cut off would otherwise show old keys forever.

use super::client::{self, Client, Task};
use super::query::TICKS_PER_SECOND;
use raft_core::id::LeaseId;
use raft_core::request::{Consistency, Reply, Request};
use raft_core::store::command::Read;

const INTERVAL_TICKS: u32 = 2 * TICKS_PER_SECOND;

/// A node is abandoned after this long without a successful heartbeat. An election is much shorter.
const TIMEOUT_TICKS: u32 = 10 * TICKS_PER_SECOND;

/// A read that any user may make, and that costs nothing but its consistency.
const PROBE: Read = Read::Lease { id: LeaseId::NONE, keys: false };

#[derive(Default)]
pub(super) struct Heartbeat {
    /// Whether the latest heartbeat failed or is overdue.
    pub is_failing: bool,
    task: Option<Task<Reply>>,
    ticks_since_success: u32,
}

impl Heartbeat {
    pub(super) fn on_opened(&mut self, client: &Client) {
        self.ticks_since_success = 0;
        self.send(client);
    }

    /// Returns whether to try another node.
    pub(super) fn tick(&mut self, client: &Client) -> bool {
        self.ticks_since_success += 1;
        if self.ticks_since_success.is_multiple_of(INTERVAL_TICKS) {
            self.is_failing |= self.task.is_some();
            self.send(client);
        }
        self.ticks_since_success >= TIMEOUT_TICKS
    }

    fn send(&mut self, client: &Client) {
        let request = Request::Read { read: PROBE, consistency: Consistency::Linearizable };
        self.task.get_or_insert_with(|| Box::pin(client.call(request)));
    }

    pub(super) fn poll(&mut self) {
        let Some(response) = client::poll(&mut self.task) else { return };
        self.is_failing = response.is_err_and(|error| error.is_retriable());
        if !self.is_failing {
            self.ticks_since_success = 0;
        }
    }
}
