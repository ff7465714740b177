//! Nodes under a service manager or an orchestrator: settings, notifications, `raft-kv init`.

use crate::harness::{Cluster, CommandOutput, WAIT_TIMEOUT, binary, wait_until};
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

/// The notifications that a node sends to systemd.
struct Notifications(Receiver<String>);

impl Notifications {
    /// Starts node `id` with a notification socket and a watchdog.
    fn start_node(cluster: &mut Cluster, id: u64) -> Self {
        let path = cluster.dir().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        let (sender, receiver) = channel();
        // The node blocks on a full socket, so the socket must be read all the time.
        std::thread::spawn(move || {
            let mut buffer = [0; 4_096];
            while let Ok(length) = socket.recv(&mut buffer)
                && sender.send(String::from_utf8_lossy(&buffer[..length]).into_owned()).is_ok()
            {
            }
        });
        let mut command = cluster.command(id);
        command.env("NOTIFY_SOCKET", path).env("WATCHDOG_USEC", "1000000");
        cluster.start_as(id, command);
        Self(receiver)
    }

    /// Returns the notifications up to and including the next one that contains `wanted`.
    fn until(&self, wanted: &str) -> String {
        let (deadline, mut text) = (Instant::now() + WAIT_TIMEOUT, String::new());
        while !text.contains(wanted) {
            let next = self.0.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            text += &next.unwrap_or_else(|_| panic!("no {wanted} in:\n{text}"));
        }
        text
    }
}

fn init(cluster: &Cluster, id: u64) -> String {
    let mut command = Command::new(binary("raft-kv"));
    let output =
        CommandOutput::run(command.arg("init").env("RAFT_KV_DATA_DIR", cluster.data_dir(id)));
    assert_eq!(output.code, 0, "{output:?}");
    output.stdout
}

fn wait_for_the_advice_to_init(cluster: &Cluster, id: u64) {
    cluster.diagnostics(id).wait_for("the advice", |line| line.contains("raft-kv init"));
}

#[test]
fn node_runs_from_a_file_and_the_environment() {
    let mut cluster = Cluster::with_size(1, 0);
    let file = cluster.dir().join("raft-kv.toml");
    fs::write(&file, format!("cluster = ['{}']\ndata-dir = 'node-1'", cluster.list())).unwrap();
    let mut command = Command::new(binary("raft-kv"));
    command.env("RAFT_KV_CONFIG", file).env("RAFT_KV_ID", "1");
    cluster.start_as(1, command);
    cluster.leader();
    assert!(cluster.data_dir(1).join("identity").exists());
}

#[test]
fn first_node_completes_its_start_without_a_quorum_and_reports_when_it_is_ready() {
    let mut cluster = Cluster::prepare();
    cluster.add_flags(["--election-timeout", "150"]);
    let systemd = Notifications::start_node(&mut cluster, 1);
    let start = systemd.until("READY=1");
    assert!(start.contains("STATUS=not ready: no leader"), "{start}");
    assert!(!start.contains("STATUS=ready"), "{start}");
    systemd.until("WATCHDOG=1");

    cluster.start_node(2);
    systemd.until("STATUS=ready: node ");
    assert_eq!(cluster.terminate(1).0, 0);
    systemd.until("STOPPING=1");
}

#[test]
fn init_bootstraps_once_and_does_not_outlast_the_data() {
    let mut cluster = Cluster::prepare();
    cluster.add_flags(["--no-bootstrap"]);
    // The command works both before a node starts and while it waits.
    init(&cluster, 1);
    (1..=3).for_each(|id| cluster.start_node(id));
    wait_for_the_advice_to_init(&cluster, 2);
    init(&cluster, 2);
    cluster.leader();
    assert!(!cluster.lines(2).all().contains(&"Cluster: []".to_owned()));
    wait_until("all nodes have a log and no marker", || {
        (1..=3).all(|id| {
            let identity = fs::read_to_string(cluster.data_dir(id).join("identity")).unwrap();
            !identity.contains("segment 0") && !cluster.data_dir(id).join("bootstrap").exists()
        })
    });
    assert_eq!(cluster.cli(["--timeout", "60", "set", "key", "value"]).code, 0);
    assert!(init(&cluster, 3).contains("already belongs to a cluster"));
    assert!(!cluster.data_dir(3).join("bootstrap").exists());

    (1..=3).for_each(|id| cluster.kill(id));
    for id in 1..=3 {
        fs::remove_dir_all(cluster.data_dir(id)).unwrap();
        cluster.start_node(id);
        wait_for_the_advice_to_init(&cluster, id);
        cluster.lines(id).wait_for("the wait", |line| line == "[LEARNER] Waiting to be added...");
    }
}
