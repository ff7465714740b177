//! `raft-cli lock` under an interactive shell, in a controlling terminal.

use crate::harness::{Cluster, binary, wait_until};
use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Child, Command, Stdio};

/// Starts a worker that ignores Ctrl-Z, and then echoes lines from the terminal.
const COMMAND: &str = r#"
(trap '' TSTP; exec sleep 600) &
echo $! > worker
trap 'kill $!; trap - INT; kill -INT $$' INT
echo started
while read line < /dev/tty; do echo "got $line"; done
"#;

const LOCK: &str = "$CLI lock job --ttl 600 -- sh command";

/// A node, and a program that util-linux's `script` runs in a new terminal.
struct Terminal {
    cluster: Cluster,
    script: Child,
    /// How many bytes of the output have been matched.
    matched: usize,
}

impl Terminal {
    fn run(program: &str) -> Self {
        let cluster = Cluster::start_with_size(1, 0);
        fs::write(cluster.dir().join("command"), COMMAND).unwrap();
        // Tests that run in the background inherit ignored signals.
        let script = Command::new("env")
            .args(["--default-signal", "SHELL=/bin/sh", "script", "-qfc", program, "/dev/null"])
            .env("CLI", binary("raft-cli"))
            .env("RAFT_CLUSTER", cluster.list())
            .current_dir(cluster.dir())
            .stdin(Stdio::piped())
            .stdout(File::create(cluster.dir().join("screen")).unwrap())
            .spawn();
        Self { cluster, script: script.unwrap(), matched: 0 }
    }

    fn with_shell() -> Self {
        let mut terminal = Self::run("exec env PS1=prompt: HISTFILE= bash --norc --noediting -i");
        terminal.press("", "prompt:");
        terminal
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.cluster.dir().join(file)).unwrap()
    }

    fn press(&mut self, keys: &str, expected: &str) {
        self.script.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
        wait_until(&format!("{keys:?} leads to {expected:?}"), || {
            let position = self.read("screen")[self.matched..].find(expected);
            position.inspect(|position| self.matched += position + expected.len()).is_some()
        });
    }

    /// Waits until the worker's state is `S` for sleeping, `T` for stopped or `Z` for ended.
    fn wait_for_worker(&self, state: char) {
        let path = format!("/proc/{}/stat", self.read("worker").trim());
        wait_until(&format!("the worker's state is {state}"), || {
            fs::read_to_string(&path).map_or(state == 'Z', |it| it.contains(&format!(") {state}")))
        });
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        println!("{}", self.read("screen"));
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

#[test]
fn command_reads_input_and_obeys_ctrl_z_and_ctrl_c() {
    let mut terminal = Terminal::with_shell();
    let in_script = format!("sh -c '{LOCK}; exit 9'");
    for line in [LOCK, &format!("true | {LOCK}"), &in_script] {
        terminal.press(&format!("{line}\n"), "started");
        terminal.press("one\n", "got one");
        terminal.press("\x1a", "Stopped");
        terminal.wait_for_worker('T');
        terminal.press("fg\ntwo\n", "got two");
        terminal.press("\x03", "prompt:");
        terminal.press("echo code $?\n", "code 130");
    }
}

#[test]
fn keys_reach_a_command_that_leaves_the_terminal_to_a_pipeline() {
    let mut terminal = Terminal::with_shell();
    let lock = "$CLI lock job --ttl 600 -- sh -c 'echo $$ > worker; echo held; exec sleep 600'";
    let pager = "(read a; read b < /dev/tty; echo $a $b; exec cat)";
    terminal.press(&format!("{lock} | {pager}\none\n"), "held one");
    terminal.press("\x1a", "Stopped");
    terminal.wait_for_worker('T');
    terminal.press("fg\n", "sleep");
    terminal.wait_for_worker('S');
    terminal.press("\x03", "prompt:");
    terminal.wait_for_worker('Z');
}

#[test]
fn lost_lock_ends_the_whole_group_and_returns_the_terminal() {
    let mut terminal = Terminal::run(&format!("{LOCK}; read line; echo after $line"));
    terminal.press("one\n", "got one");
    // No shell could continue the job, so Ctrl-Z must not suspend it.
    terminal.press("\x1a", "^Z");
    terminal.press("two\n", "got two");
    terminal.cluster.cli(["delete", "job/", "--prefix"]);
    terminal.press("", "lock lost");
    terminal.wait_for_worker('Z');
    terminal.press("three\n", "after three");
}

#[test]
fn command_is_not_continued_if_the_lock_expired_while_it_was_suspended() {
    let mut terminal = Terminal::with_shell();
    terminal.press("$CLI lock job --ttl 4 -- sh command\none\n", "got one");
    terminal.press("\x1a", "Stopped");
    wait_until("the lock expires", || terminal.cluster.cli(["list"]).all() == (0, "", ""));
    terminal.press("fg\necho shell $?\n", "shell 1");
    terminal.wait_for_worker('Z');
}
