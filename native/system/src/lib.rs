//! What the operating system says about a node's process: its limits, and its use of memory and of
//! file descriptors. Applications use `raft-kv-server` instead.
//!
//! [`histogram`] and [`throttle`] are here because both the server and its disk need them.

pub mod descriptors;
pub mod gauge;
pub mod histogram;
pub mod limits;
pub mod process;
pub mod throttle;
