//! What a node reads, checks and repairs in its data directory before it starts.
//!
//! [`recovery`] reads the log and the checkpoint, detects corruption and repairs the effects of a
//! crash. [`wal_dir`] keeps the log on another disk, and [`etcd_directory`] recognizes etcd's data.
//! The other modules give a
//! meaning to the [markers](crate::markers), with which a start or an operator tells a later start
//! something.

pub mod etcd_directory;
pub mod hold;
pub mod labels;
pub mod permission;
pub mod place;
pub mod recovery;
pub mod restored;
pub mod succession;
pub mod wal_dir;
