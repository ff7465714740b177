//! This build reads what each release has written. `tests/fixtures/make.sh` makes the files for
//! the tests here, and `tests/fixtures/cases/make.py` those for the submodules.

mod archives;
mod case;
mod commands;
mod etcd_flags;
mod history;
mod markers;
mod members;

use crate::backup::{cli, items, offline, parse, text};
use crate::files::contents;
use crate::harness::{Cluster, CommandOutput, binary};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Each release, with its cluster version.
const RELEASES: [(&str, u32); 2] = [("0.4.0", 3), ("0.5.0", 6)];

/// A stopped one-node cluster, whose directory has the files of `release`.
fn unpacked(release: &str) -> Cluster {
    let cluster = Cluster::with_size(1, 0);
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures");
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(fixtures.join(format!("raft-kv-{release}.tar.gz")));
    assert_eq!(CommandOutput::run(tar.current_dir(cluster.dir())).code, 0);
    cluster
}

/// What the release has printed into the file with this `name`.
fn expected(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.dir().join(name)).unwrap()
}

/// Starts the node on `data_dir`, and compares it with what the release itself has shown.
fn assert_serves_the_state(cluster: &mut Cluster, data_dir: &str, cluster_version: u32) {
    let mut node = Command::new(binary("raft-kv"));
    node.args(["--listen=fixture:8001", "--bind", cluster.address(1), "--data-dir", data_dir]);
    // The default would expire the undo history of the fixture.
    node.arg("--undo-retention=200years").current_dir(cluster.dir());
    cluster.start_as(1, node);
    cluster.log_in_as("root:secret");
    assert_eq!(items(cluster), expected(cluster, "items.jsonl"));
    assert_eq!(cli(cluster, &["history", "new"]).stdout, expected(cluster, "history.jsonl"));
    // A later build must not finalize the upgrade by itself.
    assert_eq!(parse(&cli(cluster, &["upgrade", "status"]))["cluster_version"], cluster_version);
    let as_ann = |key| cli(cluster, &["--user", "ann:password", "get", key]).code;
    assert_eq!([as_ann("app/a"), as_ann("old")], [0, 7]);
    parse(&cli(cluster, &["set", "later", "1"]));
}

fn restore(cluster: &Cluster, source: &[&str]) {
    let dir = cluster.dir().join("restored");
    let target =
        ["--id=1", "--cluster=fixture:8001", "--bump-revision=0", "--data-dir", text(&dir)];
    parse(&offline(&[&["restore", "--json"], source, &target].concat()));
}

#[test]
fn data_directory_of_each_release_is_served() {
    for (release, version) in RELEASES {
        let mut cluster = unpacked(release);
        let dir = cluster.dir().join("data");
        let before = contents(&dir);
        parse(&offline(&["inspect", text(&dir), "--json"]));
        assert!(contents(&dir) == before, "reading has changed the directory");
        assert_serves_the_state(&mut cluster, "data", version);

        // All but the last of these versions were compacted, so only the undo history has them.
        let versions = cli(&cluster, &["history", "large"]).stdout;
        assert_eq!(versions, expected(&cluster, "undo-history.jsonl"));
        assert_eq!(versions.lines().count(), 3);
    }
}

#[test]
fn backup_of_each_release_is_restored() {
    for (release, version) in RELEASES {
        let mut cluster = unpacked(release);
        restore(&cluster, &[text(&cluster.dir().join("backup"))]);
        assert_serves_the_state(&mut cluster, "restored", version);
    }
}

#[test]
fn archive_of_each_release_is_verified_and_restored() {
    for (release, version) in RELEASES {
        let mut cluster = unpacked(release);
        let url = format!("file://{}/archive", cluster.dir().display());
        let identity = format!("--identity={}/identity", cluster.dir().display());
        parse(&offline(&["inspect", &url, &identity, "--verify", "--json"]));
        restore(&cluster, &[&url, &identity]);
        assert_serves_the_state(&mut cluster, "restored", version);
    }
}

#[test]
fn export_is_piped_into_a_restore() {
    for (release, version) in RELEASES {
        let mut cluster = unpacked(release);
        let script = r#""$0" export --data-dir data - |
            "$0" restore - --id 1 --cluster fixture:8001 --bump-revision 0 --data-dir restored"#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(binary("raft-kv")).current_dir(cluster.dir());
        let output = CommandOutput::run(&mut shell);
        assert!(output.stderr.contains("Exported node 1 to standard output"), "{output:?}");
        assert_serves_the_state(&mut cluster, "restored", version);
    }
}
