//! The data directory. No other part of a node touches files.
//!
//! At startup, [`recovery`] reads the directory, detects corruption and repairs the effects of a
//! crash. The [`writer`] thread then owns it, with segments supplied by `preallocate`. [`datadir`]
//! defines the file names and durable file operations, and [`identity`] the identity file.

pub mod datadir;
pub mod identity;
mod preallocate;
pub mod recovery;
pub mod writer;
