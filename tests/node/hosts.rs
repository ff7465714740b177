//! `raft-cli render`, `exec`, `register`, `lock --wait` and `lease keep-alive`.

use crate::auth::{self, PASSWORD};
use crate::configuration::{command, run, save};
use crate::coordination::{ok, txn};
use crate::harness::{Cluster, CommandOutput, Node, binary, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::Command;

fn spawn(cluster: &Cluster, line: &str, rest: &[&str]) -> Node {
    Node::spawn(command(cluster, line).args(rest))
}

fn read(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.dir().join(name)).unwrap_or_default()
}

#[test]
fn render_reloads_once_for_a_revision_and_keeps_the_last_good_files() {
    let cluster = Cluster::start_with_size(1, 0);
    save(&cluster, "a.j2", "{{ keys['port'] }}\n");
    save(&cluster, "b.j2", "{{ keys | length }}\n");
    for (prefix, check) in [("before/", "! grep -q bad {}"), ("after/", "! grep -q bad a")] {
        let port = format!("{prefix}port");
        ok(&cluster, &["set", &port, "80"]);
        let rest = ["--check", check, "--", "sh", "-c", "echo reloaded $(cat a b)"];
        let mut render = spawn(&cluster, &format!("render {prefix} a.j2:a b.j2:b"), &rest);
        let reloaded = |text: &str| render.lines.wait_for(text, |line| line == text);
        reloaded("reloaded 80 1");
        let keys = (0..200).map(|n| format!("{prefix}{n}")).chain([port.clone()]);
        let puts = Vec::from_iter(keys.map(|key| json!({ "put": { "key": key, "value": "81" } })));
        assert_eq!(txn(&cluster, &json!({ "success": puts }).to_string()).code, 0);
        reloaded("reloaded 81 201");

        ok(&cluster, &["delete", &port]);
        render.diagnostics.wait_for("the missing key", |line| line.contains(&port));
        ok(&cluster, &["set", &port, "bad"]);
        render.diagnostics.wait_for("the check", |line| line.contains("the check has exited"));
        render.signal(Signal::TERM);
        assert_eq!(render.wait(), 0);
        assert_eq!(read(&cluster, "a") + &read(&cluster, "b"), "81\n201\n");
        assert_eq!(render.lines.all().iter().filter(|it| it.starts_with("reloaded")).count(), 2);
    }
}

#[test]
fn render_repeats_the_reload_that_an_earlier_run_has_left_undone() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, &["set", "port", "80"]);
    let render = |reload: &[&str]| {
        let mut command = command(&cluster, "render port --once --value");
        let output = CommandOutput::run(
            command.args(["a b", "--check", "test -f \"{}\"", "--"]).args(reload),
        );
        (output.code, output.stdout)
    };
    assert_eq!(render(&["false"]), (1, "Wrote a b\n".into()));
    assert_eq!(render(&["echo", "reloaded"]), (0, "reloaded\n".into()));
    assert_eq!(render(&["echo", "reloaded"]), (0, String::new()));
}

#[test]
fn render_tells_a_deleted_key_from_a_cluster_that_has_lost_it() {
    let mut cluster = Cluster::start_with_size(1, 0);
    save(&cluster, "t.j2", "deny {{ keys.values() | join(' ') }}");
    ok(&cluster, &["set", "deny/a", "a"]);
    assert_eq!(run(&cluster, "render deny t.j2:out --once").code, 2);
    let render = spawn(&cluster, "render deny/ t.j2:out", &[]);
    wait_until("the file has the key", || read(&cluster, "out") == "deny a");
    ok(&cluster, &["delete", "deny/a"]);
    wait_until("the file has no key", || read(&cluster, "out") == "deny ");
    save(&cluster, "later", "deny a");
    assert_eq!(run(&cluster, "render deny/ t.j2:later --once").code, 0);
    assert_eq!(read(&cluster, "later"), "deny ");
    ok(&cluster, &["set", "deny/b", "b"]);
    wait_until("the file has the key", || read(&cluster, "out") == "deny b");

    cluster.wipe(1).unwrap();
    cluster.start_node(1);
    render.diagnostics.wait_for("the warning", |line| line.contains("may have lost them"));
    save(&cluster, "later", "deny b");
    assert_eq!(run(&cluster, "render deny/ t.j2:later --once").code, 3);
    assert_eq!(read(&cluster, "out") + &read(&cluster, "later"), "deny bdeny b");
    assert_eq!(run(&cluster, "render deny/ t.j2:new --once").code, 0);
    ok(&cluster, &["set", "deny/", ""]);
    wait_until("the folder counts as empty", || read(&cluster, "out") == "deny ");
}

