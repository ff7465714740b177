//! `raft-cli apply`, `export`, `edit`, `list --folders` and the settings file.

use crate::coordination::ok;
use crate::harness::{Cluster, CommandOutput, binary, cli_command, wait_until};
use serde_json::{Map, Value, json};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

/// `raft-cli` in the cluster's directory, with arguments that have no blanks.
pub(crate) fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = cli_command();
    command.envs(cluster.environment()).current_dir(cluster.dir());
    command.args(["--timeout", "50"]).args(line.split(' '));
    command
}

pub(crate) fn run(cluster: &Cluster, line: &str) -> CommandOutput {
    CommandOutput::run(&mut command(cluster, line))
}

pub(crate) fn save(cluster: &Cluster, name: &str, text: &str) {
    fs::write(cluster.dir().join(name), text).unwrap();
}

fn settings(count: usize, value: &str) -> Value {
    Map::from_iter((0..count).map(|n| (format!("k{n}"), json!(value)))).into()
}

#[test]
fn apply_of_many_keys_is_one_revision_that_the_printed_undo_takes_back() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, &["set", "app/stray", "x"]);
    ok(&cluster, &["set", "app/leased", "x", "--ttl", "600"]);
    let file = settings(17_000, "v");
    save(&cluster, "a.json", &file.to_string());
    assert_eq!(run(&cluster, "apply app/ a.json --check").code, 4);
    let result = run(&cluster, "--json apply app/ a.json --prune --yes").json();
    assert_eq!([&result["revisions"], &result["deleted"]], [&json!("4"), &json!(1)]);
    assert_eq!(run(&cluster, "apply app/ a.json --prune --check").code, 0);
    assert_eq!(run(&cluster, "--json export app/").json(), file);

    let undo = result["undo"].as_str().unwrap().trim_start_matches("raft-cli ");
    assert_eq!(run(&cluster, &format!("{undo} --yes")).code, 0);
    assert_eq!(ok(&cluster, &["list", "--keys-only"]), "app/leased\napp/stray\n");
    // Only the undo history has the earlier state then.
    ok(&cluster, &["compact"]);
    assert_eq!(run(&cluster, "--json export app/ --revision 4").json(), file);
}

#[test]
fn apply_beyond_one_request_says_so_first() {
    let cluster = Cluster::start_with_size(1, 0);
    save(&cluster, "a.json", &settings(4, &"v".repeat(700_000)).to_string());
    let preview = run(&cluster, "apply app/ a.json --dry-run");
    assert!(preview.stderr.contains("not one revision"), "{preview:?}");
    assert!(run(&cluster, "apply app/ a.json --yes").stdout.contains("undo 2..3"));
    save(&cluster, "b.json", &json!({ "a": "1", "b": "v".repeat(1_600_000) }).to_string());
    assert_eq!(run(&cluster, "apply other/ b.json --yes").code, 8);
    assert_eq!(ok(&cluster, &["list", "other/"]), "");
}

#[test]
fn apply_writes_nothing_after_a_change_that_its_preview_has_not_shown() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, &["set", "app/same", "1"]);
    save(&cluster, "a.yaml", "same: 1\nnew: 2\n");
    let mut apply = command(&cluster, "apply app/ a.yaml");
    let mut apply = apply.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(apply.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("Apply to app/")));
    ok(&cluster, &["delete", "app/same"]);
    apply.stdin.take().unwrap().write_all(b"y\n").unwrap();
    assert!(lines.any(|line| line.contains("app/same has changed since the preview")));
    assert_eq!((apply.wait().unwrap().code(), &*ok(&cluster, &["list"])), (Some(4), ""));
}

#[test]
fn doubtful_file_or_prefix_prunes_nothing_unasked() {
    let cluster = Cluster::start_with_size(1, 0);
    for key in ["app/a", "app/b", "apple"] {
        ok(&cluster, &["set", key, "12"]);
    }
    for (prefix, text) in [("app/", ""), ("app/", "a: 1"), ("app", "a: 1\n"), ("", "a: 1\n")] {
        save(&cluster, "a.yaml", text);
        let output = run(&cluster, &format!("apply {prefix} a.yaml --prune --yes"));
        assert_eq!(output.code, 2, "{output:?}");
    }
    assert_eq!(ok(&cluster, &["list"]), "app/a\t12\napp/b\t12\napple\t12\n");
}

