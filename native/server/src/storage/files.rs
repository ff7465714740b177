//! The files of a data directory apart from the log, and the operations that all files share.
//!
//! [`datadir`] has the durable file operations, [`layout`] the place of the files, and `name` their
//! names. [`values`] has the files of large values, and [`undo`] those of compacted changes.
//! [`node_history`] keeps the node's events and samples.

pub(crate) mod datadir;
pub(crate) mod layout;
pub(super) mod name;
pub(crate) mod node_history;
pub(crate) mod undo;
pub(crate) mod values;
