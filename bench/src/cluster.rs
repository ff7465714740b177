//! A local three-node cluster of raft-kv or etcd, with fresh data directories on a real disk.

use raft_launcher::{Port, Process, http, member_flags};
use rustix::fs::{statfs, sync};
use serde_json::Value;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Cluster size.
const NODES: usize = 3;

/// Timeout for electing a leader.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for an HTTP response. A node may hold a request until a leader is elected.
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

/// Paths of the two executables.
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    /// `raft-kv`.
    pub(crate) ours: PathBuf,
    /// `etcd`.
    pub(crate) etcd: PathBuf,
}

/// A running cluster. Dropping it kills the nodes and deletes their data.
pub(crate) struct Cluster {
    system: System,
    programs: Programs,
    dir: PathBuf,
    /// Each node's client port and peer port. raft-kv uses only the first.
    ports: [(Port, Port); NODES],
    nodes: [Option<Process>; NODES],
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

impl Cluster {
    /// Bootstraps a cluster in an emptied subdirectory of `root` and waits for a leader.
    pub(crate) fn start(system: System, programs: &Programs, root: &Path) -> Result<Self, String> {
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
        let ports = [(); NODES].map(|()| (Port::claim(), Port::claim()));
        let mut cluster =
            Self { system, programs: programs.clone(), dir, ports, nodes: [const { None }; NODES] };
        for node in 0..NODES {
            cluster.start_node(node)?;
        }
        cluster.leader()?;
        Ok(cluster)
    }

    /// Starts or restarts a node.
    pub(crate) fn start_node(&mut self, node: usize) -> Result<(), String> {
        let mut command = match self.system {
            System::RaftKv => self.raft_kv_command(node),
            System::Etcd => self.etcd_command(node),
        };
        let log = self.dir.join(format!("node-{node}.log"));
        self.nodes[node] = Some(Process::spawn_logged(&mut command, &log)?);
        Ok(())
    }

    fn data_dir(&self, node: usize) -> PathBuf {
        self.dir.join(format!("data-{node}"))
    }

    fn raft_kv_command(&self, node: usize) -> Command {
        let mut command = Command::new(&self.programs.ours);
        command.args(member_flags(
            node as u64 + 1,
            &self.addresses().join(","),
            &self.data_dir(node),
        ));
        command
    }

    fn etcd_command(&self, node: usize) -> Command {
        let url = |port: &Port| format!("http://127.0.0.1:{}", port.number());
        let members: Vec<String> =
            (0..NODES).map(|other| format!("node-{other}={}", url(&self.ports[other].1))).collect();
        let (client, peer) = (url(&self.ports[node].0), url(&self.ports[node].1));
        let mut command = Command::new(&self.programs.etcd);
        command
            .args(["--name", &format!("node-{node}"), "--initial-cluster", &members.join(",")])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            // The benchmarks would exceed the default quota of 2 GiB.
            .args(["--log-level", "error", "--quota-backend-bytes", "8589934592", "--data-dir"])
            .arg(self.data_dir(node));
        command
    }

    /// Each node's client address.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let host = if self.system == System::RaftKv { "localhost" } else { "127.0.0.1" };
        self.ports.iter().map(|(port, _)| format!("{host}:{}", port.number())).collect()
    }

