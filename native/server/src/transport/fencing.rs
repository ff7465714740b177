//! A node's fence, shared between the tasks that report to it.

use crate::view::Position;
use raft_kv_protocol::announcement::{Announcement, ForeignNode, Succession};
use raft_kv_replica::fencing::Fence;
use raft_kv_replica::startup::{Answer, Decision};
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, watch};
use tracing::warn;

/// A node's fence, and what it has heard.
#[derive(Debug)]
pub(crate) struct Fencing {
    fence: Mutex<Fence>,
    /// Notified when the fence may no longer be idle.
    pub(super) reported: Notify,
    /// Sent after each round and each announcement, even if it is unchanged.
    foreign_nodes: watch::Sender<Vec<ForeignNode>>,
    /// The succession that the node must store, once it has learned one.
    pub(crate) learned: watch::Sender<Option<Succession>>,
}

impl Fencing {
    pub(super) fn new(fence: Fence) -> Self {
        Self {
            fence: Mutex::new(fence),
            reported: Notify::new(),
            foreign_nodes: watch::Sender::default(),
            learned: watch::Sender::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Fence> {
        self.fence.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the fence of something that has happened, and resumes its rounds.
    pub(super) fn report(&self, report: impl FnOnce(&mut Fence)) {
        report(&mut self.lock());
        self.reported.notify_one();
    }

    /// See [`Fence::foreign_nodes`].
    pub(crate) fn foreign_nodes(&self) -> Vec<ForeignNode> {
        self.foreign_nodes.borrow().clone()
    }

    /// See [`Fence::contacts`].
    pub(crate) fn contacts(&self) -> BTreeSet<String> {
        self.lock().contacts().cloned().collect()
    }

    /// What a node at this `position` announces.
    pub(crate) fn announcement(&self, position: &Position) -> Announcement {
        self.lock().announcement(position.standing())
    }

    /// A receiver that sees a change whenever the [answers](Self::answers) may have changed.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<ForeignNode>> {
        let mut receiver = self.foreign_nodes.subscribe();
        receiver.mark_changed();
        receiver
    }

    /// See [`Fence::answers`].
    pub(crate) fn answers(&self) -> Vec<Answer> {
        self.lock().answers()
    }

    /// See [`Fence::decide`].
    pub(crate) fn decide(&self, position: &Position, answers: &[Answer]) -> Decision {
        self.lock().decide(position.standing(), answers)
    }

    pub(super) fn receive(&self, position: &Position, other: Announcement, called: Option<&str>) {
        if let Some(succession) = self.lock().receive(position.standing(), other, called) {
            self.learned.send_replace(Some(succession));
        }
        self.publish(position);
        self.reported.notify_one();
    }

    /// Publishes the foreign nodes, and logs each cluster that is new among them.
    pub(super) fn publish(&self, position: &Position) {
        let present = self.lock().foreign_nodes(position.standing());
        let earlier = self.foreign_nodes.send_replace(present.clone());
        let is_new = |it: &&ForeignNode| earlier.iter().all(|known| known.cluster != it.cluster);
        if let Some(other) = present.iter().find(is_new).filter(|_| position.has_data) {
            warn!(
                "node {} at {} belongs to cluster {}, which is {}; the two refuse each other; \
                 check the members' addresses, and see raft-cli doctor",
                other.node,
                other.address.escape_debug(),
                other.cluster,
                other.relation.describe()
            );
        }
    }

    /// Whether an authenticated peer has lately announced exactly this.
    pub(super) fn has_heard(&self, other: &Announcement) -> bool {
        self.answers().iter().any(|answer| answer.announcement() == Some(other))
    }
}
