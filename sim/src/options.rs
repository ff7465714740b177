//! The configuration of a run. Fields ending in `_ppm` are rates in parts per million.

mod focus;
pub(crate) mod limits;
mod storage;

pub use focus::Focus;
pub(crate) use storage::ROOMY_BYTES;
pub use storage::{Resource, StorageEvent, StorageOptions};

use crate::random::{Purpose, Random, mix};
use raft_kv_consensus::Extensions;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::config::{Limits, Timing, ValueLimits};
use raft_kv_protocol::id::NodeId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Maximum number of nodes in the playground, including spares.
pub const PLAYGROUND_NODES_MAX: u64 = 9;

/// The longest time to live of a lease that is left to expire, in seconds.
pub(crate) const TTL_MAX: u64 = 3;

/// Fraction of the seeds with a fuzz client that are large. Each costs as much as several others.
const LARGE_PPM: u32 = 100_000;

/// Everything that defines a run, apart from the commands issued during it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// The seed of all random number generators.
    pub seed: u64,
    /// Number of initial members, at least 1.
    pub nodes: u64,
    /// Number of additional nodes that can be added to the cluster.
    pub spares: u64,
    /// Whether spares run from the beginning. Otherwise each waits for a restart command.
    pub spares_run: bool,
    /// Whether the initial members know each other's incarnations at bootstrap. Otherwise the first
    /// leader learns them.
    pub known_incarnations: bool,
    /// The additions to the paper's elections that the replicas use.
    pub extensions: Extensions,
    /// Whether a starting node resumes from the commit index on its disk, as a real node does.
    /// Otherwise that index is volatile, as in Figure 2.
    pub restores_commit: bool,
    /// The replicas' timeouts and intervals.
    pub timing: Timing,
    /// The replicas' size limits.
    pub limits: Limits,
    /// Maximum delay before a node processes its queued inputs as a batch. Zero disables batching.
    pub input_delay_max: Duration,
    /// Probability that a node processes only some of its queued inputs.
    pub partial_batch_ppm: u32,
    /// Does what the core leaves optional and the native driver does. It issues writes and messages
    /// before it applies committed entries, lets some reads share barriers, replays its log while
    /// it loads its state, shortens the first election timeout after a restart, and lengthens that
    /// of a node that would bootstrap.
    pub native_fast_paths: bool,
    /// Whether nodes are told that a peer has crashed, and sometimes falsely.
    pub reports_crashes: bool,
    /// Whether nodes publish a profile, as real nodes do.
    pub has_profiles: bool,
    /// Whether that profile changes at every other restart.
    pub profiles_change: bool,
    /// Whether nodes have wall clocks, which differ and jump in both directions.
    pub has_wall_clocks: bool,
    /// Whether nodes start with a build for the previous cluster version. The operator restarts
    /// them with the current one, and finalizes the upgrade.
    pub has_upgrade: bool,
    /// Maximum time that a starting node takes to load its snapshot. It takes part in Raft
    /// meanwhile.
    pub load_max: Duration,
    /// Maximum deviation of a clock's rate from true time, in either direction. Must be below
    /// 1,000,000.
    pub clock_skew_ppm: u32,
    /// Reports a linearizable read that no quorum confirmed, even if its result is correct.
    pub requires_read_confirmation: bool,
    /// Network behaviour.
    pub network: NetworkOptions,
    /// Disk behaviour.
    pub disk: DiskOptions,
    /// The limits, the undo history and the background checkpoints that real nodes have. With
    /// `None`, as in the playground, the nodes have none of these and report no cluster version, so
    /// that their logs hold only the entries that a lesson explains.
    pub storage: Option<StorageOptions>,
    /// Random fault injection. With `None`, only commands inject faults and the run never ends.
    pub faults: Option<FaultOptions>,
    /// Random client load. With `None`, only commands issue requests.
    pub workload: Option<WorkloadOptions>,
}

