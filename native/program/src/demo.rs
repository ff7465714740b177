//! `raft-kv demo`: runs a cluster on localhost, and prints the output of all its nodes.
//!
//! Each node is a process of this program, so that the user can kill it and start it again in
//! another terminal. No node may outlive the demo, even if the demo is killed or is not its parent.
//! The demo therefore holds a lock on a file, which the operating system releases when the demo
//! ends, and each node waits for that lock.

use crate::command_line::DemoArgs;
use crate::error::ExitError;
use crate::signals::StopSignals;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, iter, path, thread};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, oneshot};

/// The name of the locked file in the demo's directory.
const LOCK: &str = "demo.lock";

/// Prints a line. An error is ignored, because the reader may have closed the pipe.
macro_rules! say {
    ($($argument:tt)*) => { _ = writeln!(io::stdout(), $($argument)*) };
}

/// Runs the demo until a signal stops it.
pub(crate) async fn run(DemoArgs { dir, ports, page_dir }: DemoArgs) -> Result<(), ExitError> {
    let mut stop = StopSignals::new().map_err(ExitError::cannot_start)?;
    let mut hangup = signal(SignalKind::hangup()).map_err(ExitError::cannot_start)?;
    if let Some(port) = ports.iter().find(|port| TcpStream::connect(("localhost", **port)).is_ok())
    {
        return Err(ExitError::other(format!(
            "port {port} is in use; stop the process that listens there, perhaps another demo, or \
             choose others with --ports"
        )));
    }
    let demo = Demo::new(dir, &ports, page_dir)?;
    let _settings = raft_kv_cli::suspend_settings();
    let (sender, mut output) = mpsc::channel(64);
    let nodes = (1..=ports.len()).map(|id| Node::start(&demo, id, sender.clone()));
    // The nodes are dropped, and so killed, before the demo removes its directory.
    let mut nodes = nodes.collect::<Result<Vec<Node>, ExitError>>()?;
    let mut has_started = false;
    loop {
        let (id, line) = tokio::select! {
            // Ctrl-C reaches the nodes too, and their exits are no news then.
            biased;
            () = stop.received() => return Ok(()),
            _ = hangup.recv() => return Ok(()),
            Some(output) = output.recv() => output,
        };
        if let Some(line) = line {
            say!("Node {id}: {line}");
            if !has_started && line.starts_with("[LEADER] Elected!") {
                has_started = true;
                demo.print_instructions(&nodes);
                open_browser(&demo.page());
            }
            continue;
        }
        let status = nodes[id - 1].0.wait().ok();
        let how = status.map_or_else(String::new, |status| format!(" ({status})"));
        // A node that was killed has no exit code.
        if !has_started && status.and_then(|status| status.code()).is_some_and(|code| code != 0) {
            return Err(ExitError::other(format!("node {id} cannot start{how}; see its output")));
        }
        say!("Node {id} exited{how}. To start it again, in another terminal:");
        say!("  {}", shell_line(&demo.node_command(id)));
    }
}

/// Returns a receiver that completes when the demo that holds the lock on `path` has ended.
///
/// # Errors
/// No demo holds the lock.
pub(crate) fn wait_for_end(path: &Path) -> Result<oneshot::Receiver<()>, ExitError> {
    let is_locked = |file: &File| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    let file = File::open(path).ok().filter(is_locked).ok_or_else(|| {
        ExitError::other("this node's demo has ended; start another with `raft-kv demo`".to_owned())
    })?;
    let (sender, receiver) = oneshot::channel();
    let wait = move || {
        while file.lock_shared().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {}
        let _ = sender.send(());
    };
    thread::Builder::new().spawn(wait).map_err(ExitError::cannot_start)?;
    Ok(receiver)
}

/// What the nodes of a demo have in common.
struct Demo {
    program: PathBuf,
    /// The nodes' addresses, in the order of their IDs.
    addresses: Vec<String>,
    dir: PathBuf,
    /// Where the page will appear, if it is still being built.
    page_dir: Option<PathBuf>,
    _lock: File,
    /// Removes `dir` when it is dropped, unless the user has chosen the directory.
    temporary: Option<tempfile::TempDir>,
}

