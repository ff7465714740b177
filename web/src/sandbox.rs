//! The Sandbox tab.

pub mod tab;
