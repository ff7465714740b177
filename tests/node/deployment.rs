//! Nodes under a service manager or an orchestrator: settings, notifications, `init`, and a
//! declared list of members.

use crate::backup::{assert_fails, cli, items, parse, restore_from, text};
use crate::harness::{
    Cluster, CommandOutput, Node, WAIT_TIMEOUT, binary, cli_command, node_command, wait_until,
};
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

/// The notifications that a node sends to systemd.
pub(crate) struct Notifications(Receiver<String>);

impl Notifications {
    /// Starts `command` as node `id`, with a notification socket and a watchdog.
    pub(crate) fn start_as(cluster: &mut Cluster, id: u64, mut command: Command) -> Self {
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
        command.env("NOTIFY_SOCKET", path).env("WATCHDOG_USEC", "1000000");
        cluster.start_as(id, command);
        Self(receiver)
    }

    /// Returns the notifications up to and including the next one that contains `wanted`.
    pub(crate) fn until(&self, wanted: &str) -> String {
        let (deadline, mut text) = (Instant::now() + WAIT_TIMEOUT, String::new());
        while !text.contains(wanted) {
            let next = self.0.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            text += &next.unwrap_or_else(|_| panic!("no {wanted} in:\n{text}"));
        }
        text
    }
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
    assert!(cluster.data_dir(1).join("member/identity").exists());
}

#[test]
fn first_node_completes_its_start_without_a_quorum_and_reports_when_it_is_ready() {
    let mut cluster = Cluster::prepare();
    cluster.add_flags(["--election-timeout", "150"]);
    let command = cluster.command(1);
    let systemd = Notifications::start_as(&mut cluster, 1, command);
    let start = systemd.until("READY=1");
    assert!(start.contains("STATUS=not ready: no leader"), "{start}");
    assert!(!start.contains("STATUS=ready"), "{start}");
    systemd.until("WATCHDOG=1");

    (2..=3).for_each(|id| cluster.start_node(id));
    systemd.until("STATUS=ready: node ");
    assert_eq!(cluster.terminate(1).0, 0);
    systemd.until("STOPPING=1");
}

#[test]
fn init_bootstraps_once_and_does_not_outlast_the_data() {
    let mut cluster = Cluster::prepare();
    cluster.add_flags(["--no-bootstrap"]);
    // The command works both before a node starts and while it waits.
    cluster.permit_bootstrap(1);
    (1..=3).for_each(|id| cluster.start_node(id));
    wait_for_the_advice_to_init(&cluster, 2);
    cluster.permit_bootstrap(2);
    cluster.leader();
    assert!(!cluster.lines(2).all().contains(&"Cluster: []".to_owned()));
    wait_until("all nodes have a log and no marker", || {
        (1..=3).all(|id| {
            let identity =
                fs::read_to_string(cluster.data_dir(id).join("member/identity")).unwrap();
            !identity.contains("segment 0") && !cluster.data_dir(id).join("bootstrap").exists()
        })
    });
    assert_eq!(cluster.cli(["--timeout", "60", "set", "key", "value"]).code, 0);
    assert!(cluster.permit_bootstrap(3).contains("already belongs to a cluster"));
    assert!(!cluster.data_dir(3).join("bootstrap").exists());

    (1..=3).for_each(|id| cluster.kill(id));
    for id in 1..=3 {
        fs::remove_dir_all(cluster.data_dir(id)).unwrap();
        cluster.start_node(id);
        wait_for_the_advice_to_init(&cluster, id);
        cluster.lines(id).wait_for("the wait", |line| line == "[LEARNER] Waiting to be added...");
    }
}

/// Starts node `id` with the same list as all others, as the pods of a StatefulSet have it.
fn start_replica(cluster: &mut Cluster, id: u64) {
    let mut command = node_command(id, &cluster.list(), &cluster.data_dir(id));
    command.args(["--no-bootstrap", "--listen", cluster.address(id)]);
    command.arg("--certs-dir").arg(cluster.certs_dir());
    cluster.start_as(id, command);
}