    /// Waits for a leader and returns its index.
    pub(crate) fn leader(&self) -> Result<usize, String> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let is_leader = |node: &usize| self.nodes[*node].is_some() && self.is_leader(*node);
            if let Some(leader) = (0..NODES).find(is_leader) {
                return Ok(leader);
            }
            if Instant::now() > deadline {
                return Err(format!(
                    "{} has no leader; see {}",
                    self.system.name(),
                    self.dir.display()
                ));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// A node's status in its system's own format, or `None` if it does not respond.
    fn status(&self, node: usize) -> Option<Value> {
        let (line, body) = match self.system {
            System::RaftKv => ("GET /v1/status", ""),
            System::Etcd => ("POST /v3/maintenance/status", "{}"),
        };
        http::json(&self.addresses()[node], line, body, RESPONSE_TIMEOUT).ok()
    }

    fn is_leader(&self, node: usize) -> bool {
        let Some(status) = self.status(node) else { return false };
        match self.system {
            System::RaftKv => status["role"] == "leader",
            System::Etcd => {
                !status["leader"].is_null() && status["leader"] == status["header"]["member_id"]
            }
        }
    }

    /// The indexes of all nodes.
    pub(crate) fn all(&self) -> Vec<usize> {
        (0..NODES).collect()
    }

    /// The indexes of all nodes except `node`.
    pub(crate) fn others(&self, node: usize) -> Vec<usize> {
        (0..NODES).filter(|other| *other != node).collect()
    }

    /// Returns a closure, which any thread can run, that writes to `node` over HTTP and returns
    /// whether the write was acknowledged.
    pub(crate) fn write_to(&self, node: usize) -> impl FnOnce() -> bool + Send + use<> {
        let address = self.addresses().swap_remove(node);
        let (line, body) = match self.system {
            System::RaftKv => ("PUT /v1/kv/trial", "1"),
            // "trial" and "1" in base64.
            System::Etcd => ("POST /v3/kv/put", r#"{"key":"dHJpYWw=","value":"MQ=="}"#),
        };
        move || http::json(&address, line, body, RESPONSE_TIMEOUT).is_ok()
    }

    /// A node's applied index, or `None` if it does not respond.
    pub(crate) fn applied(&self, node: usize) -> Option<u64> {
        let status = self.status(node)?;
        match self.system {
            System::RaftKv => status["applied_index"].as_u64(),
            System::Etcd => status["raftAppliedIndex"].as_str()?.parse().ok(),
        }
    }

    /// A raft-kv node's snapshot index, or `None` if it does not respond.
    pub(crate) fn snapshot(&self, node: usize) -> Option<u64> {
        self.status(node)?["snapshot_index"].as_u64()
    }

    /// Whether a raft-kv node's only snapshot file is the complete snapshot at `index`.
    pub(crate) fn has_only_snapshot(&self, node: usize, index: u64) -> bool {
        let files = fs::read_dir(self.data_dir(node)).into_iter().flatten();
        let names = files.flatten().filter_map(|file| file.file_name().into_string().ok());
        let snapshots: Vec<String> = names.filter(|name| name.starts_with("snapshot-")).collect();
        matches!(&snapshots[..], [only] if only.ends_with(&format!("{index:016x}.snap")))
    }

    /// Each node's disk usage in bytes.
    pub(crate) fn stored_bytes(&self) -> Result<Vec<u64>, String> {
        let stored = |node| {
            let dir = self.data_dir(node);
            disk_usage(&dir).map_err(|error| format!("cannot read {} ({error})", dir.display()))
        };
        (0..NODES).map(stored).collect()
    }

    /// The process IDs of the running nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().flatten().map(Process::id).collect()
    }

    /// Total CPU time of the running nodes since they started.
    pub(crate) fn cpu(&self) -> Result<Duration, String> {
        let per_second = rustix::param::clock_ticks_per_second() as f64;
        let mut ticks = 0.0;
        for pid in self.pids() {
            let stat = proc(pid, "stat")?;
            // Skip the command name, which may contain spaces. Then utime and stime are at 11, 12.
            let fields: Vec<&str> =
                stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
            for index in [11, 12] {
                let field = fields.get(index).and_then(|field| field.parse::<f64>().ok());
                ticks += field.ok_or_else(|| format!("cannot parse /proc/{pid}/stat"))?;
            }
        }
        Ok(Duration::from_secs_f64(ticks / per_second))
    }

    /// Resident memory of each node, in bytes.
    pub(crate) fn resident_bytes(&self) -> Result<Vec<u64>, String> {
        let resident = |pid| {
            let status = proc(pid, "status")?;
            let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
            let kib =
                line.and_then(|line| line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok());
            kib.map(|kib| kib << 10).ok_or_else(|| format!("cannot parse /proc/{pid}/status"))
        };
        self.pids().into_iter().map(resident).collect()
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, node: usize) {
        self.nodes[node] = None;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..NODES).for_each(|node| self.kill(node));
        let _ = fs::remove_dir_all(&self.dir);
    }
}

fn proc(pid: u32, file: &str) -> Result<String, String> {
    let path = format!("/proc/{pid}/{file}");
    fs::read_to_string(&path).map_err(|error| format!("cannot read {path} ({error})"))
}

/// The disk usage of all files below `dir`, in bytes.
fn disk_usage(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        // `blocks` counts 512-byte units, whatever the file system's block size.
        bytes +=
            if metadata.is_dir() { disk_usage(&entry.path())? } else { metadata.blocks() * 512 };
    }
    Ok(bytes)
}
