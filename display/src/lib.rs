//! How `raft-cli` and the page show keys, values and changes, without I/O.
//!
//! Any writer chooses those bytes, and an operator acts on what they seem to say. So both programs
//! escape them, decode them and mask their secrets by the same rules.

pub mod escape;
pub mod history;
#[doc(hidden)]
pub mod samples;
pub mod value;
