//! What a node does without being asked: the leader compacts history and replicates its settings,
//! and a follower with watches subscribes to commits.

use crate::settings::quota::Quotas;
use crate::settings::version::Versions;
use crate::state::State;
use crate::storage::Storage;
use raft_kv_protocol::api::{Settings, Write};
use raft_kv_protocol::id::{EntryId, Term};
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// How often a follower with watches renews its subscription.
const SUBSCRIBE_INTERVAL: Duration = Duration::from_secs(1);

/// How long the leader announces commits promptly to a follower that has clients waiting for them.
pub(crate) const SUBSCRIPTION: Duration = Duration::from_secs(3);

/// The timers of a node's maintenance.
#[derive(Clone, Debug, Default)]
pub(crate) struct Maintenance {
    /// The last proposal of each [`Task`], which makes no other until that is applied.
    proposed: [EntryId; 4],
    /// When the leader next checks whether a command is due.
    check_at: Instant,
    /// The term and time of this follower's last subscription.
    subscribed: Option<(Term, Instant)>,
}

/// What a leader keeps up to date. None waits for another.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Task {
    Settings,
    Capacity,
    Quota,
    Compaction,
}

impl Maintenance {
    /// The commands that a leader should propose now. Heartbeats wake a leader often enough that
    /// this needs no deadline of its own.
    pub(crate) fn poll(
        &mut self,
        state: &State,
        versions: &Versions,
        quotas: &Quotas,
        storage: &Storage,
    ) -> Vec<(Task, Write)> {
        if !state.is_current_leader() || state.now < self.check_at {
            return Vec::new();
        }
        self.check_at = state.now + state.config.timing.heartbeat_interval / 2;
        let command = |task| match task {
            _ if state.applied < self.proposed[task as usize] => None,
            Task::Settings => next_settings(state, versions.next_cluster_version(state)),
            Task::Capacity => quotas.capacity_correction(state, storage),
            Task::Quota => quotas.quota_correction(state),
            Task::Compaction => next_compaction(state),
        };
        let tasks = [Task::Settings, Task::Capacity, Task::Quota, Task::Compaction];
        tasks.into_iter().filter_map(|task| Some((task, command(task)?))).collect()
    }

    pub(crate) fn on_proposed(&mut self, task: Task, id: EntryId) {
        self.proposed[task as usize] = id;
    }

    /// Whether a node with watches should now ask its leader to announce commits at once. Their
    /// events would otherwise wait for the next heartbeat.
    pub(crate) fn poll_subscription(&mut self, state: &State) -> bool {
        let term = state.raft.term();
        let now = state.now;
        let is_fresh = |(of, at): (Term, Instant)| of == term && now - at < SUBSCRIBE_INTERVAL;
        let is_due = !self.subscribed.is_some_and(is_fresh) && state.remote_leader().is_some();
        if is_due {
            self.subscribed = Some((term, now));
        }
        is_due
    }
}

fn next_settings(state: &State, cluster_version: u32) -> Option<Write> {
    let sessions_max = state.store.sessions_max(&state.config.limits);
    let settings = Settings { cluster_version, sessions_max };
    // Any command makes a restored store jump, and its clients wait for that.
    let is_due = settings != state.store.settings() || state.store.awaits_first_revision();
    is_due.then_some(Write::Configure(settings))
}

fn next_compaction(state: &State) -> Option<Write> {
    let time = state.raft.inspect().cluster_time(state.now)?;
    let revision = state.store.compaction_target(&state.config.limits, time)?;
    Some(Write::Compact { revision }).filter(|write| state.store.check_alarms(write).is_ok())
}
