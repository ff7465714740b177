//! The Cluster tab.

pub mod connection;
pub mod tab;
