//! The key browser.
//!
//! `model` holds the state and exchanges frames without doing I/O, `view` turns it into virtual
//! DOM, and [`controller`] connects both to the browser.

mod client;
pub mod controller;
mod detail;
mod editor;
mod escape;
mod feed;
mod heartbeat;
mod leases;
mod listing;
mod locks;
mod model;
mod query;
mod value;
mod view;

#[cfg(test)]
mod tests;