impl Demo {
    /// Creates the directory, and takes the lock.
    fn new(
        dir: Option<PathBuf>,
        ports: &[u16],
        page_dir: Option<PathBuf>,
    ) -> Result<Self, ExitError> {
        let program = env::current_exe().map_err(|error| {
            ExitError::other(format!("cannot locate this program ({error}); is /proc mounted?"))
        })?;
        let parent = dir.clone().unwrap_or_else(env::temp_dir);
        let unusable = |error: io::Error| {
            let dir = parent.display();
            ExitError::other(format!("cannot use {dir} ({error}); choose another with --dir"))
        };
        let (dir, temporary) = if let Some(dir) = dir {
            fs::create_dir_all(&dir).map_err(unusable)?;
            // The user may start a node again from another working directory.
            (path::absolute(dir).map_err(unusable)?, None)
        } else {
            let temporary = tempfile::TempDir::with_prefix("raft-kv-demo-").map_err(unusable)?;
            (temporary.path().to_owned(), Some(temporary))
        };
        let lock = File::create(dir.join(LOCK)).map_err(unusable)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => unusable(io::Error::other("another demo runs in it")),
            TryLockError::Error(error) => unusable(error),
        })?;
        let addresses = ports.iter().map(|port| format!("localhost:{port}")).collect();
        Ok(Self { program, addresses, dir, page_dir, _lock: lock, temporary })
    }

    fn page(&self) -> String {
        format!("http://{}/", self.addresses[0])
    }

    fn node_command(&self, id: usize) -> Command {
        let mut command = Command::new(&self.program);
        command.args(["--id", &id.to_string(), "--cluster", &self.addresses.join(",")]);
        command.arg("--data-dir").arg(self.dir.join(format!("node-{id}")));
        command.arg("--demo-lock").arg(self.dir.join(LOCK));
        if let Some(page_dir) = &self.page_dir {
            command.arg("--demo-page").arg(page_dir);
        }
        command
    }

    fn print_instructions(&self, nodes: &[Node]) {
        let beside = Some(self.program.with_file_name("raft-cli")).filter(|cli| cli.exists());
        let cli = shell_line(&Command::new(beside.unwrap_or_else(|| "raft-cli".into())));
        say!();
        say!("The page:   {}  shows this cluster live; every node serves it", self.page());
        // A settings file or an earlier value of the variable may name another cluster.
        say!("Try:        export RAFT_CLUSTER={}", self.addresses.join(","));
        say!("            {cli} set name \"Alice\"");
        say!("            {cli} get name");
        say!("            {cli} status");
        for (id, node) in (1..).zip(nodes) {
            let label = if id == 1 { "Kill one:" } else { "" };
            say!("{label:<12}kill -9 {}    (node {id})", node.0.id());
        }
        let fate =
            if self.temporary.is_some() { " (deleted at the end; --dir keeps it)" } else { "" };
        say!("Data:       {}{fate}", self.dir.display());
        say!("Ctrl-C stops all nodes.");
        say!();
    }
}

/// A node's process. Dropping it kills the node, which is safe: acknowledged writes are on disk.
struct Node(Child);

impl Node {
    /// Starts a node. Sends each line of its output together with `id`, and `None` at the end.
    fn start(
        demo: &Demo,
        id: usize,
        output: mpsc::Sender<(usize, Option<String>)>,
    ) -> Result<Self, ExitError> {
        let failed = |error: io::Error| {
            ExitError::other(format!("cannot start node {id} ({error}); free some resources"))
        };
        let mut command = demo.node_command(id);
        // These variables configure a real node.
        for (name, _) in env::vars_os() {
            if ["RAFT_KV_", "ETCD_"].iter().any(|it| name.to_string_lossy().starts_with(it)) {
                command.env_remove(name);
            }
        }
        let (reader, writer) = io::pipe().map_err(failed)?;
        command.stdin(Stdio::null()).stdout(writer.try_clone().map_err(failed)?).stderr(writer);
        let node = Self(command.spawn().map_err(failed)?);
        let forward = move || {
            let lines = BufReader::new(reader).split(b'\n').map_while(Result::ok);
            let lines = lines.map(|line| Some(String::from_utf8_lossy(&line).into_owned()));
            let _ = lines.chain([None]).try_for_each(|line| output.blocking_send((id, line)));
        };
        thread::Builder::new().spawn(forward).map_err(failed)?;
        Ok(node)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Formats a command so that the user can paste it into a shell.
fn shell_line(command: &Command) -> String {
    let words = iter::once(command.get_program()).chain(command.get_args()).map(|word| {
        let word = word.to_string_lossy();
        if word.chars().all(|c| c.is_alphanumeric() || "/.,:_-".contains(c)) {
            word.into_owned()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    });
    Vec::from_iter(words).join(" ")
}

/// Opens the page in a browser. Errors are ignored, because the address has been printed.
fn open_browser(page: &str) {
    let Some(browser) = browser(env::consts::OS, |name| env::var(name).ok()) else { return };
    let mut command = Command::new(browser);
    command.arg(page).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let _ = thread::Builder::new().spawn(move || command.status());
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
