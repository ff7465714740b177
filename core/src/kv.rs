//! The state machine: an ordered key-value map, plus client sessions that make retried writes
//! idempotent. It applies committed commands in order and knows nothing of terms, leaders or disks.

pub mod command;
pub(crate) mod key;
pub(crate) mod keys;
mod order;
pub mod session;
pub mod store;
pub(crate) mod table;
