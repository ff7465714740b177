//! What a node does without being asked: the leader expires leases, compacts history and replicates
//! its settings, and every node frees compacted history and serves its watches.

use crate::id::{EntryId, Revision, Term};
use crate::raft::message::Payload;
use crate::replica::{PeerBody, Replica};
use crate::store::auth::Caller;
use crate::store::command::{Command, Settings, Write};
use crate::time::Instant;
use std::time::Duration;

/// How often a follower with watches renews its [`PeerBody::Subscribe`].
const SUBSCRIBE_INTERVAL: Duration = Duration::from_secs(1);

/// How long the leader announces commits promptly to a follower that has clients waiting for them.
pub(super) const SUBSCRIPTION: Duration = Duration::from_secs(3);

/// The timers of a node's maintenance.
#[derive(Clone, Debug, Default)]
pub(super) struct Maintenance {
    /// The leader's last proposal. It makes the next one only after that is applied.
    proposed: EntryId,
    /// When the leader next checks whether a command is due.
    check_at: Instant,
    /// The term and time of this follower's last subscription.
    subscribed: Option<(Term, Instant)>,
    /// Set when garbage collection finishes, until the node has considered taking a snapshot.
    pub(super) has_collected: bool,
}

impl Replica {
    /// As leader, proposes the maintenance command that is due, if any. Heartbeats wake a leader
    /// often enough that this needs no deadline of its own.
    pub(super) fn propose_maintenance(&mut self) {
        let Some(time) = self.raft.cluster_time(self.now) else { return };
        // Decide only from a state that includes all earlier terms and this leader's last proposal.
        let is_current =
            self.applied.term == self.raft.term() && self.applied >= self.maintenance.proposed;
        if !is_current || self.now < self.maintenance.check_at {
            return;
        }
        let sessions_max = u32::try_from(self.config.limits.sessions_max).unwrap_or(u32::MAX);
        let settings = Settings { cluster_version: self.next_cluster_version(), sessions_max };
        let write = if settings != self.store.settings() {
            Some(Write::Configure(settings))
        } else if let Some(bytes) = self.next_quota() {
            Some(Write::SetQuota { bytes })
        } else if self.store.next_tick().is_some_and(|due| due <= time) {
            Some(Write::Tick)
        } else {
            self.store
                .compaction_target(&self.config.limits, time)
                .map(|revision| Write::Compact { revision })
        };
        let command = write.map(|write| Command { session: None, write, caller: Caller::Node });
        let payload = command.map(|command| Payload::Command(command.encode()));
        match payload.map(|payload| self.raft.propose(self.now, payload)) {
            Some(Ok(id)) => self.maintenance.proposed = id,
            None | Some(Err(_)) => {
                self.maintenance.check_at = self.now + self.config.timing.heartbeat_interval / 2;
            }
        }
    }

    /// The oldest revision that a watch or a forwarded transaction may still need.
    fn pinned_revision(&self) -> Revision {
        let pins = [self.watchers.pinned_revision(), self.pending.pinned_revision()];
        pins.into_iter().flatten().min().unwrap_or(Revision(u64::MAX))
    }

    pub(super) fn has_garbage(&self) -> bool {
        // The result of a job replaces the store, and would undo the collection.
        self.applying.is_none()
            && self.store.has_garbage(Revision(u64::MAX))
            && self.store.has_garbage(self.pinned_revision())
    }

    /// Frees a bounded part of the compacted history.
    pub(super) fn collect_garbage(&mut self) {
        if self.has_garbage() {
            self.store.collect_garbage(self.pinned_revision(), self.config.limits.inline_work_max);
            self.maintenance.has_collected |= !self.store.has_garbage(Revision(u64::MAX));
        }
    }

    /// Delivers changes to watches. A follower with watches also asks the leader to announce
    /// commits at once; otherwise their events would wait for the next heartbeat.
    pub(super) fn serve_watches(&mut self) {
        self.watchers.dispatch(&self.store, &self.config.limits, &mut self.effects.watch);
        let (term, now) = (self.raft.term(), self.now);
        let is_fresh = |(of, at): (Term, Instant)| of == term && now - at < SUBSCRIBE_INTERVAL;
        if self.watchers.len() > 0
            && !self.maintenance.subscribed.is_some_and(is_fresh)
            && let Some(leader) = self.raft.leader().filter(|leader| *leader != self.config.id)
        {
            self.maintenance.subscribed = Some((term, now));
            self.send(leader, PeerBody::Subscribe);
        }
    }
}
