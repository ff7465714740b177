//! The formats in which raft-kv keeps its log, and how a state is rebuilt from them.
//!
//! [`wal`] has the write-ahead log and the snapshots of a node, with their recovery after a crash.
//! [`archive`] has backups, and replays the committed log up to a moment. [`space`] says how much
//! of a disk these need. The crate turns values into bytes and back, and does no I/O.

#![warn(missing_docs)]

pub mod archive;
pub mod space;
pub mod wal;