#[test]
fn render_reads_its_templates_again_and_outlasts_a_bad_one() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, &["set", "app/port", "80"]);
    save(&cluster, "t.j2", "old {{ keys.port }}");
    let mut render = spawn(&cluster, "render app/ t.j2:out", &[]);
    wait_until("the first file", || read(&cluster, "out") == "old 80");
    let edit = |template: &str, expected: &str| {
        save(&cluster, "t.j2", template);
        render.signal(Signal::HUP);
        render.diagnostics.wait_for(expected, |line| line.contains(expected));
    };
    edit("{{ keys.port", "the old templates stay in use");
    ok(&cluster, &["set", "app/port", "81"]);
    wait_until("the old template is used", || read(&cluster, "out") == "old 81");
    edit("{% set n = namespace() %}{% set n.own = n %}{{ n }}", "nests too deeply");
    save(&cluster, "t.j2", "new {{ keys.port }}");
    render.signal(Signal::HUP);
    wait_until("the new template is used", || read(&cluster, "out") == "new 81");

    let endless = "{% for _ in range(99999) %}".repeat(3) + &"{% endfor %}".repeat(3);
    save(&cluster, "t.j2", &endless);
    render.signal(Signal::HUP);
    wait_until("it has read all three", || {
        render.diagnostics.all().iter().filter(|line| line.starts_with("Read")).count() == 3
    });
    render.signal(Signal::TERM);
    assert_eq!((render.wait(), &*read(&cluster, "out")), (0, "new 81"));
    assert!(!render.diagnostics.all().concat().contains("has not finished"));
}

#[test]
fn exec_and_render_follow_again_after_a_denial() {
    let mut cluster = Cluster::start_with_size(1, 0);
    auth::enable(&mut cluster);
    ok(&cluster, &["set", "ann/token", "old"]);
    let as_ann = |line: &str, rest: &[&str]| {
        Node::spawn(command(&cluster, line).env("RAFT_USER", format!("ann:{PASSWORD}")).args(rest))
    };
    assert_eq!(as_ann("render other --value out", &[]).wait(), 7);
    let exec = as_ann("exec ann/ --restart -- sh -c", &["echo $TOKEN; exec sleep 600"]);
    let render = as_ann("render ann/token --value out", &[]);
    exec.lines.wait_for("the start", |line| line == "old");
    wait_until("the first file", || read(&cluster, "out") == "old");
    ok(&cluster, &["user", "revoke-role", "ann", "own"]);
    ok(&cluster, &["set", "ann/token", "new"]);
    for process in [&exec, &render] {
        process.diagnostics.wait_for("the denial", |line| line.contains("permission denied"));
    }
    ok(&cluster, &["user", "grant-role", "ann", "own"]);
    exec.lines.wait_for("the restart", |line| line == "new");
    wait_until("the next file", || read(&cluster, "out") == "new");
}

/// Waits for the line `NAME PID`.
fn announced(process: &Node, name: &str) -> Pid {
    let line = process.lines.wait_for(name, |line| line.starts_with(name));
    Pid::from_raw(line[name.len()..].trim().parse().unwrap()).unwrap()
}

/// Whether the process runs, or is a zombie.
fn exists(pid: Pid) -> bool {
    Path::new(&format!("/proc/{}", pid.as_raw_pid())).exists()
}

#[test]
fn exec_reloads_the_main_process_and_restarts_all_after_its_own_file_has_gone() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, &["set", "app/run", "a"]);
    // A file that this process wrote could still be open in a child of another test.
    let program = cluster.dir().join("raft-cli");
    assert!(Command::new("cp").arg(binary("raft-cli")).arg(&program).status().unwrap().success());
    let script = r#"
        trap 'echo reloaded' USR1
        trap 'echo stopped $RUN; exit' USR2
        (setsid env -i /bin/sh -c "echo daemon-$RUN \$\$; exec sleep 600" &)
        sh -c 'echo worker-$RUN $$; exec sleep 600' &
        echo guard-$RUN $PPID
        while wait $!; [ $? -gt 128 ] && kill -0 $!; do :; done
        echo "the worker of $RUN has ended""#;
    let mut exec = Command::new(&program);
    exec.envs(cluster.environment()).args(["--timeout", "50", "exec", "app/", "--restart"]);
    let mut exec = Node::spawn(exec.args(["--stop-signal", "USR2", "--", "sh", "-c", script]));
    let first = ["daemon-a", "worker-a", "guard-a"].map(|name| announced(&exec, name));
    exec.signal(Signal::USR1);
    exec.lines.wait_for("the reload", |line| line == "reloaded");
    assert!(first.into_iter().all(exists));

    fs::remove_file(program).unwrap();
    ok(&cluster, &["set", "app/run", "b"]);
    let second = ["daemon-b", "worker-b", "guard-b"].map(|name| announced(&exec, name));
    assert!(!first.into_iter().any(exists));
    assert!(exec.lines.all().contains(&"stopped a".to_owned()), "{:?}", exec.lines.all());

    kill_process(second[2], Signal::KILL).unwrap();
    assert_eq!(exec.wait(), 1);
    assert!(!second.into_iter().any(exists));
}

