//! Child processes, and the signals that `raft-cli` handles or forwards to them.
//!
//! `exec --restart`, `register` and `lock` supervise their command with two processes:
//!
//! ```text
//! raft-cli         talks to the cluster, receives signals, and shares the terminal: `supervised`
//! └─ raft-guard    starts, signals, reaps and stops the command: `guard`, as `state` decides
//!    └─ COMMAND
//! ```
//!
//! Both are subreapers, so whichever outlives the other is the ancestor of all that the command has
//! started, and stops it.

mod command;
mod family;
mod guard;
mod messages;
mod reaper;
mod short;
mod signals;
mod state;
mod supervised;
mod terminal;

pub(super) use command::{cannot_run, command, exit_code, helper, killed_by, shell};
pub(super) use guard::{GUARD_NAME, guard};
pub(super) use reaper::{KillOnDrop, Reaper};
pub(super) use short::{run, run_for};
pub(super) use signals::{Signals, asks_to_stop};
pub(super) use supervised::{Child, Event, Kind, LOCK_LOST};
