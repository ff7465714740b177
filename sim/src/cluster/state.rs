//! The state of a simulated cluster, and how the options set it up.

use crate::checker::{Checker, Violation};
use crate::client;
use crate::clock::Clocks;
use crate::cluster::counters::Counters;
use crate::cluster::fault_state::{Search, SilentLoss, StalledJob, Targeted, Triggers};
use crate::cluster::telemetry::ReportRecorder;
use crate::connections::Connections;
use crate::coverage::Coverage;
use crate::disk::Disk;
use crate::harm::Harm;
use crate::network::Network;
use crate::node::{Node, OLD_BUILD_VERSION};
use crate::options::Options;
use crate::queue::{Key, Queue};
use crate::random::{Purpose, Random};
use crate::trace::Trace;
use crate::workload::attempt::Attempt;
use crate::workload::fuzz_client;
use raft_kv_consensus::{Configuration, Member};
use raft_kv_log::wal::Owner;
use raft_kv_protocol::api::{CLUSTER_VERSION_MAX, WatchResponse};
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId, Ticket};
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;

/// The nodes and the network in simulated time, and everything that observes their steps.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) options: Options,
    pub(super) members: Vec<Member>,
    pub(crate) now: Instant,
    pub(crate) queue: Queue,
    /// Number of events at the current instant.
    pub(super) events_now: u64,
    /// Randomness for scheduling: when nodes process their inputs, and how many at a time.
    pub(crate) random: Random,

    pub(crate) nodes: Vec<Node>,
    pub(super) clocks: Clocks,
    pub(super) disk_random: Random,
    pub(super) fetch_random: Random,
    pub(crate) storage_random: Random,

    pub(crate) network: Network,
    /// Unused unless the network has connections.
    pub(crate) connections: Connections,
    pub(crate) client_connections: client::Connections,
    /// The next poll of each client that has one scheduled.
    pub(super) client_timers: BTreeMap<u64, Key>,
    /// The last ticket of the calls and streams that bypass the network.
    pub(crate) last_direct_ticket: Ticket,
    /// What has arrived on those streams, until their client takes it.
    pub(crate) direct_watch_responses: Vec<(Ticket, WatchResponse)>,

    /// The fault phase is over. The run ends once the cluster has converged and stayed stable.
    pub(crate) is_recovering: bool,
    pub(super) targeted: Targeted,
    pub(super) triggers: Triggers,
    pub(super) stalled_job: Option<StalledJob>,
    /// Whether a follower's cold read has been stalled for being the first one.
    pub(super) has_stalled_cold_read: bool,
    pub(crate) silent_loss: Option<SilentLoss>,
    /// The search that must make progress, until its node has every value.
    pub(crate) search: Option<Search>,

    pub(crate) checker: Checker,
    pub(crate) coverage: Coverage,
    pub(crate) trace: Trace,
    pub(crate) counters: Counters,
    /// The nodes' status reports, if recording is enabled.
    pub(crate) recorder: Option<ReportRecorder>,
    /// The latest attempt of each scripted request that is in flight, by the number of its client.
    pub(crate) attempts: BTreeMap<u64, Attempt>,
    /// A node has reported quorum loss, or has refused to start because its data is lost.
    pub(super) is_loss_reported: bool,
    /// Campaigns started because a leader transferred its leadership.
    pub(crate) transfer_campaigns: u64,
    /// A message arrived that took longer than the normal maximum delay, so it was sent during the
    /// fault phase. Its reader clears this.
    pub(crate) saw_stale_message: bool,
    /// When a watch last delivered changes. Its reader clears this.
    pub(crate) changes_delivered_at: Option<Instant>,

    /// The run continues after a violation, until there is `harm`.
    pub(crate) tolerates_violations: bool,
    pub(crate) is_over: bool,
    pub(crate) violation: Option<Violation>,
    pub(crate) harm: Option<Harm>,
}

impl Cluster {
    /// Creates the nodes, none of which runs yet.
    pub(crate) fn new(options: Options) -> Self {
        let seed = options.seed;
        let member = |id: u64| Member {
            id: NodeId(id),
            address: address(NodeId(id)),
            incarnation: if options.known_incarnations {
                Incarnation(id)
            } else {
                Incarnation::UNKNOWN
            },
        };
        let members: Vec<Member> = (1..=options.nodes).map(member).collect();
        let mut clocks = Clocks::new(options.clock_skew_ppm, seed);
        let node = |id: u64| {
            let owner = Owner {
                cluster: cluster_id(&members),
                node: NodeId(id),
                incarnation: Incarnation(id),
            };
            let disk = Disk::new(owner, options.disk.segment_bytes, id <= options.nodes);
            let version = if options.has_upgrade { OLD_BUILD_VERSION } else { CLUSTER_VERSION_MAX };
            Node::new(NodeId(id), disk, clocks.clock(), version)
        };
        let nodes: Vec<Node> = (1..=options.nodes + options.spares).map(node).collect();
        let mut checker = Checker::new(Configuration::initial(&members), options.limits.clone());
        if options.requires_read_confirmation {
            checker.require_read_confirmation(&options.timing);
        }
        checker.set_clock_skew(Some(options.clock_skew_ppm));
        nodes.iter().for_each(|node| checker.on_wipe(node.id, node.incarnation()));
        Self {
            now: Instant(0),
            queue: Queue::default(),
            events_now: 0,
            random: Random::new(seed, Purpose::Schedule),
            disk_random: Random::new(seed, Purpose::Disk),
            fetch_random: Random::new(seed, Purpose::Fetches),
            storage_random: Random::new(seed, Purpose::Storage),
            network: Network::new(options.network.clone(), seed),
            connections: Connections::new(&options),
            client_connections: client::Connections::default(),
            client_timers: BTreeMap::new(),
            last_direct_ticket: Ticket(fuzz_client::NUMBERS.start),
            direct_watch_responses: Vec::new(),
            is_recovering: false,
            targeted: Targeted::new(seed),
            triggers: Triggers::new(seed),
            stalled_job: None,
            has_stalled_cold_read: false,
            silent_loss: None,
            search: None,
            coverage: Coverage::new(nodes.len(), &options.timing),
            trace: Trace::new(),
            counters: Counters::default(),
            recorder: None,
            attempts: BTreeMap::new(),
            is_loss_reported: false,
            transfer_campaigns: 0,
            saw_stale_message: false,
            changes_delivered_at: None,
            tolerates_violations: false,
            is_over: false,
            violation: None,
            harm: None,
            options,
            members,
            nodes,
            clocks,
            checker,
        }
    }

    /// Returns the node's position in `self.nodes`.
    pub(crate) fn index_of(&self, node: NodeId) -> usize {
        node.0 as usize - 1
    }
}

pub(crate) fn address(node: NodeId) -> String {
    format!("node-{node}:8000")
}

pub(super) fn cluster_id(members: &[Member]) -> ClusterId {
    let addresses: Vec<&str> = members.iter().map(|member| member.address.as_str()).collect();
    ClusterId::of(&addresses)
}
