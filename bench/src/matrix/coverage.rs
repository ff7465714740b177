//! Checks that a new gRPC method or subcommand gets a row, or a reason for having none.

use super::call::Call;
use super::feature::Interface;
use super::link::{self, METHODS};
use super::rpc::{OBSERVE, WATCH};
use super::scenes;
use crate::cluster::System;
use clap::CommandFactory;
use raft_kv_cli::testing::Parsed;

const ONE_ENTRY: &str = "it is rare, and writes one log entry whatever the size of the store";

/// The methods without a row, and why.
const METHODS_WITHOUT_ROW: [(&str, &str); 7] = [
    ("Auth.AuthEnable", ONE_ENTRY),
    ("Auth.AuthDisable", ONE_ENTRY),
    ("Cluster.MemberPromote", ONE_ENTRY),
    ("Cluster.MemberRemove", ONE_ENTRY),
    ("Cluster.MemberUpdate", ONE_ENTRY),
    ("Health.Watch", "it waits for a change of what Health.Check reports"),
    ("Maintenance.Defragment", "raft-kv has nothing to defragment, and answers at once"),
];

/// The subcommands of `raft-cli` without a row, and why.
const COMMANDS_WITHOUT_ROW: [(&str, &str); 24] = [
    ("alarm disarm", ONE_ENTRY),
    ("auth disable", ONE_ENTRY),
    ("auth enable", ONE_ENTRY),
    ("bench", "it is a benchmark"),
    ("certs", "it works on a few local files"),
    ("completions", "it prints a fixed text"),
    ("edit", "it waits for a person, between a get and a conditional put"),
    ("import-etcd", "it is the work of files/snapshot and files/inspect, on etcd's side"),
    ("init", "it only permits what files/first-start times"),
    ("man", "it prints a fixed text"),
    ("manual", "it prints a fixed text"),
    ("member add", "the work is the transfer of the store, which files/new-member times"),
    ("member promote", ONE_ENTRY),
    ("member remove", ONE_ENTRY),
    ("member replace", "it adds a member and removes one"),
    ("member set", "it adds and removes members"),
    ("member update", ONE_ENTRY),
    ("recover empty", "the work is the transfer of the store, which files/new-member times"),
    ("recover resume", "it restarts a node"),
    ("recover survivors", "the work is that of files/restore and files/new-member"),
    ("recover vote", "it only ends the wait for an election"),
    ("recover writes", "the work is that of two backups and an apply"),
    ("ui", "it serves the page, whose frame times `cargo xtask web --budget` measures"),
    ("upgrade finalize", ONE_ENTRY),
];

#[test]
fn every_grpc_method_has_a_row_or_a_reason() {
    let methods = |call: Call| match call {
        Call::Rpc(rpc) => vec![rpc.method().name],
        Call::Lock(_) => vec!["Lock.Lock", "Lock.Unlock"],
        Call::Campaign(_) => vec!["Election.Campaign", "Election.Resign"],
        Call::Watch(_) => vec![WATCH.name],
        Call::Observe => vec![OBSERVE.name],
        _ => Vec::new(),
    };
    let timed = Vec::from_iter(timed(Interface::Grpc).into_iter().flat_map(methods));
    assert_covered(METHODS.keys().cloned().collect(), &timed, &METHODS_WITHOUT_ROW);
}

#[test]
fn every_subcommand_has_a_row_or_a_reason() {
    /// Names the type of the command line, which its crate does not export.
    fn command_line<T: CommandFactory>(_: fn(Box<T>) -> Parsed) -> clap::Command {
        T::command()
    }
    let mut all = Vec::new();
    for command in command_line(Parsed::Command).get_subcommands() {
        let name = command.get_name();
        all.extend(command.get_subcommands().map(|it| format!("{name} {}", it.get_name())));
        all.extend((!command.has_subcommands()).then(|| name.to_owned()));
    }
    let calls = timed(Interface::Cli);
    let commands = Vec::from_iter(calls.iter().filter_map(|it| link::command(System::RaftKv, it)));
    let timed = Vec::from_iter(commands.iter().filter_map(|it| it.line.strip_prefix("raft-cli ")));
    assert_covered(all, &timed, &COMMANDS_WITHOUT_ROW);
}

#[test]
fn every_feature_has_an_interface_and_a_name_of_its_own() {
    for scene in scenes::all() {
        for feature in &scene.features {
            let name = format!("{}/{}", scene.name, feature.name);
            assert!(!scene.sample(feature).is_empty(), "{name} has no steps");
            let interfaces = link::offering(System::RaftKv, &scene, feature);
            assert!(!interfaces.is_empty(), "no interface offers all steps of {name}");
            let namesakes = scene.features.iter().filter(|it| it.name == feature.name);
            assert_eq!(namesakes.count(), 1, "{name}");
        }
    }
}

/// The calls that are timed through one of our interfaces.
fn timed(interface: Interface) -> Vec<Call> {
    let mut calls = Vec::new();
    for scene in scenes::all() {
        for feature in &scene.features {
            if link::offering(System::RaftKv, &scene, feature).contains(&interface) {
                calls.extend(scene.sample(feature).into_iter().map(|step| step.call));
            }
        }
    }
    calls
}

/// Checks that each name begins a `timed` line or has a reason, and that each reason is needed.
fn assert_covered(mut names: Vec<String>, timed: &[&str], reasons: &[(&str, &str)]) {
    let begins = |line: &str, words: &str| format!("{line} ").starts_with(&format!("{words} "));
    names.retain(|name| !timed.iter().any(|line| begins(line, name)));
    for (excused, reason) in reasons {
        let is_needed = names.iter().any(|name| begins(name, excused));
        assert!(is_needed, "`{excused}` has a row or is gone; delete its reason ({reason})");
        names.retain(|name| !begins(name, excused));
    }
    assert!(names.is_empty(), "add a feature to bench/src/matrix/scenes, or a reason: {names:?}");
}
