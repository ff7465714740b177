//! The data directory and the thread that writes to it.

pub mod datadir;
pub mod identity;
pub mod preallocate;
pub mod writer;
