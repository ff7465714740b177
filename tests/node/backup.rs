//! Backups, exports and imports, and the clusters that are restored from them.

use crate::files::{contents, segments};
use crate::harness::{Cluster, CommandOutput, WAIT_TIMEOUT, binary, cli_command, wait_until};
use crate::load::{block_on, set};
use raft_kv_client::Client;
use raft_kv_etcd_api::etcdserverpb::auth_client::AuthClient;
use raft_kv_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use raft_kv_etcd_api::etcdserverpb::{AuthUserAddRequest, HashRequest, SnapshotRequest};
use raft_kv_protocol::api::Secret;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tonic::transport::Channel;

const ETCD_SNAPSHOT: &[u8] =
    include_bytes!("../../native/backup/src/format/etcd/fixtures/etcd-3.5.db");

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

pub(crate) fn offline(arguments: &[&str]) -> CommandOutput {
    CommandOutput::run(Command::new(binary("raft-kv")).args(arguments))
}

#[track_caller]
pub(crate) fn parse(output: &CommandOutput) -> Value {
    assert_eq!(output.code, 0, "{output:?}");
    serde_json::from_str(&output.stdout).unwrap()
}

#[track_caller]
pub(crate) fn assert_fails(output: &CommandOutput, code: i32, reason: &str) {
    assert_eq!((output.code, output.stderr.lines().count()), (code, 1), "{output:?}");
    assert!(output.stderr.contains(reason) && output.stderr.contains("; "), "{output:?}");
}

/// Runs `raft-cli --json`, with a timeout that outlasts elections on a busy machine.
pub(crate) fn cli(cluster: &Cluster, arguments: &[&str]) -> CommandOutput {
    cluster.cli([&["--json", "--timeout", "50"], arguments].concat())
}

/// All keys with their values, revisions, versions and leases.
pub(crate) fn items(cluster: &Cluster) -> String {
    let list = cli(cluster, &["list"]);
    assert_eq!(list.code, 0, "{list:?}");
    list.stdout
}

/// Starts one node with keys of every kind. Returns it with the ID of a lease.
fn filled() -> (Cluster, String) {
    let cluster = Cluster::start_with_size(1, 0);
    let lease = parse(&cli(&cluster, &["lease", "grant", "9000"]));
    let lease = lease["id"].as_str().unwrap().to_owned();
    for command in [
        &["set", "twice", "1"][..],
        &["set", "deleted", "1"],
        &["set", "leased", "1", "--lease", &lease],
        &["delete", "deleted"],
        &["set", "twice", "2"],
    ] {
        parse(&cli(&cluster, command));
    }
    (cluster, lease)
}

fn back_up(cluster: &Cluster, name: &str) -> PathBuf {
    let file = cluster.dir().join(name);
    parse(&cli(cluster, &["backup", text(&file)]));
    file
}

fn restore(cluster: &Cluster, id: u64, file: &Path) -> CommandOutput {
    restore_from(cluster, id, &[text(file)])
}

/// Restores node `id` from the `source`, which may be followed by flags.
pub(crate) fn restore_from(cluster: &Cluster, id: u64, source: &[&str]) -> CommandOutput {
    let (dir, id, list) = (cluster.data_dir(id), id.to_string(), cluster.list());
    let node = ["--id", &id, "--cluster", &list, "--data-dir", text(&dir)];
    offline(&[&["restore", "--json"], source, &node[..]].concat())
}

fn restored(nodes: u64, file: &Path) -> Cluster {
    let mut cluster = Cluster::with_size(nodes as usize, 0);
    for id in 1..=nodes {
        parse(&restore(&cluster, id, file));
        cluster.start_node(id);
    }
    cluster
}

/// Waits until node `id` has `expected` in its own store.
fn wait_for_items(cluster: &Cluster, id: u64, expected: &str) {
    let list = ["--json", "--cluster", cluster.address(id), "list", "--local"];
    wait_until("the node has all keys", || cluster.cli(list).stdout == expected);
}

async fn channel(cluster: &Cluster) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{}", cluster.address(1))).unwrap();
    endpoint.connect().await.unwrap()
}