/// The behaviour of the simulated network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkOptions {
    /// Minimum one-way delay.
    pub delay_min: Duration,
    /// Maximum one-way delay, except for stragglers.
    pub delay_max: Duration,
    /// Probability that a message is a straggler, which may take longer than `delay_max`.
    pub straggler_ppm: u32,
    /// Maximum one-way delay of a straggler.
    pub straggler_delay_max: Duration,
    /// Probability that a message is dropped.
    pub loss_ppm: u32,
    /// Probability that a peer message is duplicated.
    pub duplicate_ppm: u32,
    /// Not even commands duplicate messages, and the nodes are configured to rely on that.
    pub no_duplicates: bool,
    /// Each link delivers messages in sending order, like a TCP connection.
    pub in_order: bool,
    /// Transmission time per KiB of entries or snapshot data on in-order links. Later messages
    /// wait.
    pub kib_time: Duration,
    /// Encodes and decodes every peer message, to exercise the wire format.
    pub frames: bool,
    /// Nodes run the core's links over connections with limited bandwidth, resets, half-open ends
    /// and one-way reachability. Their messages are then not among the run's flights.
    pub has_connections: bool,
}

/// The behaviour of the simulated disks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskOptions {
    /// Minimum fsync latency.
    pub sync_min: Duration,
    /// Maximum fsync latency of a healthy disk.
    pub sync_max: Duration,
    /// Size of a log segment. Small segments make even a short run create and delete many.
    pub segment_bytes: u64,
    /// How nodes serve the entries that have left their memory. With `None`, they serve only those
    /// that follow a snapshot which they have sent, so that even a short outage needs a snapshot.
    pub old_entries: Option<OldEntries>,
}

/// How the log on disk, and the files of snapshots, are kept and read for lagging nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldEntries {
    /// How many retired segments the disk has space for, until the faults end.
    pub segments_max: u16,
    /// Maximum latency of a read.
    pub read_max: Duration,
    /// Probability that a read or a start finds a file corrupt, until the faults end.
    pub corruption_ppm: u32,
}

/// Controls random fault injection and the recovery that follows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultOptions {
    /// Length of the fault phase. All faults are healed at its end.
    pub phase_duration: Duration,
    /// How long the cluster may take to converge after the fault phase.
    pub recovery_timeout: Duration,
    /// Maximum interval between the starts of two faults.
    pub interval_max: Duration,
    /// Probability that a fault starts within one heartbeat interval of the previous one. Bursts
    /// hit the cluster while it is still reacting to the first fault.
    pub burst_ppm: u32,
    /// Maximum duration of a fault.
    pub duration_max: Duration,
    /// Relative frequency of each fault, in the order of [`Fault::ALL`]. Zero disables a fault.
    pub weights: [u32; Fault::ALL.len()],
    /// Probability that some nodes fail permanently at the end of the fault phase.
    pub abandon_ppm: u32,
    /// Allows a majority of the nodes to lose their data, in which case the cluster must halt.
    pub allow_quorum_loss: bool,
    /// Faults that the cluster's state triggers, in addition to the planned ones.
    pub targeted: TargetedFaults,
    /// What befalls one node for good, after the cluster has recovered from all other faults.
    pub sickness: Option<Sickness>,
}

/// Why a running node cannot serve its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sickness {
    /// Its disk is full.
    FullDisk,
    /// Its fsyncs do not return.
    HungDisk,
    /// It reaches no other node.
    CutOff,
    /// It reaches all nodes but the leader. A leader is cut off instead.
    CutFromLeader,
    /// It is no longer a member.
    Removed,
    /// Its process is paused.
    Paused,
    /// It restarts and, if it has a snapshot, never finishes loading it.
    SlowLoad,
    /// Its reads of files do not return, and a write compares a cold value.
    HungReads,
    /// Its checkpoints never end.
    HungCheckpoints,
    /// The reads of all nodes hang for a while, as on storage that they share. No node is sick
    /// afterwards.
    SharedOutage,
}

