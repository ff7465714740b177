//! Transactions, history, watches, leases, locks and elections, through `raft-cli` and the client
//! library.

use crate::fake::{FakeNode, reject};
use crate::harness::{Cluster, CommandOutput, Node, WAIT_TIMEOUT, cli_command, wait_until};
use crate::load::block_on;
use raft_kv_client::{Client, Scan};
use raft_kv_protocol::api::{KeyRange, Op, Put, Txn, Watch};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Request, Status};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::Stdio;

/// Starts `raft-cli` in the background.
fn spawn(list: &str, arguments: &[&str]) -> Node {
    Node::spawn(cli_command().env("RAFT_CLUSTER", list).args(arguments))
}

/// Runs `raft-cli`, asserts success and returns its standard output.
pub(crate) fn ok(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.cli(arguments);
    assert_eq!(output.code, 0, "{arguments:?}: {output:?}");
    output.stdout
}

#[test]
fn command_and_its_children_end_when_the_holder_is_killed_or_frozen() {
    let cluster = Cluster::start_with_size(1, 0);
    for signal in [Signal::KILL, Signal::STOP] {
        // One child ignores SIGTERM, and one is a daemon without its parent, its process group or
        // its environment. All keep the output open.
        let script = "(trap '' TERM; exec sleep 600) & \
                      (setsid env -i /bin/sh -c 'echo started; exec sleep 600' &); wait";
        let holder = spawn(&cluster.list(), &["lock", "job", "--ttl=2", "--", "sh", "-c", script]);
        holder.lines.wait_for("the command", |line| line == "started");
        let output = std::fs::read_link(format!("/proc/{}/fd/1", holder.pid().as_raw_pid()));
        let output = output.unwrap();
        holder.signal(signal);
        let count = "ls -l /proc/*/fd/1 2>/dev/null | grep -cF -- \"$0\"";
        let pipe = output.to_str().unwrap();
        let next = cluster.cli(["--timeout", "50", "lock", "job", "--", "sh", "-c", count, pipe]);
        assert_eq!(next.stdout.trim(), if signal == Signal::STOP { "1" } else { "0" });
    }
}

/// Runs `raft-cli txn` with `input` on standard input.
pub(crate) fn txn(cluster: &Cluster, input: &str) -> CommandOutput {
    let mut command = cli_command();
    command.env("RAFT_CLUSTER", cluster.list()).arg("txn");
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let code = output.status.code().unwrap();
    CommandOutput { code, stdout: text(output.stdout), stderr: text(output.stderr) }
}

fn client(cluster: &Cluster) -> Client {
    Client::new(cluster.addresses().to_vec(), WAIT_TIMEOUT)
}

/// The addresses of a three-node cluster, starting with that of node `first`.
fn starting_with(cluster: &Cluster, first: u64) -> String {
    [0, 1, 2].map(|offset| cluster.address((first - 1 + offset) % 3 + 1)).join(",")
}

fn wait_for_contenders(cluster: &Cluster, prefix: &str, count: usize) {
    wait_until("the contenders are queued", || {
        ok(cluster, &["list", prefix]).lines().count() == count
    });
}

#[test]
fn old_revisions_are_readable_until_they_are_compacted() {
    let cluster = Cluster::start_with_size(1, 0);
    for [key, value] in [["a/1", "x"], ["a/1", "y"], ["a/2", "z"], ["b", "kept"]] {
        ok(&cluster, &["set", key, value]);
    }
    assert_eq!(ok(&cluster, &["delete", "a/", "--prefix"]), "OK (deleted 2 keys)\n");
    assert_eq!(ok(&cluster, &["list"]), "b\tkept\n");
    assert_eq!(ok(&cluster, &["list", "--revision", "4"]), "a/1\ty\na/2\tz\n");
    assert_eq!(ok(&cluster, &["get", "a/1", "--revision", "2"]), "x\n");
    assert_eq!(cluster.cli(["get", "a/2", "--revision", "2"]).code, 3);
    let recent = "3\tPUT\ta/1\ty\n6\tDELETE\ta/1\n";
    let without_stamps = || {
        let line = |line: &str| {
            let fields: Vec<&str> = line.split('\t').collect();
            [&fields[..1], &fields[3..]].concat().join("\t") + "\n"
        };
        ok(&cluster, &["history", "a/1"]).lines().map(line).collect::<String>()
    };
    assert_eq!(without_stamps(), format!("2\tPUT\ta/1\tx\n{recent}"));

    assert_eq!(ok(&cluster, &["compact", "4"]), "OK (history starts at revision 4)\n");
    assert_eq!(without_stamps(), format!("2\tPUT\ta/1\tx\n{recent}"), "from the undo history");
    for read in [["get", "a/1", "--revision", "3"], ["watch", "a/1", "--from-revision", "3"]] {
        let output = cluster.cli(["--json"].iter().chain(&read));
        let error: Value = serde_json::from_str(&output.stderr).unwrap();
        assert_eq!((output.code, &error["compact_revision"]), (1, &json!(4)), "{output:?}");
    }
    for _ in 0..2 {
        assert_eq!(cluster.cli(["--json", "compact"]).json(), json!({ "compact_revision": 6 }));
    }
    assert_eq!(cluster.cli(["history", "never"]).code, 3);
}

