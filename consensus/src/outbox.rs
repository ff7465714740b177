//! Outgoing messages, held back until the term and vote they depend on are durable.
//!
//! Every message carries its sender's term and may carry its vote. A node that lost either in a
//! crash could vote twice in one term or accept a deposed leader. Messages sent after a change of
//! term or vote therefore wait for the fsync of that change. Earlier messages are not delayed.

use crate::collections::queue::Queue;
use crate::id::{NodeId, WriteSeq};
use crate::injected::{Bug, injected};
use crate::message::Message;

/// Messages that are ready to send, and messages that wait for a disk write.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    ready: Vec<(NodeId, Message)>,
    held: Queue<WriteSeq, (NodeId, Message)>,
    held_max: usize,
    /// The write that contains the latest change of term or vote.
    required: WriteSeq,
    /// The latest completed write.
    durable: WriteSeq,
}

impl Outbox {
    /// Creates an outbox that holds up to `held_max` messages, and drops further ones.
    pub(crate) fn new(held_max: usize) -> Self {
        Self { held_max, ..Self::default() }
    }

    /// Holds all further messages until write `seq` is durable.
    pub(crate) fn hold_until(&mut self, seq: WriteSeq) {
        self.required = seq;
    }

    /// Whether the current term and vote are durable, so that messages are sent without delay.
    pub(crate) fn is_open(&self) -> bool {
        self.durable >= self.required
    }

    /// Queues a message: as ready if the outbox is open, otherwise as held.
    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        if self.is_open() || injected(Bug::VotesBeforeDurable) {
            self.ready.push((to, message));
        } else if self.held.len() < self.held_max {
            self.held.push(self.required, (to, message));
        }
    }

    /// Releases the messages that were waiting for writes up to `seq`.
    pub(crate) fn persisted(&mut self, seq: WriteSeq) {
        self.durable = self.durable.max(seq);
        while let Some(message) = self.held.pop_up_to(seq) {
            self.ready.push(message);
        }
    }

    /// Takes the messages that are ready to send.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = (NodeId, Message)> {
        self.ready.drain(..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Incarnation, Term};
    use crate::message::Body;

    #[test]
    fn held_messages_are_bounded_while_the_disk_hangs() {
        let mut outbox = Outbox::new(4);
        outbox.hold_until(WriteSeq(1));
        for _ in 0..8 {
            let message = Message {
                term: Term(1),
                cluster_incarnation: Incarnation(1),
                recipient: Incarnation(2),
                body: Body::TimeoutNow,
            };
            outbox.send(NodeId(2), message);
        }
        assert!(outbox.take().next().is_none());
        outbox.persisted(WriteSeq(1));
        assert_eq!(outbox.take().count(), 4);
    }
}