/// Faults that aim at rare states. The default disables them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetedFaults {
    /// Probability that a reply between nodes is held back until a later election has been won.
    pub late_reply_ppm: u32,
    /// Makes a leader compact its log as soon as another node has a longer, conflicting one, and
    /// crashes that node around the installation of the snapshot.
    pub snapshot_over_conflict: bool,
    /// Mean time between the faults that directly follow one kind of acknowledgement, such as that
    /// of a renewal. Requests that depend on the acknowledgement then go to the next leader.
    pub acknowledgement_interval: Option<Duration>,
    /// The same for one kind of transition in a node, such as a vote or a new configuration.
    pub transition_interval: Option<Duration>,
    /// Maximum time between two membership changes that suit the leader's configuration.
    pub change_interval: Option<Duration>,
}

/// A kind of fault that a plan can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A node crashes.
    Crash,
    /// The leader crashes.
    CrashLeader,
    /// Every node crashes.
    CrashAll,
    /// Nodes crash and restart repeatedly.
    Storm,
    /// The network is partitioned into two sides.
    Split,
    /// The leader is partitioned from all other nodes.
    IsolateLeader,
    /// The leader can send but not receive.
    DeafenLeader,
    /// One link is cut in one direction.
    Cut,
    /// A partial partition: a bridge, a star, a ring or a random graph.
    Mesh,
    /// Heavy message loss on all links.
    Loss,
    /// Old messages are redelivered.
    OldMessages,
    /// A node is paused while its clock keeps running.
    Pause,
    /// The leader is paused.
    PauseLeader,
    /// A node's disk is slow or stalled.
    SlowDisk,
    /// A node's disk is full.
    FullDisk,
    /// An fsync fails, which crashes the node.
    FailSync,
    /// A node loses its data.
    Wipe,
    /// A node's disk is corrupted.
    Corruption,
    /// A node restarts from an old backup of its data directory.
    RestoreBackup,
    /// The membership changes.
    Members,
    /// Leadership is transferred.
    Transfer,
}

impl Fault {
    /// All faults, in the order of [`FaultOptions::weights`].
    pub const ALL: [Self; 21] = [
        Self::Crash,
        Self::CrashLeader,
        Self::CrashAll,
        Self::Storm,
        Self::Split,
        Self::IsolateLeader,
        Self::DeafenLeader,
        Self::Cut,
        Self::Mesh,
        Self::Loss,
        Self::OldMessages,
        Self::Pause,
        Self::PauseLeader,
        Self::SlowDisk,
        Self::FullDisk,
        Self::FailSync,
        Self::Wipe,
        Self::Corruption,
        Self::RestoreBackup,
        Self::Members,
        Self::Transfer,
    ];
}

/// Controls the random client load.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadOptions {
    /// Number of clients. Each has one operation in flight at a time.
    pub clients: u64,
    /// Number of keys that the clients share.
    pub keys: u64,
    /// Maximum value size in bytes.
    pub value_bytes_max: u64,
    /// Maximum think time between two operations of a client.
    pub think_max: Duration,
    /// How long a client waits for a response before it retries on another node.
    pub timeout: Duration,
    /// Fraction of all clients that never time out. They wait until a node responds or their
    /// connection breaks, so a lost wake-up stops them for good.
    pub patient_ppm: u32,
    /// Fraction of operations with a deadline, at which the client cancels them.
    pub give_up_ppm: u32,
    /// Fraction of operations that are reads.
    pub read_ppm: u32,
    /// Fraction of writes that are deletes.
    pub delete_ppm: u32,
    /// Fraction of writes that are conditional.
    pub condition_ppm: u32,
    /// Fraction of operations that have no session, and that nobody retries.
    pub sessionless_ppm: u32,
    /// Fraction of all clients' calls that are made as by etcd's clients, so that a node retries.
    pub etcd_ppm: u32,
    /// Fraction of writes that ask how many replicas have them on disk.
    pub count_replicas_ppm: u32,
    /// Further clients that use the whole store.
    pub store: Option<StoreOptions>,
}

