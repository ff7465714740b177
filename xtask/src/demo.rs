//! `cargo xtask demo`: builds everything and runs a three-node cluster on localhost.

use crate::run::{self, Result, cargo};
use crate::web::{self, Profile};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::net::{TcpListener, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

pub(crate) const HELP: &str = "\
usage: cargo xtask demo [--keep]

Builds the page and the release binaries, starts three nodes on localhost:8001,
8002 and 8003, and prints their output as `Node 1: ...`. Every node serves the
page. If there is a display, the page opens in the browser named by BROWSER or
the desktop's default; set BROWSER to an empty string to prevent that. If a node
exits, the others keep running. Ctrl-C stops them all.

  cargo xtask demo           start a new cluster in target/demo
  cargo xtask demo --keep    restart the previous cluster with its data
";

const CLUSTER: &str = "localhost:8001,localhost:8002,localhost:8003";

const PAGE: &str = "http://localhost:8001/";

/// How often to check for exited nodes and Ctrl-C.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The terminal delivers Ctrl-C to the nodes too. Nodes still running after this long are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn run(arguments: &[&str]) -> Result {
    let keep_data = match arguments {
        [] => false,
        ["--keep"] => true,
        other => return Err(run::bad_arguments(other)),
    };
    check_ports_are_free()?;
    let binaries = || cargo(["build", "--release", "--package", "raft-kv", "--bins"]);
    println!("[1/3] Building raft-kv, raft-cli and the page");
    run::both(
        // Two progress bars would overwrite each other.
        || run::run(binaries().env("CARGO_TERM_PROGRESS_WHEN", "never")),
        || web::compile(Profile::Quick),
    )?;
    println!("[2/3] Embedding the page");
    web::bundle(Profile::Quick)?;
    run::run(&mut binaries())?;
    println!("[3/3] Starting three nodes");

    let target = run::target_dir()?;
    let dir = target.join("demo");
    if !keep_data && dir.exists() {
        fs::remove_dir_all(&dir)
            .map_err(|error| format!("cannot empty {}: {error}", dir.display()))?;
    }
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&stop))
            .map_err(|error| format!("cannot catch Ctrl-C: {error}"))?;
    }
    let (sender, lines) = channel();
    let mut nodes = Vec::new();
    for id in 1..=CLUSTER.split(',').count() {
        nodes.push(Node::start(id, &target, &dir, &sender)?);
    }
    drop(sender);
    supervise(&mut nodes, &lines, &stop, &target)
}

/// Fails before the long build if another process uses one of the demo's ports.
fn check_ports_are_free() -> Result {
    for address in CLUSTER.split(',') {
        // `localhost` may resolve to both an IPv4 and an IPv6 address.
        let resolved = address
            .to_socket_addrs()
            .map_err(|error| format!("cannot resolve {address}: {error}"))?;
        let binds = resolved.map(TcpListener::bind).filter_map(std::result::Result::err);
        let mut taken = binds.filter(|error| error.kind() == ErrorKind::AddrInUse);
        if let Some(error) = taken.next() {
            return Err(format!(
                "cannot use {address} ({error}); the demo needs ports 8001 to 8003: stop the \
                 process that listens there, perhaps another demo, and try again"
            ));
        }
    }
    Ok(())
}

/// Prints the nodes' output and reports exits until `stop` is set.
fn supervise(
    nodes: &mut [Node],
    lines: &Receiver<String>,
    stop: &AtomicBool,
    target: &Path,
) -> Result {
    let mut has_printed_instructions = false;
    while !stop.load(Ordering::Relaxed) {
        if let Ok(line) = lines.recv_timeout(POLL_INTERVAL) {
            println!("{line}");
            if !has_printed_instructions && line.contains("[LEADER] Elected!") {
                has_printed_instructions = true;
                print_instructions(nodes, target);
                open_browser();
            }
        }
        for node in nodes.iter_mut() {
            // After Ctrl-C the nodes are expected to exit.
            if !node.dead && node.has_exited() && !stop.load(Ordering::Relaxed) {
                node.report_death(lines);
            }
        }
        if nodes.iter().all(|node| node.dead) {
            return Err(
                "all nodes have exited; `cargo xtask demo --keep` starts them again".to_owned()
            );
        }
    }
    println!("Stopping...");
    let deadline = Instant::now() + STOP_TIMEOUT;
    while nodes.iter_mut().any(|node| !node.has_exited()) && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
    }
    // Dropping a `Node` kills it. That is safe: acknowledged writes are on disk.
    Ok(())
}

