//! Continuous backup to a directory, and the clusters that are restored from it.

use crate::auth::{self, PASSWORD, enable, ok};
use crate::backup::{assert_fails, cli, items, offline, parse, restore_from, text};
use crate::harness::{Cluster, CommandOutput, Node, WAIT_TIMEOUT, cli_command, wait_until};
use crate::load::block_on;
use raft_kv_backup::Progress;
use raft_kv_client::Client;
use rustix::process::Signal;
use serde_json::Value;
use std::fs::{self};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

fn url(cluster: &Cluster) -> String {
    format!("file://{}", cluster.dir().join("archive").display())
}

fn raft_cli(cluster: &Cluster) -> Command {
    let mut command = cli_command();
    command.envs(cluster.environment());
    command
}

/// Starts an archiver, and waits until it has found its place.
fn follow(cluster: &Cluster, url: &str) -> Node {
    let archiver = Node::spawn(raft_cli(cluster).args(["backup", "--follow", url]));
    archiver.lines.wait_for("the start", |line| line.contains("following the log"));
    archiver
}

fn stop(mut archiver: Node) -> Vec<String> {
    archiver.signal(Signal::TERM);
    assert_eq!(archiver.wait(), 0, "{:?}", archiver.diagnostics.all());
    archiver.lines.all()
}

fn timelines(url: &str) -> Vec<Value> {
    let report: Value =
        serde_json::from_str(&offline(&["inspect", url, "--json"]).stdout).unwrap_or_default();
    report["timelines"].as_array().cloned().unwrap_or_default()
}

fn wait_for_revision(url: &str, revision: &Value) {
    let ends_there = |it: &Value| {
        it["periods"].as_array().unwrap().iter().any(|it| it["end"]["revision"] == *revision)
    };
    wait_until("the revision is archived", || timelines(url).iter().any(ends_there));
}

fn set(cluster: &Cluster, key: &str, value: &str) -> Value {
    parse(&cli(cluster, &["set", key, value]))["revision"].take()
}

/// Replaces all nodes by ones that are restored from `source`. The first says which state that is.
fn restore_all(cluster: &mut Cluster, source: &[&str]) -> Value {
    let ids = cluster.running();
    for id in &ids {
        cluster.wipe(*id).unwrap();
    }
    let first = parse(&restore_from(cluster, 1, source));
    let flags: Vec<&str> = first["flags"].as_str().unwrap().split(' ').collect();
    for id in &ids[1..] {
        let other = parse(&restore_from(cluster, *id, &[&source[..1], &flags].concat()));
        assert_eq!(other["cluster"], first["cluster"]);
    }
    ids.into_iter().for_each(|id| cluster.start_node(id));
    first
}

#[test]
fn archiver_goes_on_after_a_restore_from_a_snapshot_in_etcds_format() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let (url, file) = (url(&cluster), cluster.dir().join("snapshot.db"));
    let archiver = follow(&cluster, &url);
    wait_for_revision(&url, &set(&cluster, "key", "before"));
    cluster.kill(1);
    let dir = cluster.data_dir(1);
    parse(&offline(&["export", "--format=etcd", "--data-dir", text(&dir), text(&file), "--json"]));
    parse(&restore_from(&cluster, 1, &[text(&file), "--replace"]));
    cluster.start_node(1);
    wait_for_revision(&url, &set(&cluster, "key", "after"));
    stop(archiver);
}

#[test]
fn archiver_follows_the_membership() {
    let mut cluster = Cluster::start_with_size(1, 1);
    let (url, first) = (url(&cluster), cluster.address(1).to_owned());
    let archiver =
        Node::spawn(cli_command().args(["--cluster", &first, "backup", "--follow", &url]));
    wait_for_revision(&url, &set(&cluster, "key", "before"));
    crate::membership::start_joining(&mut cluster, 2);
    let second = cluster.address(2).to_owned();
    assert_eq!(cluster.cli(["member", "replace", "1", &second]).code, 0);
    cluster.lines(2).wait_for("the takeover", |line| line.contains("[LEADER] Elected"));
    let after = parse(&cluster.cli(["--json", "--cluster", &second, "set", "key", "after"]));
    wait_for_revision(&url, &after["revision"]);
    stop(archiver);
}

#[test]
fn archiver_is_ready_only_once_it_has_stored_a_backup() {
    let mut cluster = Cluster::start_with_size(1, 0);
    cluster.terminate(1);
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let arguments = ["backup", "--follow", &url(&cluster), "--health-listen", &address];
    let _archiver = Node::spawn(raft_cli(&cluster).args(arguments));
    let answers = |status: &str| {
        let mut answer = String::new();
        let asked = TcpStream::connect(&address).and_then(|mut stream| {
            stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: archiver\r\n\r\n")?;
            stream.read_to_string(&mut answer)
        });
        asked.is_ok() && answer.starts_with(&format!("HTTP/1.1 {status}"))
    };
    wait_until("the check fails", || answers("503"));
    cluster.start_node(1);
    wait_until("the check passes", || answers("200"));
}