/// Controls the clients that use ranges, transactions, leases, compaction and watches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreOptions {
    /// Number of clients that send requests.
    pub clients: u8,
    /// Number of clients with a watch stream.
    pub watchers: u8,
    /// Number of clients that compete for a lock. If there are any, another observes its holders.
    pub contenders: u8,
    /// Adds a client that reads ranges in pages, and one that archives the log.
    pub has_readers: bool,
    /// Adds an operator who undoes and reverts the changes of the others.
    pub has_undoer: bool,
    /// Adds an operator who applies files of settings, unless there is one who undoes changes.
    pub has_applier: bool,
    /// Maximum time between two actions of a client.
    pub think_max: Duration,
    /// Probability that a watch client acknowledges its responses when it acts.
    pub acknowledge_ppm: u32,
    /// Maximum duration of a job.
    pub job_max: Duration,
    /// Gives some nodes other limits for the store and for requests than [`Options::limits`].
    pub limits_differ: bool,
    /// Makes the first client an administrator, who turns authentication on and keeps changing the
    /// permissions. The others then act as random users.
    pub has_auth: bool,
    /// A further client that sends requests and watches of every shape, valid or not.
    pub fuzz: Option<FuzzOptions>,
}

/// Controls the fuzz client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FuzzOptions {
    /// Probability that a key, range or number in a request is an unusual one.
    pub unusual_ppm: u32,
    /// Maximum number of watches.
    pub watches: u8,
    /// Number of leases that the client grants at once.
    pub leases: u16,
    /// Number of further keys, which the client writes and deletes in bulk. A seed that has any is
    /// called large.
    pub bulk_keys: u16,
}

impl Options {
    /// Returns options for interactive use: no random faults or clients, and timing slow enough to
    /// follow in real time.
    pub fn playground(seed: u64, nodes: u64) -> Self {
        let ms = Duration::from_millis;
        Self {
            seed,
            nodes,
            spares: PLAYGROUND_NODES_MAX.saturating_sub(nodes),
            spares_run: false,
            known_incarnations: true,
            extensions: Extensions::default(),
            restores_commit: true,
            timing: Timing {
                heartbeat_interval: ms(500),
                election_timeout_min: ms(2_000),
                election_timeout_max: ms(4_000),
                // No batching, so that the viewer sees each entry go to every follower.
                batch_delay: Duration::ZERO,
                request_timeout: ms(10_000),
                replica_count_timeout: ms(1_000),
                read_lease_drift_percent: None,
                state_check_interval: None,
            },
            limits: Limits {
                requests_max: 256,
                snapshot_log_entries: 64,
                // Keep few entries, so that compaction visibly shortens even a short log.
                log_keep_entries: 3,
                ..Limits::default()
            },
            input_delay_max: Duration::ZERO,
            partial_batch_ppm: 0,
            native_fast_paths: false,
            reports_crashes: false,
            has_profiles: false,
            profiles_change: false,
            has_wall_clocks: false,
            has_upgrade: false,
            load_max: Duration::ZERO,
            clock_skew_ppm: 0,
            requires_read_confirmation: false,
            network: NetworkOptions {
                delay_min: ms(120),
                delay_max: ms(240),
                straggler_ppm: 0,
                straggler_delay_max: Duration::ZERO,
                loss_ppm: 0,
                duplicate_ppm: 0,
                no_duplicates: false,
                in_order: true,
                kib_time: Duration::ZERO,
                frames: false,
                has_connections: false,
            },
            disk: DiskOptions {
                sync_min: ms(40),
                sync_max: ms(80),
                segment_bytes: 16 << 10,
                old_entries: None,
            },
            storage: None,
            faults: None,
            workload: None,
        }
    }

