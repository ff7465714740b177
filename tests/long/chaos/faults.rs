//! The faults that can be injected into a real cluster.

use crate::cluster::FaultyCluster;
use crate::links::{LinkState, Links};
use crate::machine::Machine;
use crate::random::Random;
use crate::volume::Kind;
use raft_kv_client::Client;
use raft_kv_protocol::api::{Condition, Write};
use raft_kv_protocol::config::Timing;
use std::fmt;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The nodes that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    /// One random node.
    One,
    /// The current leader.
    Leader,
    /// The smallest majority, so that the other nodes are not a quorum.
    Majority,
    All,
}

/// A fault. It stays active until the cluster is healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// `kill -9`.
    Kill(Target),
    /// Repeated `kill -9` and immediate restart of every node.
    Storm,
    /// SIGTERM.
    Stop(Target),
    /// SIGSTOP.
    Pause(Target),
    /// A node is partitioned from the others.
    Isolate(Target),
    /// A partition into a majority and a minority.
    Partition,
    /// A partition into two sides that are connected only through one node.
    Bridge,
    /// A node can send but not receive.
    Deaf(Target),
    /// A node can receive but not send.
    Mute(Target),
    /// A node is paused 90 % of the time.
    Starve(Target),
    /// Added latency on all links between nodes.
    Delay,
    /// Packet loss and latency on all links between nodes.
    Loss,
    /// Limited bandwidth on all links between nodes.
    Throttle,
    /// The same, and a value that takes many election timeouts to cross a link.
    LargeValue,
    /// Connections between nodes are reset in the middle of frames.
    PeerResets,
    /// Client connections are reset in the middle of frames.
    ClientResets,
    /// No space left on the disk.
    FullDisk(Target),
    /// Every fsync is delayed.
    SlowDisk(Target),
    /// An fsync fails, after which the node must exit.
    FailedSync(Target),
    /// The node is killed and its disk loses all unsynced writes.
    PowerCut(Target),
    /// A node loses its data directory.
    Wipe(Target),
    /// Bits are flipped in a data directory.
    Corruption(Target),
    /// A data directory is restored from a backup that is a few seconds old.
    Rollback(Target),
    /// A node is added or removed.
    Resize(Target),
    /// A member is replaced by a new node.
    Replace(Target),
    /// Leadership is transferred.
    Transfer,
}

impl Fault {
    /// The faults of the network.
    pub(crate) const OF_NETWORK: [Self; 14] = [
        Self::Isolate(Target::One),
        Self::Isolate(Target::Leader),
        Self::Partition,
        Self::Bridge,
        Self::Deaf(Target::One),
        Self::Deaf(Target::Leader),
        Self::Mute(Target::One),
        Self::Mute(Target::Leader),
        Self::Delay,
        Self::Loss,
        Self::Throttle,
        Self::LargeValue,
        Self::PeerResets,
        Self::ClientResets,
    ];

    /// Returns the faults that this machine supports.
    pub(crate) fn possible(machine: &Machine) -> Vec<Self> {
        use Target::{All, Leader, Majority, One};
        let mut faults = vec![
            Self::Kill(One),
            Self::Kill(Leader),
            Self::Kill(Majority),
            Self::Kill(All),
            Self::Storm,
            Self::Stop(One),
            Self::Stop(Leader),
            Self::Pause(One),
            Self::Pause(Leader),
            Self::Pause(Majority),
            Self::Starve(One),
            Self::Starve(Leader),
            Self::Wipe(One),
            Self::Wipe(Leader),
            Self::Corruption(One),
            Self::Corruption(Leader),
            Self::Rollback(One),
            Self::Rollback(Leader),
            Self::Resize(One),
            Self::Resize(Leader),
            Self::Replace(One),
            Self::Replace(Leader),
            Self::Transfer,
        ];
        if machine.has_links {
            faults.extend(Self::OF_NETWORK);
        }
        if machine.volumes != Kind::Directory {
            faults.extend([One, Leader, Majority].map(Self::FullDisk));
        }
        if machine.can_trace {
            faults.extend([One, Leader].map(Self::SlowDisk));
            faults.extend([One, Leader].map(Self::FailedSync));
        }
        if machine.volumes == Kind::Image {
            faults.extend([One, Leader, Majority, All].map(Self::PowerCut));
        }
        faults
    }

