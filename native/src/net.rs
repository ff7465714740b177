//! Networking shared by the node and its clients.

pub mod address;
pub mod listener;
pub mod websocket;
