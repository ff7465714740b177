//! How `raft-cli` and the page show keys, values and changes, without I/O.
//!
//! Any writer chooses those bytes, and an operator acts on what they seem to say. So both programs
//! escape them, decode them and mask their secrets by the same rules. They also share what an undo
//! knows about [`kubernetes`], how it checks and reports its [`outcome`], and how [`typed`] sizes,
//! durations and times are read.

pub mod escape;
pub mod history;
pub mod kubernetes;
pub mod outcome;
mod protobuf;
#[doc(hidden)]
pub mod samples;
pub mod typed;
pub mod value;
