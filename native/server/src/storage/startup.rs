//! What a node reads, checks and repairs in its data directory before it starts.
//!
//! [`recovery`] reads the log and the checkpoint, detects corruption and repairs the effects of a
//! crash. [`wal_dir`] keeps the log on another disk, and [`etcd_directory`] recognizes etcd's data.
//! [`quarantine`] finds the files that an earlier start has set aside. The other modules give a
//! meaning to the [`markers`], with which a start or an operator tells a later start something.

pub(crate) mod confirmation;
pub(crate) mod etcd_directory;
pub(crate) mod halt;
pub(crate) mod labels;
pub(crate) mod markers;
pub(crate) mod permission;
pub(crate) mod quarantine;
pub(crate) mod recovery;
pub(crate) mod succession;
pub(crate) mod wal_dir;
