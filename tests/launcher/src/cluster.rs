//! A cluster of processes, whose nodes a test or a benchmark starts, observes, kills and restarts.

use crate::commands::{binary, cli_command, join_command, node_command};
use crate::lines::Lines;
use crate::port::Port;
use crate::process::{CommandOutput, Node, Process};
use crate::wait_until;
use rustix::process::Signal;
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use tempfile::TempDir;

/// A cluster of node processes, numbered from 1. Dropping it kills them.
///
/// A test's cluster lives in a temporary directory, and keeps the nodes' output in memory. A long
/// run uses [`Cluster::in_directory`], so that the data and the output outlive a failure.
pub struct Cluster {
    dir: PathBuf,
    data_dirs: Vec<PathBuf>,
    /// The addresses of the initial members, followed by those of nodes that may join.
    addresses: Vec<String>,
    initial_members: usize,
    /// Extra command-line flags for every node.
    flags: Vec<String>,
    has_tls: bool,
    /// The `NAME:PASSWORD` with which `raft-cli` logs in.
    user: Option<String>,
    _ports: Vec<Port>,
    /// Each node's port for peers, and the one that it advertises; see [`Self::hide_addresses`].
    hidden_ports: Vec<[Port; 2]>,
    nodes: Vec<Option<Node>>,
    /// Owns `dir` in a test. It is dropped last, when no node writes there any more.
    temporary: Option<TempDir>,
}

impl Cluster {
    /// Starts three nodes and waits until they are ready.
    pub fn start() -> Self {
        Self::start_with_size(3, 0)
    }

    /// Reserves addresses and an empty directory for three nodes, without starting them.
    pub fn prepare() -> Self {
        Self::with_size(3, 0)
    }

    /// Reserves addresses and an empty directory for `initial_members` initial members and
    /// `joiners` nodes that join later, without starting any.
    pub fn with_size(initial_members: usize, joiners: usize) -> Self {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let mut cluster = Self::in_directory(temporary.path(), initial_members, joiners);
        cluster.temporary = Some(temporary);
        cluster
    }

    /// Like [`Cluster::with_size`], but in the existing directory `dir`, which is not deleted. Each
    /// node appends its [output](Cluster::output) to the file `node-ID.txt` there.
    pub fn in_directory(dir: &Path, initial_members: usize, joiners: usize) -> Self {
        let nodes = initial_members + joiners;
        let ports: Vec<Port> = (0..nodes).map(|_| Port::claim()).collect();
        Self {
            dir: dir.to_owned(),
            data_dirs: (1..=nodes).map(|id| dir.join(format!("node-{id}"))).collect(),
            addresses: ports.iter().map(Port::address).collect(),
            initial_members,
            flags: Vec::new(),
            has_tls: false,
            user: None,
            _ports: ports,
            hidden_ports: Vec::new(),
            nodes: (0..nodes).map(|_| None).collect(),
            temporary: None,
        }
    }

    /// Like [`Cluster::with_size`], but also starts the initial members and waits until they are
    /// ready.
    pub fn start_with_size(initial_members: usize, joiners: usize) -> Self {
        let mut cluster = Self::with_size(initial_members, joiners);
        for id in 1..=initial_members as u64 {
            cluster.start_node(id);
        }
        cluster.wait_until_ready();
        cluster.leader();
        cluster
    }

    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub fn address(&self, id: u64) -> &str {
        &self.addresses[id as usize - 1]
    }

    /// Replaces the host `localhost` in all addresses.
    pub fn set_host(&mut self, host: &str) {
        for address in &mut self.addresses {
            *address = address.replace("localhost", host);
        }
    }

    /// Gives a node another address, such as one in a network of its own.
    pub fn set_address(&mut self, id: u64, address: String) {
        self.addresses[id as usize - 1] = address;
    }

    pub fn running_addresses(&self) -> Vec<String> {
        self.running().iter().map(|id| self.address(*id).to_owned()).collect()
    }

