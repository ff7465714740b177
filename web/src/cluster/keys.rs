//! The key browser.
//!
//! `model` holds the state and exchanges frames without doing I/O, `view` turns it into virtual
//! DOM, and [`controller`] connects both to the browser.

mod access;
mod bulk;
mod client;
pub mod controller;
mod detail;
mod draft;
mod editor;
mod export;
mod feed;
mod folder;
mod heartbeat;
mod leases;
mod listing;
mod location;
mod locks;
mod model;
mod past;
mod plan;
mod query;
mod recent;
mod search;
mod view;

/// The address that lists the keys with this prefix.
pub fn link_to(prefix: &raft_kv_protocol::bytes::Bytes) -> String {
    format!("#cluster/keys{}", location::Location::default().browse(prefix.clone()).link())
}

#[cfg(test)]
mod tests;
