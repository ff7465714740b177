//! Immutable, reference-counted byte strings: keys, values and encoded commands.

pub use crate::raft::Bytes;
