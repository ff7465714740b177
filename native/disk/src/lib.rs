//! The data directory of a raft-kv node. No other part of a node touches files, and this one opens
//! no socket. Applications use `raft-kv-server` instead.
//!
//! This crate only executes. The replica's [storage](raft_kv_replica::storage) decides
//! what is written and deleted, and when. Its tasks come through the [writer](log::writer), and
//! their results go back as [`reports`].
//!
//! | Module | Contents |
//! |---|---|
//! | [`startup`] | Recovery, and the markers that one start leaves for the next |
//! | [`log`] | The writer thread, with checkpoints and purges; spare and retired segments |
//! | [`files`] | Names and durable operations; the value files and the journal |
//! | [`transfer`] | Snapshots for followers, backups, export and import |
//! | [`space`] | The space on the disks |
//! | [`measurements`] | The durations of fsyncs, and the events and samples that a node keeps |
//!
//! [`identity`] says whose directory it is, [`markers`] has the small files that a start leaves,
//! [`quarantine`] sets corrupt files aside, and [`old_copies`] finds all that was set aside. The
//! remaining modules are what its threads share with those of the server: errors, and a way to stop
//! the node.

pub mod background;
pub mod clones;
pub mod error;
pub mod fatal;
pub mod files;
pub mod identity;
pub mod log;
pub mod markers;
pub mod measurements;
pub mod old_copies;
mod place;
pub mod quarantine;
pub mod reports;
pub mod space;
pub mod standalone;
pub mod startup;
pub mod transfer;
