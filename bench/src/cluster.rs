//! A local cluster of raft-kv or etcd, with fresh data directories on a real disk.

use crate::calls::TIMEOUT;
use crate::grpc::WINDOW_BYTES;
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;
use raft_kv_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use raft_kv_etcd_api::etcdserverpb::{StatusRequest, StatusResponse};
use raft_kv_launcher::{
    Cluster, Port, Process, cli_command, join_flags, member_flags, with_memory,
};
use raft_kv_net::certificates::{self, CA, CertificatePaths, NODE, certificate_path, key_path};
use raft_kv_net::tls::issue::Authority;
use raft_kv_net::tls::{Connector, TlsError};
use rustix::fs::{statfs, sync};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};

/// Cluster size, except with [`Layout::Single`].
pub(crate) const NODES: usize = 3;

/// Bytes per MiB.
pub(crate) const MIB: f64 = 1_048_576.0;

/// Timeout for electing a leader.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The nodes are idle if they use at most a fifth of a CPU during one interval.
const SETTLE_INTERVAL: Duration = Duration::from_millis(200);
const SETTLE_INTERVALS_MAX: usize = 25;

/// Timeout for a status. A node may hold a request until a leader is elected.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// `statfs` type of tmpfs, where fsync costs nothing.
const TMPFS_MAGIC: i64 = 0x0102_1994;

/// The system under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum System {
    /// raft-kv.
    RaftKv,
    /// etcd.
    Etcd,
}

/// The nodes of a cluster, and how they are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// [`NODES`] nodes without TLS.
    Plain,
    /// [`NODES`] nodes with TLS for clients and peers.
    Tls,
    /// One node without TLS, whose use of resources is measured.
    Single,
}

/// Paths of the executables.
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    /// `raft-kv`.
    pub(crate) ours: PathBuf,
    /// `etcd`.
    pub(crate) etcd: PathBuf,
    /// `etcdctl`.
    pub(crate) etcdctl: PathBuf,
    /// `etcdutl`.
    pub(crate) etcdutl: PathBuf,
}

/// How the nodes of raft-kv differ from those that an operator gets by default.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// Further flags for each node.
    pub(crate) flags: Vec<String>,
    /// The limit on each node's memory.
    pub(crate) memory_kib: Option<u64>,
}

/// A running cluster. Dropping it kills the nodes and deletes their data.
pub(crate) struct MeasuredCluster {
    system: System,
    layout: Layout,
    programs: Programs,
    settings: Settings,
    /// The further ports of each node of etcd, for peers and for HTTP.
    etcd_ports: Vec<(Port, Port)>,
    /// Set if clients and peers use TLS, with certificates on both sides.
    tls: Option<Connector>,
    nodes: Cluster,
}

impl System {
    /// The name in tables.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::RaftKv => "raft-kv",
            Self::Etcd => "etcd",
        }
    }
}

impl Layout {
    /// The number of initial members. It is also the index of one more node, which may join them.
    pub(crate) fn size(self) -> usize {
        if self == Self::Single { 1 } else { NODES }
    }
}

impl MeasuredCluster {
    /// Bootstraps a cluster in an emptied subdirectory of `root` and waits for all nodes.
    pub(crate) async fn start(
        system: System,
        programs: &Programs,
        root: &Path,
        layout: Layout,
    ) -> Result<Self, String> {
        Self::start_with(system, programs, root, layout, Settings::default()).await
    }

    /// Like [`MeasuredCluster::start`], with other settings than the default ones.
    pub(crate) async fn start_with(
        system: System,
        programs: &Programs,
        root: &Path,
        layout: Layout,
        settings: Settings,
    ) -> Result<Self, String> {
        let dir = root.join(system.name());
        let failed = |error: io::Error| format!("cannot prepare {} ({error})", dir.display());
        if dir.exists() {
            fs::remove_dir_all(&dir).map_err(failed)?;
        }
        fs::create_dir_all(&dir).map_err(failed)?;
        let kind = statfs(&dir).map_err(|error| failed(error.into()))?;
        if kind.f_type as i64 == TMPFS_MAGIC {
            return Err(format!(
                "{} is on tmpfs, where fsync is free; choose a directory on a disk",
                dir.display()
            ));
        }
        // Flush dirty pages, so that this cluster does not pay for the previous one's writes.
        sync();
        let size = layout.size();
        let etcd_ports = (0..=size).map(|_| (Port::claim(), Port::claim())).collect();
        let tls = (layout == Layout::Tls).then(|| issue_certificates(&dir.join("certs")));
        let tls = tls.transpose().map_err(|error| error.0)?;
        let mut nodes = Cluster::in_directory(&dir, size, 1);
        if system == System::Etcd {
            nodes.set_host("127.0.0.1");
        }
        let mut cluster =
            Self { system, layout, programs: programs.clone(), settings, etcd_ports, tls, nodes };
        for node in 0..size {
            cluster.start_node(node)?;
        }
        cluster.wait_until_caught_up().await?;
        Ok(cluster)
    }