#[test]
fn exec_starts_with_the_newest_keys_and_follows_none_after_a_signal_to_stop() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, &["set", "app/run", "a"]);
    // The first command ignores SIGTERM, so its stop takes the whole grace.
    let script = "trap 'echo stopping $RUN' TERM; echo started $RUN
                  until [ -e done ]; do sleep 0.05; done";
    let mut exec = spawn(&cluster, "exec app/ --restart -- sh -c", &[script]);
    let printed = |text: &str| exec.lines.wait_for(text, |line| line == text);
    printed("started a");
    ok(&cluster, &["set", "app/run", "mistake"]);
    printed("stopping a");
    ok(&cluster, &["set", "app/run", "b"]);
    printed("started b");

    exec.signal(Signal::TERM);
    printed("stopping b");
    ok(&cluster, &["set", "app/run", "c"]);
    save(&cluster, "done", "");
    assert_eq!(exec.wait(), 0);
    assert!(!exec.lines.all().concat().contains("mistake"));

    fs::remove_file(cluster.dir().join("done")).unwrap();
    let mut exec = spawn(&cluster, "exec app/ --restart -- sh -c", &[script]);
    exec.lines.wait_for("the start", |line| line == "started c");
    ok(&cluster, &["set", "app/run", "d"]);
    exec.lines.wait_for("the restart", |line| line == "stopping c");
    exec.signal(Signal::TERM);
    save(&cluster, "done", "");
    assert_eq!(exec.wait(), 0);
}

#[test]
fn render_of_one_value_needs_only_the_permission_for_its_key() {
    let mut cluster = Cluster::start_with_size(1, 0);
    auth::enable(&mut cluster);
    ok(&cluster, &["role", "grant", "own", "read", "tls/cert"]);
    ok(&cluster, &["set", "tls/cert", "old"]);
    let mut render = command(&cluster, "render tls/cert --value out");
    let _render = Node::spawn(render.env("RAFT_USER", format!("ann:{PASSWORD}")));
    wait_until("the first file", || read(&cluster, "out") == "old");
    ok(&cluster, &["set", "tls/cert", "new"]);
    wait_until("the next file", || read(&cluster, "out") == "new");
}

#[test]
fn register_refuses_a_missing_certificate_unless_its_command_may_create_it() {
    let cluster = Cluster::start_with_size(1, 0);
    let line = "register web up --check https://localhost --check-ca missing.pem";
    assert_eq!(run(&cluster, line).code, 2);
    assert_eq!(run(&cluster, &format!("{line} -- true")).code, 0);
}

#[test]
fn register_follows_the_renewal_of_its_certificates() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.use_tls();
    cluster.start_node(1);
    let _register = spawn(&cluster, "register web up", &[]);
    wait_until("the key exists", || run(&cluster, "get web").code == 0);
    cluster.kill(1);
    fs::remove_dir_all(cluster.certs_dir()).unwrap();
    let certs = cluster.certs_dir();
    assert_eq!(cluster.cli(["certs", "init", certs.to_str().unwrap(), "localhost"]).code, 0);
    cluster.start_node(1);
    ok(&cluster, &["delete", "web"]);
    wait_until("the key is written again", || run(&cluster, "get web").code == 0);
}

#[test]
fn render_and_register_go_on_in_a_restored_cluster() {
    let mut cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, &["set", "app/color", "blue"]);
    assert_eq!(run(&cluster, "backup saved").code, 0);
    ok(&cluster, &["set", "app/color", "lost"]);
    save(&cluster, "t.j2", "{{ keys.values() | join(' ') }}");
    let _render = spawn(&cluster, "render app/ t.j2:out", &[]);
    let _register = spawn(&cluster, "register app/web up", &[]);
    wait_until("the file has both keys", || read(&cluster, "out") == "lost up");

    cluster.wipe(1).unwrap();
    let mut restore = Command::new(binary("raft-kv"));
    restore.arg("restore").arg(cluster.dir().join("saved")).args(["--id", "1", "--cluster"]);
    restore.arg(cluster.list()).arg("--data-dir").arg(cluster.data_dir(1));
    assert_eq!(CommandOutput::run(&mut restore).code, 0);
    cluster.start_node(1);
    wait_until("the file has the restored state", || read(&cluster, "out") == "blue up");
}

