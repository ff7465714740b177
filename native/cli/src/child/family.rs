//! Finds and signals the processes of a command.
//!
//! On Linux, the caller is a subreaper: an orphan among its descendants becomes its child, so no
//! daemon can leave its tree. Other systems have no such thing, and only the group is found there.

use super::state::Scope;
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};

/// Makes this process a subreaper.
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

/// The main process of a command, which leads its group, and the other descendants of this process.
#[derive(Clone, Copy)]
pub(super) struct Family {
    pub(super) main: Pid,
}

impl Family {
    pub(super) fn signal(self, scope: Scope, signal: Signal) {
        if scope == Scope::Main {
            let _ = kill_process(self.main, signal);
            return;
        }
        // One call for the whole group also reaches a process that is being forked.
        let _ = kill_process_group(self.main, signal);
        if scope == Scope::All {
            for pid in descendants_outside(self.main) {
                let _ = kill_process(pid, signal);
            }
        }
    }

    /// Whether the group has a process or, with [`Scope::All`], any descendant exists. Zombies
    /// count, so that a process cannot hide by forking and exiting during the search.
    pub(super) fn exists(self, scope: Scope) -> bool {
        test_kill_process_group(self.main).is_ok()
            || scope == Scope::All && !descendants_outside(self.main).is_empty()
    }
}

#[cfg(target_os = "linux")]
fn descendants_outside(group: Pid) -> Vec<Pid> {
    use procfs::process::{Process, all_processes};
    use std::collections::HashMap;

    let own = rustix::process::getpid().as_raw_pid();
    // In the /proc of another PID namespace, the numbers stand for other processes.
    if !Process::myself().is_ok_and(|myself| myself.pid == own) {
        return Vec::new();
    }
    let mut children = HashMap::<i32, Vec<(i32, i32)>>::new();
    for process in all_processes().into_iter().flatten().flatten() {
        if let Ok(stat) = process.stat() {
            children.entry(stat.ppid).or_default().push((stat.pid, stat.pgrp));
        }
    }
    let mut found = Vec::new();
    let mut parents = vec![own];
    while let Some(parent) = parents.pop() {
        for (pid, its_group) in children.remove(&parent).unwrap_or_default() {
            parents.push(pid);
            if its_group != group.as_raw_pid() {
                found.extend(Pid::from_raw(pid));
            }
        }
    }
    found
}

#[cfg(not(target_os = "linux"))]
fn descendants_outside(_group: Pid) -> Vec<Pid> {
    Vec::new()
}