    /// Starts or restarts a node.
    pub(crate) fn start_node(&mut self, node: usize) -> Result<(), String> {
        let command = match self.system {
            System::RaftKv => self.raft_kv_command(node),
            System::Etcd => self.etcd_command(node),
        };
        self.nodes.try_start_as(id_of(node), command)
    }

    fn raft_kv_command(&self, node: usize) -> Command {
        let mut command = Command::new(&self.programs.ours);
        let id = id_of(node);
        let (members, dir) = (self.nodes.list(), self.nodes.data_dir(id));
        if node < self.size() {
            command.args(member_flags(id, &members, &dir));
        } else {
            command.args(join_flags(id, &members, self.address(node), &dir));
        }
        if self.tls.is_some() {
            command.arg("--certs-dir").arg(self.nodes.certs_dir());
        }
        command.args(&self.settings.flags);
        match self.settings.memory_kib {
            Some(kibibytes) => with_memory(&command, kibibytes),
            None => command,
        }
    }

    /// Adds a flag for every node of raft-kv that is started from now on.
    pub(crate) fn add_flag(&mut self, flag: &str) {
        self.settings.flags.push(flag.to_owned());
    }

    /// Runs the `raft-cli` that is beside this program against the nodes, and shows its output.
    pub(crate) fn cli(&self, arguments: &[&str]) -> Result<(), String> {
        let mut command = cli_command();
        command.args(["--cluster", &self.nodes.list()]);
        if self.tls.is_some() {
            command.arg("--certs-dir").arg(self.nodes.certs_dir());
        }
        match command.args(arguments).status() {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(format!("raft-cli {} has failed ({status})", arguments[0])),
            Err(error) => Err(format!("cannot start raft-cli ({error})")),
        }
    }

    /// The directory with the nodes' data and output. It is deleted with the cluster.
    pub(crate) fn dir(&self) -> &Path {
        self.nodes.dir()
    }

    fn etcd_command(&self, node: usize) -> Command {
        let members: Vec<String> = (0..self.size().max(node + 1))
            .map(|other| format!("node-{other}={}", self.peer_url(other)))
            .collect();
        let (client, peer) = (self.url(self.address(node)), self.peer_url(node));
        let mut command = Command::new(&self.programs.etcd);
        command
            .args(["--name", &format!("node-{node}"), "--initial-cluster", &members.join(",")])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            // The benchmarks would exceed the default quota of 2 GiB.
            .args(["--log-level", "error", "--quota-backend-bytes", "8589934592", "--data-dir"])
            .arg(self.nodes.data_dir(id_of(node)));
        if node == self.size() {
            command.args(["--initial-cluster-state", "existing"]);
        }
        if self.layout == Layout::Single {
            // kubeadm sets this. By default, etcd 3.5 keeps ten times as many entries in memory.
            command.args(["--snapshot-count", "10000"]);
        }
        if self.tls.is_some() {
            // If gRPC shares a TLS port with HTTP, etcd serves it through a slower HTTP/2 server.
            command.args(["--listen-client-http-urls", &self.url(&self.http_address(node))]);
            let certs = self.nodes.certs_dir();
            for side in ["--", "--peer-"] {
                command.arg(format!("{side}client-cert-auth"));
                command.arg(format!("{side}trusted-ca-file")).arg(certificate_path(&certs, CA));
                command.arg(format!("{side}cert-file")).arg(certificate_path(&certs, NODE));
                command.arg(format!("{side}key-file")).arg(key_path(&certs, NODE));
            }
        }
        command
    }

