//! The Cluster tab.

pub mod live;
pub mod tab;
pub mod trace;
