//! The Sandbox tab.

pub mod controls;
pub mod link;
pub mod tab;
