//! A node's [lifecycle](raft_kv_replica::lifecycle), shared between the tasks that report to it.

use raft_kv_protocol::announcement::{Announcement, ForeignNode};
use raft_kv_protocol::recovery::Order;
use raft_kv_replica::Standing;
use raft_kv_replica::lifecycle::{Event, Fence, Running};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, oneshot};
use tracing::warn;

/// An operator's order, and who waits for its result.
pub(crate) type PendingOrder = (Order, oneshot::Sender<Result<(), String>>);

/// A running node's lifecycle, and what has yet to reach it.
#[derive(Debug)]
pub(crate) struct Life {
    running: Mutex<Running>,
    orders: Mutex<Vec<PendingOrder>>,
    /// As of the latest decision.
    foreign_nodes: Mutex<Vec<ForeignNode>>,
    /// Notified when the node must decide again.
    pub(crate) changed: Notify,
    /// Notified when the fence may no longer be idle.
    pub(crate) contacted: Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Life {
    pub(crate) fn new(running: Running) -> Self {
        let (orders, foreign_nodes, changed, contacted) = Default::default();
        Self { running: Mutex::new(running), orders, foreign_nodes, changed, contacted }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Running> {
        lock(&self.running)
    }

    pub(crate) fn report(&self, event: Event) {
        self.lock().report(event);
        self.changed.notify_one();
    }

    /// Tells the fence of something that has happened, and resumes its rounds.
    pub(crate) fn report_contact(&self, report: impl FnOnce(&mut Fence)) {
        report(&mut self.lock().fence);
        self.contacted.notify_one();
        self.changed.notify_one();
    }

    /// Resolves once the node has durably taken `order`, or has declined it for the given reason.
    pub(crate) async fn order(&self, order: Order) -> Result<(), String> {
        let (sender, result) = oneshot::channel();
        lock(&self.orders).push((order, sender));
        self.changed.notify_one();
        result.await.unwrap_or_else(|_| Err("it is restarting".to_owned()))
    }

    pub(crate) fn take_orders(&self) -> Vec<PendingOrder> {
        std::mem::take(&mut lock(&self.orders))
    }

    /// See [`Fence::foreign_nodes`].
    pub(crate) fn foreign_nodes(&self) -> Vec<ForeignNode> {
        lock(&self.foreign_nodes).clone()
    }

    /// What a node with this `standing` announces.
    pub(crate) fn announcement(&self, standing: &Standing) -> Announcement {
        self.lock().fence.announcement(standing)
    }

    pub(crate) fn receive(&self, standing: &Standing, other: Announcement, called: Option<&str>) {
        self.report_contact(|fence| fence.receive(standing, other, called));
    }

    /// Publishes the foreign nodes, and logs each cluster that is new among them.
    pub(crate) fn publish(&self, standing: &Standing) {
        let present = self.lock().fence.foreign_nodes(standing);
        let earlier = std::mem::replace(&mut *lock(&self.foreign_nodes), present.clone());
        let is_new = |it: &&ForeignNode| earlier.iter().all(|known| known.cluster != it.cluster);
        if let Some(other) = present.iter().find(is_new).filter(|_| standing.has_data) {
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
    pub(crate) fn has_heard(&self, other: &Announcement) -> bool {
        self.lock().fence.answers().iter().any(|answer| answer.announcement() == Some(other))
    }
}
