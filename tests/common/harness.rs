//! A harness for real node processes: starts, observes, pauses, kills and restarts them.

use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write as _};
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The timeout for anything that must eventually happen. Only a failing test waits this long.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster of node processes. Dropping it kills the nodes and deletes their data.
pub(crate) struct Cluster {
    dir: TempDir,
    /// The addresses of the initial members, followed by those of nodes that may join.
    addresses: Vec<String>,
    initial_members: usize,
    /// Extra command-line flags for every node.
    flags: Vec<String>,
    has_tls: bool,
    /// The `NAME:PASSWORD` with which `raft-cli` logs in.
    user: Option<String>,
    _ports: Vec<ClaimedPort>,
    nodes: Vec<Option<Node>>,
}

/// A running node.
pub(crate) struct Node {
    child: Child,
    /// Standard output.
    pub(crate) lines: Lines,
    /// Standard error.
    pub(crate) diagnostics: Lines,
}

/// The exit code and output of a finished command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Cluster {
    /// Starts three nodes and waits until they are ready.
    pub(crate) fn start() -> Self {
        Self::start_with_size(3, 0)
    }

    /// Reserves addresses and an empty directory for three nodes, without starting them.
    pub(crate) fn prepare() -> Self {
        Self::with_size(3, 0)
    }

    /// Reserves addresses and an empty directory for `initial_members` initial members and
    /// `joiners` nodes that join later, without starting any.
    pub(crate) fn with_size(initial_members: usize, joiners: usize) -> Self {
        let nodes = initial_members + joiners;
        let ports: Vec<ClaimedPort> = (0..nodes).map(|_| ClaimedPort::new()).collect();
        Self {
            dir: tempfile::tempdir().expect("a temporary directory"),
            addresses: ports.iter().map(|port| format!("localhost:{}", port.number)).collect(),
            initial_members,
            flags: Vec::new(),
            has_tls: false,
            user: None,
            _ports: ports,
            nodes: (0..nodes).map(|_| None).collect(),
        }
    }

    /// Like [`Cluster::with_size`], but also starts the initial members and waits until they are
    /// ready.
    pub(crate) fn start_with_size(initial_members: usize, joiners: usize) -> Self {
        let mut cluster = Self::with_size(initial_members, joiners);
        for id in 1..=initial_members as u64 {
            cluster.start_node(id);
        }
        cluster.wait_until_ready();
        cluster.leader();
        cluster
    }

    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub(crate) fn address(&self, id: u64) -> &str {
        &self.addresses[id as usize - 1]
    }

    pub(crate) fn running_addresses(&self) -> Vec<String> {
        self.running().iter().map(|id| self.address(*id).to_owned()).collect()
    }

    /// Returns the initial members' addresses, formatted for `--cluster`.
    pub(crate) fn list(&self) -> String {
        self.addresses[..self.initial_members].join(",")
    }

    pub(crate) fn data_dir(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("node-{id}"))
    }

    /// Returns the parent of the nodes' data directories.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the command that starts node `id`, as an initial member or as a joining node.
    pub(crate) fn command(&self, id: u64) -> Command {
        let mut command = if id as usize <= self.initial_members {
            node_command(id, &self.list(), &self.data_dir(id))
        } else {
            join_command(id, &self.list(), self.address(id), &self.data_dir(id))
        };
        command.args(&self.flags);
        command
    }

    /// Adds flags for every node that is started from now on.
    pub(crate) fn add_flags<const N: usize>(&mut self, flags: [&str; N]) {
        self.flags.extend(flags.map(str::to_owned));
    }

    /// Creates certificates for `localhost`. Nodes that are started from now on use them, and so
    /// does [`Cluster::cli`].
    pub(crate) fn use_tls(&mut self) {
        let dir = self.certs_dir();
        let mut init = cli_command();
        let created = CommandOutput::run(init.args(["certs", "init"]).arg(&dir).arg("localhost"));
        assert_eq!(created.code, 0, "{created:?}");
        self.add_flags(["--certs-dir", dir.to_str().expect("a UTF-8 path")]);
        self.has_tls = true;
    }

    /// Returns the directory in which [`Cluster::use_tls`] creates the certificates.
    pub(crate) fn certs_dir(&self) -> PathBuf {
        self.dir.path().join("certs")
    }

    pub(crate) fn start_node(&mut self, id: u64) {
        self.start_as(id, self.command(id));
    }

    /// Starts node `id` with a custom command.
    pub(crate) fn start_as(&mut self, id: u64, mut command: Command) {
        let slot = &mut self.nodes[id as usize - 1];
        assert!(slot.is_none(), "node {id} is already running");
        *slot = Some(Node::spawn(&mut command));
    }

    pub(crate) fn node(&self, id: u64) -> &Node {
        self.nodes[id as usize - 1].as_ref().expect("the node is running")
    }

    /// Returns the standard output of node `id` since it was last started.
    pub(crate) fn lines(&self, id: u64) -> &Lines {
        &self.node(id).lines
    }

    /// Returns the standard error of node `id` since it was last started.
    pub(crate) fn diagnostics(&self, id: u64) -> &Lines {
        &self.node(id).diagnostics
    }

    /// Kills a node with SIGKILL and waits for it to exit.
    pub(crate) fn kill(&mut self, id: u64) {
        let mut node = self.nodes[id as usize - 1].take().expect("the node is running");
        node.child.kill().expect("kill");
        node.child.wait().expect("the killed node exits");
    }

    /// Sends SIGTERM to a node and waits for it to exit. Returns its exit code and standard output.
    pub(crate) fn terminate(&mut self, id: u64) -> (i32, Vec<String>) {
        kill_process(self.node(id).pid(), Signal::TERM).expect("SIGTERM");
        let (code, lines, _) = self.wait_for_exit(id);
        (code, lines)
    }

    /// Waits for a node to exit. Returns its exit code, standard output and standard error.
    pub(crate) fn wait_for_exit(&mut self, id: u64) -> (i32, Vec<String>, Vec<String>) {
        let mut node = self.nodes[id as usize - 1].take().expect("the node is running");
        (node.wait(), node.lines.all(), node.diagnostics.all())
    }

    pub(crate) fn running(&self) -> Vec<u64> {
        (1..).zip(&self.nodes).filter(|(_, node)| node.is_some()).map(|(id, _)| id).collect()
    }

    /// Waits until there is a leader that all other running nodes follow and have recently
    /// responded to, and returns its ID.
    pub(crate) fn leader(&self) -> u64 {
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

    /// Waits until all running nodes are ready. A new cluster accepts writes slightly earlier,
    /// before its leader has recorded the members' incarnations.
    pub(crate) fn wait_until_ready(&self) {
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
    pub(crate) fn report(&self) -> serde_json::Value {
        let status = self.cli(["--json", "status"]);
        serde_json::from_str(&status.stdout).unwrap_or_else(|error| panic!("{error}: {status:?}"))
    }

    /// Runs `raft-cli` with the addresses of this cluster.
    pub(crate) fn cli<A: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
    ) -> CommandOutput {
        CommandOutput::run(cli_command().envs(self.environment()).args(arguments))
    }

    /// Makes [`Cluster::cli`] log in with `NAME:PASSWORD`.
    pub(crate) fn log_in_as(&mut self, user: &str) {
        self.user = Some(user.to_owned());
    }

    /// The variables with which `raft-cli` reaches this cluster.
    pub(crate) fn environment(&self) -> Vec<(&'static str, std::ffi::OsString)> {
        let mut variables = vec![("RAFT_CLUSTER", self.list().into())];
        variables.extend(self.has_tls.then(|| ("RAFT_CERTS_DIR", self.certs_dir().into())));
        variables.extend(self.user.as_ref().map(|user| ("RAFT_USER", user.into())));
        variables
    }

    /// Returns the output of all running nodes, for failure messages.
    pub(crate) fn transcript(&self) -> String {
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

/// Reports that a test cannot run on this machine. Bypasses the test harness's output capture, so
/// that the message is always visible.
pub(crate) fn skipped(what: &str) {
    let _ = writeln!(std::io::stderr(), "SKIPPED: {what}");
}

/// Returns whether a `raft-cli` write succeeded. The replica count is not checked, because on a
/// busy machine the leader may stop waiting before every node has the write.
pub(crate) fn is_committed(output: &CommandOutput) -> bool {
    output.code == 0 && output.stderr.is_empty() && output.stdout.starts_with("OK (committed to ")
}

/// Polls until `holds` returns true. Panics after [`WAIT_TIMEOUT`].
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out after {WAIT_TIMEOUT:?} waiting until {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns the `raft-kv` command for an initial member.
pub(crate) fn node_command(id: u64, list: &str, data_dir: &Path) -> Command {
    let mut command = Command::new(binary("raft-kv"));
    command.args(["--id", &id.to_string(), "--cluster", list, "--data-dir"]).arg(data_dir);
    command
}

/// Returns the `raft-kv` command for a node that joins an existing cluster.
pub(crate) fn join_command(id: u64, join: &str, listen: &str, data_dir: &Path) -> Command {
    let mut command = Command::new(binary("raft-kv"));
    command.args(["--id", &id.to_string(), "--join", join, "--listen", listen, "--data-dir"]);
    command.arg(data_dir);
    command
}

/// Returns a `raft-cli` command with no flags.
pub(crate) fn cli_command() -> Command {
    let mut command = Command::new(binary("raft-cli"));
    for name in ["CLUSTER", "CERTS_DIR", "CA_FILE", "CERT_FILE", "KEY_FILE", "USER", "PASSWORD"] {
        command.env_remove(format!("RAFT_{name}"));
    }
    command
}

/// Returns the path of a workspace binary. Cargo sets `CARGO_BIN_EXE_*` only within the binary's
/// own package, so the path is derived from the shared target directory.
pub(crate) fn binary(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("the path of this test");
    let profile_dir = test.parent().and_then(Path::parent).expect("target/<profile>/deps/<test>");
    let path = profile_dir.join(name).with_extension(std::env::consts::EXE_EXTENSION);
    let build = "cargo build -p raft-native --bins --examples";
    assert!(path.exists(), "{} is missing; run `{build}` first", path.display());
    path
}

impl CommandOutput {
    /// Returns the exit code, standard output and standard error, for a single comparison.
    pub(crate) fn all(&self) -> (i32, &str, &str) {
        (self.code, &self.stdout, &self.stderr)
    }

    /// Runs a command to completion. A command that hangs is killed, which fails the test.
    pub(crate) fn run(command: &mut Command) -> Self {
        let piped = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = piped.spawn().expect("the command starts");
        let pid = Pid::from_child(&child);
        let watchdog = Watchdog::start(pid);
        let output = child.wait_with_output().expect("the command exits");
        watchdog.stop();
        Self {
            code: exit_code(output.status),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

fn exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| panic!("terminated by a signal: {status}"))
}

impl Node {
    /// Starts a node and captures its output.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let piped = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = piped.spawn().expect("the node starts");
        let lines = Lines::capture(child.stdout.take().expect("standard output is piped"));
        let diagnostics = Lines::capture(child.stderr.take().expect("standard error is piped"));
        Self { child, lines, diagnostics }
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("the process exists");
    }

    /// Waits until the process has exited and its output is closed. Returns its exit code.
    pub(crate) fn wait(&mut self) -> i32 {
        let watchdog = Watchdog::start(self.pid());
        let status = self.child.wait().expect("the process exits");
        watchdog.stop();
        self.lines.wait_for_eof();
        self.diagnostics.wait_for_eof();
        exit_code(status)
    }

    /// Pauses the process with SIGSTOP. Its sockets stay open.
    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process with SIGCONT.
    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The lines of one output stream of a process, collected by a background thread.
#[derive(Clone, Default)]
pub(crate) struct Lines(Arc<(Mutex<Printed>, Condvar)>);

#[derive(Default)]
struct Printed {
    lines: Vec<String>,
    closed: bool,
}

impl Lines {
    fn capture(source: impl Read + Send + 'static) -> Self {
        let lines = Self::default();
        let writer = lines.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(source).lines().map_while(Result::ok) {
                writer.push(line);
            }
            writer.close();
        });
        lines
    }

    fn push(&self, line: String) {
        self.0.0.lock().unwrap().lines.push(line);
        self.0.1.notify_all();
    }

    fn close(&self) {
        self.0.0.lock().unwrap().closed = true;
        self.0.1.notify_all();
    }

    /// Waits until the process has closed the stream.
    fn wait_for_eof(&self) {
        let (mutex, changed) = &*self.0;
        let printed = mutex.lock().unwrap();
        let closed = changed.wait_timeout_while(printed, WAIT_TIMEOUT, |printed| !printed.closed);
        assert!(closed.unwrap().0.closed, "the process exited, but its output is still open");
    }

    /// Returns all lines so far, even if a failed assertion has poisoned the lock.
    pub(crate) fn all(&self) -> Vec<String> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner).lines.clone()
    }

    /// Returns the first line that matches `wanted`, waiting for it if necessary.
    pub(crate) fn wait_for(&self, what: &str, wanted: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let (mutex, changed) = &*self.0;
        let mut printed = mutex.lock().unwrap();
        loop {
            if let Some(line) = printed.lines.iter().find(|line| wanted(line)) {
                return line.clone();
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let lines = printed.lines.join("\n");
            assert!(!printed.closed, "the process exited without printing {what}:\n{lines}");
            assert!(
                !left.is_zero(),
                "timed out after {WAIT_TIMEOUT:?} waiting for {what}:\n{lines}"
            );
            printed = changed.wait_timeout(printed, left).unwrap().0;
        }
    }
}

/// Kills a process that is still running after [`WAIT_TIMEOUT`].
struct Watchdog {
    done: std::sync::mpsc::Sender<()>,
}

impl Watchdog {
    fn start(pid: Pid) -> Self {
        let (done, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            if ended.recv_timeout(WAIT_TIMEOUT) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                let _ = kill_process(pid, Signal::KILL);
            }
        });
        Self { done }
    }

    fn stop(self) {
        let _ = self.done.send(());
    }
}

/// A TCP port reserved for a node.
///
/// The port is below the ephemeral range. Otherwise an outgoing connection could occupy the port of
/// a stopped node, or a client could connect to itself. Holding the UDP port of the same number
/// keeps concurrent tests from choosing the same port.
struct ClaimedPort {
    number: u16,
    _claim: UdpSocket,
}

impl ClaimedPort {
    fn new() -> Self {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        for _ in 0..20_000 {
            let number = 10_000 + NEXT.fetch_add(1, Ordering::Relaxed) % 20_000;
            let Ok(claim) = UdpSocket::bind(("127.0.0.1", number)) else { continue };
            if TcpListener::bind(("127.0.0.1", number)).is_ok() {
                return Self { number, _claim: claim };
            }
        }
        panic!("no port is free between 10000 and 30000");
    }
}