    /// Returns whether a quorum survives the fault, in which case the cluster must stay available.
    pub(crate) fn leaves_a_quorum(self) -> bool {
        match self {
            Self::Storm => false,
            Self::Kill(target)
            | Self::Stop(target)
            | Self::Pause(target)
            | Self::Starve(target)
            | Self::Wipe(target)
            | Self::Corruption(target)
            | Self::Rollback(target)
            | Self::FullDisk(target)
            | Self::PowerCut(target)
            | Self::Isolate(target)
            | Self::Deaf(target)
            | Self::Mute(target)
            | Self::SlowDisk(target)
            | Self::FailedSync(target) => matches!(target, Target::One | Target::Leader),
            Self::Partition | Self::Bridge | Self::Delay | Self::Throttle => true,
            Self::Loss | Self::LargeValue | Self::PeerResets | Self::ClientResets => true,
            Self::Resize(_) | Self::Replace(_) | Self::Transfer => true,
        }
    }

    /// Returns whether the two faults together could exceed what the cluster tolerates: two nodes
    /// losing their data, or one losing it while another is removed. A rollback is never combined,
    /// because it is detected only by peers that saw the newer state and have kept running.
    pub(crate) fn conflicts_with(self, other: Self) -> bool {
        if [self, other].iter().any(|fault| matches!(fault, Self::Rollback(_))) {
            return true;
        }
        let loses_a_replica = |fault| {
            matches!(
                fault,
                Self::Wipe(_) | Self::Corruption(_) | Self::Resize(_) | Self::Replace(_)
            )
        };
        loses_a_replica(self) && loses_a_replica(other)
    }

    /// Returns a random time for which the fault stays active.
    pub(crate) fn duration(self, random: &mut Random) -> Duration {
        let election = Timing::default().election_timeout_max;
        let seconds = Duration::from_secs_f64;
        match self {
            Self::Pause(_) => random.duration(election, election * 20),
            // Allow enough time for the node to attempt an fsync and exit.
            Self::FailedSync(_) => random.duration(seconds(1.0), seconds(3.0)),
            Self::Kill(_) | Self::PowerCut(_) => random.duration(seconds(0.05), seconds(4.0)),
            _ => random.duration(seconds(1.0), seconds(6.0)),
        }
    }

    /// Injects the fault and returns the affected nodes.
    pub(crate) async fn inject(
        self,
        cluster: &mut FaultyCluster,
        random: &mut Random,
    ) -> Result<Vec<usize>, String> {
        match self {
            Self::Kill(target) => {
                let nodes = choose(target, cluster, random).await;
                nodes.iter().for_each(|node| cluster.kill(*node));
                Ok(nodes)
            }
            Self::Storm => storm(cluster, random).await,
            Self::Stop(target) => {
                let nodes = choose(target, cluster, random).await;
                nodes.iter().for_each(|node| cluster.stop(*node));
                Ok(nodes)
            }
            Self::Pause(target) => {
                let nodes = choose(target, cluster, random).await;
                nodes.iter().for_each(|node| cluster.pause(*node));
                Ok(nodes)
            }
            Self::Starve(target) => {
                let nodes = choose(target, cluster, random).await;
                nodes.iter().for_each(|node| cluster.starve(*node));
                Ok(nodes)
            }
            Self::FullDisk(target) => {
                let nodes = choose(target, cluster, random).await;
                for node in &nodes {
                    cluster.fill_disk(*node, random)?;
                }
                Ok(nodes)
            }
            Self::SlowDisk(target) => {
                let nodes = choose(target, cluster, random).await;
                let millis = random.below(1_500) + 20;
                let inject = format!("fdatasync,fsync:delay_enter={}", millis * 1_000);
                nodes.iter().try_for_each(|node| cluster.inject_syscall_fault(*node, &inject))?;
                Ok(nodes)
            }
            Self::FailedSync(target) => {
                let nodes = choose(target, cluster, random).await;
                let inject = "fdatasync,fsync:error=EIO:when=1+";
                nodes.iter().try_for_each(|node| cluster.inject_syscall_fault(*node, inject))?;
                Ok(nodes)
            }
            Self::PowerCut(target) => {
                let nodes = choose(target, cluster, random).await;
                cluster.cut_power(&nodes).await?;
                Ok(nodes)
            }
            Self::Wipe(target) => {
                let nodes = choose(target, cluster, random).await;
                nodes.iter().try_for_each(|node| cluster.wipe(*node))?;
                Ok(nodes)
            }
            Self::Corruption(target) => {
                let nodes = choose(target, cluster, random).await;
                nodes.iter().try_for_each(|node| cluster.corrupt(*node, random))?;
                Ok(nodes)
            }
            Self::Rollback(target) => {
                let node = choose(target, cluster, random).await[0];
                let duration = random.duration(Duration::from_secs(1), Duration::from_secs(3));
                cluster.roll_back(node, duration).await?;
                Ok(vec![node])
            }
            Self::Resize(target) => {
                let old = choose(target, cluster, random).await[0];
                Ok(vec![cluster.resize(old).await?])
            }
            Self::Replace(target) => {
                let old = choose(target, cluster, random).await[0];
                Ok(vec![old, cluster.replace(old).await?])
            }
            Self::Transfer => {
                cluster.transfer().await;
                Ok(Vec::new())
            }
            Self::Isolate(target) | Self::Deaf(target) | Self::Mute(target) => {
                let nodes = choose(target, cluster, random).await;
                cluster.links.iter().for_each(|links| self.apply_to_links(links, &nodes, random));
                Ok(nodes)
            }
            Self::Partition | Self::Bridge => {
                let mut nodes = cluster.ids();
                random.shuffle(&mut nodes);
                cluster.links.iter().for_each(|links| self.apply_to_links(links, &nodes, random));
                Ok(nodes)
            }
            Self::LargeValue => {
                cluster.links.iter().for_each(|links| self.apply_to_links(links, &[], random));
                put_large_value(cluster).await;
                Ok(Vec::new())
            }
            Self::Delay | Self::Loss | Self::Throttle | Self::PeerResets | Self::ClientResets => {
                cluster.links.iter().for_each(|links| self.apply_to_links(links, &[], random));
                Ok(Vec::new())
            }
        }
    }

