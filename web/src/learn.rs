//! The Learn tab.

pub mod lesson;
pub mod tab;
