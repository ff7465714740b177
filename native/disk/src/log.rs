//! The write-ahead log of a running node.
//!
//! The [`writer`] thread appends to it, and executes the replica's storage tasks between its
//! writes. `spares` supplies it with segments and deletes obsolete files, and `live_files` notices
//! files that are removed while the node runs. [`old_entries`] reads the log for nodes that lag.

mod live_files;
pub mod old_entries;
pub(super) mod spares;
pub mod writer;
