//! Unpacks a case of `tests/fixtures/cases`, and compares this build with what the release showed.

use super::RELEASES;
use crate::backup::{cli, parse};
use crate::harness::{Cluster, CommandOutput, binary, wait_until};
use serde_json::Value;
use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Members dial the addresses in their data, so node N must listen on this port plus N. The harness
/// claims none of those ports.
const PORT_BEFORE_FIRST: u16 = 9700;
const NODES_MAX: u16 = 5;

/// The defaults would expire the history of the fixture.
const NODE_FLAGS: [&str; 2] = ["--undo-retention=200years", "--history-retention=off"];

/// The cases that the first release lacks, each with the release that has added it.
const LATER_CASES: [(&str, &str); 8] = [
    ("backfilled", "0.5.0"),
    ("batches", "0.5.0"),
    ("certified", "0.5.0"),
    ("copied", "0.5.0"),
    ("indexed", "0.5.0"),
    ("lost_writes", "0.5.0"),
    ("purged_key", "0.5.0"),
    ("unconfirmed", "0.5.0"),
];

/// The releases that have the case `name`.
fn releases_with(name: &str) -> impl Iterator<Item = &'static str> {
    let first = LATER_CASES.iter().find(|(case, _)| *case == name).map_or(0, |(_, first)| {
        RELEASES.iter().position(|(release, _)| release == first).expect("the release is listed")
    });
    RELEASES.into_iter().skip(first).map(|(release, _)| release)
}

/// The files of one case, with a cluster in their directory whose nodes are stopped.
pub(super) struct Case {
    pub(super) cluster: Cluster,
    /// It is dropped last, when the nodes have exited.
    _ports: Option<FixedPorts>,
}

/// The exclusive use of the ports that the fixture's members have.
struct FixedPorts {
    /// Excludes other test processes, as the harness does for its own ports.
    _claim: UdpSocket,
    /// Excludes the tests of this process, which wait for it without a timeout.
    _turn: MutexGuard<'static, ()>,
}

impl FixedPorts {
    fn claim() -> Self {
        static TURN: Mutex<()> = Mutex::new(());
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let mut claim = None;
        wait_until("no other program uses the ports 9701 to 9705", || {
            let is_free = |id| TcpListener::bind(("127.0.0.1", PORT_BEFORE_FIRST + id)).is_ok();
            claim = UdpSocket::bind(("127.0.0.1", PORT_BEFORE_FIRST + 1)).ok();
            claim.is_some() && (1..=NODES_MAX).all(is_free)
        });
        Self { _claim: claim.unwrap(), _turn: turn }
    }
}

impl Case {
    /// The case `name` of each release that has it. Its nodes are sole members on any port.
    pub(super) fn of_sole_members(name: &str) -> impl Iterator<Item = Self> {
        // The second address is for a node with a port for peers.
        releases_with(name).map(move |release| {
            Self { cluster: Cluster::with_size(1, 1), _ports: None }.unpack(release, name)
        })
    }

    /// The case `name` of each release that has it. Its cluster has begun with `size` members.
    pub(super) fn of_clusters(name: &str, size: usize) -> impl Iterator<Item = Self> {
        releases_with(name).map(move |release| Self::of_cluster(release, name, size))
    }

    pub(super) fn of_cluster(release: &str, name: &str, size: usize) -> Self {
        let ports = FixedPorts::claim();
        let mut cluster = Cluster::with_size(size, usize::from(NODES_MAX) - size);
        for id in 1..=NODES_MAX {
            cluster.set_address(id.into(), format!("127.0.0.1:{}", PORT_BEFORE_FIRST + id));
        }
        cluster.add_flags(NODE_FLAGS);
        Self { cluster, _ports: Some(ports) }.unpack(release, name)
    }

    fn unpack(self, release: &str, name: &str) -> Self {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures");
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(fixtures.join(format!("raft-kv-{release}-cases.tar.gz")));
        tar.args(["--strip-components=1", name]).current_dir(self.cluster.dir());
        let output = CommandOutput::run(&mut tar);
        assert_eq!(output.code, 0, "{output:?}");
        self
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir().join(name)
    }

    /// What the release has shown, from the file `NAME.json`.
    pub(super) fn recorded(&self, name: &str) -> Value {
        serde_json::from_slice(&fs::read(self.path(&format!("{name}.json"))).unwrap()).unwrap()
    }

