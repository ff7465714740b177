//! Turns the view model into virtual DOM.
//!
//! Each visual channel has one meaning. Hue is the term, a node's fill and outline are its role, a
//! message's shape is its kind, and a log entry's fill is its progress towards being committed.

pub mod branches;
pub mod checks;
pub mod events;
pub mod format;
pub mod inspector;
pub mod legend;
pub mod logs;
pub mod message;
pub mod requests;
pub mod rules;
pub mod shapes;
pub mod stage;
pub mod svg;
pub mod text;
pub mod timeline;
pub mod vnode;
