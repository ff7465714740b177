//! What a node reads, checks and repairs in its data directory before it starts.
//!
//! [`recovery`] reads the log and the checkpoint, detects corruption and repairs the effects of a
//! crash. [`wal_dir`] keeps the log on another disk, and [`etcd_directory`] recognizes etcd's data.
//! [`quarantine`] finds the files that an earlier start has set aside. The other modules each keep
//! one small file, with which a start tells a later one what happened.

pub(crate) mod bootstrap_marker;
pub(crate) mod diverged;
pub(crate) mod etcd_directory;
pub(crate) mod forced;
pub(crate) mod labels;
pub(crate) mod quarantine;
pub(crate) mod recovery;
pub(crate) mod replaced;
pub(crate) mod succession;
pub(crate) mod superseded;
pub(crate) mod wal_dir;
