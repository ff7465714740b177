//! Replays the trace of someone else's Raft, and explains the first rule that it breaks.
//!
//! This view has an address, `#trace`, but no place among the tabs. A dropped file opens it.

pub mod panels;
pub mod replay;
pub mod samples;
pub mod scene;
pub mod tab;
