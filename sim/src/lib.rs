//! Deterministic simulation testing: the Raft core under a simulated clock, network and disk.
//!
//! A run is defined by its [`Options`] and [`Command`]s. The same inputs produce the same events,
//! natively and in a browser: time is simulated in whole microseconds, all randomness comes from
//! the seed, and the library uses no real clock, file or thread.
//!
//! In reading order: [`options`] configures a run and [`cluster`] is the event loop. [`network`]
//! and [`disk`] simulate I/O. [`faults`] and [`workload`] inject faults and client requests.
//! [`checker`] and [`linearizability`] verify safety, and [`trace`] records what happened.

pub mod checker;
mod client;
mod clock;
pub mod cluster;
mod connections;
mod coverage;
pub mod disk;
pub mod display;
pub mod faults;
mod harm;
pub mod linearizability;
mod memory;
mod model;
pub mod network;
pub mod node;
pub mod options;
mod queue;
mod random;
pub mod replay;
pub mod shrink;
pub mod sometimes;
pub mod trace;
pub mod workload;

pub use checker::{Property, Violation};
pub use cluster::{Counters, Sim};
pub use faults::{Command, MessageAction};
pub use harm::{Harm, HarmKind};
pub use network::{Endpoint, Flight, Packet};
pub use node::Node;
pub use options::Options;
pub use sometimes::{Point, Sometimes};
pub use workload::PendingOperation;
pub use workload::attempt::{Attempt, Hop};
