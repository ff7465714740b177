//! What the driver publishes about the replica, so that other tasks can read it without a request.

mod recollection;

pub(crate) use recollection::Recollection;

use raft_kv_consensus::{Configuration, Event, Goal, Hold, Holds, Raft};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, NodeId, Revision};
use raft_kv_replica::{Availability, Freshness, Overview, Replica};
use raft_kv_store::auth::Auth;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::sync::watch;
use tracing::{info, warn};

/// The replica's state as of its latest effects. Each value has its own cell, so that a new
/// revision wakes no task that waits for something else.
#[derive(Debug, Default)]
pub(crate) struct ReplicaView {
    known_commit: AtomicU64,
    revision: AtomicU64,
    compact_revision: AtomicU64,
    auth: watch::Sender<Auth>,
    leader: watch::Sender<Option<NodeId>>,
    /// While a store is being loaded, this keeps the last entry of the previous one.
    freshness: watch::Sender<Freshness>,
    availability: watch::Sender<Availability>,
    /// `None` until the driver has run once.
    overview: watch::Sender<Option<Overview>>,
    membership: watch::Sender<Membership>,
    has_started: watch::Sender<bool>,
    knows_users: AtomicBool,
    /// See [`Inspection::holds`](raft_kv_consensus::Inspection::holds).
    pub(crate) holds: watch::Sender<Holds>,
    /// What the node keeps for its next start.
    pub(crate) recollection: watch::Sender<Recollection>,
}

/// The members, as clients should see them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Membership {
    /// The committed configuration, since a later one may yet be dropped. Before the first commit,
    /// it is the initial one.
    pub(crate) listed: Configuration,
    /// Whether the latest configuration has this node as a learner that stays one.
    pub(crate) is_learner: bool,
    /// The index of that configuration, if it is committed.
    settled_at: Option<Index>,
}

impl ReplicaView {
    /// Updates the view. The driver must call this before it sends the responses of `replica`.
    pub(crate) fn publish(
        &self,
        replica: &Replica,
        availability: Option<Availability>,
        events: &[Event],
    ) {
        let (raft, store) = (replica.raft(), replica.store());
        self.known_commit.store(raft.inspect().known_commit().0, Relaxed);
        self.revision.store(store.revision().0, Relaxed);
        self.compact_revision.store(store.compact_revision().0, Relaxed);
        let version = |auth: &Auth| (auth.generation(), auth.bcrypt_cost());
        if version(&self.auth.borrow()) != version(store.auth()) {
            self.auth.send_replace(store.auth().clone());
        }
        update(&self.leader, raft.leader());
        self.publish_membership(raft, events);
        // After the revision, because a reader of both must not pair a new term with an old one.
        let mut freshness = replica.freshness();
        if raft.inspect().is_loading() {
            freshness.applied = self.freshness().applied;
        }
        update(&self.freshness, freshness);
        // After the users, because readers take them as final once the node has started.
        update(&self.has_started, !replica.is_starting());
        if let Some(previous) = availability.and_then(|it| update(&self.availability, it)) {
            if self.is_unavailable() && replica.has_complete_state() {
                warn!("ending watches and refusing gRPC connections: {}", Error::Unavailable);
            } else if previous == Availability::Unavailable {
                info!("accepting watches and gRPC connections");
            }
        }
        self.knows_users.store(replica.knows_users(), Release);
        update(&self.holds, raft.inspect().holds());
    }

    /// Updates what probes read. The driver must call this before it sends the responses to the
    /// entries that `replica` has applied.
    pub(crate) fn publish_overview(&self, overview: Overview) {
        self.overview.send_if_modified(|known| known.replace(overview).is_none());
    }

