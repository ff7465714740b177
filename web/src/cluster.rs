//! The Cluster tab.

pub mod connection;
pub mod keys;
pub mod login;
pub mod tab;