#[test]
fn remote_init_needs_root_and_all_nodes_and_creates_no_second_cluster() {
    let mut cluster = Cluster::prepare();
    cluster.use_tls();
    for id in 1..=2 {
        start_replica(&mut cluster, id);
        wait_for_the_advice_to_init(&cluster, id);
    }
    assert_eq!(cluster.cli(["--timeout", "0.5", "init"]).code, 5);
    start_replica(&mut cluster, 3);
    let [certs, ann] = [cluster.certs_dir(), cluster.dir().join("ann")];
    let [certs, ann] = [certs.to_str().unwrap(), ann.to_str().unwrap()];
    cluster.cli(["certs", "client", certs, "ann", "--out", ann]);
    assert_eq!(cluster.cli(["--certs-dir", ann, "--timeout", "50", "init"]).code, 7);
    assert!((1..=3).all(|id| !cluster.data_dir(id).join("bootstrap").exists()));

    let init = |cluster: &Cluster| cluster.cli(["--timeout", "50", "init"]).stdout;
    assert_eq!(init(&cluster), "OK (created the cluster)\n");
    cluster.wait_until_ready();

    (1..=3).for_each(|id| cluster.kill(id));
    for id in 1..=2 {
        fs::remove_dir_all(cluster.data_dir(id)).unwrap();
        start_replica(&mut cluster, id);
        wait_for_the_advice_to_init(&cluster, id);
    }
    let empty_nodes = cluster.addresses()[..2].join(",");
    assert_eq!(cluster.cli(["--cluster", &empty_nodes, "--timeout", "0.5", "init"]).code, 5);
    start_replica(&mut cluster, 3);
    assert!(init(&cluster).contains("exists already"));
    assert!((1..=3).all(|id| !cluster.data_dir(id).join("bootstrap").exists()));
}

/// Three nodes with TLS and `--archive`, which have lost their disks. The archive has a key and two
/// users. Also returns its URL, and the keys.
fn lost_cluster() -> (Cluster, String, String) {
    let mut source = Cluster::start_with_size(1, 0);
    crate::auth::enable(&mut source);
    // The upload takes several frames.
    parse(&cli(&source, &["set", "key", &"x".repeat(100_000)]));
    let mut cluster = Cluster::prepare();
    let url = format!("file://{}/archive", cluster.dir().display());
    parse(&cli(&source, &["backup", &url]));
    cluster.use_tls();
    cluster.add_flags(["--archive", &url]);
    (cluster, url, items(&source))
}

#[test]
fn empty_nodes_advise_their_archive_and_one_command_restores_them() {
    let (mut cluster, url, expected) = lost_cluster();
    let advice = format!("raft-cli restore {url}");
    for id in 1..=3 {
        cluster.start_node(id);
        cluster.diagnostics(id).wait_for("the advice", |line| line.contains(&advice));
    }
    for command in ["doctor", "status"] {
        let output = cluster.cli([command]);
        assert!(output.stdout.contains(&advice), "{output:?}");
    }
    assert_fails(&cli(&cluster, &["init"]), 2, &advice);
    let mut init = Command::new(binary("raft-kv"));
    assert_fails(
        &CommandOutput::run(init.args(["init", "--data-dir"]).arg(cluster.data_dir(1))),
        2,
        &advice,
    );
    let [certs, ann] = [cluster.certs_dir(), cluster.dir().join("ann")];
    cluster.cli(["certs", "client", text(&certs), "ann", "--out", text(&ann)]);
    assert_eq!(cluster.cli(["--certs-dir", text(&ann), "restore", &url]).code, 7);

    assert_eq!(parse(&cli(&cluster, &["restore", &url]))["restored"], true);
    assert_eq!(items(&cluster), expected);
    assert!(cluster.cli(["user", "list"]).stdout.contains("ann"));
    assert_eq!(cluster.cli(["--certs-dir", text(&ann), "get", "key"]).code, 7);
    assert!(cluster.cli(["doctor"]).stdout.contains("no archiver has reported"));

    parse(&cli(&cluster, &["set", "later", "1"]));
    assert_eq!(parse(&cli(&cluster, &["restore", &url]))["restored"], false);
    assert_fails(&cli(&cluster, &["restore", &url, "--bump-revision=5"]), 9, "have data");
    assert_eq!(cluster.cli(["get", "later"]).stdout, "1\n");
}