#[test]
fn txn_that_is_nested_too_deeply_is_refused() {
    let cluster = Cluster::start_with_size(1, 0);
    let put = r#"{"success": [{"put": {"key": "k", "value": "v"}}]}"#;
    let input = r#"{"success": [{"txn": "#.repeat(31) + put + &"}]}".repeat(31);
    let refused = txn(&cluster, &input);
    assert!(refused.code == 2 && refused.stderr.contains("too many"), "{refused:?}");
}

#[test]
fn txn_from_the_help_text_takes_the_branch_that_its_comparison_selects() {
    let cluster = Cluster::start_with_size(1, 0);
    let help = ok(&cluster, &["txn", "--help"]);
    let example = help.split("END").nth(1).unwrap().trim_start_matches('\'');
    ok(&cluster, &["set", "owner", "Alice"]);
    ok(&cluster, &["set", "alice/1", "x"]);
    let succeeded = "OK (revision 4)\n  put\n  delete: 1 deleted\n";
    assert_eq!(txn(&cluster, example).all(), (0, succeeded, ""));
    let failed = txn(&cluster, example);
    let expected = "FAILED (revision 4)\n  range: 1 found\n    owner\tBob\n";
    assert_eq!((failed.code, failed.stdout.as_str()), (4, expected));
    for input in ["", r#"{"sucess": []}"#] {
        let invalid = txn(&cluster, input);
        assert_eq!((invalid.code, invalid.stderr.lines().count()), (2, 1), "{invalid:?}");
    }
}

#[test]
fn scan_reads_all_pages_at_one_revision() {
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let client = client(&cluster);
        // Two of these values do not fit in one page.
        let value = "x".repeat(600 << 10);
        for key in ["k/1", "k/2", "k/3", "l"] {
            client.set(key, value.as_str()).await.unwrap();
        }
        let (mut scan, mut pages) = (Scan::new(KeyRange::Prefix("k/".into())), Vec::new());
        while let Some(page) = scan.next_page(&client).await.unwrap() {
            pages.push(page.into_iter().map(|item| item.key).collect::<Vec<_>>());
            client.delete(KeyRange::Key("k/2".into())).await.unwrap();
            client.set("k/4", "new").await.unwrap();
        }
        assert_eq!(pages, [["k/1".into()], ["k/2".into()], ["k/3".into()]]);
    });
}

#[test]
fn watch_delivers_each_change_once_across_a_killed_and_a_paused_node() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let arguments = ["watch", "k/", "--prefix", "--from-revision", "1"];
    let watch = spawn(&starting_with(&cluster, leader), &arguments);
    let mut expected = Vec::new();
    let mut write = |cluster: &Cluster, node: u64| {
        for _ in 0..3 {
            let (list, key) = (starting_with(cluster, node), format!("k/{}", expected.len()));
            ok(cluster, &["--cluster", &list, "--timeout", "30", "set", &key, "v"]);
            expected.push(format!("{}\tPUT\t{key}\tv", expected.len() + 2));
        }
        watch.lines.wait_for("the last change", |line| line == expected[expected.len() - 1]);
        assert_eq!(watch.lines.all(), expected);
    };
    let [second, third] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    write(&cluster, leader);
    cluster.kill(leader);
    write(&cluster, second);
    cluster.start_node(leader);
    cluster.leader();
    // The watch is at one of these two nodes.
    for paused in [second, third] {
        cluster.node(paused).pause();
        write(&cluster, leader);
        cluster.node(paused).resume();
    }
}

