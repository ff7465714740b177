//! A client that takes a backup at one node, follows the log at any node, and restores from both.

use crate::checker::{Archive, Report};
use crate::client::{Action, Api, Context, Requester};
use raft_kv_protocol::client::Call;
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::Instant;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) struct Archiver {
    requester: Requester,
    archive: Option<Archive>,
    read_at: Instant,
}

impl Archiver {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { requester: Requester::new(Api::Native, timeout), archive: None, read_at: Instant(0) }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if cx.is_stopped {
            self.restore(cx);
            return self.requester.cancel(cx);
        }
        let think_max = cx.options.timing.election_timeout_max;
        if self.requester.is_idle() && cx.is_due(self.read_at) {
            self.archive = self.archive.take().or_else(|| Archive::new(cx.random_replica()?));
            let Some(archive) = &self.archive else { return self.read_at = cx.pause(think_max) };
            self.requester.start(cx, Call::new(archive.request(), Instant::MAX));
        }
        let Some(response) = self.requester.poll(cx) else { return };
        self.read_at = cx.pause(think_max);
        if let (Some(archive), Ok(Reply::Log(page))) = (&mut self.archive, response) {
            cx.actions.push(Action::Check(archive.extend(&page)));
            if page.segment.is_some() && cx.random.below(16) > 0 {
                return;
            }
        }
        self.restore(cx);
    }

    /// Restores the archive to a random moment, and discards it.
    fn restore(&mut self, cx: &mut Context<'_>) {
        if let Some(archive) = self.archive.take() {
            let moment = archive.random_moment(cx.random);
            cx.report(Report::Archived(archive.into(), moment));
        }
    }
}
