//! What has happened to a cluster in an emergency, and the ways on.
//!
//! `raft-cli recover` and the simulator's operator collect a [`Report`] from every node that they
//! can reach. A [`Situation`] groups the reports by cluster, and makes a [`Plan`] for each way that
//! is open. It never prefers one: each loses something, and only an operator knows whether the
//! silent nodes will return.

mod findings;
mod plan;
mod situation;
mod ways;

pub use plan::{Plan, Way};
pub use situation::{Node, Situation};

#[cfg(doc)]
use raft_kv_protocol::recovery::Report;

#[cfg(test)]
mod tests;
