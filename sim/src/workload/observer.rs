//! A client that follows the leaders of the contenders' election, one [`Tenure`] after another.

use crate::checker::{LOCK_NAME, LockReport, Report};
use crate::client::{Api, Context, Requester, Stream};
use raft_kv_protocol::api::Item;
use raft_kv_protocol::client::Call;
use raft_kv_protocol::client::lock::{Observation, Tenure};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::Instant;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) struct Observer {
    requester: Requester,
    stream: Stream,
    tenure: Option<Tenure>,
    /// The leader whose end the client waits for.
    pub(crate) leader: Option<Item>,
    read_at: Instant,
}

impl Observer {
    pub(crate) fn new(timeout: Duration) -> Self {
        let requester = Requester::in_turn(Api::Native, timeout);
        Self {
            requester,
            stream: Stream::default(),
            tenure: None,
            leader: None,
            read_at: Instant(0),
        }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if cx.is_stopped && self.leader.is_none() {
            self.requester.cancel(cx);
            return self.stream.close(cx);
        }
        if self.tenure.is_none() {
            self.read(cx);
        }
        let Some(tenure) = &mut self.tenure else { return };
        for (_, result) in self.stream.follow(cx, self.requester.api) {
            let Ok(changes) = result else { return self.end_tenure(cx) };
            for change in changes {
                match tenure.on_change(&change) {
                    Some(Observation::Leader(item)) => {
                        cx.report(Report::Lock(LockReport::Observed(item.clone())));
                        self.leader = Some(item);
                    }
                    Some(Observation::Ended) => return self.end_tenure(cx),
                    None => {}
                }
            }
        }
        let belief = LockReport::Leader(self.leader.clone());
        cx.report(Report::Waiting(self.stream.ids().collect(), belief));
    }

    fn read(&mut self, cx: &mut Context<'_>) {
        if self.requester.is_idle() && cx.is_due(self.read_at) {
            self.requester.api = cx.random_api();
            self.requester.start(cx, Call::new(Tenure::read(LOCK_NAME), Instant::MAX));
        }
        match self.requester.poll(cx) {
            Some(Ok(Reply::Range(mut result))) => {
                let (tenure, watch) = Tenure::new(LOCK_NAME, &result);
                (self.tenure, self.leader) = (Some(tenure), result.items.pop());
                self.stream.add(cx, watch);
            }
            Some(_) => self.end_tenure(cx),
            None => {}
        }
    }

    fn end_tenure(&mut self, cx: &mut Context<'_>) {
        self.stream.close(cx);
        (self.tenure, self.leader) = (None, None);
        self.read_at = cx.pause(cx.options.timing.election_timeout_min);
    }
}
