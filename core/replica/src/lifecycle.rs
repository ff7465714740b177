//! A node's life: how it starts, and when it is held, starts again or exits.
//!
//! ```text
//!          Next::Ask
//!           +-----+
//!           v     |      Next::Run
//!         +---------+ ---------------> +---------+
//!  -----> |  Start  |                  | Running |  Action::Step holds the replica, or lifts that
//!         +---------+ <--------------- +---------+
//!              |       Action::Restart      |
//!              v                            v
//!          Next::Exit                  Action::Exit
//! ```
//!
//! A [`Start`] asks the peers before the node writes to its disk, and [`Running`] decides again
//! whenever the node has heard more. The driver moves the messages, stores the [`Record`] and opens
//! the directory, but decides nothing.
//!
//! Two rules hold throughout. An act that cannot be taken back needs a stated intent, so no timeout
//! ever stands in for an answer, and an address alone proves nothing. And a node with data never
//! exits because of what another node says about that data. It is [held](raft_kv_consensus::Hold)
//! instead, so that an operator can still ask it what has happened.

mod decision;
mod directory;
mod evidence;
mod fence;
mod restart;
mod running;
mod start;
mod survivors;

pub use decision::{Awaited, Decision, Refusal};
pub use directory::{Bootstrap, Directory, Flags, Record};
pub use evidence::Answer;
pub use fence::Fence;
pub use restart::Restart;
pub use running::{Action, Event, Running};
pub use start::{Next, Opening, Start};
pub use survivors::survive;

#[cfg(test)]
mod tests;
