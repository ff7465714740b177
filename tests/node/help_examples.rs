//! Every example in a `--help` can be copied into a shell.
//!
//! The examples name machines and files that do not exist, so many of them fail. None may fail as a
//! usage error, which is the fault of the example itself.

use crate::harness::{Cluster, CommandOutput, Port, binary};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Records the usage errors of our programs. Any other program does nothing.
const SHELL: &str = r#"
run() {
    # Many commands run until they are stopped. Those whose results are used later may finish.
    local seconds=0.5
    if [[ $2 == certs || $2$3 == leasegrant ]]; then seconds=50; fi
    "$TIMEOUT" --kill-after 5 $seconds "$PROGRAMS/$@" 2> error
    if [[ $? == 2 && ! $(< error) =~ "no terminal"|"No such file" ]]; then
        echo "$*: $(< error)" >> ../failures
    fi
    echo "$*" >> ../commands
}
raft-cli() { run raft-cli "$@"; }
raft-kv() {
    if [[ $# == 0 ]]; then set -- --id 1 --cluster "localhost:${PORTS%%,*}"; fi
    # On the machine that it names, this node could be reached from others.
    if [[ $1 == --id && $* == *.invalid* && $* != *--bind* ]]; then
        set -- "$@" --bind "0.0.0.0:${PORTS%%,*}"
    fi
    if [[ $1 == demo && $* != *--ports* ]]; then set -- "$@" --ports "$PORTS"; fi
    run raft-kv "$@"
}
watch() { "$@"; }
age-keygen() { echo age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p; }
consul() { echo '[]'; }
command_not_found_handle() { :; }
PATH=/nowhere
"#;

/// The files that the examples read.
const FILES: [(&str, &str); 14] = [
    ("settings.yaml", "db: {host: a}"),
    ("settings.json", "{}"),
    (".env", "PORT=80"),
    ("templates/page", "text"),
    ("picture.png", "picture"),
    ("new", "secret"),
    ("password.txt", "secret"),
    ("node.toml", "id = 1\ncluster = ['db1.invalid:8001']\ndata-dir = 'node'"),
    ("app.conf.j2", "text"),
    ("nginx.j2", "text"),
    ("a.j2", "text"),
    ("b.j2", "text"),
    (".local/share/bash-completion/completions/raft-cli", ""),
    (".zfunc/_raft-cli", ""),
];

/// Adds the examples of the command with these `words`, and those of its subcommands.
fn collect(words: &[&str], scripts: &mut Vec<String>) {
    let mut command = Command::new(binary(words[0]));
    let help = CommandOutput::run(command.args(&words[1..]).arg("--help").env("COLUMNS", "200"));
    let lines = Vec::from_iter(help.stdout.lines());
    let start = lines.iter().position(|line| line.starts_with("Example")).unwrap_or(lines.len());
    let indented = lines.iter().skip(start + 1).take_while(|line| line.starts_with("  "));
    let is_prose = |line: &&str| {
        line.starts_with(char::is_uppercase) && line.contains(' ') && !line.starts_with("EDITOR=")
    };
    let script = Vec::from_iter(indented.map(|line| line.trim()).filter(|it| !is_prose(it)));
    if !scripts.contains(&script.join("\n")) {
        scripts.push(script.join("\n"));
    }

    let mut subcommands = BTreeSet::new();
    if words.len() == 1 || lines.contains(&"Commands:") {
        let listed = lines[..start].iter().filter_map(|line| line.strip_prefix("  "));
        let listed = listed.filter(|line| line.starts_with(char::is_lowercase));
        subcommands.extend(listed.filter_map(|line| line.split(' ').next()));
    }
    for name in subcommands.into_iter().filter(|name| *name != "help") {
        collect(&[words, &[name]].concat(), scripts);
    }
}

/// Makes a script reach nothing but `dir` and `ports`.
fn confine(script: &str, dir: &Path, ports: &[Port]) -> String {
    let mut script = script.replace("localhost/", "localhost:9000/");
    let written = "8001 8002 8003 8004 8080 9000 9001 9002 9003 2379 2380".split(' ');
    for (number, port) in written.clone().enumerate() {
        script = script.replace(port, &format!("PORT{number}."));
    }
    for (number, port) in ports.iter().enumerate().take(written.count()) {
        script = script.replace(&format!("PORT{number}."), &port.number().to_string());
    }
    for host in "db1 db2 db3 db4 db5 standby1 standby2 etcd1 etcd2".split(' ') {
        script = script.replace(host, &format!("{host}.invalid"));
    }
    for folder in ["/etc/", "/var/", "/mnt/"] {
        script = script.replace(folder, &format!("{}{folder}", dir.display()));
    }
    script
}

#[test]
fn no_example_is_a_usage_error() {
    let (cluster, ports) = (Cluster::start_with_size(1, 0), [(); 12].map(|()| Port::claim()));
    assert_eq!(cluster.cli(["set", "templates/page", "text"]).code, 0);
    let mut scripts = Vec::new();
    collect(&["raft-cli"], &mut scripts);
    collect(&["raft-kv"], &mut scripts);

    let three = Vec::from_iter(ports[..3].iter().map(|port| port.number().to_string()));
    let timeout = CommandOutput::run(Command::new("sh").args(["-c", "command -v timeout"])).stdout;
    for (number, script) in scripts.iter().enumerate() {
        let dir = cluster.dir().join(format!("example-{number}"));
        for (name, text) in FILES {
            fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
            fs::write(dir.join(name), text).unwrap();
        }
        let mut shell = Command::new("bash");
        shell.args(["-c", &format!("{SHELL}{}\nwait", confine(script, &dir, &ports))]);
        shell.current_dir(&dir).env_clear().env("HOME", &dir).env("TMPDIR", &dir);
        shell.env("PROGRAMS", binary("raft-cli").parent().unwrap()).env("TIMEOUT", timeout.trim());
        shell.env("RAFT_CLUSTER", cluster.list()).env("PORTS", three.join(","));
        shell.env("AWS_ENDPOINT_URL", format!("http://{}", ports[11].address()));
        shell.envs([("AWS_ALLOW_HTTP", "true"), ("RAFT_CONFIG", "/dev/null"), ("BROWSER", "")]);
        shell.envs(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name, "test")));
        let output = CommandOutput::run(shell.env("RAFT_PASSWORD", "secret"));
        assert!(
            output.stderr.lines().all(|line| line.contains("Killed")),
            "{script}\n{}",
            output.stderr
        );
    }
    let read = |name| fs::read_to_string(cluster.dir().join(name)).unwrap_or_default();
    assert!(read("failures").is_empty(), "{}", read("failures"));
    assert!(read("commands").lines().count() > 150, "{}", read("commands"));
}
