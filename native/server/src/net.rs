//! The listener, and the limits on accepted connections and their memory.

pub(crate) mod held;
pub(crate) mod hosts;
pub(crate) mod limits;
pub(crate) mod listener;
pub(crate) mod presence;
pub(crate) mod unix;
