//! Input as people type and save it, and output that is safe to read and to paste.

use crate::auth::{cli, ok};
use crate::harness::{Cluster, CommandOutput, binary, wait_until};
use std::fs;
use std::process::Command;

/// Runs a line of bash, in which `raft-cli` reaches `cluster`.
fn bash(cluster: &Cluster, line: &str) -> CommandOutput {
    let programs = binary("raft-cli").parent().unwrap().to_owned();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("bash");
    command.args(["-c", line]).env("PATH", path).env("RAFT_CLUSTER", cluster.list());
    CommandOutput::run(command.env("RAFT_PLAN_DIR", "plans").current_dir(cluster.dir()))
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn files_from_windows_are_read_but_a_value_keeps_its_bytes() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let txn = utf16("{\"success\": [{\"put\": {\"key\": \"a\", \"value\": \"é\"}}]}\r\n");
    fs::write(cluster.dir().join("txn"), &txn).unwrap();
    let stored =
        "raft-cli txn <txn && raft-cli set b --stdin <txn && raft-cli --raw get b | cmp txn";
    assert_eq!((bash(&cluster, stored).code, &*ok(&cluster, "get a")), (0, "é\n"));

    crate::auth::enable(&mut cluster);
    for (user, saved) in [("bob", utf16("größe\r\n")), ("cy", "\u{feff}größe\r\n".into())] {
        fs::write(cluster.dir().join("password"), saved).unwrap();
        let root = format!("root:{}", crate::auth::PASSWORD);
        let add = format!("raft-cli --user {root} user add {user} --password-stdin <password");
        let output =
            bash(&cluster, &format!("{add} && raft-cli --user {user}:größe lease grant 5"));
        assert_eq!(output.code, 0, "{output:?}");
    }
}

#[test]
fn errors_name_a_compressed_file_and_an_invisible_character() {
    let cluster = Cluster::start_with_size(1, 0);
    assert_eq!(
        bash(&cluster, "raft-cli backup b && gzip b && raft-kv inspect <(zcat b.gz)").code,
        0
    );
    for (line, cause) in [
        ("raft-kv inspect b.gz", "gzip"),
        ("raft-kv --config b.gz", "gzip"),
        ("raft-cli --ca-file b.gz status", "gzip"),
        (r"raft-kv --log-format $'json\r'", r"json\r"),
        (r"printf 'id =\xc2\xa01' >c && raft-kv --config c", r"\u{a0}"),
        (r"printf '{\xe2\x80\x8b}' | raft-cli txn", r"\u{200b}"),
    ] {
        let output = bash(&cluster, line);
        assert!(output.code != 0 && output.stderr.contains(cause), "{line}: {output:?}");
    }
}

#[test]
fn a_preview_repeats_the_time_and_refuses_one_before_the_first_write() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, "set app/a 1");
    for command in ["revert app/ --prefix --time 1d --yes", "undo 1d.. --yes"] {
        let refused = cli(&cluster, command);
        assert!(
            refused.code == 1 && refused.stderr.contains("before the first write"),
            "{refused:?}"
        );
    }
    let history = ok(&cluster, "history app/ --prefix --time 1d");
    let time = history.split('\t').nth(1).unwrap();
    ok(&cluster, "delete app/a");
    let preview = cli(&cluster, "revert app/ --prefix --revision 2 --dry-run").stderr;
    assert!(preview.starts_with(&format!("Revision 2 was written at {time}, ")), "{preview}");
    let preview = cli(&cluster, &format!("revert app/ --prefix --time {time} --yes")).stderr;
    assert!(preview.contains(&format!("At {time}, ")), "{preview}");
    assert!(preview.contains(" ago, the store was at revision 2."), "{preview}");
}

#[test]
fn a_printed_undo_command_selects_only_its_row() {
    let cluster = Cluster::start_with_size(1, 0);
    for (prefix, neighbour) in [("*.a/", "www.a/"), ("-\\'$x\u{202e}\n/", "-/")] {
        let keys = [format!("{prefix}1"), format!("{neighbour}1"), format!("{prefix}2")];
        let mut command = String::new();
        // Deletes share a row only if they follow each other quickly.
        wait_until("both deletes are in one row", || {
            let run = |words: &[&str]| assert_eq!(cluster.cli(words).code, 0);
            keys.iter().for_each(|key| run(&["set", "--", key, "v"]));
            keys.iter().for_each(|key| run(&["delete", "--", key]));
            let rows = cluster.cli(["history", "--prefix", "--summary", "--deletes", "--", prefix]);
            rows.stdout.trim_end().rsplit('\t').next().unwrap().clone_into(&mut command);
            command.starts_with("raft-cli undo")
        });
        assert_eq!(bash(&cluster, &format!("{command} --yes")).code, 0, "{command}");
        assert_eq!(keys.map(|key| cluster.cli(["get", "--", &key]).code), [0, 3, 0], "{command}");
    }
}

#[test]
fn a_terminal_gets_escapes_and_a_pipe_the_bytes() {
    let cluster = Cluster::start_with_size(1, 0);
    let value = "é\x1b[2J\u{9b}\u{202e}";
    assert_eq!(cluster.cli(["set", "motd", value]).code, 0);
    assert_eq!(ok(&cluster, "get motd"), format!("{value}\n"));
    for command in ["get motd", "--json get motd", "--json list", "history motd"] {
        let screen = bash(&cluster, &format!("script -qec 'raft-cli {command}' /dev/null")).stdout;
        // The line of progress erases itself.
        let screen = screen.replace("\r\x1b[K", "");
        assert!(
            screen.contains('é') && !screen.contains(['\x1b', '\u{9b}', '\u{202e}']),
            "{screen:?}"
        );
    }
}

#[test]
fn a_key_that_looks_like_a_folder_gets_a_hint() {
    let cluster = Cluster::start_with_size(1, 0);
    ok(&cluster, "set app/a 1");
    for (command, code) in [("get", 3), ("delete", 0)] {
        let (folder, empty) = (cli(&cluster, &format!("{command} app/")), format!("{command} b/"));
        assert!(folder.code == code && folder.stderr.contains("add --prefix"), "{folder:?}");
        assert!(!cli(&cluster, &empty).stderr.contains("--prefix"));
    }
    let watch = "read line < <(exec raft-cli watch app/ 2>&1); kill $!; echo $line";
    assert!(bash(&cluster, watch).stdout.contains("add --prefix"));
}
