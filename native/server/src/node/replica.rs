//! Restores a node's replica from what it has recovered, and starts its writer thread.

use super::{bootstrap, capacity};
use crate::api::Api;
use raft_kv_consensus::{Extensions, Holds, Member};
use raft_kv_disk::error::NodeError;
use raft_kv_disk::fatal::Fatal;
use raft_kv_disk::files::undo;
use raft_kv_disk::identity::random;
use raft_kv_disk::log::writer::{self, DiskState, OpenLog, WriterHandle, disk_error};
use raft_kv_disk::startup::recovery::{Opened, StoredState};
use raft_kv_disk::startup::restored;
use raft_kv_log::wal::{SEGMENT_BYTES, Wal};
use raft_kv_net::clock::Clock;
use raft_kv_protocol::id::{Incarnation, Index, Revision};
use raft_kv_replica::{Config, Recall, Replica, link};
use std::thread::JoinHandle;
use tokio::sync::watch;

/// What a node has found out during its start, apart from its log.
pub(super) struct Start<'a> {
    pub(super) holds: Holds,
    pub(super) recall: Recall,
    pub(super) capacity: capacity::Own,
    /// The state that the replica will load, unless it starts from an empty one.
    pub(super) state: Option<&'a mut StoredState>,
}

/// A replica, and the thread that writes its log.
pub(super) struct Restored {
    pub(super) replica: Replica,
    pub(super) writer: WriterHandle,
    pub(super) disk_state: watch::Receiver<DiskState>,
    pub(super) thread: JoinHandle<()>,
}

pub(super) fn restore(
    api: &Api,
    fatal: &Fatal,
    opened: Opened,
    clock: Clock,
    start: Start<'_>,
) -> Result<Restored, NodeError> {
    let options = &api.settings.options;
    let Opened { dir, identity, durable, replayed, log, spares, .. } = opened;

    let snapshot_end = durable.snapshot.as_ref().map_or(0, |meta| meta.last.index.0);
    let log_end = Index(snapshot_end + durable.entries.len() as u64);
    let undo = undo::settings(&dir, &identity, log_end, options.undo_retention, options.undo_bytes)
        .map_err(|error| disk_error("record the undo retention in", dir.path(), &error))?;
    let mut skipped = Default::default();
    if let Some(state) = start.state {
        // The load must not free the changes that the journal lacks.
        state.undo = undo;
        skipped = state.skipped;
    }

    let initial_members = identity.initial_members().map(|(id, address)| Member {
        id,
        address: address.to_owned(),
        incarnation: Incarnation::UNKNOWN,
    });
    let config = Config {
        id: identity.node,
        incarnation: identity.incarnation,
        initial_members: initial_members.collect(),
        bootstrap_delay: Some(link::Settings::new(&options.timing).redial_delay_max()),
        expects_no_peer: bootstrap::flags(options).expects_no_peer(),
        is_restored: restored::is_restored(&options.data_dir),
        holds: start.holds,
        no_duplicates: true,
        seed: random()?,
        extensions: Extensions::default(),
        timing: options.timing.clone(),
        limits: api.inbox.limits().clone(),
        cluster_version_max: Some(options.cluster_version_max),
        capacity_bytes: Some(start.capacity.memory_bytes),
        disk_bytes: start.capacity.stated_disk_bytes(),
        quota_bytes: options.quota_bytes,
        profile: options.profile.clone(),
        undo,
        recall: Some(start.recall),
        skipped,
    };
    let timer_start = config.timing.election_timer_start(durable.hard_state.term, clock.now());
    let replica = Replica::restore(config, durable, timer_start).map_err(|error| {
        NodeError::other(format!("cannot start on {}: {error}", options.data_dir.display()))
    })?;

    let wal = Wal::resume(identity.owner(), identity.salt, SEGMENT_BYTES, &replayed);
    let current = replayed.tail.segments.last().map(|(number, _)| *number);
    let log = OpenLog { dir, wal, found: log, current, spares };
    let (writer, disk_state, thread) =
        writer::start(log, api.metrics.fsyncs.clone(), api.inbox.reports(), fatal.clone())
            .map_err(NodeError::cannot_start)?;
    if undo.is_none() {
        writer.data_files.release_undo(Revision(u64::MAX));
    }
    Ok(Restored { replica, writer, disk_state, thread })
}