#[test]
fn exec_passes_signals_and_the_exit_code_and_restarts_after_a_valid_change() {
    let cluster = Cluster::start_with_size(1, 0);
    assert_eq!(run(&cluster, "exec app/ -- true").code, 3);
    ok(&cluster, &["set", "app/db/host", "a"]);
    let once = cluster.cli(["exec", "app/", "--", "sh", "-c", "echo $DB_HOST; exit 9"]);
    assert_eq!(once.all(), (9, "a\n", ""));

    let script = "trap 'exit 7' USR1; echo $DB_HOST; sleep 600 & wait";
    let mut exec = spawn(&cluster, "exec app/ --restart -- sh -c", &[script]);
    exec.lines.wait_for("the start", |line| line == "a");
    ok(&cluster, &["set", "app/db/host", "b"]);
    exec.lines.wait_for("the restart", |line| line == "b");
    ok(&cluster, &["set", "app/db-host", "c"]);
    exec.diagnostics.wait_for("the warning", |line| line.contains("would both set DB_HOST"));
    exec.signal(Signal::USR1);
    assert_eq!((exec.wait(), exec.lines.all().concat()), (7, "ab".to_owned()));
}

#[test]
fn register_follows_its_check_and_withdraws_before_its_command_stops() {
    let cluster = Cluster::start_with_size(1, 0);
    let lease = || run(&cluster, "--json list web").stdout;
    let script = format!(
        "trap \"'{}' --timeout 50 get web; exit \\$?\" TERM; echo started; sleep 600 & wait",
        binary("raft-cli").display()
    );
    let rest = ["--check", "test -e healthy", "--", "sh", "-c", &script];
    let mut register = spawn(&cluster, "register web up", &rest);
    register.diagnostics.wait_for("the check", |line| line.contains("exited with 1"));
    register.lines.wait_for("the command", |line| line == "started");
    assert_eq!(lease(), "");
    save(&cluster, "healthy", "");
    wait_until("it is listed", || !lease().is_empty());
    for change in ["delete web", "set web down", "lease revoke --no-owner"] {
        assert_eq!(run(&cluster, change).code, 0);
        wait_until(change, || lease().contains(r#""up""#) && !lease().contains(r#""lease":null"#));
    }
    fs::remove_file(cluster.dir().join("healthy")).unwrap();
    wait_until("it is withdrawn", || lease().is_empty());
    save(&cluster, "healthy", "");
    wait_until("it is listed again", || !lease().is_empty());
    register.signal(Signal::TERM);
    // The command gets 3 for the missing key, unless the withdrawal has taken over a second.
    assert!([0, 3].contains(&register.wait()));
    assert_eq!(lease() + &run(&cluster, "lease list").stdout, "");
}

#[test]
fn keep_alive_goes_on_after_an_outage_that_a_lock_does_not_outlast() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let id = ok(&cluster, &["lease", "grant", "8"]).trim().to_owned();
    let mut renewer = spawn(&cluster, &format!("lease keep-alive {id}"), &[]);
    renewer.lines.wait_for("the first renewal", |line| line.starts_with("OK"));
    let mut holder = spawn(&cluster, "lock job --ttl 12", &[]);
    holder.lines.wait_for("the lock", |line| line.starts_with("OK"));
    cluster.kill(1);
    assert_eq!(holder.wait(), 1);
    cluster.start_node(1);
    // Both leases start anew, and the longer one expires.
    assert_eq!(run(&cluster, "lock job -- true").code, 0);
    assert_eq!(run(&cluster, &format!("lease revoke {id}")).code, 0);
    assert_eq!(renewer.wait(), 1);
}

#[test]
fn job_under_hold_runs_once_and_the_others_are_told_why() {
    let cluster = Cluster::start_with_size(1, 0);
    let mut jobs = [(); 3].map(|()| spawn(&cluster, "lock job --wait 0 --hold 1h -- true", &[]));
    let mut codes = jobs.each_mut().map(Node::wait);
    codes.sort_unstable();
    assert_eq!(codes, [0, 4, 4]);
    let late = run(&cluster, "lock job --wait 100ms -- true");
    assert!(late.code == 4 && late.stderr.contains("with --hold until"), "{late:?}");
    assert_eq!(ok(&cluster, &["list", "job/"]).lines().count(), 1);

    ok(&cluster, &["set", "deploy/version", "1.2"]);
    let blocked = run(&cluster, "lock deploy --wait 0 -- true");
    assert!(blocked.stderr.contains("the key deploy/version with the value 1.2"), "{blocked:?}");
}
