//! The load and the past of a real cluster, derived from its nodes' reports without any I/O.
//!
//! ```text
//! history -> events -> elections, outages -> incidents, roles -> replay
//! history -> load
//! excerpts -> logs
//! ```
//!
//! The present state and its health come from [`raft_kv_admin::health`], which `raft-cli` shares.

pub mod elections;
pub mod events;
pub mod format;
pub mod incidents;
pub mod load;
pub mod log_tail;
pub mod logs;
pub mod node_history;
pub mod outages;
pub mod replay;
pub mod roles;
pub mod top;
pub mod window;
