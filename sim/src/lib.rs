//! Deterministic simulation testing: the Raft core under a simulated clock, network and disk.
//!
//! A run is defined by its [`Options`] and [`Command`]s. The same inputs produce the same events,
//! natively and in a browser: time is simulated in whole microseconds, all randomness comes from
//! the seed, and the library uses no real clock, file or thread.
//!
//! This crashes the leader of three nodes during a write. The client retries, and the [`checker`]
//! inspects all nodes after every event:
//!
//! ```
//! use raft_kv_sim::{Command, Options, Sim};
//! use std::time::Duration;
//!
//! let mut sim = Sim::new(Options::playground(1, 3));
//! sim.run_until(sim.now() + Duration::from_secs(20));
//! sim.command(Command::Write { key: "name".into(), value: "Alice".into() });
//! sim.command(Command::CrashLeader);
//! sim.run_until(sim.now() + Duration::from_secs(40));
//!
//! assert_eq!(sim.counters().elections, 2);
//! assert!(sim.history()[0].result.is_some());
//! assert_eq!(sim.violation(), None);
//! ```
//!
//! A seed can also generate the cluster, the load and the faults, as it does for `raft-sim`:
//!
//! ```
//! use raft_kv_sim::scenario::Scenario;
//!
//! assert_eq!(Scenario::from_seed(42).play().failure, None);
//! ```
//!
//! In reading order: [`options`] configures a run, [`faults`] has its commands, and [`Sim`] is the
//! event loop. [`checker`] and [`linearizability`] verify safety, and [`trace`] records what
//! happened. [`scenario`] encodes a run as a string, and [`shrink`] minimizes one that fails.
//! [`standalone`] tests the store without a cluster, and [`disasters`] several clusters at once.

pub mod checker;
mod checkpoints;
mod client;
mod clock;
mod cluster;
mod connections;
mod coverage;
pub mod disasters;
mod disk;
pub mod display;
pub mod faults;
mod harm;
pub mod linearizability;
mod memory;
mod model;
mod network;
mod node;
pub mod options;
mod phases;
mod queue;
mod random;
pub mod scenario;
mod shared_reads;
pub mod shrink;
mod sim;
mod sometimes;
pub mod standalone;
pub mod trace;
mod undo;
mod volumes;
mod workload;

pub use checker::{Property, Violation};
pub use cluster::Counters;
pub use faults::{Command, MessageAction};
pub use harm::{Harm, HarmKind};
pub use network::{Endpoint, Flight, Packet};
pub use node::Node;
pub use options::Options;
pub use sim::Sim;
pub use sometimes::{Point, Rates, Sometimes};
pub use workload::attempt::{Attempt, Hop};
pub use workload::scripted_request::{AppendedEntry, Fate, ScriptedRequest};
pub use workload::scripted_watcher::ScriptedWatcher;
pub use workload::{PendingOperation, lock_client};
