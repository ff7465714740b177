//! The Rust programs in `examples/`.

use crate::coordination::txn;
use crate::harness::{Cluster, CommandOutput, Node, binary, wait_until};
use rustix::process::Signal;
use std::process::Command;

fn example(cluster: &Cluster, name: &str, arguments: &[&str]) -> Node {
    let mut command = Command::new(binary(&format!("examples/{name}")));
    Node::spawn(command.env("RAFT_CLUSTER", cluster.list()).args(arguments))
}

fn expect(example: &Node, expected: &str) {
    example.lines.wait_for(expected, |line| line == expected);
}

#[test]
fn leader_election_hands_over_when_the_leader_resigns() {
    let cluster = Cluster::start_with_size(1, 0);
    let mut ann = example(&cluster, "leader_election", &["ann"]);
    expect(&ann, "ann leads with fencing token 2");
    let bob = example(&cluster, "leader_election", &["bob"]);
    wait_until("bob is queued", || cluster.cli(["list", "election/"]).stdout.contains("\tbob"));
    assert_eq!(cluster.cli(["get", "last-leader"]).stdout, "ann\n");
    ann.signal(Signal::INT);
    assert_eq!(ann.wait(), 0);
    expect(&bob, "bob leads with fencing token 4");
    assert_eq!(cluster.cli(["get", "last-leader"]).stdout, "bob\n");
}

#[test]
fn service_discovery_follows_instances_that_come_and_go() {
    let cluster = Cluster::start_with_size(1, 0);
    let first = example(&cluster, "service_discovery", &["a:80"]);
    expect(&first, "instances: a:80");
    let second = example(&cluster, "service_discovery", &["b:80"]);
    expect(&first, "instances: a:80 b:80");
    expect(&second, "instances: a:80 b:80");
    first.signal(Signal::INT);
    expect(&second, "instances: b:80");
}

#[test]
fn live_config_applies_a_transaction_as_a_whole() {
    let cluster = Cluster::start_with_size(1, 0);
    assert_eq!(cluster.cli(["set", "config/color", "blue"]).code, 0);
    let config = example(&cluster, "live_config", &[]);
    let states = [r#"{"config/color": "blue"}"#, r#"{"config/size": "9"}"#];
    expect(&config, states[0]);
    let change = r#"{"success": [{"put": {"key": "config/size", "value": "9"}},
                                 {"delete": {"keys": {"key": "config/color"}}}]}"#;
    assert_eq!(txn(&cluster, change).code, 0);
    expect(&config, states[1]);
    assert_eq!(config.lines.all(), states);
}

#[test]
fn embedded_cluster_restarts_a_node_and_prints_only_its_own_lines() {
    let cluster = Cluster::prepare();
    let mut command = Command::new(binary("examples/embedded_cluster"));
    let output = CommandOutput::run(command.arg(cluster.dir()).arg(cluster.list()));
    let expected = "node 1 wrote blue\n\
                    without node 1, node 2 reads blue\n\
                    after a restart, node 1 reads green\n";
    assert_eq!(output.all(), (0, expected, ""));
}
