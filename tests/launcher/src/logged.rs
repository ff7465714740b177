//! The nodes of long runs, whose output must outlive them.

use crate::process::Process;
use rustix::process::Signal;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// A node that can be killed, wiped and started again, and that appends its output to a file.
pub struct LoggedNode {
    /// `None` before the first start and after a kill.
    pub process: Option<Process>,
    /// The directory that its command should name.
    pub data_dir: PathBuf,
    log: PathBuf,
}

impl LoggedNode {
    /// A node that is not running yet.
    pub fn new(data_dir: PathBuf, log: PathBuf) -> Self {
        Self { process: None, data_dir, log }
    }

    /// Starts the node, or fails as [`Process::spawn_logged`] does.
    pub fn start(&mut self, command: &mut Command) -> Result<(), String> {
        self.process = Some(Process::spawn_logged(command, &self.log)?);
        Ok(())
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends a signal, if the node is running.
    pub fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            process.signal(signal);
        }
    }

    /// Deletes the data directory. The node must not be running.
    pub fn wipe(&self) -> Result<(), String> {
        fs::remove_dir_all(&self.data_dir).map_err(|error| format!("wipe: {error}"))
    }

    /// What the node has printed since its first start.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// A `field` of /proc/PID/status, such as `VmRSS`, if the node is running on Linux.
    pub fn memory_kib(&self, field: &str) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.as_ref()?.id()));
        status.ok()?.split_once(field)?.1.split_whitespace().nth(1)?.parse().ok()
    }
}
