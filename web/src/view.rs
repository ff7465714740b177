//! The view model: plain data that describes what is visible at one moment.

pub mod build;
pub mod layout;
pub mod narration;
pub mod scene;