#[test]
fn archiver_reloads_its_certificates() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.use_tls();
    cluster.start_node(1);
    let url = url(&cluster);
    let archiver = follow(&cluster, &url);
    wait_for_revision(&url, &set(&cluster, "key", "before"));
    // All certificates are replaced by those of another CA.
    cluster.kill(1);
    fs::remove_dir_all(cluster.certs_dir()).unwrap();
    assert_eq!(cluster.cli(["certs", "init", text(&cluster.certs_dir()), "localhost"]).code, 0);
    cluster.start_node(1);
    wait_for_revision(&url, &set(&cluster, "key", "after"));
    stop(archiver);
}

#[test]
fn archiver_exits_if_it_can_list_but_not_store() {
    let cluster = Cluster::start_with_size(1, 0);
    // Not even root can create a file there.
    assert_fails(
        &cli(&cluster, &["backup", "--follow", "file:///proc/sys/fs"]),
        1,
        "cannot write to",
    );
}

#[test]
fn archive_survives_crashes_and_restores_the_moment_before_a_delete() {
    let mut cluster = Cluster::start();
    enable(&mut cluster);
    let url = url(&cluster);
    let first = follow(&cluster, &url);
    wait_for_revision(&url, &set(&cluster, "ann/1", "before the failover"));
    let leader = cluster.leader();
    cluster.kill(leader);
    ok(&cluster, "set ann/2 leased --ttl 9000");
    ok(&cluster, "user add bob --no-password");
    first.signal(Signal::KILL);
    set(&cluster, "ann/3", "without an archiver");
    cluster.start_node(leader);
    let (second, third) = (follow(&cluster, &url), follow(&cluster, &url));
    let before = items(&cluster);
    ok(&cluster, "delete ann/ --prefix");
    wait_for_revision(&url, &set(&cluster, "after", "the delete"));
    wait_until("the backup has an age", || {
        ok(&cluster, "doctor --json").contains("the archive has")
    });
    stop(third);
    wait_until("a hash is recorded", || {
        parse(&offline(&["inspect", &url, "--verify", "--json"]))["timelines"][0]["hashes_compared"]
            != 0
    });

    ok(&cluster, "compact");
    let history = ok(&cluster, &format!("history ann/3 --from {url}"));
    let lines: Vec<Vec<&str>> = history.lines().map(|line| line.split('\t').collect()).collect();
    assert_eq!((lines.len(), &lines[1][2..]), (2, &["root", "DELETE", "ann/3"][..]));
    let restored = restore_all(&mut cluster, &[&url, "--time", lines[0][1]]);
    assert_eq!(restored["backup_revision"].to_string(), lines[0][0]);
    assert_eq!(items(&cluster), before);
    assert_eq!(ok(&cluster, "user list"), "ann\nbob\nroot\n");
    assert_eq!(auth::cli(&cluster, &format!("get after --user ann:{PASSWORD}")).code, 7);

    // The archiver that still runs starts a second timeline, and the first stays as it is.
    wait_for_revision(&url, &set(&cluster, "ann/4", "restored"));
    stop(second);
    assert_eq!(timelines(&url).len(), 2);
    let latest = items(&cluster);
    restore_all(&mut cluster, &[&url]);
    assert_eq!(items(&cluster), latest);
    // A second restore of the old moment must not reuse the revisions of the first.
    let highest = set(&cluster, "ann/5", "not archived");
    restore_all(&mut cluster, &[&url, "--revision", lines[0][0]]);
    assert!(set(&cluster, "ann/5", "again").as_u64() > highest.as_u64());
}

#[test]
fn an_archiver_that_has_fallen_behind_records_the_gap_and_takes_a_full_backup() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--test-capacity", "8MiB"]);
    cluster.start_node(1);
    let url = url(&cluster);
    let archiver = follow(&cluster, &url);
    let first = set(&cluster, "key", "first");
    wait_for_revision(&url, &first);
    stop(archiver);
    let client = Client::new(cluster.addresses().to_vec(), WAIT_TIMEOUT);
    block_on(async {
        while client
            .log(Some(raft_kv_protocol::id::Index(9)))
            .await
            .is_ok_and(|it| it.segment.is_some() || it.head.index.0 < 9)
        {
            client.set("large", vec![7; 1 << 20]).await.unwrap();
        }
        for _ in 0..10 {
            client.set("large", vec![8; 1 << 20]).await.unwrap();
        }
    });
    let log = stop(follow(&cluster, &url));
    assert!(log.iter().any(|line| line.contains("recording the gap")), "{log:?}");
    let report = parse(&offline(&["inspect", &url, "--verify", "--json"]));
    assert_eq!(report["timelines"][0]["periods"].as_array().unwrap().len(), 2, "{report}");

    let (other, lost) = (Cluster::with_size(1, 0), (first.as_u64().unwrap() + 1).to_string());
    assert_fails(
        &restore_from(&other, 1, &[&url, "--revision", &lost]),
        1,
        &format!("--revision {first} "),
    );
    assert!(!other.data_dir(1).exists());
}

