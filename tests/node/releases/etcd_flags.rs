//! The directories of nodes that have run with etcd's flags.

use super::case::{Case, assert_includes, assert_refused};
use crate::harness::{CommandOutput, WAIT_TIMEOUT, http};
use std::process::Command;

/// A member that serves clients at the address of node 1, and peers at that of node 2.
fn member(case: &Case, flags: &str) -> Command {
    let (clients, peers) = (case.cluster.address(1), case.cluster.address(2));
    case.command(&format!(
        "etcd --data-dir=data --listen-client-urls=http://{clients} \
         --advertise-client-urls=http://{clients} --listen-peer-urls=http://{peers} \
         --initial-advertise-peer-urls=http://fixture:8001 {flags}"
    ))
}

#[test]
fn labels_refuse_another_name_or_cluster_token() {
    for case in Case::of_sole_members("labelled") {
        for (flags, advice) in [
            ("--name=second --initial-cluster-token=blue", "add the line name=second"),
            ("--name=first --initial-cluster-token=green", "add the line token=green"),
        ] {
            assert_refused(&CommandOutput::run(&mut member(&case, flags)), 9, advice);
        }
    }
}

#[test]
fn bcrypt_hash_and_token_still_log_in() {
    for mut case in Case::of_sole_members("labelled") {
        case.cluster.start_as(1, member(&case, "--name=first --initial-cluster-token=blue"));
        case.cluster.log_in_as("root:secret");
        assert_eq!(case.ask(1, "get key")[0]["value"], "value");

        let read_with = |headers: &str| {
            let (address, body) = (case.cluster.address(1), br#"{"key": "a2V5"}"#);
            let response = http::send(address, "POST /v3/kv/range", headers, body, WAIT_TIMEOUT);
            response.unwrap().status().is_success()
        };
        let token = format!("Authorization: {}", case.recorded("token").as_str().unwrap());
        assert_eq!([read_with(&token), read_with("")], [true, false]);
    }
}

#[test]
fn forced_member_ignores_the_flag_at_its_next_start() {
    // The member dials its learner, so the test needs the fixed ports.
    for mut case in Case::of_clusters("forced", 1) {
        case.confirm(&["data"]);
        case.cluster.start_as(1, member(&case, "--name=first --force-new-cluster"));
        case.assert_answers(1, "state");
        let configuration = &case.status(1)["configuration"];
        for field in ["cluster_incarnation", "members", "learners"] {
            assert_includes(&configuration[field], &case.recorded("configuration")[field], field);
        }
    }
}

#[test]
fn directory_of_etcd_is_not_converted_again() {
    for mut case in Case::of_sole_members("converted") {
        case.cluster.start_as(1, member(&case, ""));
        case.assert_answers(1, "state");
    }
}