pub(crate) async fn maintenance(cluster: &Cluster) -> MaintenanceClient<Channel> {
    MaintenanceClient::new(channel(cluster).await)
}

#[test]
fn export_is_piped_into_a_restore() {
    let (mut old, _) = filled();
    let expected = items(&old);
    old.kill(1);
    let mut new = Cluster::with_size(1, 0);
    let script = r#""$0" export --data-dir "$1" - |
        "$0" restore - --id 1 --cluster "$2" --bump-revision 0 --data-dir "$3""#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).arg(binary("raft-kv"));
    shell.arg(old.data_dir(1)).arg(new.list()).arg(new.data_dir(1));
    let output = CommandOutput::run(&mut shell);
    assert!(output.stderr.contains("Exported node 1 to standard output"), "{output:?}");
    new.start_node(1);
    assert_eq!(items(&new), expected);
}

#[test]
fn restored_cluster_has_the_keys_and_its_revisions_never_go_back() {
    let (old, lease) = filled();
    let (expected, file) = (items(&old), back_up(&old, "backup"));
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let summary = parse(&offline(&["inspect", text(&file), "--json"]));
    assert_eq!([&summary["revision"], &summary["keys"], &summary["leases"]], [6, 2, 1]);
    parse(&cli(&old, &["set", "later", "1"]));

    let mut new = restored(3, &file);
    (1..=3).for_each(|id| wait_for_items(&new, id, &expected));
    assert_eq!(parse(&cli(&new, &["lease", "show", &lease]))["ttl"], 9000);
    let watch = cli(&new, &["watch", "later", "--from-revision", "8"]);
    assert!(watch.stderr.contains("compacted"), "{watch:?}");
    let written = parse(&cli(&new, &["set", "twice", "3", "--if-revision", "6"]));
    assert!(written["revision"].as_u64().unwrap() > 1_000_000_000_000, "{written}");

    (1..=3).for_each(|id| new.kill(id));
    (1..=3).for_each(|id| new.start_node(id));
    assert_eq!(parse(&cli(&new, &["get", "twice"]))["value"], "3");

    let again = parse(&cli(&restored(1, &file), &["set", "twice", "4"]));
    assert!(again["revision"].as_u64() > written["revision"].as_u64(), "{again} {written}");
}

#[test]
fn backup_under_load_includes_every_acknowledged_write() {
    let cluster = Cluster::start_with_size(1, 0);
    let (acknowledged, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    let file = cluster.dir().join("backup");
    let (before, saved) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let client = Client::new(cluster.running_addresses(), WAIT_TIMEOUT);
            block_on(async {
                for count in (1..).take_while(|_| !is_done.load(Ordering::SeqCst)) {
                    let value = "x".repeat(if count <= 20 { 50_000 } else { 10 });
                    set(&client, &format!("key-{count}"), &value).await.unwrap();
                    acknowledged.store(count, Ordering::SeqCst);
                }
            });
        });
        wait_until("the store fills several chunks", || {
            acknowledged.load(Ordering::SeqCst) > 20 || writer.is_finished()
        });
        let before = acknowledged.load(Ordering::SeqCst);
        let saved = cli(&cluster, &["backup", text(&file)]);
        is_done.store(true, Ordering::SeqCst);
        (before, saved)
    });
    let summary = parse(&offline(&["inspect", text(&file), "--json"]));
    let keys = summary["keys"].as_u64().unwrap();
    assert!(keys >= before, "{keys} < {before}");
    // Each write adds one key and one revision.
    assert_eq!([&summary["revision"], &parse(&saved)["revision"]], [keys + 1; 2]);
}

#[test]
fn snapshot_call_of_the_etcd_api_streams_a_snapshot_of_etcd() {
    let (cluster, _) = filled();
    let mut bytes = Vec::new();
    block_on(async {
        let mut client = maintenance(&cluster).await;
        let mut chunks = client.snapshot(SnapshotRequest {}).await.unwrap().into_inner();
        let mut total = None;
        while let Some(chunk) = chunks.message().await.unwrap() {
            bytes.extend_from_slice(&chunk.blob);
            let announced = bytes.len() as u64 + chunk.remaining_bytes;
            assert_eq!(*total.get_or_insert(announced), announced);
        }
    });
    let file = cluster.dir().join("snapshot");
    fs::write(&file, bytes).unwrap();
    assert_eq!(parse(&offline(&["inspect", text(&file), "--json"]))["source"], "etcd");
    assert_eq!(items(&restored(1, &file)), items(&cluster));
}