    /// Each initial member's client address.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.nodes.addresses()[..self.size()].to_vec()
    }

    /// A node's client address.
    pub(crate) fn address(&self, node: usize) -> &str {
        self.nodes.address(id_of(node))
    }

    /// The address at which a node serves HTTP/1.1.
    pub(crate) fn http_address(&self, node: usize) -> String {
        if self.system == System::Etcd && self.tls.is_some() {
            return format!("127.0.0.1:{}", self.etcd_ports[node].1.number());
        }
        self.address(node).to_owned()
    }

    /// The URL at which the other members reach a node.
    pub(crate) fn peer_url(&self, node: usize) -> String {
        match self.system {
            System::RaftKv => self.url(self.address(node)),
            System::Etcd => self.url(&format!("127.0.0.1:{}", self.etcd_ports[node].0.number())),
        }
    }

    /// An address with the cluster's scheme.
    pub(crate) fn url(&self, address: &str) -> String {
        format!("{}://{address}", if self.tls.is_some() { "https" } else { "http" })
    }

    /// The connector of clients, if the nodes use TLS.
    pub(crate) fn tls(&self) -> Option<Connector> {
        self.tls.clone()
    }

    /// A new gRPC connection to a node. It is opened on first use, and again after it breaks.
    pub(crate) fn channel(&self, node: usize) -> Channel {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address(node)))
            .expect("a node's address is valid")
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        match &self.tls {
            Some(tls) => endpoint.connect_with_connector_lazy(tls.clone()),
            None => endpoint.connect_lazy(),
        }
    }

    /// Waits for a leader and returns its index.
    pub(crate) async fn leader(&self) -> Result<usize, String> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            for node in 0..self.size() {
                if let Some(StatusResponse { header: Some(header), leader, .. }) =
                    self.status(node).await
                    && header.member_id == leader
                {
                    return Ok(node);
                }
            }
            if Instant::now() > deadline {
                return Err(format!(
                    "{} has no leader; see {}",
                    self.system.name(),
                    self.nodes.dir().display()
                ));
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// A node's status, or `None` if it does not respond.
    pub(crate) async fn status(&self, node: usize) -> Option<StatusResponse> {
        let mut client = MaintenanceClient::new(self.channel(node));
        Some(
            timeout(RESPONSE_TIMEOUT, client.status(StatusRequest {}))
                .await
                .ok()?
                .ok()?
                .into_inner(),
        )
    }

    /// Waits until every node accepts connections, even if it is not a member of a cluster.
    pub(crate) async fn wait_until_listening(&self) -> Result<(), String> {
        let deadline = Instant::now() + START_TIMEOUT;
        for address in self.addresses() {
            while let Err(error) = TcpStream::connect(&address).await {
                if Instant::now() > deadline {
                    return Err(format!("no node listens at {address} ({error})"));
                }
                sleep(Duration::from_millis(50)).await;
            }
        }
        Ok(())
    }

    /// Waits until every node has applied what the leader has applied by now.
    pub(crate) async fn wait_until_caught_up(&self) -> Result<(), String> {
        let deadline = Instant::now() + TIMEOUT;
        let target =
            self.applied(self.leader().await?).await.ok_or("the leader does not respond")?;
        for node in 0..self.size() {
            while self.applied(node).await < Some(target) {
                if Instant::now() > deadline {
                    return Err("timed out waiting for a node to catch up".to_owned());
                }
                sleep(Duration::from_millis(5)).await;
            }
        }
        Ok(())
    }

    /// Gives the nodes a few seconds to finish their work, so that it does not slow the next step.
    pub(crate) async fn settle(&self) -> Result<(), String> {
        for _ in 0..SETTLE_INTERVALS_MAX {
            let before = self.cpu()?;
            sleep(SETTLE_INTERVAL).await;
            if self.cpu()? - before <= SETTLE_INTERVAL / 5 {
                break;
            }
        }
        Ok(())
    }

    /// The indexes of all nodes except `node`.
    pub(crate) fn others(&self, node: usize) -> Vec<usize> {
        (0..self.size()).filter(|other| *other != node).collect()
    }

    /// A node's applied index, or `None` if it does not respond.
    pub(crate) async fn applied(&self, node: usize) -> Option<u64> {
        Some(self.status(node).await?.raft_applied_index)
    }

    /// The largest disk usage of any node, in MiB.
    pub(crate) fn disk_mib(&self) -> Result<f64, String> {
        Ok(self.disks_mib()?.into_iter().fold(0.0, f64::max))
    }

    /// Each node's disk usage, in MiB.
    pub(crate) fn disks_mib(&self) -> Result<Vec<f64>, String> {
        let mib = |dir: &Path| {
            let bytes = disk_usage(dir)
                .map_err(|error| format!("cannot read {} ({error})", dir.display()))?;
            Ok(bytes as f64 / MIB)
        };
        (0..self.size()).map(|node| mib(&self.nodes.data_dir(id_of(node)))).collect()
    }

    /// Each running node's number of open file descriptors.
    pub(crate) fn descriptors(&self) -> Result<Vec<f64>, String> {
        let count = |pid| {
            let dir = format!("/proc/{pid}/fd");
            let open =
                fs::read_dir(&dir).map_err(|error| format!("cannot read {dir} ({error})"))?;
            Ok(open.count() as f64)
        };
        self.pids().into_iter().map(count).collect()
    }

    /// What the nodes have printed, one after another.
    pub(crate) fn output(&self) -> String {
        (0..self.size()).map(|node| self.nodes.output(id_of(node))).collect()
    }

    /// The process IDs of the running nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        (0..=self.size())
            .filter_map(|node| self.nodes.process(id_of(node)))
            .map(Process::id)
            .collect()
    }

    /// Whether a node has been started, and not killed since.
    pub(crate) fn is_running(&self, node: usize) -> bool {
        self.nodes.process(id_of(node)).is_some()
    }

    /// Total CPU time of the running nodes since they started.
    pub(crate) fn cpu(&self) -> Result<Duration, String> {
        let of = |pid: u32| {
            let time = clock_getcpuclockid(Pid::from_raw(pid as i32)).and_then(|clock| clock.now());
            time.map(Duration::from)
                .map_err(|error| format!("process {pid} has no clock ({error})"))
        };
        self.pids().into_iter().map(of).sum()
    }

    /// The running nodes' total for a `field` of /proc/PID/io, such as `write_bytes`, in MiB.
    pub(crate) fn io_mib(&self, field: &str) -> Result<f64, String> {
        let mib = |pid| {
            let path = format!("/proc/{pid}/io");
            let text = fs::read_to_string(&path).unwrap_or_default();
            let bytes = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(": "));
            let bytes = bytes.and_then(|bytes| bytes.parse::<f64>().ok());
            bytes.map(|bytes| bytes / MIB).ok_or_else(|| format!("cannot read {field} in {path}"))
        };
        self.pids().into_iter().map(mib).sum()
    }

    /// The largest value of any node for a `field` of /proc/PID/status, such as `VmRSS`, in MiB.
    pub(crate) fn memory_mib(&self, field: &str) -> Result<f64, String> {
        Ok(self.memories_mib(field)?.into_iter().fold(0.0, f64::max))
    }

    /// Each running node's value for such a `field`, in MiB.
    pub(crate) fn memories_mib(&self, field: &str) -> Result<Vec<f64>, String> {
        let running = self.nodes.running().into_iter();
        let mib = running.map(|id| Some(self.nodes.memory_kib(id, field)? as f64 / 1_024.0));
        mib.collect::<Option<_>>().ok_or_else(|| format!("a node has no {field}; has it exited?"))
    }

    /// Kills a node with SIGKILL, and waits for its exit.
    pub(crate) fn kill(&mut self, node: usize) {
        self.nodes.kill(id_of(node));
    }

    /// Kills a node, and deletes its data directory.
    pub(crate) fn wipe(&mut self, node: usize) -> Result<(), String> {
        self.nodes.wipe(id_of(node))
    }

    /// The system that the nodes run.
    pub(crate) fn system(&self) -> System {
        self.system
    }

    /// The number of initial members.
    pub(crate) fn size(&self) -> usize {
        self.layout.size()
    }
}

