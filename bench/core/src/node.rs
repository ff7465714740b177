//! A replica that is configured as a real node is, with a driver that does all its work at once.

use crate::disk::Disk;
use raft_kv_consensus::Durable;
use raft_kv_protocol::api::{CLUSTER_VERSION_MAX, WatchResponse};
use raft_kv_protocol::config::{Limits, ValueLimits};
use raft_kv_protocol::id::{Index, NodeId, Ticket};
use raft_kv_protocol::request::Response;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::in_memory::Driver;
use raft_kv_replica::storage::{DiskSpace, StorageInput, StorageTask, Volume};
use raft_kv_replica::{Effects, Envelope, Input, Replica};
use raft_kv_store::Unlimited;
use raft_kv_store::journal::undo::UndoSettings;
use raft_kv_testbed::{config, member};
use std::time::Duration;

/// The memory limit of a real node with 512 MiB. See `MemoryPlan` in the server, from which the
/// fractions in [`Scale::limits`] come too.
const MEMORY_LIMIT_BYTES: u64 = 171 << 20;

/// The size of the cache. It is less than the default, so that most values are cold.
const CACHE_BYTES: u64 = 16 << 20;

/// The size of the disk.
const DISK_BYTES: u64 = 64 << 30;

/// The default of `--undo-retention`.
pub(crate) const UNDO_RETENTION: Duration = Duration::from_secs(10);

/// The size of a node and of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// A node with 512 MiB of memory.
    Full,
    /// A sixteenth of its memory, its files and its number of keys. Values and blocks keep their
    /// sizes, so an update costs about the same, but a run is much shorter.
    Small,
}

impl Scale {
    /// What an amount at the full scale is at this one.
    pub(crate) fn of(self, amount: u64) -> u64 {
        match self {
            Self::Full => amount,
            Self::Small => amount / 16,
        }
    }

    fn limits(self) -> Limits {
        let default = Limits::default();
        let log_bytes = self.of(MEMORY_LIMIT_BYTES) as usize / 8;
        Limits {
            log_bytes_max: log_bytes,
            log_keep_bytes: log_bytes / 4,
            snapshot_log_bytes: log_bytes / 2,
            snapshot_log_entries: log_bytes as u64 / 2 / 128,
            values: ValueLimits {
                cache_bytes: self.of(CACHE_BYTES),
                dirty_bytes_max: log_bytes as u64,
                file_bytes: self.of(default.values.file_bytes),
                ..default.values
            },
            ..default
        }
    }
}

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) replica: Replica,
    pub(crate) driver: Driver<Disk>,
}

/// What a node sends to its peers and its clients.
pub(crate) struct Output {
    pub(crate) messages: Vec<Envelope>,
    pub(crate) responses: Vec<(Ticket, Response)>,
    pub(crate) watch_responses: Vec<(Ticket, WatchResponse)>,
    /// Whether the replica has been given results, to which it has yet to react.
    pub(crate) has_results: bool,
}

impl Node {
    /// Starts node `id` of a new cluster of `size` nodes, and tells it what a real driver does.
    pub(crate) fn start(id: NodeId, size: u64, scale: Scale, now: Instant) -> Self {
        let mut config = config(id, size, true);
        config.limits = scale.limits();
        let disk = Disk::new(&config);
        let incarnation = config.incarnation;
        config.undo = Some(UndoSettings {
            retention: UNDO_RETENTION,
            bytes_max: None,
            since: Index(0),
            incarnation,
        });

        let replica = Replica::restore(config, Durable::default(), now);
        let mut replica = replica.expect("the settings are valid");
        for node in (1..=size).map(NodeId) {
            let incarnation = member(node).incarnation;
            replica.step(now, Input::SupportedVersion(node, CLUSTER_VERSION_MAX));
            replica.step(now, Input::Capacity(node, incarnation, scale.of(MEMORY_LIMIT_BYTES)));
        }
        let volume = Volume { total_bytes: DISK_BYTES, free_bytes: DISK_BYTES };
        let space = DiskSpace::empty(volume);
        replica.step(now, StorageInput::Space(space).into());
        Self { replica, driver: Driver::new(disk) }
    }

    /// Takes the replica's effects once. Executes those that a real node leaves to its disk and its
    /// other threads, and returns the rest.
    pub(crate) fn run(&mut self, now: Instant) -> Output {
        let Self { replica, driver } = self;
        if replica.deadline() <= now {
            replica.step(now, Input::Wake);
        }
        let mut effects = replica.effects_within(now, &mut Unlimited).with_all_replies();
        let has_results = effects.write.is_some() || !effects.jobs.is_empty();
        driver.accept(&mut effects);
        assert!(!driver.must_load && driver.fetches.is_empty(), "no follower falls behind");
        let Effects { send, reply, watch, cancelled, storage, stop, .. } = effects;
        assert!(cancelled.is_empty() && stop.is_none(), "no client leaves, and no node stops");
        let is_free = |task: &StorageTask| {
            matches!(task, StorageTask::ReleaseUndo { .. } | StorageTask::KeepReserve(_))
        };
        assert!(
            storage.iter().all(is_free),
            "checkpoints are committed at once, and nothing is purged"
        );
        driver.finish(|result| replica.step(now, result));
        Output { messages: send, responses: reply, watch_responses: watch, has_results }
    }
}
