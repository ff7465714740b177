//! A cluster of real node processes, each with its own volume and its own host.

use crate::certificates;
use crate::command::run;
use crate::hosts::{PORT, names};
use crate::links::Links;
use crate::machine::{Machine, tracer};
use crate::node::{EXIT_TIMEOUT, Node, wait_for_exit};
use crate::random::Random;
use futures_util::future::join_all;
use raft_kv_client::ConnectOptions;
use raft_kv_core::id::{Index, NodeId};
use raft_kv_core::raft::RoleName;
use raft_kv_core::request::Status;
use raft_kv_launcher::{Port, Process};
use rustix::process::{Signal, kill_process};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking, spawn_local};
use tokio::time::{Instant, sleep};

/// How long the cluster may take to recover after all faults are healed.
pub(crate) const HEAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout of a client whose requests must survive a leader change.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(20);

/// Nodes in addition to the initial members: one to add, and one to replace a member.
const SPARES: usize = 2;

/// Maximum delay between staggered node starts; long enough for the others to elect a leader.
const LATE_START_MAX: Duration = Duration::from_millis(1_500);

/// A starved node runs for 10 % of each such interval. It equals the heartbeat interval, so every
/// heartbeat is late, but none by as much as an election timeout.
const STARVE_INTERVAL: Duration = Duration::from_millis(50);

const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What kind of cluster to create, and how to use it.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    /// Number of initial members.
    pub(crate) nodes: usize,
    /// With TLS, authentication is on too.
    pub(crate) has_tls: bool,
    /// The clients' reads through gRPC are local.
    pub(crate) has_stale_reads: bool,
}

pub(crate) struct Cluster {
    /// The addresses that clients dial, for all nodes including spares.
    pub(crate) addresses: Vec<String>,
    /// How clients connect.
    pub(crate) options: ConnectOptions,
    pub(crate) links: Option<Links>,
    /// Number of initial members.
    pub(crate) initial_size: usize,
    /// The desired membership.
    pub(crate) members: BTreeSet<usize>,
    nodes: Vec<Node>,
    /// Empty if the nodes have a network of their own.
    _ports: Vec<Port>,
    tracers: Vec<Process>,
    starvers: Vec<JoinHandle<()>>,
}

impl Cluster {
    /// Creates the nodes' volumes in `dir`, and bootstraps a cluster from the first `initial_size`
    /// nodes.
    pub(crate) async fn bootstrap(
        dir: &Path,
        Shape { nodes: initial_size, has_tls, .. }: Shape,
        has_leases: bool,
        machine: &Machine,
        random: &mut Random,
    ) -> Result<Self, String> {
        let all = initial_size + SPARES;
        let mut ports = Vec::new();
        let (links, addresses) = if machine.has_links {
            let links = Links::start(all, random);
            let links = links.map_err(|error| format!("cannot open the links: {error}"))?;
            let hosts = dir.join("hosts");
            std::fs::write(&hosts, names(all)).map_err(|error| error.to_string())?;
            run(Command::new("mount").arg("--bind").arg(hosts).arg("/etc/hosts"))?;
            (Some(links), (1..=all).map(|node| format!("node{node}:{PORT}")).collect())
        } else {
            ports.resize_with(all, Port::claim);
            (None, ports.iter().map(Port::address).collect::<Vec<_>>())
        };
        let create =
            |id| Node::create(dir, id, &addresses, initial_size, machine, has_leases, random);
        let mut nodes: Vec<Node> = (1..=all).map(create).collect::<Result<_, _>>()?;
        if let Some(Links { hosts, .. }) = &links {
            nodes.iter_mut().for_each(|node| node.move_to(&hosts[node.id], has_tls));
        }
        let mut options = ConnectOptions::default();
        if has_tls {
            options = certificates::create(dir, &addresses).map_err(|error| error.to_string())?;
            nodes.iter_mut().for_each(|node| node.use_tls(certificates::directory(dir, node.id)));
        }
        let (members, tracers, starvers) = ((1..=initial_size).collect(), Vec::new(), Vec::new());
        let mut cluster = Self {
            addresses,
            options,
            links,
            initial_size,
            members,
            nodes,
            _ports: ports,
            tracers,
            starvers,
        };
        cluster.ids().into_iter().try_for_each(|id| cluster.start(id))?;
        cluster.await_recovery().await?;
        Ok(cluster)
    }

    pub(crate) fn ids(&self) -> Vec<usize> {
        self.members.iter().copied().collect()
    }

    pub(crate) fn data_dir(&self, id: usize) -> PathBuf {
        self.node(id).data_dir()
    }

    pub(crate) fn address(&self, id: usize) -> &str {
        &self.addresses[id - 1]
    }

    fn node(&self, id: usize) -> &Node {
        &self.nodes[id - 1]
    }

    pub(crate) fn node_mut(&mut self, id: usize) -> &mut Node {
        &mut self.nodes[id - 1]
    }

    pub(crate) fn kill(&mut self, id: usize) {
        self.node_mut(id).kill();
    }

    /// Starts a node that is not running.
    pub(crate) fn start(&mut self, id: usize) -> Result<(), String> {
        self.node_mut(id).start()
    }