#[test]
fn update_ends_the_drift_that_a_check_finds_and_spares_what_is_no_setting() {
    let cluster = Cluster::start_with_size(1, 0);
    let text = "# Ours\nport: \"80\"\nleader: none\nlimits: {}\n";
    let file = || fs::read_to_string(cluster.dir().join("a.yaml")).unwrap();
    save(&cluster, "a.yaml", text);
    assert_eq!((run(&cluster, "export app/ --update a.yaml").code, &*file()), (3, text));
    assert_eq!(run(&cluster, "apply app/ a.yaml --yes").code, 0);
    for (key, value) in [("app/port", "81"), ("app/limits/cpu", "2"), ("app/folder/", "")] {
        ok(&cluster, &["set", key, value]);
    }
    let check = run(&cluster, "apply app/ a.yaml --prune --check");
    let advice = check.stderr.trim_end().rsplit_once("raft-cli ").unwrap().1;
    assert!(run(&cluster, advice).stderr.contains("app/limits/cpu is a guess"));
    let updated = "# Ours\nport: \"81\"\nleader: none\nlimits:\n  cpu: 2\n";
    assert_eq!(file(), updated);
    assert_eq!(run(&cluster, "apply app/ a.yaml --prune --check").code, 0);

    ok(&cluster, &["set", "app/leader", "me", "--ttl", "600"]);
    assert_eq!((run(&cluster, advice).code, &*file()), (0, updated));
    let export = run(&cluster, "export app/ --format yaml");
    assert!(!export.stdout.contains("folder") && export.stderr.contains("--update"), "{export:?}");
}

#[test]
fn edit_keeps_a_change_that_was_made_meanwhile_and_the_draft() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, &["set", "port", "80"]);
    let edit = |editor: &str| {
        let mut command = command(&cluster, "edit port");
        CommandOutput::run(command.env("VISUAL", editor).env("XDG_STATE_HOME", cluster.dir()))
    };
    assert_eq!(edit("echo 81 >").code, 0);
    assert_eq!(ok(&cluster, &["--raw", "get", "port"]), "81");
    let conflict = edit(&format!("'{}' set port 82; echo 83 >", binary("raft-cli").display()));
    assert_eq!((conflict.code, &*ok(&cluster, &["get", "port"])), (4, "82\n"));
    assert!(conflict.stderr.contains("  - 81\n  + 82\n"), "{conflict:?}");
    let drafts = fs::read_dir(cluster.dir().join("raft-kv")).unwrap();
    let drafts = drafts.map(|entry| fs::read_to_string(entry.unwrap().path()).unwrap());
    assert_eq!(Vec::from_iter(drafts), ["83\n"]);
}

#[test]
fn list_of_folders_shows_one_level() {
    let cluster = Cluster::start_with_size(1, 0);
    let file = json!({ "a": "1", "a/": settings(100, ""), "b": settings(3, ""), "c": "2" });
    save(&cluster, "a.json", &file.to_string());
    assert_eq!(run(&cluster, "apply app/ a.json --yes").code, 0);
    assert_eq!(run(&cluster, "list app/ --folders").stdout, "app/a\t1\napp/a/\napp/b/\napp/c\t2\n");
    assert_eq!(
        run(&cluster, "list app/ --folders --limit 2 --keys-only").stdout,
        "app/a\napp/a/\n"
    );
    assert_eq!(run(&cluster, "list --folders").stdout, "app/\n");
}

#[test]
fn settings_files_connect_a_client_until_its_certificate_is_revoked() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.use_tls();
    cluster.start_node(1);
    cluster.wait_until_ready();
    let bare = |line: &str| {
        let mut command = Command::new(binary("raft-cli"));
        command.env_clear().env("XDG_CONFIG_HOME", cluster.dir()).current_dir(cluster.dir());
        CommandOutput::run(command.env("RAFT_KV_CONFIG", "node.toml").args(line.split(' ')))
    };
    let node = format!("id = 1\ncluster = ['{}']\ncerts-dir = 'certs'\n", cluster.list());
    save(&cluster, "node.toml", &node);
    assert_eq!(bare("--timeout 50 set a 1").code, 0);

    for out in ["old", "raft-kv"] {
        assert_eq!(run(&cluster, &format!("certs client certs ann --out {out}")).code, 0);
    }
    let users = ["get a", "--certs-dir old get a", "--config old/raft-cli.toml get a"];
    assert_eq!(users.map(|line| bare(&format!("--timeout 50 {line}")).stdout), ["1\n"; 3]);
    assert_eq!(run(&cluster, "certs revoke certs bob").code, 3);
    assert_eq!(run(&cluster, "--json certs revoke certs ann").json()["revoked"], 2);
    wait_until("both are refused", || users.iter().all(|line| bare(line).code == 7));
    assert_eq!(run(&cluster, "get a").code, 0);
    let checked = bare("certs check --ca-file certs/ca.crt old/client.ann.crt certs/node.crt");
    let verdicts = Vec::from_iter(checked.stdout.lines().map(|line| &line[..4]));
    assert!(verdicts == ["FAIL", "OK  "] && checked.stdout.contains("revoked"), "{checked:?}");

    // Without root's certificate, the command presents the node's, whose user does not exist.
    for line in ["user add root --no-password", "auth enable"] {
        assert_eq!(run(&cluster, line).code, 0);
    }
    fs::remove_dir_all(cluster.dir().join("raft-kv")).unwrap();
    fs::remove_file(cluster.certs_dir().join("client.root.key")).unwrap();
    let doctor = bare("doctor");
    assert!(doctor.code == 1 && doctor.stdout.contains("names no user"), "{doctor:?}");
}