    /// Returns options for swarm testing. The seed determines the [`Focus`], the cluster size,
    /// timing, limits, workload and the rate of each fault, which may be zero.
    pub fn swarm(seed: u64) -> Self {
        let random = &mut Random::new(seed, Purpose::Options);
        let focus = Focus::of(seed);
        let (nodes, spares) = focus.cluster_size(random);
        let clock_skew_ppm = random.pick(&[0, 1_000, 50_000, 200_000]);
        let timing = timing(random, focus, clock_skew_ppm);
        let network = network(random, &timing);
        let store_random = &mut Random::new(seed, Purpose::StoreOptions);
        let has_store_clients =
            matches!(focus, Focus::Store | Focus::Coordination) || store_random.chance(250_000);
        let options = Self {
            seed,
            nodes,
            spares,
            spares_run: true,
            known_incarnations: random.chance(300_000),
            extensions: extensions(&mut Random::new(seed, Purpose::Extensions)),
            restores_commit: true,
            limits: limits::draw(random, store_random, has_store_clients),
            input_delay_max: random.pick(&[
                Duration::ZERO,
                Duration::from_micros(200),
                network.delay_max,
            ]),
            partial_batch_ppm: random.pick(&[0, 0, 100_000, 500_000]),
            clock_skew_ppm,
            requires_read_confirmation: true,
            disk: disk(random, &timing),
            storage: None,
            faults: Some(faults(random, &timing)),
            workload: Some(workload(random, &timing)),
            network,
            reports_crashes: mix(seed).is_multiple_of(2),
            has_profiles: true,
            profiles_change: mix(seed).is_multiple_of(7),
            has_wall_clocks: true,
            has_upgrade: false,
            native_fast_paths: random.chance(800_000),
            load_max: timing.election_timeout_max * random.pick(&[0, 0, 1, 5]),
            timing,
        };
        let mut options = options.with_targeted_faults(focus);
        if has_store_clients {
            options = options.with_store_clients(store_random);
        }
        options
            .with_auth_and_state_checks()
            .with_fuzz_client(focus)
            .with_client_kinds(focus)
            .with_focused_faults(focus)
            .with_storage(focus)
            .with_timely_messages()
    }

    /// Adds the fuzz client to some seeds with store clients, and makes some of those large.
    fn with_fuzz_client(mut self, focus: Focus) -> Self {
        let random = &mut Random::new(self.seed, Purpose::FuzzOptions);
        let store = self.workload.as_mut().and_then(|workload| workload.store.as_mut());
        let ppm = if focus == Focus::Store { 800_000 } else { 250_000 };
        let Some(store) = store.filter(|_| random.chance(ppm)) else { return self };
        let fuzz = store.fuzz.insert(FuzzOptions {
            unusual_ppm: random.pick(&[20_000, 100_000, 300_000]),
            watches: random.pick(&[2, 2, 6, 24]),
            leases: 3,
            bulk_keys: 0,
        });
        // Its entries have several KiB, and each must cross a link within an election timeout.
        self.network.kib_time /= 8;
        if random.chance(LARGE_PPM) {
            (fuzz.bulk_keys, fuzz.leases) =
                random.pick(&[(300, 1_050), (600, 80), (1_600, 10), (1_600, 80), (3_600, 10)]);
            fuzz.watches = random.pick(&[6, 200]);
            store.think_max = store.think_max.max(self.timing.election_timeout_max);
            store.limits_differ = false;
            self.network.kib_time /= 16;
            self.limits = limits::enlarge(self.limits, random);
        }
        self
    }