    /// Sends SIGSTOP. The node resumes when the cluster is healed.
    pub(crate) fn pause(&self, id: usize) {
        self.node(id).program.signal(Signal::STOP);
    }

    /// Alternates SIGSTOP and SIGCONT until the cluster is healed, so the node runs 10 % of the
    /// time.
    pub(crate) fn starve(&mut self, id: usize) {
        let Some(process) = self.node(id).program.process.as_ref().map(Process::pid) else {
            return;
        };
        self.starvers.push(spawn_local(async move {
            while kill_process(process, Signal::STOP).is_ok() {
                sleep(STARVE_INTERVAL * 9 / 10).await;
                let _ = kill_process(process, Signal::CONT);
                sleep(STARVE_INTERVAL / 10).await;
            }
        }));
    }

    /// Sends SIGTERM for a graceful shutdown. The node restarts when the cluster is healed.
    pub(crate) fn stop(&mut self, id: usize) {
        self.node_mut(id).may_exit = true;
        self.node(id).program.signal(Signal::TERM);
    }

    /// Kills a node and deletes its data directory.
    pub(crate) fn wipe(&mut self, id: usize) -> Result<(), String> {
        self.kill(id);
        self.node(id).program.wipe()
    }

    /// Kills a node and flips bits in its data directory.
    pub(crate) fn corrupt(&mut self, id: usize, random: &mut Random) -> Result<(), String> {
        self.kill(id);
        self.node(id).corrupt(random)
    }

    /// Backs up a node, lets it run for `duration`, then kills it and restores the backup.
    pub(crate) async fn roll_back(&mut self, id: usize, duration: Duration) -> Result<(), String> {
        self.kill(id);
        self.node(id).back_up()?;
        self.start(id)?;
        sleep(duration).await;
        self.kill(id);
        self.node(id).restore_backup()
    }

    /// Fills a node's disk except for `left` bytes, until the cluster is healed.
    pub(crate) fn fill_disk(&mut self, id: usize, left: u64) -> Result<(), String> {
        self.node(id).volume.fill(left)
    }

    /// Cuts the nodes' power. All disks stop first, as nearly simultaneously as possible, and then
    /// the processes are killed. The disks return at once, because a second fault may need them.
    pub(crate) async fn cut_power(&mut self, ids: &[usize]) -> Result<(), String> {
        ids.iter().try_for_each(|id| self.node(*id).volume.cut_power())?;
        ids.iter().for_each(|id| self.kill(*id));
        for id in ids {
            let volume = self.node(*id).volume.clone();
            spawn_blocking(move || volume.power_up()).await.expect("no panic")?;
        }
        Ok(())
    }

    /// Applies an strace `inject` expression to a node's system calls until the cluster is healed.
    pub(crate) fn inject_syscall_fault(&mut self, id: usize, inject: &str) -> Result<(), String> {
        let node = self.node_mut(id);
        let Some(process) = &node.program.process else { return Ok(()) };
        node.may_exit = inject.contains("error=");
        let tracer = Process::spawn(&mut tracer(process.id(), inject))?;
        self.tracers.push(tracer);
        Ok(())
    }

    pub(crate) fn is_running(&mut self, id: usize) -> bool {
        let node = self.node_mut(id);
        node.exit_status().is_none() && node.program.process.is_some()
    }

    /// Returns whether a node has exited as it must after a disk failure: code 1 and an error
    /// message.
    pub(crate) fn has_exited_on_disk_error(&mut self, id: usize) -> bool {
        let node = self.node_mut(id);
        node.exit_status().is_some_and(|status| status.code() == Some(1))
            && node.has_printed("cannot write")
    }

    /// Returns a message if a node has exited although no fault allows it to.
    pub(crate) fn unexpected_exit(&mut self) -> Option<String> {
        self.nodes.iter_mut().find_map(|node| {
            let status = node.exit_status().filter(|_| node.program.process.take().is_some())?;
            let last_line = node.last_output_line();
            (!node.may_exit).then(|| format!("node {} exited ({status}): {last_line}", node.id))
        })
    }

    /// Ends all faults. Afterwards all members are running, have free space, and are connected.
    pub(crate) async fn heal(&mut self, random: &mut Random) -> Result<(), String> {
        self.links.iter().for_each(Links::heal);
        self.starvers.drain(..).for_each(|starver| starver.abort());
        self.nodes.iter().for_each(|node| node.program.signal(Signal::CONT));
        for tracer in std::mem::take(&mut self.tracers) {
            // Use SIGTERM: after SIGKILL, strace would leave the node stuck in a system call.
            tracer.signal(Signal::TERM);
            wait_for_exit(tracer).await;
        }
        self.nodes.iter().for_each(|node| node.volume.free_space());
        // Sometimes stagger the starts, so that a majority moves on without entries that only a
        // late node has.
        let (mut ids, is_staggered) = (self.ids(), random.chance(50));
        random.shuffle(&mut ids);
        for id in ids {
            if !self.is_running(id) {
                self.start(id)?;
                if is_staggered {
                    sleep(random.duration(Duration::ZERO, LATE_START_MAX)).await;
                }
            }
        }
        Ok(())
    }

