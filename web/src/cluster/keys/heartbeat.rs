//! Checks that the connected node is responsive and up to date.
//!
//! All other reads are local, so a node that is cut off would otherwise show old keys forever.

use super::client::{self, Client, Task};
use raft_kv_protocol::client::{Probe, ProbeAction};
use raft_kv_protocol::request::Reply;
use std::time::Duration;

/// A node is abandoned after this long without a successful probe. An election is much shorter.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The user is warned after this long.
const WARNING_DELAY: Duration = Duration::from_millis(1_500);

#[derive(Default)]
pub(super) struct Heartbeat {
    /// Whether the latest probe has failed or is overdue.
    pub is_failing: bool,
    probe: Option<Probe>,
    task: Option<Task<Reply>>,
}

impl Heartbeat {
    pub(super) fn on_opened(&mut self, client: &Client) {
        self.probe = Some(Probe::new(client.now(), TIMEOUT));
        self.tick(client);
    }

    /// Returns whether to try another node.
    pub(super) fn tick(&mut self, client: &Client) -> bool {
        let Some(probe) = &mut self.probe else { return false };
        let action = probe.poll(client.now());
        if action == Some(ProbeAction::Send) {
            // The call is retried, so that the page stays with its node through an election.
            self.task = Some(Box::pin(client.call(Probe::request())));
        }
        let is_overdue = client.now() + TIMEOUT >= probe.deadline() + WARNING_DELAY;
        self.is_failing |= self.task.is_some() && is_overdue;
        action == Some(ProbeAction::MoveOn)
    }

    pub(super) fn poll(&mut self, client: &Client) {
        if let (Some(probe), Some(response)) = (&mut self.probe, client::poll(&mut self.task)) {
            self.is_failing = response.is_err_and(|error| error.is_retriable());
            probe.on_response(client.now(), !self.is_failing);
        }
    }
}