    /// Adds etcd's clients, patient ones, contenders, readers and a sick node, each to some seeds.
    fn with_client_kinds(mut self, focus: Focus) -> Self {
        use Sickness::{
            CutFromLeader, CutOff, FullDisk, HungCheckpoints, HungDisk, HungReads, Paused, Removed,
            SharedOutage, SlowLoad,
        };
        let random = &mut Random::new(self.seed, Purpose::ClientOptions);
        let (Some(faults), Some(workload)) = (&mut self.faults, &mut self.workload) else {
            return self;
        };
        let all = [
            FullDisk,
            HungDisk,
            CutOff,
            CutFromLeader,
            Removed,
            Paused,
            SlowLoad,
            HungReads,
            HungReads,
            HungCheckpoints,
            SharedOutage,
        ];
        faults.sickness = random.chance(600_000).then(|| random.pick(&all));
        workload.etcd_ppm = random.pick(&[0, 300_000, 900_000]);
        workload.patient_ppm = random.pick(&[0, 300_000, 700_000]);
        let Some(store) = &mut workload.store else { return self };
        store.has_readers = focus != Focus::Coordination && random.chance(600_000);
        store.has_undoer = store.clients > 0 && self.seed % 2 == 1;
        store.has_applier = store.clients > 0 && self.seed % 8 == 4;
        if focus == Focus::Coordination || (focus != Focus::Store && random.chance(300_000)) {
            store.contenders = random.pick(&[2, 3, 3, 4]);
            // Each may leave its key behind, and the next then waits for that lease to expire.
            faults.recovery_timeout += Duration::from_secs(2 * TTL_MAX) * store.contenders.into();
            // The other clients slow down, so that the seed costs about the same.
            store.think_max *= 2;
            workload.think_max *= 2;
        }
        self
    }

    /// A caller that may do everything, for the clients whose checks expect no denials.
    pub(crate) fn trusted_caller(&self) -> Caller {
        if self.store().is_some_and(|it| it.has_auth) { Caller::Node } else { Caller::Anonymous }
    }

    /// Limits one AppendEntries to what a slow link carries in half an election timeout.
    ///
    /// No leader lasts if a single message blocks its heartbeats for longer than that timeout
    /// (§5.6). With connections, the links avoid this by sending it in pieces.
    fn with_timely_messages(mut self) -> Self {
        let NetworkOptions { in_order, kib_time, .. } = self.network;
        if in_order && !kib_time.is_zero() {
            let kib = (self.timing.election_timeout_min / 2).as_micros() / kib_time.as_micros();
            let bytes = usize::try_from(kib << 10).unwrap_or(usize::MAX);
            self.limits.append_bytes_max = self.limits.append_bytes_max.min(bytes);
        }
        self
    }

    /// Replaces some clients with store clients.
    fn with_store_clients(mut self, random: &mut Random) -> Self {
        let (Some(faults), Some(workload)) = (&mut self.faults, &mut self.workload) else {
            return self;
        };
        let Timing { heartbeat_interval, election_timeout_max, .. } = self.timing;
        self.limits.history_retention.age =
            random.pick(&[None, None, Some(election_timeout_max * 2)]);
        // The leases must have time to run out, even on a slow clock.
        faults.recovery_timeout += Duration::from_secs(2 * TTL_MAX);
        if !faults.targeted.snapshot_over_conflict {
            workload.clients = workload.clients.div_ceil(3);
        }
        workload.store = Some(StoreOptions {
            clients: random.pick(&[1, 2, 3]),
            watchers: random.pick(&[1, 2, 3]),
            think_max: heartbeat_interval * random.pick(&[2, 5, 10]),
            acknowledge_ppm: random.pick(&[50_000, 500_000, 1_000_000]),
            job_max: heartbeat_interval * random.pick(&[1, 5, 20]) / 10,
            limits_differ: random.chance(500_000),
            contenders: 0,
            has_readers: false,
            has_undoer: false,
            has_applier: false,
            has_auth: false,
            fuzz: None,
        });
        self
    }

    /// For half of the seeds with store clients, adds an administrator and frequent state checks.
    /// The other seeds check their states a few times in a run.
    fn with_auth_and_state_checks(mut self) -> Self {
        let random = &mut Random::new(self.seed, Purpose::AuthOptions);
        self.timing.state_check_interval = Some(self.timing.election_timeout_max * 20);
        let store = self.workload.as_mut().and_then(|workload| workload.store.as_mut());
        if let Some(store) = store.filter(|_| random.chance(500_000)) {
            (store.has_auth, store.clients) = (true, store.clients + 1);
            let heartbeats = random.pick(&[2, 10, 50]);
            self.timing.state_check_interval = Some(self.timing.heartbeat_interval * heartbeats);
        }
        self
    }

