//! Drives a [`Recipe`], in a client or inside a node.

use crate::client::{Context, Requester, Stream};
use raft_kv_protocol::api::WatchId;
use raft_kv_protocol::client::Call;
use raft_kv_protocol::client::lock::{Recipe, Step};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::time::Instant;

/// The call or the watches of a recipe's current step.
#[derive(Clone, Debug)]
pub(crate) struct Runner {
    pub(crate) requester: Requester,
    stream: Stream,
}

impl Runner {
    pub(crate) fn new(requester: Requester) -> Self {
        Self { requester, stream: Stream::default() }
    }

    /// Whether the recipe waits for the deletion of a key.
    pub(crate) fn is_waiting(&self) -> bool {
        self.stream.ids().len() > 0
    }

    /// The watches for which it waits.
    pub(crate) fn watches(&self) -> Vec<WatchId> {
        self.stream.ids().collect()
    }

    /// Advances `recipe`, and returns its result once it has one.
    pub(crate) fn poll<R: Recipe>(
        &mut self,
        cx: &mut Context<'_>,
        recipe: &mut R,
    ) -> Result<Option<R::Output>, Error> {
        loop {
            let mut reply = None;
            if self.is_waiting() {
                let delivery = self.stream.follow(cx, self.requester.api).pop();
                let Some((_, result)) = delivery else { return Ok(None) };
                self.stream.close(cx);
                if !matches!(result, Err(Error::Compacted { .. })) {
                    result?;
                }
            } else if !self.requester.is_idle() {
                let Some(response) = self.requester.poll(cx) else { return Ok(None) };
                reply = Some(response?);
            }
            match recipe.advance(reply)? {
                Step::Call(request) => self.requester.start(cx, Call::new(request, Instant::MAX)),
                Step::Wait(watches) => {
                    watches.into_iter().for_each(|it| self.stream.add(cx, it));
                    cx.wake_at(cx.now);
                    return Ok(None);
                }
                Step::Done(output) => return Ok(Some(output)),
            }
        }
    }

    /// Abandons the current step.
    pub(crate) fn cancel(&mut self, cx: &mut Context<'_>) {
        self.requester.cancel(cx);
        self.stream.close(cx);
    }
}
