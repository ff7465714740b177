//! The tab *Your Raft*. It replays the trace of someone else's Raft, and explains which rule it
//! breaks or why it is stuck.

pub mod diagram;
pub mod filter;
pub mod findings;
pub mod lines;
mod reader;
pub mod replay;
pub mod samples;
pub mod scene;
pub mod tab;