    /// Returns the options of the store clients, if there are any.
    pub(crate) fn store(&self) -> Option<&StoreOptions> {
        self.workload.as_ref()?.store.as_ref()
    }

    /// Returns the limits of one node.
    pub(crate) fn limits_of(&self, node: NodeId) -> Limits {
        let mut limits = self.limits.clone();
        if self.store().is_some_and(|store| store.limits_differ) {
            let random = &mut Random::new(self.seed ^ node.0 << 48, Purpose::NodeLimits);
            for (limit, low) in [
                (&mut limits.sessions_max, 4),
                (&mut limits.inline_work_max, 1),
                (&mut limits.watch_window_bytes, 100),
                (&mut limits.watch_work_max, 2),
            ] {
                *limit = random.pick(&[*limit, low.min(*limit)]);
            }
            let bytes = &mut limits.history_retention.bytes;
            *bytes = random.pick(&[*bytes, Some(500)]);
            // These only rise, because the ordinary clients expect every node to admit them.
            limits.request_bytes_max += random.pick(&[0, 500]);
            limits.txn_ops_max += random.pick(&[0, 20]);
            let ValueLimits { inline_bytes_max, cache_bytes, .. } = limits::values(random);
            limits.values = ValueLimits { inline_bytes_max, cache_bytes, ..limits.values };
            limits.paced_bytes_min = random.pick(&[1 << 10, limits.paced_bytes_min]);
            limits.scrub_pause_min = random.pick(&[Duration::from_secs(2), limits.scrub_pause_min]);
        }
        limits
    }

    /// Enables each targeted fault for some seeds, along with the conditions that it needs.
    fn with_targeted_faults(mut self, focus: Focus) -> Self {
        let random = &mut Random::new(self.seed, Purpose::TargetedOptions);
        let (Some(faults), Some(workload)) = (&mut self.faults, &mut self.workload) else {
            return self;
        };
        faults.targeted = TargetedFaults {
            late_reply_ppm: random.pick(&[0, 0, 0, 0, 20_000, 100_000]),
            snapshot_over_conflict: self.nodes >= 3
                && random.chance(if focus == Focus::Recovery { 500_000 } else { 30_000 }),
            ..TargetedFaults::default()
        };
        if faults.targeted.snapshot_over_conflict {
            // An isolated leader must collect several writes, and stay isolated until its successor
            // has committed. Compaction must then leave no entries to repair its log with.
            faults.weights[Fault::IsolateLeader as usize] = 20;
            faults.duration_max = faults.duration_max.max(self.timing.election_timeout_max * 3);
            (workload.clients, workload.keys, workload.read_ppm) = (16, 8, 100_000);
            self.limits.requests_max = self.limits.requests_max.max(64);
            self.limits.log_keep_entries = 0;
        } else if random.chance(450_000) {
            self.disk.old_entries = Some(OldEntries {
                segments_max: random.pick(&[0, 2, 20, u16::MAX]),
                read_max: self.timing.heartbeat_interval / random.pick(&[50, 5, 1]),
                corruption_ppm: random.pick(&[0, 10_000, 100_000]),
            });
        }
        self
    }

    /// Like [`Options::swarm`], but any number of nodes may lose their data. The cluster must
    /// either recover or halt.
    pub fn with_quorum_loss(seed: u64) -> Self {
        let mut options = Self::swarm(seed);
        if let Some(faults) = &mut options.faults {
            faults.allow_quorum_loss = true;
            for fault in [Fault::Wipe, Fault::Corruption] {
                faults.weights[fault as usize] = faults.weights[fault as usize].max(4);
            }
        }
        options
    }
}

/// Most seeds use both extensions, as real nodes do.
fn extensions(random: &mut Random) -> Extensions {
    if !random.chance(120_000) {
        return Extensions::default();
    }
    let (pre_vote, check_quorum) = random.pick(&[(false, false), (false, true), (true, false)]);
    Extensions::new(pre_vote, check_quorum)
}