    fn publish_membership(&self, raft: &Raft, events: &[Event]) {
        let index = raft.inspect().configuration_index();
        let is_adopted = |event: &Event| matches!(event, Event::ConfigurationAdopted { .. });
        if self.membership.borrow().settled_at == Some(index) && !events.iter().any(is_adopted) {
            return;
        }
        let (latest, committed) = (raft.configuration(), raft.inspect().committed_configuration());
        let settled_at = (index <= raft.commit_index()).then_some(index);
        let lists_latest = settled_at.is_some() || committed.members.is_empty();
        self.membership.send_replace(Membership {
            listed: if lists_latest { latest } else { committed }.clone(),
            is_learner: latest.learners.get(&raft.id()) == Some(&Goal::Stay),
            settled_at,
        });
    }

    /// The latest overview. It waits only for a driver that has yet to run.
    pub(crate) async fn overview(&self) -> Overview {
        let mut overviews = self.overview.subscribe();
        let overview = overviews.wait_for(Option::is_some).await;
        overview.ok().and_then(|it| it.clone()).expect("this view is the sender")
    }

    /// The members, once there is an [overview](Self::overview).
    pub(crate) fn membership(&self) -> watch::Ref<'_, Membership> {
        self.membership.borrow()
    }

    /// The highest index known to be committed, which may be beyond the local log.
    pub(crate) fn known_commit(&self) -> Index {
        Index(self.known_commit.load(Relaxed))
    }

    /// The store's revision. It is at least that of every response sent so far, unless the node
    /// [lacks its own writes](Freshness::lacks_own_writes).
    pub(crate) fn revision(&self) -> Revision {
        Revision(self.revision.load(Relaxed).max(1))
    }

    /// Whether the store has ever been compacted.
    pub(crate) fn is_compacted(&self) -> bool {
        self.compact_revision.load(Relaxed) > 0
    }

    /// The users and roles. The driver cannot change them while the result is held.
    pub(crate) fn auth(&self) -> watch::Ref<'_, Auth> {
        self.auth.borrow()
    }

    pub(crate) fn watch_auth(&self) -> watch::Receiver<Auth> {
        self.auth.subscribe()
    }

    pub(crate) fn freshness(&self) -> Freshness {
        *self.freshness.borrow()
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        *self.leader.borrow()
    }

    /// Whether the node must send its clients to other nodes.
    pub(crate) fn is_unavailable(&self) -> bool {
        *self.availability.borrow() == Availability::Unavailable
    }

    /// Resolves once the node has this availability.
    pub(crate) async fn becomes(&self, availability: Availability) {
        let _ = self.availability.subscribe().wait_for(|current| *current == availability).await;
    }

    /// See [`Replica::is_starting`].
    pub(crate) fn is_starting(&self) -> bool {
        !*self.has_started.borrow()
    }

    /// Waits while the node is starting, and cannot tell yet whether it will serve or fall behind.
    pub(crate) async fn has_started(&self, timeout: Duration) {
        let mut has_started = self.has_started.subscribe();
        tokio::select! {
            biased;
            _ = has_started.wait_for(|has_started| *has_started) => {}
            () = self.becomes(Availability::Unavailable) => {}
            () = tokio::time::sleep(timeout) => {}
        }
    }

    /// See [`Replica::knows_users`].
    pub(crate) fn knows_users(&self) -> bool {
        self.knows_users.load(Acquire)
    }

    /// Whether the node is held, or would be without a leader.
    pub(crate) fn has_holds(&self) -> bool {
        *self.holds.borrow() != Holds::default()
    }

    /// Whether the node is held, because its state or its history differs from the majority's.
    pub(crate) fn has_diverged(&self) -> bool {
        let holds = *self.holds.borrow();
        holds.contains(Hold::Diverged) || holds.contains(Hold::LostWrites)
    }
}

/// Sets `cell` and returns its previous value, unless that is the same.
fn update<T: PartialEq>(cell: &watch::Sender<T>, value: T) -> Option<T> {
    let has_changed = *cell.borrow() != value;
    has_changed.then(|| cell.send_replace(value))
}
