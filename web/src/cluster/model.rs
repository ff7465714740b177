//! The state and the past of a real cluster, derived from its nodes' reports without any I/O.
//!
//! ```text
//! statuses    observer -> state -> health
//! histories   history -> events -> elections, roles -> replay
//!             history -> load
//! ```

pub mod elections;
pub mod events;
pub mod format;
pub mod health;
pub mod history;
pub mod load;
pub mod observer;
pub mod replay;
pub mod roles;
pub mod state;
pub mod window;
