//! The data directory. No other part of a node touches files.
//!
//! This module only executes. The replica's [storage](raft_kv_core::replica::storage) decides
//! what is written and deleted, and when. Its tasks come through the [writer](log::writer), and
//! their results go back as [`reports`].
//!
//! | Folder | Contents |
//! |---|---|
//! | [`startup`] | Recovery, and the markers that one start leaves for the next |
//! | [`log`] | The writer thread, with checkpoints and purges; spare and retired segments |
//! | [`files`] | Names and durable operations; the value files and the journal |
//! | [`transfer`] | Snapshots for followers, backups, export and import |
//! | [`system`] | The limits on memory, and the space on the disks |
//! | [`measurements`] | The durations of fsyncs, and the events and samples that a node keeps |

pub(crate) mod clones;
pub(crate) mod files;
pub(crate) mod log;
pub(crate) mod measurements;
pub(crate) mod reports;
pub(crate) mod standalone;
pub(crate) mod startup;
pub(crate) mod system;
pub(crate) mod transfer;