#[test]
fn hash_call_follows_the_keys() {
    let (cluster, _) = filled();
    let hash = || {
        block_on(async {
            maintenance(&cluster).await.hash(HashRequest {}).await.unwrap().into_inner().hash
        })
    };
    let before = hash();
    assert_eq!(hash(), before);
    parse(&cli(&cluster, &["set", "twice", "3"]));
    assert_ne!(hash(), before);
}

#[test]
fn backup_needs_root_and_carries_users_and_roles() {
    let (old, _) = filled();
    block_on(async {
        let client = Client::new(old.running_addresses(), WAIT_TIMEOUT);
        for user in ["root", "ann"] {
            client.add_user(user, Some(Secret::new("pw"))).await.unwrap();
        }
    });
    for command in [
        "role add reader",
        "role grant reader read --all",
        "user grant-role ann reader",
        "auth enable",
    ] {
        parse(&cli(&old, &command.split(' ').collect::<Vec<_>>()));
    }
    let file = old.dir().join("backup");
    assert_eq!(cli(&old, &["backup", text(&file)]).code, 7);
    assert_eq!(cli(&old, &["--user", "ann:pw", "backup", text(&file)]).code, 7);
    block_on(async {
        let status = maintenance(&old).await.snapshot(SnapshotRequest {}).await.unwrap_err();
        assert_eq!(status.message(), "etcdserver: user name is empty");
    });
    assert!(!file.exists());
    parse(&cli(&old, &["--user", "root:pw", "backup", text(&file)]));

    let new = restored(1, &file);
    assert_eq!(parse(&cli(&new, &["--user", "ann:pw", "get", "twice"]))["value"], "2");
    assert_eq!(cli(&new, &["get", "twice"]).code, 7);
    let import = ["import-etcd", "--overwrite", "--endpoints", old.address(1), text(&file)];
    assert_eq!(cli(&old, &import).code, 7);
    assert_eq!(parse(&cli(&old, &[&import[..], &["--user", "root:pw"]].concat()))["keys"], 2);
    let imported = restored(1, &file);
    assert_eq!(parse(&cli(&imported, &["--user", "ann:pw", "get", "twice"]))["value"], "2");
    assert_eq!(cli(&imported, &["get", "twice"]).code, 7);
}

#[test]
fn new_passwords_suit_etcd() {
    let mut flagged = Cluster::with_size(1, 0);
    flagged.add_flags(["--bcrypt-cost", "4"]);
    flagged.start_node(1);
    let file = flagged.dir().join("snapshot");
    fs::write(&file, ETCD_SNAPSHOT).unwrap();
    let migrated = restored(1, &file);
    parse(&cli(&migrated, &["--user", "root:root-pw", "auth", "disable"]));

    for cluster in [flagged, migrated, filled().0] {
        block_on(async {
            let client = Client::new(cluster.running_addresses(), WAIT_TIMEOUT);
            client.add_user("library", Some(Secret::new("pw"))).await.unwrap();
            let (name, password) = ("grpc".into(), "pw".into());
            let request = AuthUserAddRequest { name, password, ..Default::default() };
            AuthClient::new(channel(&cluster).await).user_add(request).await.unwrap();
        });
        let (from, to) = (back_up(&cluster, "backup"), cluster.dir().join("converted"));
        let export = offline(&["export", "--format", "etcd", "--from", text(&from), text(&to)]);
        let are_named = ["grpc", "library"].map(|user| export.stderr.contains(user));
        assert_eq!((export.code, are_named), (0, [false; 2]), "{export:?}");
    }
}

