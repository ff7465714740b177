//! Networking building blocks for the peer transport, the client API and the client library.

pub mod address;
pub mod limits;
pub mod listener;
pub mod tls;
pub mod websocket;