    /// Returns the initial members' addresses, formatted for `--cluster`.
    pub fn list(&self) -> String {
        self.addresses[..self.initial_members].join(",")
    }

    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.data_dirs[id as usize - 1].clone()
    }

    /// Gives a node another data directory, such as one on a disk of its own.
    pub fn set_data_dir(&mut self, id: u64, path: PathBuf) {
        self.data_dirs[id as usize - 1] = path;
    }

    /// Returns the cluster's directory, which by default has the nodes' data directories.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the command that starts node `id`, as an initial member or as a joining node.
    pub fn command(&self, id: u64) -> Command {
        let mut command = if let Some([peer, advertised]) = self.hidden_ports.get(id as usize - 1) {
            let peers: Vec<String> = self.hidden_ports.iter().map(|it| it[0].address()).collect();
            let mut command = node_command(id, &peers.join(","), &self.data_dir(id));
            command.args(["--bind", self.address(id), "--peer-listen", &peer.address()]);
            command.args(["--advertise", &advertised.address()]);
            command
        } else if id as usize <= self.initial_members {
            node_command(id, &self.list(), &self.data_dir(id))
        } else {
            join_command(id, &self.list(), self.address(id), &self.data_dir(id))
        };
        command.args(&self.flags);
        command
    }

    /// Runs `raft-kv init` for a node, so that it does not wait for all initial members.
    pub fn permit_bootstrap(&self, id: u64) -> String {
        let mut command = Command::new(binary("raft-kv"));
        let output =
            CommandOutput::run(command.arg("init").env("RAFT_KV_DATA_DIR", self.data_dir(id)));
        assert_eq!(output.code, 0, "{output:?}");
        output.stdout
    }

    /// Adds flags for every node that is started from now on.
    pub fn add_flags<const N: usize>(&mut self, flags: [&str; N]) {
        self.flags.extend(flags.map(str::to_owned));
    }

    /// Creates certificates for `localhost`. Nodes that are started from now on use them, and so
    /// does [`Cluster::cli`].
    pub fn use_tls(&mut self) {
        let dir = self.certs_dir();
        let mut init = cli_command();
        let created = CommandOutput::run(init.args(["certs", "init"]).arg(&dir).arg("localhost"));
        assert_eq!(created.code, 0, "{created:?}");
        self.add_flags(["--certs-dir", dir.to_str().expect("a UTF-8 path")]);
        self.has_tls = true;
    }

    /// Makes the initial members advertise addresses at which nothing listens. A client then
    /// reaches only the nodes that it is given, as through forwarded ports.
    pub fn hide_addresses(&mut self) {
        let ports = (0..self.initial_members).map(|_| [Port::claim(), Port::claim()]);
        self.hidden_ports = ports.collect();
    }

    /// Returns the directory in which [`Cluster::use_tls`] creates the certificates.
    pub fn certs_dir(&self) -> PathBuf {
        self.dir.join("certs")
    }

    pub fn start_node(&mut self, id: u64) {
        self.start_as(id, self.command(id));
    }

    /// Starts node `id` with a custom command.
    pub fn start_as(&mut self, id: u64, command: Command) {
        self.try_start_as(id, command).expect("the program is installed");
    }

    /// Like [`Cluster::start_as`], for a program that reports its errors itself.
    ///
    /// # Errors
    /// The file for the output cannot be opened, or the program cannot be started.
    pub fn try_start_as(&mut self, id: u64, mut command: Command) -> Result<(), String> {
        assert!(self.process(id).is_none(), "node {id} is already running");
        let node = if self.temporary.is_some() {
            Node::spawn(&mut command)
        } else {
            let process = Process::spawn_logged(&mut command, &self.output_file(id))?;
            Node { process, lines: Lines::none(), diagnostics: Lines::none() }
        };
        self.nodes[id as usize - 1] = Some(node);
        Ok(())
    }

    /// The process of a node, from its start until it is killed or waited for.
    pub fn process(&self, id: u64) -> Option<&Process> {
        self.nodes[id as usize - 1].as_ref().map(|node| &node.process)
    }

    /// Hands the process of a node over to the caller. The node then counts as stopped.
    pub fn take_process(&mut self, id: u64) -> Option<Process> {
        self.nodes[id as usize - 1].take().map(|node| node.process)
    }

    /// The exit status of a node, if it has exited by itself.
    pub fn exit_status(&mut self, id: u64) -> Option<ExitStatus> {
        self.nodes[id as usize - 1].as_mut()?.process.exit_status()
    }

    /// Sends a signal to a node, if it is running.
    pub fn signal(&self, id: u64, signal: Signal) {
        if let Some(process) = self.process(id) {
            process.signal(signal);
        }
    }

    /// A `field` of /proc/PID/status, such as `VmRSS`, if the node is running on Linux.
    pub fn memory_kib(&self, id: u64, field: &str) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process(id)?.id())).ok()?;
        status.split_once(field)?.1.split_whitespace().nth(1)?.parse().ok()
    }

    /// What a node of a cluster [in a directory](Cluster::in_directory) has printed since its first
    /// start.
    pub fn output(&self, id: u64) -> String {
        String::from_utf8_lossy(&fs::read(self.output_file(id)).unwrap_or_default()).into_owned()
    }

    fn output_file(&self, id: u64) -> PathBuf {
        self.dir.join(format!("node-{id}.txt"))
    }

    pub fn node(&self, id: u64) -> &Node {
        self.nodes[id as usize - 1].as_ref().expect("the node is running")
    }

    /// Returns the standard output of node `id` since it was last started.
    pub fn lines(&self, id: u64) -> &Lines {
        &self.node(id).lines
    }

    /// Returns the standard error of node `id` since it was last started.
    pub fn diagnostics(&self, id: u64) -> &Lines {
        &self.node(id).diagnostics
    }

    /// Kills a node with SIGKILL, if it is running, and waits for it to exit.
    pub fn kill(&mut self, id: u64) {
        self.nodes[id as usize - 1] = None;
    }

    /// Kills a node, and deletes its data directory.
    ///
    /// # Errors
    /// The directory is missing or cannot be deleted.
    pub fn wipe(&mut self, id: u64) -> Result<(), String> {
        self.kill(id);
        fs::remove_dir_all(self.data_dir(id)).map_err(|error| format!("wipe: {error}"))
    }

    /// Sends SIGTERM to a node and waits for it to exit. Returns its exit code and standard output.
    pub fn terminate(&mut self, id: u64) -> (i32, Vec<String>) {
        self.node(id).signal(Signal::TERM);
        let (code, lines, _) = self.wait_for_exit(id);
        (code, lines)
    }

    /// Waits for a node to exit. Returns its exit code, standard output and standard error.
    pub fn wait_for_exit(&mut self, id: u64) -> (i32, Vec<String>, Vec<String>) {
        let mut node = self.nodes[id as usize - 1].take().expect("the node is running");
        (node.wait(), node.lines.all(), node.diagnostics.all())
    }

    pub fn running(&self) -> Vec<u64> {
        (1..).zip(&self.nodes).filter(|(_, node)| node.is_some()).map(|(id, _)| id).collect()
    }

    /// Waits until there is a leader that all other running nodes follow and have recently
    /// responded to, and returns its ID.
    pub fn leader(&self) -> u64 {
        let mut leader = None;
        wait_until("all nodes follow one leader", || {
            let report = self.report();
            let Some(id) = report["leader"].as_u64() else { return false };
            let nodes = report["nodes"].as_array().expect("a list of nodes");
            let status = |id: u64| {
                let node = nodes.iter().find(|node| node["node"] == id);
                node.map(|node| node["status"].clone()).unwrap_or_default()
            };
            let heard_from = |other: u64| {
                let status = status(id);
                let followers = status["followers"].as_array().into_iter().flatten();
                let mut matching = followers.filter(|follower| follower["node"] == other);
                matching
                    .any(|follower| follower["last_contact_ms"].as_u64().is_some_and(|ms| ms < 100))
            };
            let mut others = self.running().into_iter().filter(|other| *other != id);
            leader = others
                .all(|other| status(other)["leader"] == id && heard_from(other))
                .then_some(id);
            leader.is_some()
        });
        leader.expect("wait_until found a leader")
    }

    /// Transfers the leadership to node `id`, unless it has it.
    pub fn make_leader(&self, id: u64) {
        if self.leader() != id {
            let transfer = self.cli(["--timeout", "50", "transfer", &id.to_string()]);
            assert_eq!(transfer.code, 0, "{transfer:?}");
        }
    }

    /// Waits until all running nodes are ready. A new cluster accepts writes slightly earlier,
    /// before its leader has recorded the members' incarnations.
    pub fn wait_until_ready(&self) {
        wait_until("all nodes are ready", || {
            let report = self.report();
            let nodes = report["nodes"].as_array().expect("a list of nodes");
            let is_ready = |node: &serde_json::Value| {
                node["status"]["not_ready"].as_array().is_some_and(Vec::is_empty)
            };
            self.running()
                .into_iter()
                .all(|id| nodes.iter().any(|node| node["node"] == id && is_ready(node)))
        });
    }

    /// Returns the parsed output of `raft-cli --json status`.
    pub fn report(&self) -> serde_json::Value {
        let status = self.cli(["--json", "status"]);
        serde_json::from_str(&status.stdout).unwrap_or_else(|error| panic!("{error}: {status:?}"))
    }

    /// Runs `raft-cli` with the addresses of this cluster. Unless the arguments have a timeout, it
    /// gets one that is long enough for a busy machine.
    pub fn cli<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> CommandOutput {
        let (mut command, arguments) = (cli_command(), Vec::from_iter(arguments));
        if !arguments.iter().any(|argument| argument.as_ref() == "--timeout") {
            command.arg("--timeout=20");
        }
        CommandOutput::run(command.envs(self.environment()).args(arguments))
    }

    /// Makes [`Cluster::cli`] log in with `NAME:PASSWORD`.
    pub fn log_in_as(&mut self, user: &str) {
        self.user = Some(user.to_owned());
    }

    /// The variables with which `raft-cli` reaches this cluster.
    pub fn environment(&self) -> Vec<(&'static str, std::ffi::OsString)> {
        let mut variables = vec![("RAFT_CLUSTER", self.list().into())];
        variables.extend(self.has_tls.then(|| ("RAFT_CERTS_DIR", self.certs_dir().into())));
        variables.extend(self.user.as_ref().map(|user| ("RAFT_USER", user.into())));
        variables
    }

    /// Returns the output of all running nodes, for failure messages.
    pub fn transcript(&self) -> String {
        let mut text = String::new();
        for id in self.running() {
            let Node { lines, diagnostics, .. } = self.node(id);
            for line in lines.all().iter().chain(&diagnostics.all()) {
                let _ = writeln!(text, "Node {id}: {line}");
            }
        }
        text
    }
}

/// Prints the nodes' output if the test is failing.
impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.transcript());
        }
    }
}
