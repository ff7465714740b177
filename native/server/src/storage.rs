//! The data directory. No other part of a node touches files.
//!
//! At startup, [`recovery`] reads the directory, detects corruption and repairs the effects of a
//! crash. The [`writer`] thread then owns it, with segments supplied by `preallocate`. [`datadir`]
//! has the durable file operations, `name` the file names, and [`identity`] the identity file.
//! `live_files` detects files that are removed while the node runs. [`capacity`] reads the limits
//! on memory and disk space. [`backup`] reads and writes backup files, and [`export`] and
//! [`restore`] convert between them and data directories.

pub mod backup;
pub mod bootstrap_marker;
pub mod capacity;
pub mod config_file;
pub mod datadir;
pub mod diverged;
pub mod export;
pub mod identity;
mod live_files;
mod name;
mod preallocate;
pub mod process;
pub mod recovery;
pub mod restore;
pub mod superseded;
pub mod writer;
