//! `raft-kv demo`: its nodes can be killed and started again, and none outlives it.

use crate::harness::{
    Cluster, CommandOutput, Node, Port, binary, cli_command, is_committed, wait_until,
};
use crate::http;
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

/// A running demo on ports of its own.
struct Demo {
    process: Node,
    ports: [Port; 3],
}

fn demo_command(ports: &[Port]) -> Command {
    let numbers = Vec::from_iter(ports.iter().map(|port| port.number().to_string()));
    let mut command = Command::new(binary("raft-kv"));
    command.args(["demo", "--ports", &numbers.join(",")]).env("BROWSER", "");
    // The settings of a real node must not apply.
    command.env("RAFT_KV_NO_BOOTSTRAP", "true");
    command
}

impl Demo {
    fn start(dir: Option<&Path>) -> Self {
        let ports = [(); 3].map(|()| Port::claim());
        let mut command = demo_command(&ports);
        if let Some(dir) = dir {
            command.arg("--dir").arg(dir);
        }
        let process = Node::spawn(&mut command);
        process.lines.wait_for("the instructions", |line| line.starts_with("Ctrl-C"));
        Self { process, ports }
    }

    /// Returns the rest of the line that contains `label`.
    fn after(&self, label: &str) -> String {
        let line = self.process.lines.wait_for(label, |line| line.contains(label));
        line.split_once(label).unwrap().1.trim().to_owned()
    }

    fn wait_until_no_node_listens(&self) {
        let listens = |port: &Port| TcpStream::connect(port.address()).is_ok();
        wait_until("all nodes have stopped", || !self.ports.iter().any(listens));
    }
}

#[test]
fn a_killed_node_starts_again_and_no_node_outlives_a_killed_demo() {
    // The printed command must quote this name.
    let dir = tempfile::TempDir::with_prefix("Ann's demo").unwrap();
    let demo = Demo::start(Some(dir.path()));
    assert!(demo.after("The page:").starts_with(&format!("http://{}/", demo.ports[0].address())));
    let addresses = Vec::from_iter(demo.ports.iter().map(Port::address)).join(",");
    let cli = |cluster: &str, arguments: &[&str]| {
        CommandOutput::run(
            cli_command().args(["--timeout=50", "--cluster", cluster]).args(arguments),
        )
    };
    assert!(is_committed(&cli(&addresses, &["set", "name", "Alice"])));

    let pid = demo.after("kill -9").split(' ').next().unwrap().parse().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    demo.after("Node 1 exited");
    let restart = demo.process.lines.wait_for("the command", |line| line.contains(" --id 1 "));
    let shell = || {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec {restart}")]);
        shell
    };
    let mut restarted = Node::spawn(&mut shell());
    restarted
        .lines
        .wait_for("the leader", |line| line.contains("Leader is") || line.contains("Elected"));
    assert_eq!(cli(&demo.ports[0].address(), &["get", "name"]).stdout, "Alice\n");

    demo.process.signal(Signal::KILL);
    assert_eq!(restarted.wait(), 0);
    demo.wait_until_no_node_listens();
    let late = CommandOutput::run(&mut shell());
    assert!(late.code == 1 && late.stderr.contains("demo has ended"), "{late:?}");
}

#[test]
fn an_interrupted_demo_stops_its_nodes_and_deletes_its_temporary_data() {
    let mut demo = Demo::start(None);
    let data = demo.after("Data:");
    let dir = Path::new(data.split_once(" (").unwrap().0);
    assert!(dir.join("node-1").exists() || dir.join("node-2").exists());
    let second = CommandOutput::run(&mut demo_command(&demo.ports));
    assert!(second.code == 1 && second.stderr.contains("is in use"), "{second:?}");

    demo.process.signal(Signal::INT);
    assert_eq!(demo.process.wait(), 0);
    assert!(!dir.exists());
    demo.wait_until_no_node_listens();
}

#[test]
fn page_that_is_built_later_appears_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let page_dir = dir.path().join("page");
    let ports = [Port::claim()];
    let demo = Node::spawn(demo_command(&ports).arg("--page-dir").arg(&page_dir));
    demo.lines.wait_for("the instructions", |line| line.starts_with("Ctrl-C"));
    let index = || http::call(&ports[0].address(), "GET /", "", "").2;
    assert!(index().contains("still being built"));

    let built = dir.path().join("built");
    fs::create_dir(&built).unwrap();
    fs::write(built.join("index.html"), "the page").unwrap();
    fs::rename(built, page_dir).unwrap();
    assert_eq!(index(), "the page");
}

#[cfg(target_os = "linux")]
#[test]
fn settings_file_does_not_take_the_commands_that_are_typed_for_the_demo() {
    let (real, ports) = (Cluster::start_with_size(1, 0), [(); 3].map(|()| Port::claim()));
    fs::create_dir(real.dir().join("raft-kv")).unwrap();
    let settings = format!("cluster = '{}'", real.list());
    fs::write(real.dir().join("raft-kv/raft-cli.toml"), settings).unwrap();
    let process = Node::spawn(demo_command(&ports).env("XDG_CONFIG_HOME", real.dir()));
    let demo = Demo { process, ports };
    let run = |program: &str, script: &str| {
        let mut shell = Command::new(program);
        shell.args(if program == "script" {
            vec!["-qec", script, "/dev/null"]
        } else {
            vec!["-c", script]
        });
        shell
            .env("CLI", binary("raft-cli"))
            .env("XDG_CONFIG_HOME", real.dir())
            .env("SHELL", "/bin/sh");
        CommandOutput::run(shell.env_remove("RAFT_CLUSTER").env_remove("RAFT_CONFIG"))
    };
    let export = demo.after("Try:");
    assert_eq!(run("script", &format!("{export}; $CLI --timeout 50 set typed 1")).code, 0);
    let forgotten = run("script", "$CLI set typed 1");
    assert!(forgotten.code == 2 && forgotten.stdout.contains("a demo is running"), "{forgotten:?}");
    assert_eq!(run("sh", "$CLI --timeout 50 set scheduled 1").code, 0);
    drop(demo);
    assert_eq!(run("script", "$CLI --timeout 50 list --keys-only").stdout.trim(), "scheduled");
}
