//! Waits for all children of `raft-cli`, including the orphans that it inherits as process 1.

use super::signals::Signals;
use crate::error::CliError;
use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, wait};
use std::collections::HashMap;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ChildStdin, ChildStdout, Command, ExitStatus};
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

/// Once this exists, it must start every child, because nothing else can wait for one.
#[derive(Clone)]
pub(crate) struct Reaper(Arc<Mutex<HashMap<Pid, watch::Sender<Option<ExitStatus>>>>>);

/// A child of the [`Reaper`]. It leads a process group if its command has asked for that.
pub(crate) struct Process {
    pub(super) pid: Pid,
    status: watch::Receiver<Option<ExitStatus>>,
    pub(crate) stdin: Option<ChildStdin>,
    pub(crate) stdout: Option<ChildStdout>,
}

impl Reaper {
    pub(crate) fn start() -> Result<Self, CliError> {
        let mut changes = Signals::of(&[Signal::CHILD])?;
        let reaper = Self(Arc::default());
        let clone = reaper.clone();
        tokio::spawn(async move {
            loop {
                clone.reap();
                changes.next().await;
            }
        });
        Ok(reaper)
    }

    pub(crate) fn spawn(&self, command: &mut Command) -> io::Result<Process> {
        let mut waiting = self.0.lock().expect("no holder panics");
        let child = command.spawn()?;
        let pid = Pid::from_child(&child);
        let (sender, status) = watch::channel(None);
        waiting.insert(pid, sender);
        Ok(Process { pid, status, stdin: child.stdin, stdout: child.stdout })
    }

    fn reap(&self) {
        let mut waiting = self.0.lock().expect("no holder panics");
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if let Some(sender) = waiting.remove(&pid) {
                sender.send_replace(Some(ExitStatus::from_raw(status.as_raw())));
            }
        }
    }
}

impl Process {
    /// Waits until the process has ended. Cancel safe.
    pub(crate) async fn wait(&mut self) -> ExitStatus {
        let status = self.status.wait_for(Option::is_some).await;
        status.ok().and_then(|status| *status).expect("the reaper outlives its children")
    }

    pub(crate) fn signal_group(&self, signal: Signal) {
        let _ = kill_process_group(self.pid, signal);
    }
}

/// Kills what is left of a process and its group when it is dropped.
pub(crate) struct KillOnDrop(pub(crate) Process);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.signal_group(Signal::KILL);
    }
}
