//! The files of a data directory apart from the log, and the operations that all files share.
//!
//! [`datadir`] locks and opens the directory, `durable` has the file operations, [`layout`] the
//! place of the files, and `name` their names. [`data`] has the files that a checkpoint lists, and
//! [`undo`] the marker of the undo history. `reads` repeats the reads that fail. [`node_history`]
//! keeps the node's events and samples. `lock` keeps other hosts out.

pub mod data;
pub mod datadir;
pub(crate) mod durable;
pub mod layout;
mod lock;
pub(super) mod name;
pub mod node_history;
pub(crate) mod reads;
pub(crate) mod reserve;
pub mod undo;

use raft_kv_protocol::config::ValueLimits;
use std::time::Duration;

/// How much of a large file is written per fsync. That takes a disk a few milliseconds, which is
/// how long it may delay an fsync of the log.
pub(super) const SYNC_BYTES: usize = 1 << 20;

/// The pause before a write is repeated that has failed on a full disk.
pub(super) const DISK_FULL_RETRY: Duration = Duration::from_secs(1);

/// How the values of a snapshot are stored while it is received. The node's memory plan has no
/// share for them, so they are flushed in small files.
pub(super) fn received_value_limits() -> ValueLimits {
    ValueLimits { dirty_bytes_max: 16 << 20, ..ValueLimits::default() }
}