fn timing(random: &mut Random, focus: Focus, clock_skew_ppm: u32) -> Timing {
    // A holder keeps its lease only through a failover that is shorter than the time to live.
    let longest_ms = if focus == Focus::Coordination { 30 } else { 100 };
    let heartbeat_interval = Duration::from_millis(random.pick(&[20, 50, 50, longest_ms]));
    let election_timeout_min = heartbeat_interval * random.pick(&[3, 5, 6, 10]);
    Timing {
        heartbeat_interval,
        election_timeout_min,
        election_timeout_max: election_timeout_min * random.pick(&[2, 2, 3]),
        batch_delay: heartbeat_interval / random.pick(&[1, 6, 100]),
        request_timeout: election_timeout_min * random.pick(&[1, 4, 15]),
        replica_count_timeout: heartbeat_interval * 4,
        // Read leases are safe only if the configured drift bound covers the actual skew.
        read_lease_drift_percent: random.pick(&[None, Some(clock_skew_ppm.div_ceil(10_000))]),
        state_check_interval: None,
    }
}

fn network(random: &mut Random, timing: &Timing) -> NetworkOptions {
    let delay_min = Duration::from_micros(random.pick(&[50, 500, 2_000]));
    let duplicate_ppm = random.pick(&[0, 0, 10_000, 300_000]);
    NetworkOptions {
        delay_min,
        delay_max: delay_min + timing.heartbeat_interval / random.pick(&[100, 10, 2]),
        straggler_ppm: random.pick(&[0, 0, 1_000, 50_000]),
        straggler_delay_max: timing.election_timeout_max * random.pick(&[1, 4]),
        loss_ppm: random.pick(&[0, 0, 1_000, 20_000, 150_000]),
        duplicate_ppm,
        no_duplicates: duplicate_ppm == 0 && random.chance(500_000),
        in_order: random.chance(500_000),
        kib_time: timing.election_timeout_min * random.pick(&[0, 0, 1, 4]) / 20,
        frames: random.chance(250_000),
        has_connections: false,
    }
}

fn disk(random: &mut Random, timing: &Timing) -> DiskOptions {
    let sync_min = Duration::from_micros(random.pick(&[20, 200, 1_000]));
    DiskOptions {
        sync_min,
        sync_max: sync_min + timing.heartbeat_interval / random.pick(&[50, 5, 1]),
        segment_bytes: random.pick(&[512, 4 << 10, 16 << 10, 64 << 10]),
        old_entries: None,
    }
}

fn faults(random: &mut Random, timing: &Timing) -> FaultOptions {
    let weights = std::array::from_fn(|_| random.pick(&[0, 0, 1, 4]));
    let unit = timing.election_timeout_max;
    FaultOptions {
        phase_duration: unit * 30,
        recovery_timeout: unit * 40,
        interval_max: unit * random.pick(&[1, 3, 8]),
        burst_ppm: random.pick(&[0, 300_000, 700_000]),
        duration_max: unit * random.pick(&[1, 3, 10]),
        weights,
        abandon_ppm: random.pick(&[0, 500_000]),
        allow_quorum_loss: false,
        targeted: TargetedFaults::default(),
        sickness: None,
    }
}

fn workload(random: &mut Random, timing: &Timing) -> WorkloadOptions {
    WorkloadOptions {
        clients: random.between(1, 6),
        keys: random.between(1, 5),
        value_bytes_max: random.pick(&[0, 8, 100, 1_000]),
        think_max: timing.heartbeat_interval * random.pick(&[1, 4, 10]),
        timeout: timing.election_timeout_max * random.pick(&[1, 3]),
        give_up_ppm: random.pick(&[0, 0, 100_000]),
        read_ppm: random.pick(&[100_000, 500_000, 800_000]),
        delete_ppm: random.pick(&[0, 200_000]),
        condition_ppm: random.pick(&[0, 300_000]),
        sessionless_ppm: random.pick(&[0, 0, 100_000]),
        count_replicas_ppm: random.pick(&[0, 0, 300_000]),
        etcd_ppm: 0,
        patient_ppm: 0,
        store: None,
    }
}
