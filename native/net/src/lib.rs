//! What the client and the server of raft-kv both need: addresses, TLS and its files, WebSocket
//! framing, password hashes and a clock.
//!
//! Applications use `raft-kv-client` or `raft-kv-server` instead.

pub mod address;
pub mod certificates;
pub mod clock;
pub mod json;
pub mod password;
pub mod tls;
pub mod websocket;
