//! What a driver can read from a replica.

use crate::Availability;
use crate::Freshness;
use crate::Replica;
use crate::Standing;
use raft_kv_consensus::{DiskHealth, Entry, NotReady, Progress, Raft, SnapshotMeta};
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::api::Alarm;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::id::{Incarnation, Index, NodeId};
use raft_kv_protocol::request::{
    FollowerStatus, FullDisk, Resources, Status, StoreStatus, TxnLimits, Waits,
};
use raft_kv_store::Store;
use raft_kv_store::capacity::write_bytes_max;
use raft_kv_store::journal::undo::UndoSettings;
use raft_kv_store::values::CorruptFile;
use std::time::Duration;

/// The few parts of a [`Status`] that probes ask for all the time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overview {
    /// See [`Status::commit_index`].
    pub commit_index: Index,
    /// See [`Status::store`].
    pub store: StoreStatus,
    /// Whether the node's disk is [full](DiskHealth::Full).
    pub is_disk_full: bool,
    /// See [`Status::alarms`].
    pub alarms: Vec<Alarm>,
    /// The members whose state has differed from that of the others.
    pub suspects: Vec<NodeId>,
}

/// Read-only accessors.
impl Replica {
    /// What a driver publishes, so that probes need not wait for its loop.
    pub fn overview(&self) -> Overview {
        Overview {
            commit_index: self.state.raft.commit_index(),
            store: self.store_status(),
            is_disk_full: self.disk_health() == DiskHealth::Full,
            alarms: self.state.store.alarms().collect(),
            suspects: self.state_checks.status(&self.state).suspects,
        }
    }

    /// What the node's [lifecycle](crate::lifecycle) must know of it.
    pub fn standing(&self) -> Standing {
        let (raft, inspection) = (&self.state.raft, self.state.raft.inspect());
        let last_write = (!inspection.is_loading()).then(|| self.state.store.last_write());
        Standing {
            configuration: raft.configuration().clone(),
            has_formed: inspection.cluster_incarnation() != Incarnation::UNKNOWN,
            has_data: raft.log().last_index() > Index(0),
            is_loading: inspection.is_loading()
                || self.state.applied.index < self.state.restored_commit,
            has_leader: raft.leader().is_some(),
            last: raft.log().last(),
            last_write: last_write.unwrap_or_default(),
            holds: inspection.holds(),
            hold: inspection.hold(),
            is_vouched_for: inspection.is_vouched_for(),
            contradicted_by: self.witness.iter().flat_map(|witness| witness.forked()).collect(),
        }
    }

    /// The entries after the applied ones. They may have been acknowledged, although this node does
    /// not know that they are committed.
    pub fn unapplied_entries(&self) -> Vec<Entry> {
        let indexes = (self.state.applied.index.0 + 1..).map(Index);
        indexes.map_while(|index| self.state.raft.log().entry(index)).cloned().collect()
    }

    /// Whether the store has the users of a complete state of the cluster, even if the node is
    /// held.
    pub fn knows_users(&self) -> bool {
        self.state.knows_users()
    }

    /// How recent the state is from which the node answers.
    pub fn freshness(&self) -> Freshness {
        Freshness::of(&self.state, self.tracker.has_caught_up())
    }

    /// The node's current status, as shown by `raft-cli status`.
    pub fn status(&self) -> Status {
        let raft = &self.state.raft;
        let follower = |(node, progress): (&NodeId, &Progress)| FollowerStatus {
            node: *node,
            match_index: progress.match_index,
            last_contact_ms: progress
                .heard_at
                .map(|at| u64::try_from((self.state.now - at).as_millis()).unwrap_or(u64::MAX)),
        };
        Status {
            node: raft.id(),
            role: raft.role_name(),
            term: raft.term(),
            leader: raft.leader(),
            last_index: raft.log().last_index(),
            durable_index: raft.log().durable(),
            commit_index: raft.commit_index(),
            applied_index: if raft.inspect().is_loading() {
                Index(0)
            } else {
                self.state.applied.index
            },
            snapshot_index: raft.snapshot_last().index,
            keys: self.state.store.len() as u64,
            store: self.store_status(),
            disk: self.disk_health(),
            full_disk: self.full_disk(),
            undo: Some(self.storage.undo_status(&self.state)),
            resources: Resources::default(),
            configuration: raft.configuration().clone(),
            followers: raft.inspect().followers().map(follower).collect(),
            configuration_index: raft.inspect().configuration_index(),
            not_ready: self.not_ready(),
            state_check: self.state_checks.status(&self.state),
            alarms: self.state.store.alarms().collect(),
            backups: self.state.store.backups(),
            first_cluster: self.state.store.lineage(raft.configuration()).first_cluster,
            wall_time_lead_seconds: self.state.store.wall_time_lead().as_secs(),
            waits: self.waits(),
            txn_limits: TxnLimits {
                operations_max: self.state.config.limits.txn_ops_max as u64,
                bytes_max: write_bytes_max(self.state.store.smaller_limit())
                    .min(self.state.config.limits.request_bytes_max)
                    as u64,
            },
        }
    }

    /// The disk of this node that has no space left, if there is one.
    pub fn full_disk(&self) -> Option<FullDisk> {
        self.storage.full_disk(&self.state)
    }

    /// Raft knows only the writes of the log. A read that hangs makes the disk as useless.
    fn disk_health(&self) -> DiskHealth {
        match self.state.raft.inspect().disk_health() {
            DiskHealth::Healthy if self.storage.has_hung_read(&self.state) => DiskHealth::Hung,
            health => health,
        }
    }