    /// `raft-kv` in the case's directory, with the words of `line` as its arguments.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary("raft-kv"));
        command.args(line.split_whitespace()).current_dir(self.cluster.dir());
        command
    }

    pub(super) fn run(&self, line: &str) -> CommandOutput {
        CommandOutput::run(&mut self.command(line))
    }

    /// Lets these directories vote without the other members. From 0.5 on a directory records its
    /// place, so an unpacked one is unconfirmed. This is the marker that `raft-kv confirm` has
    /// left.
    pub(super) fn confirm(&self, dirs: &[&str]) {
        for dir in dirs {
            fs::write(self.path(dir).join("confirm"), "").unwrap();
        }
    }

    /// The command for a sole member on the directory `dir`, at the address of node 1.
    pub(super) fn sole_member(&self, dir: &str, flags: &[&str]) -> Command {
        let mut command = self.command("--listen=fixture:8001 --data-dir");
        command.args([dir, "--bind", self.cluster.address(1)]).args(NODE_FLAGS).args(flags);
        command
    }

    /// Replaces any running node 1 with a sole member on the directory `dir`.
    pub(super) fn serve(&mut self, dir: &str, flags: &[&str]) {
        self.cluster.kill(1);
        self.cluster.start_as(1, self.sole_member(dir, flags));
    }

    /// Restores the `source`, which may be followed by flags, for [`Self::serve`].
    pub(super) fn restore(&self, source: &[&str], dir: &str) -> CommandOutput {
        let mut command = self.command("restore --json --id=1 --cluster=fixture:8001");
        CommandOutput::run(command.args(["--bump-revision=0", "--data-dir", dir]).args(source))
    }

    /// The lines that `raft-cli` prints for the words of `line`, if it contacts node `id`.
    #[track_caller]
    pub(super) fn ask(&self, id: u64, line: &str) -> Value {
        let mut arguments = vec!["--cluster", self.cluster.address(id)];
        arguments.extend(line.split(' '));
        let output = cli(&self.cluster, &arguments);
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).collect()
    }

    /// The status of node `id`, which is null if it does not answer.
    pub(super) fn status(&self, id: u64) -> Value {
        let output = cli(&self.cluster, &["--cluster", self.cluster.address(id), "status"]);
        let report: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let own = report["nodes"].as_array().into_iter().flatten().find(|it| it["node"] == id);
        own.map(|it| it["status"].clone()).unwrap_or_default()
    }

    pub(super) fn wait_until_ready(&self, id: u64) {
        wait_until(&format!("node {id} is ready"), || {
            self.status(id)["not_ready"].as_array().is_some_and(Vec::is_empty)
        });
    }

    /// Waits until node `id` has applied all that it knows to be committed. It needs no leader.
    pub(super) fn wait_until_applied(&self, id: u64) {
        wait_until(&format!("node {id} has applied its log"), || {
            let status = self.status(id);
            let [applied, commit] = ["applied_index", "commit_index"].map(|it| status[it].as_u64());
            commit > Some(0) && applied >= commit
        });
    }

    /// Asserts that node `id` answers the commands in `NAME.json` as the release did.
    #[track_caller]
    pub(super) fn assert_answers(&self, id: u64, name: &str) {
        let answers = self.recorded(name);
        for (line, recorded) in answers.as_object().unwrap() {
            assert_includes(&self.ask(id, line), recorded, &format!("{line} at node {id}"));
        }
    }

    /// Asserts that `raft-kv inspect` summarizes the file or directory `name` as the release did.
    #[track_caller]
    pub(super) fn assert_inspected(&self, name: &str) {
        let summary = parse(&self.run(&format!("inspect {name} --json")));
        assert_includes(&summary, &self.recorded(&format!("{name}.inspected")), name);
    }
}

/// Asserts that `actual` equals `recorded`, except for the fields that a later build has added.
#[track_caller]
pub(super) fn assert_includes(actual: &Value, recorded: &Value, what: &str) {
    match (actual, recorded) {
        (Value::Object(_), Value::Object(fields)) if !fields.is_empty() => {
            for (name, field) in fields {
                assert_includes(&actual[name], field, &format!("{what}, {name}"));
            }
        }
        (Value::Array(actual), Value::Array(recorded)) if actual.len() == recorded.len() => {
            for (index, (actual, recorded)) in actual.iter().zip(recorded).enumerate() {
                assert_includes(actual, recorded, &format!("{what}, {index}"));
            }
        }
        _ => assert_eq!(actual, recorded, "{what}"),
    }
}

#[track_caller]
pub(super) fn assert_refused(output: &CommandOutput, code: i32, reason: &str) {
    assert!(output.code == code && output.stderr.contains(reason), "{output:?}");
}
