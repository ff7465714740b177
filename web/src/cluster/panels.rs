//! The Cluster tab's markup, as pure functions of its data.

mod axis;
pub mod banner;
pub mod charts;
pub mod checks;
pub mod lists;
pub mod logs;
pub mod node;
pub mod nodes;
pub mod runbook;
pub mod timeline;
pub mod top;