#[test]
fn survivor_without_a_quorum_is_exported_unchanged() {
    let mut old = Cluster::start_with_size(2, 0);
    parse(&cli(&old, &["set", "key", "value"]));
    let (expected, file, dir) = (items(&old), old.dir().join("backup"), old.data_dir(1));
    let export = ["export", "--data-dir", text(&dir), text(&file), "--json"];
    assert_fails(&offline(&export), 1, "in use");
    old.kill(2);
    assert_fails(&old.cli(["--timeout", "1", "backup", text(&file)]), 5, "raft-kv export");
    assert_eq!(fs::read_dir(old.dir()).unwrap().count(), 2, "no partial file is left");

    old.kill(1);
    let before = contents(&dir);
    assert_eq!(parse(&offline(&export))["keys"], 1);
    assert_eq!(parse(&offline(&["inspect", text(&dir), "--json"]))["keys"], 1);
    let identity = dir.join("member/identity");
    assert_fails(&offline(&["export", "--data-dir", text(&dir), text(&identity)]), 2, "inside");
    assert_fails(&offline(&export), 2, "already exists");
    assert!(contents(&dir) == before);
    assert_eq!(items(&restored(1, &file)), expected);
}

#[test]
fn salvage_exports_the_writes_before_the_corruption_and_none_after_it() {
    for has_snapshot in [false, true] {
        let mut old = Cluster::start_with_size(1, 0);
        parse(&cli(&old, &["set", "first", "1"]));
        if has_snapshot {
            old = restored(1, &back_up(&old, "backup"));
        }
        let revision = parse(&cli(&old, &["set", "before", "1"]))["revision"].clone();
        let expected = items(&old);
        for (key, value) in [("hit", "CORRUPTION"), ("after", "1"), ("last", "1")] {
            parse(&cli(&old, &["set", key, value]));
        }
        old.kill(1);
        let (dir, file) = (old.data_dir(1), old.dir().join("rescue"));
        let mut bytes = fs::read(&segments(&dir)[0]).unwrap();
        let position = bytes.windows(10).position(|window| window == b"CORRUPTION").unwrap();
        bytes[position] ^= 1;
        fs::write(&segments(&dir)[0], bytes).unwrap();

        let export = ["export", "--data-dir", text(&dir), text(&file), "--json", "--salvage"];
        assert_fails(&offline(&export[..5]), 1, "--salvage");
        let warning = parse(&offline(&export))["warnings"][0].to_string();
        assert!(warning.contains(&format!("last rescued revision is {revision}")), "{warning}");
        assert_eq!(items(&restored(1, &file)), expected);
    }
}

#[test]
fn straggler_from_an_earlier_restore_of_the_same_file_does_not_stop_the_majority() {
    let (source, _) = filled();
    let file = back_up(&source, "backup");
    let mut cluster = restored(3, &file);
    cluster.wait_until_ready();
    parse(&cli(&cluster, &["set", "first", "1"]));
    wait_for_items(&cluster, 3, &items(&cluster));
    // The straggler runs before and while the others form their cluster.
    (1..=3).for_each(|id| cluster.kill(id));
    cluster.start_node(3);
    for id in [1, 2] {
        let flags = [text(&file), "--replace", "--discard-newer"];
        let warnings = parse(&restore_from(&cluster, id, &flags))["warnings"].to_string();
        assert!(warnings.contains("does not stop"), "{warnings}");
        cluster.start_node(id);
    }
    let majority = cluster.addresses()[..2].join(",");
    let at_majority = |cluster: &Cluster, arguments: &[&str]| {
        cluster.cli([&["--cluster", &majority], arguments].concat()).code
    };
    assert_eq!(at_majority(&cluster, &["set", "second", "1"]), 0);
    assert_eq!(at_majority(&cluster, &["set", "third", "1"]), 0);
    assert_eq!(at_majority(&cluster, &["get", "first"]), 3);
}

