//! A second process that stops a command, even if `raft-cli` has been killed or is frozen.
//!
//! `raft-cli` tells the guard through a pipe until when it holds its lock, if it has one. The guard
//! acts when that time passes, or when the pipe closes. It has a name and a process group of its
//! own, so that a signal for `raft-cli` or for the command does not reach it.

use raft_kv_net::clock::since_boot;
use rustix::process::{
    Pid, Signal, getpgid, kill_process, kill_process_group, test_kill_process_group,
};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{self, Command, ExitCode, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, fs, thread};

/// The name under which `raft-cli` runs as a guard.
pub(crate) const GUARD_NAME: &str = "raft-lock-guard";

/// The longest sleep between two readings of the clock. Timers stop while the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_millis(200);

/// How often the guard looks whether the processes have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// One line on the pipe.
#[derive(Debug, Deserialize, Serialize)]
enum Message {
    /// The command's process group.
    Started(i32),
    /// The lock is held until the clock reads this.
    HeldUntil(Duration),
    /// The command has ended by itself. The daemons that it has detached are meant to stay.
    Exited,
}

/// The end of `raft-cli`.
pub(super) struct Guard(process::Child);

impl Guard {
    /// Starts the guard of `command`, which gets `grace` between SIGTERM and SIGKILL. Descendants
    /// inherit the variable `marker`, also those that leave the process group.
    pub(super) fn spawn(
        command: &mut Command,
        marker: String,
        grace: Duration,
    ) -> io::Result<Self> {
        command.env(&marker, "held");
        let mut guard = Command::new(env::current_exe()?);
        guard.arg0(GUARD_NAME).args([marker, grace.as_millis().to_string()]).process_group(0);
        guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(Self)
    }

    pub(super) fn on_started(&mut self, group: Pid) {
        self.send(&Message::Started(group.as_raw_pid()));
    }

    /// Extends the time for which the command may run to what `time_left` returns.
    pub(super) fn extend(&mut self, time_left: impl FnOnce() -> Duration) {
        // A pause between the two readings then makes the deadline earlier.
        let now = since_boot();
        self.send(&Message::HeldUntil(now + time_left()));
    }

    pub(super) fn on_exited(&mut self) {
        self.send(&Message::Exited);
    }

    fn send(&mut self, message: &Message) {
        let line = serde_json::to_string(message).expect("a message can be encoded") + "\n";
        let _ = self.0.stdin.as_mut().map(|pipe| pipe.write_all(line.as_bytes()));
    }

    /// Has the guard stop what is left of the command. Returns whether it has done so.
    pub(super) fn finish(&mut self) -> bool {
        drop(self.0.stdin.take());
        !matches!(self.0.try_wait(), Ok(None))
    }
}

/// Runs the guard, with the arguments of [`Guard::spawn`].
pub(crate) fn guard(command_line: &[OsString]) -> ExitCode {
    let [_, marker, grace_ms] = command_line else { return ExitCode::FAILURE };
    let grace = Duration::from_millis(grace_ms.to_string_lossy().parse().unwrap_or(0));
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(c"raft-lock-guard");
    let (sender, messages) = mpsc::channel();
    thread::spawn(move || {
        let lines = io::stdin().lines().map_while(Result::ok);
        lines.flat_map(|line| serde_json::from_str(&line)).try_for_each(|it| sender.send(it))
    });

    let marker = Some(format!("{}=held", marker.display()));
    let (mut processes, mut held_until) = (Processes { group: None, marker }, Duration::MAX);
    loop {
        let left = held_until.saturating_sub(since_boot());
        match messages.recv_timeout(left.min(SLEEP_MAX)) {
            Ok(Message::Started(group)) => processes.group = Pid::from_raw(group),
            Ok(Message::HeldUntil(time)) => held_until = time,
            Ok(Message::Exited) => processes.marker = None,
            Err(RecvTimeoutError::Timeout) if !left.is_zero() => {}
            Err(_) => break,
        }
    }
    processes.signal(Signal::TERM);
    let kill_at = since_boot().min(held_until) + grace;
    while processes.exist() && since_boot() < kill_at {
        thread::sleep(POLL_INTERVAL);
    }
    processes.signal(Signal::KILL);
    ExitCode::SUCCESS
}

/// A command and its descendants.
struct Processes {
    group: Option<Pid>,
    /// The entry in their environments.
    marker: Option<String>,
}

impl Processes {
    /// Those that are not in the group. Only Linux tells them.
    fn strays(&self) -> impl Iterator<Item = Pid> {
        let entries = self.marker.iter().flat_map(|_| fs::read_dir("/proc")).flatten().flatten();
        entries.filter_map(|entry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
            let environment = fs::read(entry.path().join("environ")).ok()?;
            let marker = self.marker.as_ref()?.as_bytes();
            let is_own = environment.split(|byte| *byte == 0).any(|it| it == marker);
            (is_own && getpgid(Some(pid)).ok() != self.group).then_some(pid)
        })
    }

    fn exist(&self) -> bool {
        self.group.is_some_and(|group| test_kill_process_group(group).is_ok())
            || self.strays().next().is_some()
    }

    fn signal(&self, signal: Signal) {
        let _ = self.group.map(|group| kill_process_group(group, signal));
        self.strays().for_each(|pid| _ = kill_process(pid, signal));
    }
}
