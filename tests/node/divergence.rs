//! State checks, with a node whose snapshot was altered and given a valid checksum.

use crate::files::files;
use crate::harness::{Cluster, wait_until};
use crate::http::{call, call_json};
use crate::load::{block_on, set};
use crate::recover::await_hold;
use raft_kv_client::Client;
use raft_kv_log::wal::{Snapshot, snapshot};
use raft_kv_protocol::api::{Command, Condition, Write};
use raft_kv_protocol::id::Index;
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::files::MemoryDirectory;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

fn status(cluster: &Cluster, id: u64) -> Value {
    call_json(cluster.address(id), "GET /v1/status", "")
}

fn start(cluster: &mut Cluster, id: u64, flags: &[&str]) {
    let mut command = cluster.command(id);
    command.args(flags);
    cluster.start_as(id, command);
    cluster.lines(id).wait_for("the start", |line| line.contains("Waiting"));
}

/// Makes node 3 take a snapshot, by compacting most of the data.
fn take_snapshot(cluster: &Cluster) {
    let client = Client::new(cluster.addresses().to_vec(), Duration::from_secs(60));
    block_on(async {
        for _ in 0..18 {
            set(&client, "key", &"x".repeat(1 << 20)).await.unwrap();
        }
        set(&client, "key", "genuine").await.unwrap();
    });
    // The outcome may be unknown on a busy machine, but the wait below needs only the effect.
    cluster.cli(["--timeout", "50", "compact"]);
    wait_until("node 3 has a checkpoint", || {
        let snapshots = files(&cluster.data_dir(3), "snapshot-");
        snapshots.iter().any(|path| path.extension().is_some_and(|extension| extension == "snap"))
    });
}

#[test]
fn leader_with_an_altered_snapshot_is_held_until_its_data_is_replaced() {
    // Nodes 1 and 2 start no checks, so node 3 is checked only once it leads.
    let mut cluster = Cluster::prepare();
    for id in 1..=3 {
        start(&mut cluster, id, &["--state-check-interval", "0"]);
    }
    cluster.leader();
    wait_until("the version rises", || {
        status(&cluster, 3)["store"]["cluster_version"].as_u64() >= Some(4)
    });
    take_snapshot(&cluster);
    cluster.terminate(3);
    let file = files(&cluster.data_dir(3), "snapshot-").pop().unwrap();
    let mut decoder = snapshot::Decoder::for_node(Default::default());
    decoder.push(&fs::read(&file).unwrap()).unwrap();
    let number = |path: &PathBuf| {
        let name = path.file_stem().unwrap().to_str().unwrap();
        u64::from_str_radix(&name[name.len() - 16..], 16).unwrap()
    };
    let listed = ["values-", "journal-"].map(|prefix| files(&cluster.data_dir(3), prefix)).concat();
    let directory: MemoryDirectory =
        listed.iter().map(|path| (number(path), fs::read(path).unwrap().into())).collect();
    let Snapshot { meta, mut store } = decoder.finish_in(&directory, &|| true).unwrap();
    let write = Write::set("key".into(), "forged".into(), Condition::Any);
    store.apply(Index(1), ClusterTime(0), &Command::new(None, write)).1.unwrap();
    fs::write(&file, snapshot::encode(&meta, &store)).unwrap();

    start(&mut cluster, 3, &[]);
    wait_until("node 3 leads and diverges", || {
        cluster.cli(["transfer", "3"]);
        status(&cluster, 3)["state_check"]["result"] == "diverged"
    });
    cluster.diagnostics(3).wait_for("the remedy", |line| line.contains("raft-cli recover"));
    for line in ["GET /readyz", "GET /v1/kv/key?consistency=local"] {
        let (status, _, body) = call(cluster.address(3), line, "", "");
        assert!(status == 503 && body.contains("held"), "{status} {body}");
    }
    for id in 1..=3 {
        wait_until("the alarm names node 3", || {
            let alarms = call_json(cluster.address(id), "POST /v3/maintenance/alarm", "{}");
            let alarm = json!({ "memberID": "3", "alarm": "CORRUPT" });
            alarms["alarms"].as_array().is_some_and(|all| all.contains(&alarm))
        });
    }
    assert_eq!(cluster.cli(["--timeout", "50", "--raw", "get", "key"]).stdout, "genuine");

    cluster.kill(3);
    start(&mut cluster, 3, &[]);
    await_hold(&cluster, 3, "diverged");
    assert_eq!(cluster.cli(["--timeout", "50", "recover", "empty", "3", "--yes"]).code, 0);
    wait_until("the resynced node is verified", || {
        cluster.cli(["transfer", "3"]);
        (1..=3).all(|id| {
            let check = &status(&cluster, id)["state_check"];
            check["result"] == "verified" && check["suspects"] == json!([])
        })
    });
}