#[test]
fn nodes_of_the_old_cluster_or_of_another_backup_do_not_mix_in() {
    let (source, _) = filled();
    let other = back_up(&source, "other");
    parse(&cli(&source, &["set", "later", "1"]));
    let (expected, file) = (items(&source), back_up(&source, "backup"));

    let mut cluster = Cluster::start();
    parse(&cli(&cluster, &["set", "old", "1"]));
    wait_for_items(&cluster, 3, &items(&cluster));
    cluster.terminate(3);
    (1..=2).for_each(|id| cluster.kill(id));
    for id in 1..=2 {
        assert_fails(&restore(&cluster, id, &file), 1, "not empty");
        fs::remove_dir_all(cluster.data_dir(id)).unwrap();
        parse(&restore(&cluster, id, &file));
        cluster.start_node(id);
    }
    let assert_rejected = |cluster: &mut Cluster| {
        cluster.start_node(3);
        cluster.diagnostics(3).wait_for("the rejection", |line| line.contains("from a backup"));
        (1..=2).for_each(|id| wait_for_items(cluster, id, &expected));
        cluster.wipe(3).unwrap();
    };
    assert_rejected(&mut cluster);
    parse(&restore(&cluster, 3, &other));
    assert_rejected(&mut cluster);

    cluster.start_node(3);
    wait_for_items(&cluster, 3, &expected);
}

#[test]
fn backup_replaces_one_of_another_cluster_or_of_a_later_revision_only_with_a_flag() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let (dir, earlier) = (cluster.data_dir(1), cluster.dir().join("earlier"));
    let file = cluster.dir().join("nightly");
    let save = |cluster: &Cluster, flags: &[&str]| {
        cluster.cli([&["backup", file.to_str().unwrap()], flags].concat())
    };
    fs::write(&file, "no backup").unwrap();
    assert_eq!(save(&cluster, &[]).code, 0);
    cluster.kill(1);
    crate::files::copy(&dir, &earlier);
    cluster.start_node(1);
    assert_eq!(cluster.cli(["set", "key", "precious"]).code, 0);
    assert_eq!(save(&cluster, &[]).code, 0);
    let good = fs::read(&file).unwrap();

    for (copy, reason) in [(Some(&earlier), "which is later"), (None, "another cluster")] {
        cluster.wipe(1).unwrap();
        copy.inspect(|copy| crate::files::copy(copy, &dir));
        cluster.start_node(1);
        cluster.wait_until_ready();
        let refused = save(&cluster, &[]);
        assert!(refused.code == 9 && refused.stderr.contains(reason), "{refused:?}");
        assert!(fs::read(&file).unwrap() == good);
    }
    assert_eq!(save(&cluster, &["--overwrite"]).code, 0);
    assert!(fs::read(&file).unwrap() != good);
}

#[test]
fn empty_member_that_starts_first_joins_without_a_vote() {
    let (source, _) = filled();
    let (expected, file) = (items(&source), back_up(&source, "backup"));
    let mut cluster = Cluster::prepare();
    cluster.start_node(1);
    cluster.lines(1).wait_for("the start", |line| line.contains("Waiting"));
    parse(&restore(&cluster, 2, &file));
    cluster.start_node(2);
    cluster.diagnostics(1).wait_for("the restart", |line| line.contains("joining cluster"));
    parse(&restore(&cluster, 3, &file));
    cluster.start_node(3);
    wait_for_items(&cluster, 1, &expected);
}

#[test]
fn unusable_file_is_refused_and_nothing_is_written() {
    let (source, _) = filled();
    let (file, cluster) = (back_up(&source, "backup"), Cluster::with_size(1, 0));
    let good = fs::read(&file).unwrap();
    let mut flipped = good.clone();
    flipped[100] ^= 1;
    for (bytes, reason) in [
        (&flipped[..], "checksum does not match"),
        (&good[..good.len() - 1], "truncated"),
        (&ETCD_SNAPSHOT[..8_192], "--skip-hash-check"),
        (&ETCD_SNAPSHOT[..8_224], "checksum does not match"),
        (&[], "not a raft-kv backup"),
    ] {
        fs::write(&file, bytes).unwrap();
        assert_fails(&restore(&cluster, 1, &file), 1, reason);
        assert_fails(&offline(&["inspect", text(&file)]), 1, reason);
        assert!(!cluster.data_dir(1).exists());
    }
}