    /// Applies a network fault. `nodes` are its targets or, for `Partition` and `Bridge`, all
    /// members in random order.
    fn apply_to_links(self, links: &Links, nodes: &[usize], random: &mut Random) {
        let every = |from: std::ops::RangeInclusive<usize>| {
            let to = 1..=links.nodes();
            from.flat_map(move |from| to.clone().map(move |to| (from, to))).filter(|(a, b)| a != b)
        };
        let among_nodes = || every(1..=links.nodes());
        // Real partitions either reset connections or silently swallow traffic. Test both.
        let cut = if random.chance(50) { LinkState::RESET } else { LinkState::BLACK_HOLE };
        match self {
            Self::Isolate(_) => among_nodes()
                .filter(|(from, to)| nodes.contains(from) != nodes.contains(to))
                .for_each(|(from, to)| links.set(from, to, cut)),
            Self::Deaf(_) => among_nodes()
                .filter(|(from, to)| nodes.contains(to) && !nodes.contains(from))
                .for_each(|(from, to)| links.set(from, to, LinkState::BLACK_HOLE)),
            Self::Mute(_) => among_nodes()
                .filter(|(from, to)| nodes.contains(from) && !nodes.contains(to))
                .for_each(|(from, to)| links.set(from, to, LinkState::BLACK_HOLE)),
            Self::Partition | Self::Bridge => {
                let mut sides = nodes.to_vec();
                if self == Self::Bridge {
                    sides.pop();
                }
                // Round down, so that with an even number of nodes the larger side is still a
                // majority.
                let minority = (nodes.len() - 1) / 2;
                let (minority, majority) = sides.split_at(minority);
                for one in minority {
                    majority.iter().for_each(|other| links.set_both(*one, *other, cut));
                }
            }
            Self::Delay => {
                let max_delay =
                    random.duration(Duration::from_millis(2), Duration::from_millis(200));
                among_nodes().for_each(|(from, to)| {
                    let max = random.duration(Duration::ZERO, max_delay);
                    links.set(from, to, LinkState { delay: (max / 4, max), ..LinkState::OPEN });
                });
            }
            Self::Loss => {
                let delay = random.duration(Duration::from_millis(1), Duration::from_millis(50));
                let loss_percent = random.below(5) + 1;
                let state = LinkState { loss_percent, delay: (delay, delay), ..LinkState::OPEN };
                among_nodes().for_each(|(from, to)| links.set(from, to, state));
            }
            Self::Throttle | Self::LargeValue => {
                // From 256 kbit/s to 32 Mbit/s, and 1 Mbit/s for the large value.
                let rate = 32_000 << if self == Self::Throttle { random.below(8) } else { 2 };
                let state = LinkState { bytes_per_second: Some(rate), ..LinkState::OPEN };
                among_nodes().for_each(|(from, to)| links.set(from, to, state));
            }
            Self::PeerResets => {
                let state = LinkState { reset_percent: random.below(5) + 1, ..LinkState::OPEN };
                among_nodes().for_each(|(from, to)| links.set(from, to, state));
            }
            Self::ClientResets => {
                let state = LinkState { reset_percent: random.below(10) + 1, ..LinkState::OPEN };
                every(0..=0).for_each(|(client, node)| links.set_both(client, node, state));
            }
            _ => {}
        }
    }
}