#[test]
fn restore_that_has_reached_only_one_node_is_finished_by_a_second_run() {
    let (mut cluster, url, expected) = lost_cluster();
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.kill(1);
    parse(&restore_from(&cluster, 1, &[&url, "--replace"]));
    cluster.start_node(1);
    cluster.lines(1).wait_for("the start", |line| line.contains("Waiting"));
    // The nodes themselves refuse another state, even if the client does not see node 1.
    let others = cluster.addresses()[1..].join(",");
    let mut other = cli_command();
    other.envs(cluster.environment()).args(["--cluster", &others, "--timeout=50"]);
    let refused = CommandOutput::run(other.args(["restore", &url, "--bump-revision=5"]));
    let survivor = format!("node 1 at {} has data", cluster.address(1));
    assert!(refused.code == 9 && refused.stderr.contains(&survivor), "{refused:?}");

    let second = cli(&cluster, &["restore", &url]);
    assert_eq!(parse(&second)["restored"], true, "{second:?}\n{}", cluster.transcript());
    assert_eq!(items(&cluster), expected);
}

#[test]
fn init_with_empty_creates_a_cluster_beside_an_archive() {
    let (mut cluster, ..) = lost_cluster();
    let mut init = Command::new(binary("raft-kv"));
    assert_eq!(
        CommandOutput::run(init.args(["init", "--data-dir"]).arg(cluster.data_dir(1))).code,
        0
    );
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.diagnostics(1).wait_for("the warning", |line| line.contains("ignoring raft-kv init"));
    assert_eq!(parse(&cli(&cluster, &["init", "--empty"]))["created"], true);
}

#[test]
fn member_set_grows_and_shrinks_a_cluster_whose_nodes_share_their_settings() {
    let mut cluster = Cluster::with_size(3, 2);
    cluster.use_tls();
    (1..=5).rev().for_each(|id| start_replica(&mut cluster, id));
    let all = cluster.addresses().join(",");
    assert_eq!(cluster.cli(["--cluster", &all, "--timeout", "50", "init"]).code, 0);
    assert_eq!(cluster.cli(["--timeout", "50", "set", "key", "value"]).code, 0);
    let dry_run = cluster.cli(["--timeout", "50", "member", "set", &all, "--dry-run"]);
    assert_eq!(dry_run.stdout.matches("Dry run (add the node").count(), 2, "{dry_run:?}");
    // The nodes that return have kept their data.
    for count in [5, 3, 4] {
        let list = cluster.addresses()[..count].join(",");
        let set = cluster.cli(["--timeout", "50", "member", "set", &list]);
        assert_eq!(set.code, 0, "{set:?}");
        let members = cluster.cli(["member", "list"]).stdout;
        assert!(members.contains(&format!("{count} voters: quorum")), "{members}");
        // The next step then has to remove the leader.
        cluster.cli(["--timeout", "50", "transfer", &count.to_string()]);
    }
}

#[test]
fn unlisted_node_that_starts_before_a_restored_cluster_can_be_added() {
    let old = Cluster::start_with_size(1, 0);
    let file = old.dir().join("backup");
    parse(&cli(&old, &["backup", text(&file)]));
    let mut cluster = Cluster::with_size(1, 1);
    cluster.use_tls();
    start_replica(&mut cluster, 2);
    cluster.lines(2).wait_for("the start", |line| line.contains("Waiting"));
    // The chart starts its Job together with the pods, so only the new node may answer at first.
    let arguments = ["--timeout", "50", "member", "set", &cluster.addresses().join(",")];
    let mut set = Node::spawn(cli_command().envs(cluster.environment()).args(arguments));
    set.diagnostics.wait_for("the wait", |line| line.contains("Waiting for the nodes"));
    parse(&restore_from(&cluster, 1, &[text(&file)]));
    start_replica(&mut cluster, 1);
    assert_eq!(set.wait(), 0, "{:?}", set.diagnostics.all());
}

#[test]
fn member_set_does_not_change_the_cluster_of_a_listed_node() {
    let (down, other) = (Cluster::with_size(1, 0), Cluster::start());
    let set = down.cli(["--timeout", "2", "member", "set", other.address(1)]);
    assert_eq!(set.code, 5, "{set:?}");
    assert!(other.cli(["member", "list"]).stdout.contains("3 voters"));
}
