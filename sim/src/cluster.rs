//! The simulated cluster: its nodes, their disks and clocks, the network and the event queue.
//!
//! [`Cluster`] drives the replicas, executes faults, and reports every step to the checker. It
//! calls no client and no phase. What those need to know about a step, it records as plain data.

mod checkpoints;
mod clones;
mod commands;
mod counters;
mod data_loss;
mod driver;
mod events;
mod fault_atlas;
mod fault_state;
mod fetches;
mod lifecycle;
mod links;
mod messages;
mod outcome;
mod overview;
mod read_outages;
mod repairs;
mod requests;
mod stalled_jobs;
mod startup;
mod state;
mod storage;
mod targeted;
mod telemetry;
mod triggers;
mod undo;
mod values;
mod wall_clocks;

pub use counters::Counters;
pub(crate) use fault_state::{Search, SilentLoss};
pub(crate) use messages::Arrival;
pub(crate) use state::{Cluster, address};
pub(crate) use storage::disk_capacity;
pub(crate) use telemetry::ReportRecorder;