#[test]
fn watch_leaves_a_node_that_responds_but_has_no_leader() {
    let cut_off = FakeNode::start(1, vec![reject(Error::NoQuorum)]);
    let next = FakeNode::rejecting(Error::VersionMismatch { have: 0, want: 1 });
    let addresses = vec![cut_off.address.clone(), next.address.clone()];
    block_on(async {
        // With this timeout, only the rejected probe can make the watch move on.
        let client = Client::new(addresses, 10 * WAIT_TIMEOUT);
        let from_revision = Some(Revision(1));
        let watch = Watch { from_revision, ..Watch::new(KeyRange::Key("k".into())) };
        let _watcher = client.watch(watch).await.unwrap();
        let hello = tokio::task::spawn_blocking(move || next.hellos.recv_timeout(WAIT_TIMEOUT));
        hello.await.unwrap().expect("the watch tries the next node");
        assert!(cut_off.requests.try_recv().is_ok(), "the watch has probed the first node");
    });
}

#[test]
fn watch_delivers_a_revision_larger_than_the_window_in_one_piece() {
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let client = client(&cluster);
        for batch in 0..8 {
            let value = "x".repeat(64 << 10);
            let put =
                |key| Op::Put(Put::new(format!("{batch}/{key}").into(), value.clone().into()));
            client
                .txn(Txn { success: (0..10).map(put).collect(), ..Txn::default() })
                .await
                .unwrap();
        }
        let all = KeyRange::Prefix("".into());
        let watch = Watch { previous: true, ..Watch::new(all.clone()) };
        let mut watcher = client.watch(watch).await.unwrap();
        client.delete(all).await.unwrap();
        assert_eq!(watcher.next().await.unwrap().len(), 80);
    });
}

#[test]
fn watch_runs_a_command_for_each_change_even_if_it_fails() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, &["set", "k", "v"]);
    ok(&cluster, &["delete", "k"]);
    let script = "echo $RAFT_REVISION $RAFT_EVENT $RAFT_KEY ${RAFT_VALUE-none} $(cat); exit 1";
    let watch =
        spawn(&cluster.list(), &["watch", "k", "--from-revision", "1", "--", "sh", "-c", script]);
    watch.lines.wait_for("the delete", |line| line.starts_with('3'));
    assert_eq!(watch.lines.all(), ["2 put k v v", "3 delete k none"]);
}

#[test]
fn key_expires_unless_its_lease_is_kept_alive() {
    let cluster = Cluster::start_with_size(1, 0);
    let id = ok(&cluster, &["lease", "grant", "4"]).trim().to_owned();
    let mut keeper = spawn(&cluster.list(), &["lease", "keep-alive", &id]);
    ok(&cluster, &["set", "kept", "v", "--lease", &id]);
    ok(&cluster, &["set", "brief", "v", "--ttl", "5", "--if-absent"]);
    wait_until("the key expires", || cluster.cli(["get", "brief"]).code == 3);
    assert_eq!(cluster.cli(["--json", "lease", "show", &id]).json()["keys"], json!(["kept"]));

    for condition in ["--if-absent", "--if-value=other", "--if-revision=9"] {
        assert_eq!(cluster.cli(["set", "kept", "w", "--ttl", "600", condition]).code, 4);
    }
    assert_eq!(cluster.cli(["set", "new", "w", "--ttl", "600", "--if-revision=0"]).code, 4);
    assert_eq!(ok(&cluster, &["lease", "list"]), format!("{id}\n"), "unused leases are revoked");
    ok(&cluster, &["set", "kept", "w", "--lease", &id, "--if-revision=2"]);

    ok(&cluster, &["lease", "revoke", &id]);
    assert_eq!(keeper.wait(), 1);
    assert_eq!(cluster.cli(["get", "kept"]).code, 3);
    assert_eq!(cluster.cli(["set", "kept", "v", "--lease", &id]).code, 3);
}