/// The key that [`put_large_value`] writes. No client reads it.
pub(crate) const LARGE_KEY: &str = "large";

/// Sends one attempt of a put of 1 MB to the leader. All later writes have to wait for its entry.
async fn put_large_value(cluster: &FaultyCluster) {
    let Some(leader) = cluster.leader().await else { return };
    let client = Client::new(vec![cluster.address(leader).to_owned()], Duration::from_secs(60));
    let client = client.with_options(cluster.options.clone());
    let put = Write::set(LARGE_KEY.into(), vec![0; 1_000_000].into(), Condition::Any);
    let _ = timeout(Duration::from_secs(3), client.request(put.into())).await;
}

/// Kills and restarts all nodes for several rounds, and leaves them running.
async fn storm(cluster: &mut FaultyCluster, random: &mut Random) -> Result<Vec<usize>, String> {
    let nodes = cluster.ids();
    for _ in 0..random.below(6) + 3 {
        let all_at_once = random.chance(50);
        for node in &nodes {
            cluster.kill(*node);
            if !all_at_once {
                cluster.start(*node)?;
                sleep(random.duration(Duration::ZERO, Duration::from_millis(300))).await;
            }
        }
        if all_at_once {
            nodes.iter().try_for_each(|node| cluster.start(*node))?;
        }
        sleep(random.duration(Duration::from_millis(100), Duration::from_millis(1_000))).await;
    }
    Ok(nodes)
}

async fn choose(target: Target, cluster: &FaultyCluster, random: &mut Random) -> Vec<usize> {
    let mut nodes = cluster.ids();
    random.shuffle(&mut nodes);
    match target {
        Target::All => {}
        Target::Majority => nodes.truncate(nodes.len() / 2 + 1),
        Target::One => nodes.truncate(1),
        // If no node claims leadership, fall back to a random one.
        Target::Leader => nodes = vec![cluster.leader().await.unwrap_or(nodes[0])],
    }
    nodes
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::One => "one node",
            Self::Leader => "the leader",
            Self::Majority => "a majority",
            Self::All => "all nodes",
        })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(target) => write!(f, "kill -9 of {target}"),
            Self::Storm => write!(f, "restart storm"),
            Self::Stop(target) => write!(f, "SIGTERM of {target}"),
            Self::Pause(target) => write!(f, "pause of {target}"),
            Self::Starve(target) => write!(f, "starvation of {target}"),
            Self::Isolate(target) => write!(f, "isolation of {target}"),
            Self::Partition => write!(f, "split into majority and minority"),
            Self::Bridge => write!(f, "partition with a bridge node"),
            Self::Deaf(target) => write!(f, "inbound partition of {target}"),
            Self::Mute(target) => write!(f, "outbound partition of {target}"),
            Self::Delay => write!(f, "link latency"),
            Self::Loss => write!(f, "packet loss"),
            Self::LargeValue => write!(f, "large value over slow links"),
            Self::Throttle => write!(f, "limited bandwidth"),
            Self::PeerResets => write!(f, "peer connection resets"),
            Self::ClientResets => write!(f, "client connection resets"),
            Self::FullDisk(target) => write!(f, "full disk of {target}"),
            Self::SlowDisk(target) => write!(f, "slow disk of {target}"),
            Self::FailedSync(target) => write!(f, "failed fsync of {target}"),
            Self::PowerCut(target) => write!(f, "power cut of {target}"),
            Self::Wipe(target) => write!(f, "data loss on {target}"),
            Self::Corruption(target) => write!(f, "data corruption on {target}"),
            Self::Rollback(target) => write!(f, "old backup restored on {target}"),
            Self::Resize(target) => write!(f, "addition of a node or removal of {target}"),
            Self::Replace(target) => write!(f, "replacement of {target}"),
            Self::Transfer => write!(f, "leadership transfer"),
        }
    }
}
