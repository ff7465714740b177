//! What a node does without being asked: the leader compacts history and replicates its settings,
//! and every node serves its watches.

use crate::fair::Accounts;
use crate::id::{EntryId, Term};
use crate::replica::{PeerBody, Replica};
use crate::request::Reply;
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
    /// The last proposal of each of the [`TASKS`], which makes no other until that is applied.
    proposed: [EntryId; TASKS.len()],
    /// When the leader next checks whether a command is due.
    check_at: Instant,
    /// The term and time of this follower's last subscription.
    subscribed: Option<(Term, Instant)>,
}

/// Each returns the command that a leader should propose, if any. None waits for another.
const TASKS: [fn(&mut Replica) -> Option<Write>; 3] =
    [Replica::next_settings, Replica::next_quota, Replica::next_compaction];

impl Replica {
    /// As leader, proposes the maintenance commands that are due. Heartbeats wake a leader often
    /// enough that this needs no deadline of its own.
    pub(super) fn propose_maintenance(&mut self) {
        self.poll_ticks();
        self.report_disk_quota();
        self.publish_profile();
        if !self.is_current_leader() || self.now < self.maintenance.check_at {
            return;
        }
        self.maintenance.check_at = self.now + self.config.timing.heartbeat_interval / 2;
        for (number, task) in TASKS.into_iter().enumerate() {
            if self.applied >= self.maintenance.proposed[number]
                && let Some(id) = task(self).and_then(|write| self.propose_own(write))
            {
                self.maintenance.proposed[number] = id;
            }
        }
    }

    /// Whether this node is the leader, and its state includes all earlier terms.
    pub(super) fn is_current_leader(&self) -> bool {
        self.raft.leader() == Some(self.config.id) && self.applied.term == self.raft.term()
    }

    /// Proposes a command of the leader itself. Returns `None` if it has to be tried again.
    pub(super) fn propose_own(&mut self, write: Write) -> Option<EntryId> {
        self.propose(Command::of(Caller::Node, None, write)).ok()
    }

    fn next_settings(&mut self) -> Option<Write> {
        let sessions_max = self.store.sessions_max(&self.config.limits);
        let settings = Settings { cluster_version: self.next_cluster_version(), sessions_max };
        (settings != self.store.settings()).then_some(Write::Configure(settings))
    }

    fn next_compaction(&mut self) -> Option<Write> {
        let time = self.raft.cluster_time(self.now)?;
        let revision = self.store.compaction_target(&self.config.limits, time)?;
        Some(Write::Compact { revision }).filter(|write| self.store.check_alarms(write).is_ok())
    }

    /// Takes note of a command that has been applied successfully.
    pub(super) fn note_applied(&mut self, id: EntryId, command: &Command) {
        match command.write {
            Write::Tick | Write::RenewAll => self.ticks.on_applied(id, self.raft.term()),
            Write::Configure(_) => {
                if let Some((origin, _)) = self.pending.take_change(id) {
                    self.respond(origin, Ok(Reply::Done { revision: self.store.revision() }));
                }
            }
            Write::RecordBackup(record) => self.state_checks.on_backup(record),
            // A client that compacts wants the memory back, whatever that means for watches.
            Write::Compact { revision }
                if command.session.is_some() || command.caller != Caller::Node =>
            {
                self.garbage.release(revision);
            }
            _ => {}
        }
    }

    /// Delivers changes to watches. A follower with watches also asks the leader to announce
    /// commits at once; otherwise their events would wait for the next heartbeat.
    pub(super) fn serve_watches(&mut self, accounts: &mut dyn Accounts) {
        self.watchers.dispatch(&self.store, &self.config.limits, accounts, &mut self.effects.watch);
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
