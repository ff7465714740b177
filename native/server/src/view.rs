//! What the driver publishes about the replica, so that other tasks can read it without a request.

mod recollection;

pub(crate) use recollection::Recollection;

use raft_kv_consensus::{Configuration, Event, Goal, Raft};
use raft_kv_disk::startup::recovery::{Content, Inspected};
use raft_kv_protocol::announcement::{LastWrite, Standing};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, NodeId, Revision};
use raft_kv_replica::startup::Halt;
use raft_kv_replica::{Availability, Freshness, Overview, Replica};
use raft_kv_store::auth::Auth;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{SetOnce, watch};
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
    halted: SetOnce<Halt>,
    confirmed: SetOnce<()>,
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

/// An owned [`Standing`].
#[derive(Clone, Debug, Default)]
pub struct Position {
    pub(crate) configuration: Configuration,
    pub(crate) has_formed: bool,
    pub(crate) has_data: bool,
    pub(crate) has_leader: bool,
    pub(crate) last_write: LastWrite,
    /// See [`Inspection::is_vouched_for`](raft_kv_consensus::Inspection::is_vouched_for).
    pub(crate) is_vouched_for: bool,
}

impl Position {
    pub(crate) fn of(replica: &Replica) -> Self {
        let Standing { configuration, has_formed, has_data, has_leader, last_write } =
            replica.standing();
        let is_vouched_for = replica.raft().inspect().is_vouched_for();
        Self {
            configuration: configuration.clone(),
            has_formed,
            has_data,
            has_leader,
            last_write,
            is_vouched_for,
        }
    }

    /// The position of a node that has yet to start on the `inspected` directory.
    pub(crate) fn before_start(inspected: &Inspected) -> Self {
        let Content::Intact(recovered) = &inspected.content else {
            return Self { has_data: !inspected.has_no_log(), ..Self::default() };
        };
        Self {
            configuration: recovered.configuration().cloned().unwrap_or_default(),
            has_formed: recovered.has_formed(),
            has_data: !inspected.has_no_log(),
            ..Self::default()
        }
    }

    pub(crate) fn standing(&self) -> Standing<'_> {
        let Self { ref configuration, has_formed, has_data, has_leader, last_write, .. } = *self;
        Standing { configuration, has_formed, has_data, has_leader, last_write }
    }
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
        for event in events {
            match event {
                Event::Diverged { .. } => _ = self.halted.set(Halt::Diverged),
                Event::HoldsLostWrites { .. } => _ = self.halted.set(Halt::LostWrites),
                Event::Confirmed => _ = self.confirmed.set(()),
                _ => {}
            }
        }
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

    /// Whether the node has stopped serving, because its state differs from the majority's.
    pub(crate) fn has_diverged(&self) -> bool {
        self.halted.initialized()
    }

    /// Resolves once the node [has diverged](Self::has_diverged), to the way in which it has.
    pub(crate) async fn halted(&self) -> Halt {
        *self.halted.wait().await
    }

    /// Resolves once a node that has started unconfirmed is confirmed.
    pub(crate) async fn confirmed(&self) {
        self.confirmed.wait().await;
    }
}

/// Sets `cell` and returns its previous value, unless that is the same.
fn update<T: PartialEq>(cell: &watch::Sender<T>, value: T) -> Option<T> {
    let has_changed = *cell.borrow() != value;
    has_changed.then(|| cell.send_replace(value))
}