impl Drop for MeasuredCluster {
    fn drop(&mut self) {
        (0..=self.size()).for_each(|node| self.kill(node));
        let _ = fs::remove_dir_all(self.nodes.dir());
    }
}

/// The ID of the node at this index.
fn id_of(node: usize) -> u64 {
    node as u64 + 1
}

/// Writes the certificates of a CA, the nodes and a client to `dir`. Returns its connector.
fn issue_certificates(dir: &Path) -> Result<Connector, TlsError> {
    let (authority, ca) = Authority::generate()?;
    certificates::create_ca(dir, &ca)?;
    certificates::write_pair(dir, NODE, &authority.node(&[], 365)?)?;
    certificates::write_pair(
        dir,
        &certificates::client_stem("root"),
        &authority.client("root", 365)?,
    )?;
    Connector::new(&CertificatePaths::in_directory(dir).read_for_client()?)
}

/// The disk usage of all files below `dir`, in bytes.
fn disk_usage(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // `blocks` counts 512-byte units, whatever the file system's block size.
        let usage = entry.metadata().and_then(|metadata| {
            if metadata.is_dir() { disk_usage(&entry.path()) } else { Ok(metadata.blocks() * 512) }
        });
        bytes += match usage {
            // The node has deleted the file or directory meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            other => other?,
        };
    }
    Ok(bytes)
}
