//! Clusters of several members, and the files that their clients have written.

use super::RELEASES;
use super::case::{Case, assert_includes};
use crate::backup::{cli, parse, text};
use crate::harness::{cli_command, wait_until};
use serde_json::{Value, json};
use std::fs;

/// Node 2 has a `--wal-dir`. Node 4 has replaced node 3, and lags behind the others' checkpoint.
/// Node 5 is a learner with a received snapshot.
const MEMBERS: [u64; 4] = [1, 2, 4, 5];

fn clusters() -> impl Iterator<Item = Case> {
    Case::of_clusters("cluster", 3).map(|mut case| {
        case.cluster.log_in_as("root:secret");
        case
    })
}

/// Asserts that the node has the keys, leases, users and permissions that `NAME.json` records.
fn assert_has_the_state(case: &Case, id: u64, name: &str) {
    case.assert_answers(id, name);
    let as_ann = |key| {
        let node = case.cluster.address(id);
        cli(&case.cluster, &["--cluster", node, "--user=ann:password", "get", key]).code
    };
    assert_eq!([as_ann("app/color"), as_ann("versions")], [0, 7]);
}

/// Asserts that node 1 has the claims from a snapshot, from a checkpoint and from the log.
fn assert_has_the_claims(case: &Case) {
    let claim =
        |stage| json!({"keys": {"key": format!("{stage}/leased")}, "target": {"claim": "7"}});
    let txn = json!({"compare": (["anonymous", "saved", "logged"].map(claim))});
    fs::write(case.path("txn"), txn.to_string()).unwrap();
    let mut command = cli_command();
    command.envs(case.cluster.environment()).args(["--json", "--timeout=50", "txn"]);
    let output = command.stdin(fs::File::open(case.path("txn")).unwrap()).output().unwrap();
    let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert_eq!(result["succeeded"], true, "{output:?}");
}

#[test]
fn each_member_has_its_state_without_the_others() {
    for mut case in clusters() {
        for id in MEMBERS {
            case.assert_inspected(&format!("node-{id}"));
            case.confirm(&[&format!("node-{id}")]);
            // Without a leader, nothing can repair the node, and no flag sets its quota.
            case.cluster.start_node(id);
            let recorded = case.recorded(&format!("node-{id}.status"));
            case.wait_until_applied(id);
            assert_includes(&case.status(id), &recorded, &format!("node {id}"));
            case.assert_answers(id, &format!("node-{id}.answers"));
            case.cluster.kill(id);
        }
    }
}

#[test]
fn members_resume_their_cluster_and_an_interrupted_undo() {
    for mut case in clusters() {
        case.cluster.add_flags(["--quota=1GiB", "--state-check-interval=1"]);
        for id in MEMBERS {
            let mut command = case.cluster.command(id);
            command.args((id == 2).then(|| format!("--wal-dir={}", text(&case.path("wal")))));
            case.cluster.start_as(id, command);
        }
        let recorded = case.recorded("node-1.status");
        for id in MEMBERS {
            wait_until("the node has the state of the others", || {
                let status = case.status(id);
                status["store"]["revision"] == recorded["store"]["revision"]
                    && status["alarms"] == recorded["alarms"]
                    && status["state_check"]["result"] == "verified"
            });
            // A node that had given up its files would have another incarnation.
            assert_includes(&case.status(id), &recorded, &format!("node {id}"));
        }
        for id in [1, 2, 4] {
            assert_has_the_state(&case, id, "state");
        }
        case.assert_answers(2, "history");
        assert_has_the_claims(&case);
        let member = case.path("node-2/member").canonicalize().unwrap();
        assert_eq!(fs::read_to_string(member.join("wal-dir/owner")).unwrap(), text(&member));

        assert_eq!(cli(&case.cluster, &["set", "later", "1"]).code, 8, "the alarm is raised");
        case.ask(1, "alarm disarm");
        let plan = fs::read_dir(case.path("plans")).unwrap().next().unwrap().unwrap().path();
        let undo = cli(&case.cluster, &["undo", "--yes", "--resume", text(&plan)]);
        assert_eq!(undo.code, 0, "{undo:?}");
        assert_includes(&case.ask(4, "list routes/"), &case.recorded("routes"), "the routes");
    }
}

#[test]
fn backups_and_exports_of_a_cluster_are_restored() {
    for mut case in clusters() {
        for name in ["backup", "etcd.db", "restored"] {
            case.assert_inspected(name);
        }
        case.serve("restored", &[]);
        assert_has_the_state(&case, 1, "state");
        assert_has_the_claims(&case);

        parse(&case.run("export --json --data-dir node-2 exported"));
        for (source, state) in
            [("backup", "state"), ("exported", "state"), ("etcd.db", "etcd-state")]
        {
            let dir = format!("from-{source}");
            parse(&case.restore(&[source], &dir));
            case.serve(&dir, &[]);
            assert_has_the_state(&case, 1, state);
        }
    }
}

/// Release 0.4 did not record the members in this format.
#[test]
fn snapshot_for_etcd_is_restored_with_the_members_that_it_names() {
    for (release, _) in &RELEASES[1..] {
        let case = Case::of_cluster(release, "cluster", 3);
        parse(&case.run("restore etcd.db --json --keep-members --id=4 --data-dir=kept"));
        let members = [1, 2, 4].map(|id| case.cluster.address(id));
        assert_eq!(parse(&case.run("inspect kept --json"))["members"], json!(members));
    }
}

#[test]
fn joint_configuration_is_kept_and_then_left() {
    for mut case in Case::of_clusters("joint", 1) {
        case.assert_inspected("node-1");
        case.assert_inspected("node-2");
        case.cluster.start_node(1);
        case.wait_until_applied(1);
        let joint = case.recorded("configuration");
        assert_eq!((&joint["outgoing"], &joint["voters"]), (&json!([1]), &json!([2])));
        assert_includes(&case.status(1)["configuration"], &joint, "the configuration");

        case.cluster.start_node(2);
        wait_until("node 2 is the only voter", || {
            let configuration = &case.status(2)["configuration"];
            configuration["voters"] == json!([2]) && configuration["outgoing"] == json!([])
        });
        case.assert_answers(2, "state");
    }
}