    /// Waits until the cluster has the desired membership, and all members follow one leader and
    /// have applied everything committed at that point. Then kills and wipes the nodes that are not
    /// members.
    pub(crate) async fn await_recovery(&mut self) -> Result<(), String> {
        let deadline = Instant::now() + HEAL_TIMEOUT;
        let mut goal = None;
        loop {
            let statuses = self.statuses().await;
            if let Some(leader) = self.agreed_leader(&statuses) {
                if self.needs_reconciling(&leader.configuration) {
                    self.reconcile_membership(&leader.configuration).await;
                } else {
                    let is_member = |s: &&Status| self.members.contains(&(s.node.0 as usize));
                    let known = || statuses.iter().flatten().filter(is_member);
                    let goal = *goal.get_or_insert(known().map(|s| s.commit_index).max());
                    if known().all(|status| Some(status.applied_index) >= goal) {
                        return self.retire_non_members();
                    }
                }
            }
            if let Some(message) = self.unexpected_exit() {
                return Err(message);
            }
            // Restart nodes that exited because they could not join, as an operator would.
            for id in self.ids() {
                if !self.is_running(id) {
                    self.start(id)?;
                }
            }
            if Instant::now() > deadline {
                let seen = self.describe(&statuses, goal.flatten());
                return Err(format!("no recovery {HEAL_TIMEOUT:?} after the faults: {seen}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the leader's status if all desired members in its configuration follow it. Nodes
    /// that have yet to be added know no leader and are ignored.
    fn agreed_leader<'a>(&self, statuses: &'a [Option<Status>]) -> Option<&'a Status> {
        let known = || statuses.iter().flatten();
        let leading = known().filter(|status| status.role == RoleName::Leader);
        let leader = leading.max_by_key(|status| status.term)?;
        let is_wanted = |id: &NodeId| self.members.contains(&(id.0 as usize));
        let mut members = leader.configuration.members.keys().filter(|id| is_wanted(id));
        let follows = |id: &NodeId| {
            known().any(|status| status.node == *id && status.leader == Some(leader.node))
        };
        members.all(follows).then_some(leader)
    }

    /// Kills and wipes the nodes that are not members.
    fn retire_non_members(&mut self) -> Result<(), String> {
        for node in &mut self.nodes {
            node.may_exit = false;
            if !self.members.contains(&node.id) && node.program.process.is_some() {
                node.retire()?;
            }
        }
        Ok(())
    }

    /// Returns the node that claims leadership in the highest term.
    pub(crate) async fn leader(&self) -> Option<usize> {
        let statuses = self.statuses().await;
        let leaders = statuses.iter().flatten().filter(|s| s.role == RoleName::Leader);
        leaders.max_by_key(|status| status.term).map(|status| status.node.0 as usize)
    }

    /// Queries the status of each member, and of each other node that is still running.
    pub(crate) async fn statuses(&self) -> Vec<Option<Status>> {
        let requests = self
            .nodes_to_query()
            .map(|id| raft_kv_client::status(self.address(id), &self.options, STATUS_TIMEOUT));
        let responses = join_all(requests).await;
        responses.into_iter().map(|response| Some(response.ok()?.1)).collect()
    }

    /// Stops all nodes with SIGTERM. Fails if one does not exit cleanly.
    pub(crate) async fn stop_all(&mut self) -> Result<(), String> {
        self.nodes.iter().for_each(|node| node.program.signal(Signal::TERM));
        for node in &mut self.nodes {
            let Some(process) = node.program.process.take() else { continue };
            match wait_for_exit(process).await {
                Some(status) if status.success() => {}
                Some(status) => {
                    let last_line = node.last_output_line();
                    return Err(format!("node {} exited with {status}: {last_line}", node.id));
                }
                None => return Err(format!("node {} did not exit in {EXIT_TIMEOUT:?}", node.id)),
            }
        }
        Ok(())
    }

    /// Kills all nodes and deletes their volumes.
    pub(crate) fn remove(mut self) {
        for node in &mut self.nodes {
            node.kill();
            node.volume.remove();
        }
    }

    /// Returns the members, plus running nodes that are being removed, since one may be the leader.
    fn nodes_to_query(&self) -> impl Iterator<Item = usize> {
        let nodes = self.nodes.iter();
        let nodes_to_query =
            |node: &&Node| self.members.contains(&node.id) || node.program.process.is_some();
        nodes.filter(nodes_to_query).map(|node| node.id)
    }

    fn describe(&self, statuses: &[Option<Status>], goal: Option<Index>) -> String {
        let one = |(id, status): (usize, &Option<Status>)| match status {
            None => format!("node {id} does not respond"),
            Some(status) => format!(
                "node {id} is {:?} in term {} with leader {:?} and {}, applied {} of {}",
                status.role,
                status.term,
                status.leader.map(|leader| leader.0),
                status.configuration,
                status.applied_index,
                goal.unwrap_or(status.commit_index)
            ),
        };
        self.nodes_to_query().zip(statuses).map(one).collect::<Vec<_>>().join("; ")
    }
}
