//! A cluster of real node processes, each with its own volume and its own host.

use crate::certificates;
use crate::command::run;
use crate::hosts::{PORT, names};
use crate::links::Links;
use crate::machine::{Machine, tracer};
use crate::node::{EXIT_TIMEOUT, Node, wait_for_exit};
use crate::random::Random;
use crate::volume::Volume;
use futures_util::future::join_all;
use raft_kv_client::ConnectOptions;
use raft_kv_consensus::RoleName;
use raft_kv_launcher::{Cluster, Process};
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::request::Status;
use rustix::process::{Signal, kill_process};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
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

pub(crate) struct FaultyCluster {
    /// The addresses that clients dial, for all nodes including spares.
    pub(crate) addresses: Vec<String>,
    /// How clients connect.
    pub(crate) options: ConnectOptions,
    pub(crate) links: Option<Links>,
    /// Number of initial members.
    pub(crate) initial_size: usize,
    /// The desired membership.
    pub(crate) members: BTreeSet<usize>,
    /// Dropped before `nodes`, because a volume in use cannot be unmounted.
    processes: Cluster,
    nodes: Vec<Node>,
    tracers: Vec<Process>,
    starvers: Vec<JoinHandle<()>>,
}

impl FaultyCluster {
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
        let mut processes = Cluster::in_directory(dir, initial_size, SPARES);
        let links = if machine.has_links {
            let links = Links::start(all, random);
            let links = links.map_err(|error| format!("cannot open the links: {error}"))?;
            let hosts = dir.join("hosts");
            std::fs::write(&hosts, names(all)).map_err(|error| error.to_string())?;
            run(Command::new("mount").arg("--bind").arg(hosts).arg("/etc/hosts"))?;
            (1..=all as u64).for_each(|id| processes.set_address(id, format!("node{id}:{PORT}")));
            Some(links)
        } else {
            None
        };
        let addresses = processes.addresses().to_vec();
        let create =
            |id| Node::create(dir, id, &addresses, initial_size, machine, has_leases, random);
        let mut nodes: Vec<Node> = (1..=all).map(create).collect::<Result<_, _>>()?;
        nodes.iter().for_each(|node| processes.set_data_dir(node.id as u64, node.data_dir()));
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
            processes,
            nodes,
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
        self.node_mut(id).exit = None;
        self.processes.kill(id as u64);
    }

    /// Starts a node that is not running.
    pub(crate) fn start(&mut self, id: usize) -> Result<(), String> {
        // The last process may have exited by itself.
        self.kill(id);
        let command = self.node_mut(id).next_command();
        self.processes.try_start_as(id as u64, command)
    }

    fn process(&self, id: usize) -> Option<&Process> {
        self.processes.process(id as u64)
    }

    fn signal_all(&self, signal: Signal) {
        self.nodes.iter().for_each(|node| self.processes.signal(node.id as u64, signal));
    }

    /// Returns the exit status if the node's last process has exited without being killed.
    fn exit_status(&mut self, id: usize) -> Option<ExitStatus> {
        if self.process(id).is_some() {
            self.node_mut(id).exit = self.processes.exit_status(id as u64);
        }
        self.node(id).exit
    }

    fn last_output_line(&self, id: usize) -> String {
        self.processes.output(id as u64).lines().last().unwrap_or("no output").to_owned()
    }

    /// Sends SIGSTOP. The node resumes when the cluster is healed.
    pub(crate) fn pause(&self, id: usize) {
        self.processes.signal(id as u64, Signal::STOP);
    }

    /// Alternates SIGSTOP and SIGCONT until the cluster is healed, so the node runs 10 % of the
    /// time.
    pub(crate) fn starve(&mut self, id: usize) {
        let Some(process) = self.process(id).map(Process::pid) else {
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
        self.processes.signal(id as u64, Signal::TERM);
    }

    /// Kills a node and deletes its data directory.
    pub(crate) fn wipe(&mut self, id: usize) -> Result<(), String> {
        self.kill(id);
        self.node(id).wipe_log();
        self.processes.wipe(id as u64)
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
        self.wipe(id)?;
        self.node(id).restore_backup()
    }

    /// Fills one of a node's disks almost or wholly, until the cluster is healed.
    pub(crate) fn fill_disk(&mut self, id: usize, random: &mut Random) -> Result<(), String> {
        let mut volumes = self.node(id).volumes();
        random.shuffle(&mut volumes);
        volumes[0].fill(random.below(256 << 10))
    }

    /// Cuts the nodes' power. All disks stop first, as nearly simultaneously as possible, and then
    /// the processes are killed. The disks return at once, because a second fault may need them.
    pub(crate) async fn cut_power(&mut self, ids: &[usize]) -> Result<(), String> {
        let volumes = Vec::from_iter(ids.iter().flat_map(|id| self.node(*id).volumes()));
        volumes.iter().try_for_each(Volume::cut_power)?;
        ids.iter().for_each(|id| self.kill(*id));
        for volume in volumes {
            spawn_blocking(move || volume.power_up()).await.expect("no panic")?;
        }
        Ok(())
    }

    /// Applies an strace `inject` expression to a node's system calls until the cluster is healed.
    pub(crate) fn inject_syscall_fault(&mut self, id: usize, inject: &str) -> Result<(), String> {
        let Some(pid) = self.process(id).map(Process::id) else { return Ok(()) };
        self.node_mut(id).may_exit = inject.contains("error=");
        let tracer = Process::spawn(&mut tracer(pid, inject))?;
        self.tracers.push(tracer);
        Ok(())
    }

    pub(crate) fn is_running(&mut self, id: usize) -> bool {
        self.exit_status(id).is_none() && self.process(id).is_some()
    }

    /// Returns whether a node has exited as it must after a disk failure: code 1 and an error
    /// message.
    pub(crate) fn has_exited_on_disk_error(&mut self, id: usize) -> bool {
        let has_failed = self.exit_status(id).is_some_and(|status| status.code() == Some(1));
        has_failed && {
            let output = self.processes.output(id as u64);
            let mut since_start =
                output.lines().rev().take_while(|line| !line.ends_with(" starting..."));
            since_start.any(|line| line.contains("cannot write"))
        }
    }

    /// Returns a message if a node has exited although no fault allows it to.
    pub(crate) fn unexpected_exit(&mut self) -> Option<String> {
        (1..=self.nodes.len()).find_map(|id| {
            let status = self.exit_status(id)?;
            // Each exit is reported once.
            self.processes.take_process(id as u64)?;
            let is_unexpected = !self.node(id).may_exit;
            is_unexpected
                .then(|| format!("node {id} exited ({status}): {}", self.last_output_line(id)))
        })
    }

    /// Ends all faults. Afterwards all members are running, have free space, and are connected.
    pub(crate) async fn heal(&mut self, random: &mut Random) -> Result<(), String> {
        self.links.iter().for_each(Links::heal);
        self.starvers.drain(..).for_each(|starver| starver.abort());
        self.signal_all(Signal::CONT);
        for tracer in std::mem::take(&mut self.tracers) {
            // Use SIGTERM: after SIGKILL, strace would leave the node stuck in a system call.
            tracer.signal(Signal::TERM);
            wait_for_exit(tracer).await;
        }
        self.nodes.iter().flat_map(Node::volumes).for_each(|volume| volume.free_space());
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
        for id in 1..=self.nodes.len() {
            self.node_mut(id).may_exit = false;
            if !self.members.contains(&id) && self.process(id).is_some() {
                // It can later join as a new incarnation.
                self.node_mut(id).must_join = true;
                self.wipe(id)?;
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
        self.signal_all(Signal::TERM);
        for id in 1..=self.nodes.len() {
            let Some(process) = self.processes.take_process(id as u64) else { continue };
            match wait_for_exit(process).await {
                Some(status) if status.success() => {}
                Some(status) => {
                    let last_line = self.last_output_line(id);
                    return Err(format!("node {id} exited with {status}: {last_line}"));
                }
                None => return Err(format!("node {id} did not exit in {EXIT_TIMEOUT:?}")),
            }
        }
        Ok(())
    }

    /// Kills all nodes and deletes their volumes.
    pub(crate) fn remove(mut self) {
        for node in &self.nodes {
            self.processes.kill(node.id as u64);
            node.volumes().iter().for_each(Volume::remove);
        }
    }

    /// Returns the members, plus running nodes that are being removed, since one may be the leader.
    fn nodes_to_query(&self) -> impl Iterator<Item = usize> {
        let nodes = self.nodes.iter();
        let nodes_to_query =
            |node: &&Node| self.members.contains(&node.id) || self.process(node.id).is_some();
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