#[test]
fn lock_passes_to_waiters_in_order_across_a_failover() {
    let mut cluster = Cluster::start();
    let (leader, list) = (cluster.leader(), cluster.list());
    let lock = |script| spawn(&list, &["lock", "job", "--ttl", "60", "--", "sh", "-c", script]);
    let mut holder = lock("trap 'exit 7' TERM; echo $RAFT_FENCING_TOKEN; sleep 60 & wait");
    holder.lines.wait_for("the first token", |line| line == "2");
    let mut waiters = [2, 3, 4].map(|queued| {
        let waiter = lock("echo $RAFT_FENCING_TOKEN");
        wait_for_contenders(&cluster, "job/", queued);
        let notice = format!(
            "Waiting for lock job, which is held by process {} on",
            holder.pid().as_raw_pid()
        );
        waiter.diagnostics.wait_for("the notice", |line| line.starts_with(&notice));
        waiter
    });
    // The departure of the contender before it must not let the last one in.
    waiters[1].signal(Signal::INT);
    assert_eq!(waiters[1].wait(), 130);
    cluster.kill(leader);
    cluster.leader();
    assert!(waiters.iter().all(|waiter| waiter.lines.all().is_empty()));

    holder.signal(Signal::TERM);
    assert_eq!(holder.wait(), 7);
    let results = waiters.each_mut().map(|waiter| (waiter.wait(), waiter.lines.all().concat()));
    assert_eq!(results, [(0, "3".into()), (130, String::new()), (0, "5".into())]);
    assert_eq!(cluster.cli(["lock", "job", "--", "no-such-program"]).code, 127);
    assert_eq!(ok(&cluster, &["list"]) + &ok(&cluster, &["lease", "list"]), "");
}

#[test]
fn lost_lock_stops_the_command_and_its_children() {
    let cluster = Cluster::start_with_size(1, 0);
    let hold = || {
        // `wait` below returns only when `sleep`, which ignores SIGTERM, has closed its output too.
        let script = "trap '' TERM; echo held; sleep 600; true";
        let holder = spawn(&cluster.list(), &["lock", "job", "--ttl=4", "--", "sh", "-c", script]);
        holder.lines.wait_for("the command", |line| line == "held");
        holder
    };
    let mut holder = hold();
    ok(&cluster, &["delete", "job/", "--prefix"]);
    assert_eq!(holder.wait(), 1);

    // No node can tell the holder, so it must notice by its own clock.
    let mut holder = hold();
    cluster.node(1).pause();
    assert_eq!(holder.wait(), 1);
}

#[test]
fn observer_sees_the_next_candidate_after_the_leader_crashes() {
    let cluster = Cluster::start_with_size(1, 0);
    let elect = |argument| spawn(&cluster.list(), &["elect", "boss", argument]);
    let first = spawn(&cluster.list(), &["elect", "boss", "first", "--ttl", "4"]);
    first.lines.wait_for("the election", |line| line == "OK (elected with fencing token 2)");
    let (observer, mut second) = (elect("--observe"), elect("second"));
    observer.lines.wait_for("the first leader", |line| line == "first");
    wait_for_contenders(&cluster, "boss/", 2);
    drop(first);
    second.lines.wait_for("the election", |line| line == "OK (elected with fencing token 3)");
    observer.lines.wait_for("the second leader", |line| line == "second");
    second.signal(Signal::INT);
    assert_eq!(second.wait(), 0);
    assert_eq!(observer.lines.all(), ["first", "second"]);
    assert_eq!(ok(&cluster, &["list"]), "");
}

#[test]
fn clones_share_one_connection_and_an_unread_watch_delays_nothing() {
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let client = client(&cluster);
        let lease = client.lease(60).await.unwrap();
        let mut unread = client.watch(Watch::new(KeyRange::Prefix("k".into()))).await.unwrap();
        // This is several times what the client buffers for a watch.
        let writers = (0..64).map(|number| {
            let client = client.clone();
            tokio::spawn(async move { client.set(format!("k{number}"), vec![0; 256 << 10]).await })
        });
        for writer in writers.collect::<Vec<_>>() {
            writer.await.unwrap().unwrap();
        }
        let status: Status = client.call(Request::Status).await.unwrap();
        assert_eq!((status.resources.connections, lease.is_lost()), (1, false));

        let mut revisions = Vec::new();
        while revisions.len() < 64 {
            revisions.extend(unread.next().await.unwrap().iter().map(|it| it.item.mod_revision.0));
        }
        assert_eq!(revisions, (2..66).collect::<Vec<_>>());
    });
}

#[test]
fn cancelled_lock_call_leaves_the_queue() {
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let client = client(&cluster);
        let (holder, quitter) =
            (client.lease(600).await.unwrap(), client.lease(600).await.unwrap());
        let _held = client.lock("lock", &holder).await.unwrap();
        let mut queue = client.watch(Watch::new(KeyRange::Prefix("lock/".into()))).await.unwrap();
        let joined = tokio::select! {
            result = client.lock("lock", &quitter) => panic!("{result:?}"),
            changes = queue.next() => changes.unwrap().remove(0).item,
        };
        let left = tokio::time::timeout(WAIT_TIMEOUT, queue.next()).await.unwrap().unwrap();
        assert_eq!((&left[0].item.key, &left[0].item.value), (&joined.key, &None));
    });
}