    fn not_ready(&self) -> Vec<NotReady> {
        let mut reasons = self.state.raft.inspect().not_ready(self.state.applied.index);
        if self.disk_health() == DiskHealth::Hung && !reasons.contains(&NotReady::DiskHung) {
            reasons.push(NotReady::DiskHung);
        }
        if reasons.is_empty() && self.state.store.awaits_first_revision() {
            reasons.push(NotReady::CatchingUp);
        }
        reasons.extend(self.speed_check.is_slow().then_some(NotReady::Slow));
        reasons
    }

    /// The part of the status that describes the store.
    pub fn store_status(&self) -> StoreStatus {
        let (store, (history_evictions, reach)) = (&self.state.store, self.early_evictions());
        let (oldest_revision, oldest_time) = store.oldest();
        let capacity_bytes = store.disk_limit();
        let nearest_limit = store.nearest_limit();
        let mut status = StoreStatus {
            revision: store.revision(),
            compact_revision: store.compact_revision(),
            bytes: store.footprint().retained_bytes(),
            used_bytes: store.footprint().logical_bytes(),
            quota_bytes: store.quota().into_iter().chain(capacity_bytes).min(),
            capacity_bytes,
            memory_limit_bytes: store.memory_limit(),
            memory_used_bytes: store.footprint().used_of(Limit::Memory),
            nearest_limit,
            leases: store.lease_count() as u64,
            watches: self.watchers.len() as u64,
            cluster_version: self.state.cluster_version(),
            history_evictions,
            history_cut_to_seconds: reach.map(|reach| reach.as_secs()),
            oldest_revision,
            oldest_time,
            undo_bytes: self.storage.undo.bytes(),
            stored_bytes: self.storage.stored_bytes(&self.state),
            values: self.storage.value_status(&self.state),
        };
        if nearest_limit != Limit::Quota {
            status.used_bytes = status
                .scale_to_quota(store.footprint().used_of(nearest_limit), status.limit_bytes());
        }
        status
    }

    /// Whether the store is a complete, though possibly old, state of the cluster. It is not before
    /// the node has applied its own admission, or while it replays its log after a restart.
    pub fn has_complete_state(&self) -> bool {
        self.state.has_complete_state()
    }

    /// How writes have waited at this node, and how it has stalled.
    pub fn waits(&self) -> Waits {
        self.storage.stalls.report(&self.state, self.writes.waits(&self.state))
    }

    /// This node's limits.
    pub fn limits(&self) -> &Limits {
        &self.state.config.limits
    }

    /// The store, with all entries up to [`Replica::applied_index`] applied. It has no keys while
    /// the node [is loading](raft_kv_consensus::Inspection::is_loading).
    pub fn store(&self) -> &Store {
        &self.state.store
    }

    /// The applied state with the latest configuration. Takes constant time. Returns `None` while
    /// the state is being loaded. A driver that keeps it steps
    /// [`Input::Backup`](crate::Input::Backup) instead.
    pub fn clone_state(&self) -> Option<Snapshot> {
        let time = self.state.applied_time();
        let configuration = self.state.raft.configuration();
        let meta =
            SnapshotMeta { last: self.state.applied, time, configuration: configuration.clone() };
        (!self.state.raft.inspect().is_loading())
            .then(|| Snapshot { meta, store: self.state.store.clone() })
    }

    /// How this node keeps its undo history, unless that is turned off.
    pub fn undo_settings(&self) -> Option<UndoSettings> {
        self.storage.undo.settings()
    }

    /// Whether responses on watch streams are waiting for cold values. They were chosen, and
    /// checked against the permissions, in an earlier state.
    pub fn holds_watch_responses(&self) -> bool {
        self.watchers.is_loading()
    }

    /// The file of the latest value that could not be read, if there has been one.
    pub fn last_corruption(&self) -> Option<CorruptFile> {
        self.storage.last_corruption()
    }

    /// The Raft state.
    pub fn raft(&self) -> &Raft {
        &self.state.raft
    }

    /// The index of the last entry applied to the store.
    pub fn applied_index(&self) -> Index {
        self.state.applied.index
    }

    /// What the node can do for its clients, as of the last call to [`Replica::effects`].
    pub fn availability(&self) -> Availability {
        self.tracker.current()
    }

    /// Whether the node may still lack what the cluster did before its start, including new users.
    /// It must not yet refuse anyone's credentials.
    pub fn is_starting(&self) -> bool {
        self.tracker.is_starting(&self.state)
    }

    /// Whether the node waits for a report on a checkpoint.
    pub fn awaits_checkpoint(&self) -> bool {
        self.storage.checkpoints.is_in_progress()
    }

    /// Whether a write of the log waits for the progress of a checkpoint, a transfer or a backup.
    pub fn holds_writes(&self) -> bool {
        self.storage.holds_writes()
    }

    /// The cluster version as of the last applied entry, or 0 if no leader has chosen one yet.
    pub fn cluster_version(&self) -> u32 {
        self.state.cluster_version()
    }

    /// Whether a hold has [stopped](raft_kv_consensus::Hold::stops) this node.
    pub(crate) fn is_stopped(&self) -> bool {
        self.state.raft.inspect().is_stopped()
    }

    /// How often the capacity has forced out history that the retention promises to keep. If it did
    /// so in the last 10 minutes, also how far back the history then reached.
    pub(crate) fn early_evictions(&self) -> (u64, Option<Duration>) {
        self.garbage.early_evictions(&self.state)
    }
}
