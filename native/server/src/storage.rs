//! The data directory. No other part of a node touches files.
//!
//! At startup, [`recovery`] reads the directory, detects corruption and repairs the effects of a
//! crash. The [`writer`] thread then owns it, with segments supplied by `preallocate`. [`datadir`]
//! has the durable file operations, [`layout`] the place of the files, and `name` their names.
//! `live_files` detects files that are removed while the node runs. [`capacity`] reads the limits
//! on memory and disk space. [`export`] and [`import`] convert between backups and data
//! directories, and [`replace`] keeps the data that a restore replaces. [`pacing`] bounds the cost
//! of clones. [`node_history`] keeps the events and samples, and [`undo`] the compacted changes.
//! [`values`] has the files of large values. [`old_entries`] and [`outgoing`] serve the nodes that
//! lag behind. [`wal_dir`] keeps the log on another disk.

pub(crate) mod bootstrap_marker;
pub(crate) mod capacity;
pub(crate) mod clones;
pub(crate) mod datadir;
pub(crate) mod diverged;
pub(crate) mod etcd_directory;
pub(crate) mod export;
pub(crate) mod forced;
pub(crate) mod import;
pub(crate) mod labels;
pub(crate) mod layout;
mod live_files;
mod name;
pub(crate) mod node_history;
pub(crate) mod old_entries;
pub(crate) mod outgoing;
mod preallocate;
pub(crate) mod process;
pub(crate) mod recovery;
pub(crate) mod replace;
pub(crate) mod reports;
pub(crate) mod spool;
pub(crate) mod standalone;
pub(crate) mod superseded;
pub(crate) mod undo;
pub(crate) mod upload;
pub(crate) mod values;
pub(crate) mod wal_dir;
pub(crate) mod writer;