#[test]
fn another_cluster_is_refused_and_a_rolled_back_one_gets_a_timeline_of_its_own() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let (url, dir, copy) = (url(&cluster), cluster.data_dir(1), cluster.dir().join("copy"));
    let lagging = follow(&cluster, &url);
    wait_for_revision(&url, &set(&cluster, "key", "common"));
    lagging.pause();
    cluster.kill(1);
    assert!(Command::new("cp").arg("-a").args([&dir, &copy]).status().unwrap().success());
    cluster.start_node(1);
    let first_fork = set(&cluster, "key", "first fork").to_string();
    stop(follow(&cluster, &url));
    cluster.kill(1);
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&copy, &dir).unwrap();
    cluster.start_node(1);
    for value in ["second fork", "longer than the first"] {
        set(&cluster, "key", value);
    }
    // Its own position is in both logs.
    lagging.resume();
    wait_until("the second timeline has a backup", || {
        timelines(&url).get(1).is_some_and(|it| it["full_backups"] == 1)
    });
    stop(lagging);
    let archived = timelines(&url);
    let history =
        format!("history key --from {url} --timeline {}", archived[0]["name"].as_str().unwrap());
    let last = ok(&cluster, &history).lines().last().unwrap().to_owned();
    assert!(last.starts_with(&first_fork) && last.ends_with("first fork"), "{last}");

    // It has the same address, and so the same cluster ID.
    cluster.kill(1);
    fs::remove_dir_all(&dir).unwrap();
    cluster.start_node(1);
    for arguments in [&["backup", &url][..], &["backup", "--follow", &url]] {
        assert_fails(&cli(&cluster, arguments), 9, "another cluster");
    }
    assert_fails(
        &cli(
            &cluster,
            &[
                "revert",
                "key",
                "--revision",
                "2",
                "--from",
                &url,
                "--timeline",
                archived[0]["name"].as_str().unwrap(),
            ],
        ),
        9,
        "--other-cluster",
    );
    assert_eq!(timelines(&url), archived);
    restore_all(&mut cluster, &[&url]);
    assert_eq!(ok(&cluster, "get key"), "longer than the first\n");
}

#[test]
fn a_new_recipient_or_a_deleted_archive_gets_a_full_backup_and_plaintext_is_refused() {
    const RECIPIENTS: [&str; 2] = [
        "age1kqhurkttaqprg8zntmhfkm0pjx80kuc73hxnu95eyv2kavhvd99sty8hnx",
        "age1dfdxgg9dqej8hz7u4reqwzjjwntahmdlv3wex3zyc4rutx3zdens9jcv50",
    ];
    let cluster = Cluster::start_with_size(1, 0);
    let url = url(&cluster);
    let follow_for = |recipient| {
        let arguments = ["backup", "--follow", &url, "--recipient", recipient];
        let archiver = Node::spawn(raft_cli(&cluster).args(arguments));
        archiver.lines.wait_for("a full backup", |line| line.contains("stored a full backup"));
        archiver
    };
    stop(follow_for(RECIPIENTS[0]));
    assert_fails(&cli(&cluster, &["backup", &url]), 2, "--recipient");
    let archiver = follow_for(RECIPIENTS[1]);
    fs::rename(cluster.dir().join("archive"), cluster.dir().join("gone")).unwrap();
    archiver.lines.wait_for("the warning", |line| line.contains("has been deleted"));
    wait_for_revision(&url, &set(&cluster, "key", "value"));
}

#[test]
fn backups_need_root_and_lack_the_key_for_tokens() {
    let mut cluster = Cluster::start_with_size(1, 0);
    enable(&mut cluster);
    let denied =
        auth::cli(&cluster, &format!("backup --follow {} --user ann:{PASSWORD}", url(&cluster)));
    assert_eq!(denied.code, 7, "{denied:?}");
    let (piped, exported) = (cluster.dir().join("piped"), cluster.dir().join("exported"));
    let mut pipe = Command::new("sh");
    pipe.args(["-c", "exec \"$0\" --timeout 50 backup - > \"$1\""])
        .arg(cli_command().get_program());
    assert_eq!(CommandOutput::run(pipe.arg(&piped).envs(cluster.environment())).code, 0);
    cluster.kill(1);
    parse(&offline(&[
        "export",
        "--json",
        "--data-dir",
        text(&cluster.data_dir(1)),
        text(&exported),
    ]));
    for file in [piped, exported] {
        let (backup, _) =
            raft_kv_backup::file::read(file.as_ref(), false, &Progress::new(false)).unwrap();
        assert_eq!(backup.snapshot.store.auth().token_key().unwrap().expose(), b"withheld");
    }
}

#[test]
fn archive_in_an_open_directory_is_closed_to_other_accounts() {
    let cluster = Cluster::start_with_size(1, 0);
    let dir = cluster.dir().join("open");
    fs::create_dir(&dir).unwrap();
    parse(&cli(&cluster, &["backup", &format!("file://{}", dir.display())]));
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().metadata().unwrap());
    let modes = entries.filter(|it| it.is_dir()).map(|it| it.permissions().mode() & 0o777);
    assert_eq!(modes.collect::<Vec<_>>(), [0o700]);
}
