//! The client of the sick-node phase. In each round it writes its key, waits until its watch
//! delivers that write, and reads the key. It starts at the sick node, and knows only what the
//! nodes tell it.

use crate::client::{Api, Context, Requester, Stream};
use raft_kv_protocol::api::{KeyRange, Op, Put, Read, Txn, Watch};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::Call;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::Instant;
use std::time::Duration;

const ROUNDS: u32 = 3;

/// After this many election timeouts, the client gives up on a call and makes a new one.
const CALL_TIMEOUTS: u32 = 12;

#[derive(Clone, Debug)]
pub(crate) struct Visitor {
    key: Bytes,
    sick: NodeId,
    requester: Requester,
    stream: Stream,
    /// The revision up to which the watch has informed the client.
    seen: Revision,
    stage: Stage,
    rounds: u32,
    round_started_at: Instant,
    retry_at: Instant,
}

/// What a [`Visitor`] waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Connection,
    Write,
    Change(Revision),
    Read,
}

impl Visitor {
    /// A client that starts `now`, when the store is at `revision`.
    pub(crate) fn new(
        api: Api,
        sick: NodeId,
        (now, revision): (Instant, Revision),
        timeout: Duration,
    ) -> Self {
        Self {
            key: format!("visitor/{api:?}").into(),
            sick,
            requester: Requester::in_turn(api, timeout),
            stream: Stream::default(),
            seen: revision,
            stage: Stage::Connection,
            rounds: 0,
            round_started_at: now,
            retry_at: now,
        }
    }

    /// The client's API, what it waits for and when its round began, unless it has finished.
    pub(crate) fn pending(&self) -> Option<(Api, Stage, Instant)> {
        (self.rounds < ROUNDS).then_some((self.requester.api, self.stage, self.round_started_at))
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if self.rounds == ROUNDS {
            return self.stream.close(cx);
        }
        if self.stage == Stage::Connection {
            self.stream.move_to(cx, cx.connect(self.sick, self.requester.api));
            (self.stage, self.requester.preferred) = (Stage::Write, Some(self.sick));
        }
        self.follow(cx);
        if let Stage::Change(revision) = self.stage {
            if self.seen < revision {
                return;
            }
            self.stage = Stage::Read;
        }
        if self.requester.is_idle() && cx.is_due(self.retry_at) {
            let put = Put::new(self.key.clone(), cx.now.to_string().into());
            let request = match self.stage {
                Stage::Read => Read::get(self.key.clone()).into(),
                _ => Txn::from(Op::Put(Put { previous: self.rounds == 1, ..put })).into(),
            };
            // No retry can return the previous value once that is compacted.
            let deadline = cx.now + cx.options.timing.election_timeout_max * CALL_TIMEOUTS;
            self.requester.start(cx, Call::new(request, deadline));
        }
        let Some(response) = self.requester.poll(cx) else { return };
        self.retry_at = cx.pause(cx.options.timing.heartbeat_interval);
        match response {
            Ok(Reply::Txn(result)) => self.stage = Stage::Change(result.revision),
            Ok(_) => {
                (self.rounds, self.round_started_at) = (self.rounds + 1, cx.now);
                self.stage = Stage::Write;
            }
            Err(_) => {}
        }
    }

    fn follow(&mut self, cx: &mut Context<'_>) {
        if self.stream.ids().len() == 0 {
            let watch = Watch::new(KeyRange::Key(self.key.clone()));
            self.stream.add(cx, Watch { from_revision: Some(self.seen.next()), ..watch });
        }
        for (id, result) in self.stream.follow(cx, self.requester.api) {
            match result {
                Ok(changes) => {
                    self.seen = changes.last().map_or(self.seen, |it| it.item.mod_revision);
                }
                // This informs the client too, which would now read the key again.
                Err(Error::Compacted { compact_revision }) => {
                    self.seen = compact_revision;
                    self.stream.remove(cx, id);
                    cx.wake_at(cx.now);
                }
                Err(_) => {}
            }
        }
    }
}