fn print_instructions(nodes: &[Node], target: &Path) {
    let dir = target.join("demo");
    let cli = target.join("release/raft-cli");
    let cli = cli.display();
    println!();
    println!("The page:   {PAGE}  shows this cluster live (and 8002, 8003: every node serves it)");
    println!("Try:        {cli} set name \"Alice\"");
    println!("            {cli} get name");
    println!("            {cli} status");
    for (node, label) in nodes.iter().zip(["Kill one:", "", ""]) {
        println!("{label:<12}kill -9 {}    (node {})", node.child.id(), node.id);
    }
    println!(
        "Data:       {} (a new demo starts empty; `cargo xtask demo --keep` reuses it)",
        dir.display()
    );
    println!("Ctrl-C stops all three.");
    println!();
}

/// Opens the page in a browser. Errors are ignored, because the address has been printed.
fn open_browser() {
    let Some(browser) = browser(env::consts::OS, |name| env::var(name).ok()) else { return };
    let opened = Command::new(&browser)
        .arg(PAGE)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    // Reap the process in the background, so that it does not become a zombie.
    if let Ok(mut opened) = opened {
        thread::spawn(move || opened.wait());
    }
}

/// Returns the program that opens a URL: `BROWSER` if set, else the desktop's default. An empty
/// `BROWSER` means none.
fn browser(os: &str, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let is_set = |name| variable(name).is_some_and(|value| !value.is_empty());
    match (variable("BROWSER"), os) {
        // `BROWSER` is a colon-separated list in order of preference.
        (Some(named), _) => {
            named.split(':').next().filter(|first| !first.is_empty()).map(str::to_owned)
        }
        (None, "macos") => Some("open".to_owned()),
        (None, _) => {
            (is_set("DISPLAY") || is_set("WAYLAND_DISPLAY")).then(|| "xdg-open".to_owned())
        }
    }
}

struct Node {
    id: usize,
    child: Child,
    /// The command line that restarts the node.
    line: String,
    dead: bool,
}

impl Node {
    fn start(id: usize, target: &Path, dir: &Path, lines: &Sender<String>) -> Result<Self> {
        let data: PathBuf = dir.join(format!("node-{id}"));
        let mut command = Command::new(target.join("release/raft-kv"));
        command.args(["--id", &id.to_string(), "--cluster", CLUSTER, "--data-dir"]).arg(data);
        let line = run::command_line(&command);
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| run::spawn_error(&line, &error))?;
        let outputs: [Option<Box<dyn Read + Send>>; 2] = [
            child.stdout.take().map(|output| Box::new(output) as _),
            child.stderr.take().map(|output| Box::new(output) as _),
        ];
        for output in outputs.into_iter().flatten() {
            let lines = lines.clone();
            thread::spawn(move || {
                for line in BufReader::new(output).lines().map_while(std::io::Result::ok) {
                    if lines.send(format!("Node {id}: {line}")).is_err() {
                        return;
                    }
                }
            });
        }
        Ok(Self { id, child, line, dead: false })
    }

    fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Reports that the node has exited and how to restart it.
    fn report_death(&mut self, lines: &Receiver<String>) {
        self.dead = true;
        // Let the reader threads deliver the node's final output first.
        thread::sleep(POLL_INTERVAL);
        for line in lines.try_iter() {
            println!("{line}");
        }
        let how = self
            .child
            .try_wait()
            .ok()
            .flatten()
            .map_or_else(String::new, |status| format!(" ({status})"));
        println!("Node {} exited{how}. To restart it, in another terminal:", self.id);
        println!("  {}", self.line);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::browser;

    #[test]
    fn browser_comes_from_the_environment_or_the_desktop_default() {
        let with = |os, set: &[(&str, &str)]| {
            let value = |name: &str| Some(set.iter().find(|(set, _)| *set == name)?.1.to_owned());
            browser(os, value).unwrap_or_else(|| "none".to_owned())
        };
        assert_eq!(with("linux", &[]), "none", "no display, no browser");
        assert_eq!(with("linux", &[("DISPLAY", ":0")]), "xdg-open");
        assert_eq!(with("linux", &[("WAYLAND_DISPLAY", "wayland-0")]), "xdg-open");
        assert_eq!(with("linux", &[("DISPLAY", ""), ("SHELL", "sh")]), "none");
        assert_eq!(with("macos", &[]), "open");
        assert_eq!(with("linux", &[("BROWSER", "firefox:lynx")]), "firefox");
        assert_eq!(with("macos", &[("BROWSER", "")]), "none");
    }
}