#[test]
fn interrupted_restore_does_not_start_and_can_be_repeated() {
    let (source, _) = filled();
    let (file, mut cluster) = (back_up(&source, "backup"), Cluster::with_size(1, 0));
    parse(&restore(&cluster, 1, &file));
    fs::write(cluster.data_dir(1).join("member/restoring"), "").unwrap();
    assert_fails(&CommandOutput::run(&mut cluster.command(1)), 1, "did not finish");
    parse(&restore(&cluster, 1, &file));
    cluster.start_node(1);
    assert_eq!(items(&cluster), items(&source));
}

#[test]
fn import_keeps_revisions_versions_and_leases() {
    let (etcd, lease) = filled();
    let unused = parse(&cli(&etcd, &["lease", "grant", "7000"]));
    let put = |key| serde_json::json!({ "put": { "key": format!("key-{key}"), "value": "" } });
    let txn = serde_json::json!({ "success": (0..100).map(put).collect::<Vec<_>>() });
    let client = Client::new(etcd.running_addresses(), WAIT_TIMEOUT);
    block_on(client.txn(serde_json::from_value(txn).unwrap())).unwrap();

    let (file, dead) = (etcd.dir().join("backup"), Cluster::with_size(1, 0));
    let endpoints = format!("{},http://{}", dead.address(1), etcd.address(1));
    let import = ["import-etcd", "--endpoints", &endpoints, text(&file)];
    let imported = CommandOutput::run(cli_command().args(import));
    assert!(
        imported.stdout.contains("102 keys, 2 leases and 0 users at revision 7"),
        "{imported:?}"
    );

    let new = restored(1, &file);
    assert_eq!(items(&new), items(&etcd));
    for (id, ttl) in [(lease.as_str(), 9000), (unused["id"].as_str().unwrap(), 7000)] {
        assert_eq!(parse(&cli(&new, &["lease", "show", id]))["ttl"], ttl);
    }
}

/// Runbooks for etcd restore beside the volume, and then move `member` in.
#[test]
fn data_goes_with_the_member_folder() {
    let (mut cluster, _) = filled();
    let (expected, file) = (items(&cluster), back_up(&cluster, "backup"));
    parse(&cli(&cluster, &["set", "later", "1"]));
    cluster.terminate(1);
    let (beside, old) = (cluster.dir().join("beside"), cluster.dir().join("member.old"));
    let target = ["--id=1", "--cluster", &cluster.list(), "--data-dir", text(&beside)];
    parse(&offline(&[&["restore", "--json", text(&file)], &target[..]].concat()));
    fs::rename(cluster.data_dir(1).join("member"), &old).unwrap();
    assert_eq!(fs::read_dir(cluster.data_dir(1)).unwrap().count(), 0);
    fs::rename(beside.join("member"), cluster.data_dir(1).join("member")).unwrap();
    cluster.start_node(1);
    wait_for_items(&cluster, 1, &expected);
    assert_eq!(parse(&offline(&["inspect", "--json", text(&old)]))["keys"], 3);
}

#[test]
fn replace_keeps_the_old_directory_and_spares_that_of_a_running_node() {
    let (mut cluster, _) = filled();
    let (expected, file) = (items(&cluster), back_up(&cluster, "backup"));
    parse(&cli(&cluster, &["set", "later", "1"]));
    assert_fails(&restore_from(&cluster, 1, &[text(&file), "--replace"]), 1, "in use");
    cluster.terminate(1);
    // The restored data must stay on the disk that the link leads to.
    let disk = cluster.dir().join("disk");
    fs::rename(cluster.data_dir(1), &disk).unwrap();
    std::os::unix::fs::symlink(&disk, cluster.data_dir(1)).unwrap();
    assert_fails(&restore_from(&cluster, 1, &["missing", "--replace"]), 1, "cannot read");
    let restored =
        parse(&restore_from(&cluster, 1, &[text(&file), "--replace", "--discard-newer"]));
    let old = parse(&offline(&["inspect", "--json", restored["moved"].as_str().unwrap()]));
    assert_eq!(old["keys"], 3);
    assert!(cluster.data_dir(1).is_symlink() && disk.join("member/identity").exists());
    cluster.start_node(1);
    wait_for_items(&cluster, 1, &expected);
}
