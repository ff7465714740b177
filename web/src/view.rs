//! The view model: plain data that describes what is visible at one moment.

pub mod builder;
pub mod election;
pub mod geometry;
pub mod input;
pub mod layout;
mod log;
pub mod narration;
pub mod options;
pub mod query;
pub mod scene;
