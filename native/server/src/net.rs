//! The listener, and the limits on accepted connections and their memory.

pub mod limits;
pub mod listener;
pub mod meter;
