//! The Sandbox tab.

pub mod controls;
pub mod tab;
