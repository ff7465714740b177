//! The Cluster tab.

pub mod tab;
